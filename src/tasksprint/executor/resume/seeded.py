"""Finds out which of the script's global random generators it has seeded, and so would seed again in a later run."""

import random
import sys
from collections.abc import Iterable, Mapping
from typing import Any

from xxhash import xxh3_128_digest

from tasksprint.basics import seed_watch
from tasksprint.sdk import seeding
from tasksprint.sdk.import_hook import is_complete

WORDS, MIDDLE, MASK, HIGH = 624, 397, 0xFFFFFFFF, 0x80000000
BLOCKS_MAX = 300  # A seed of `random` is recognized until the script has drawn this many blocks of 312 floats.
KEY_WORDS_MAX = 64  # The size of the largest seed that is recognized. Python's own has 624 words.
TORCH_SEED_MAX = 1 << 48  # torch's own seed has 64 random bits.


class Draws:
    """Says what the random numbers of an Executor's calls follow from, apart from a `seed=` that the key has."""

    def __init__(self, states: Mapping[str, bytes], *, has_seed: bool, position: int | None) -> None:
        """`states` are the script's seeded generators, and `position` is that of the Executor among the script's.

        In an interactive session the position is None, because it grows each time that a cell is run.
        """
        self._states = {name: xxh3_128_digest(state) for name, state in states.items()}
        self._has_seed, self._position = has_seed, position

    def origins(self, generators: Iterable[str], place: tuple[int, int]) -> dict[str, Any]:
        """`place` is the seed of a joblib loop or 0, and the call's position. Any numbers will do for None."""
        where = place[1] if self._position is None else (self._position, *place)
        return {
            name: (self._states.get(name), where)
            if self._has_seed or name in self._states or name == seeding.OF_INITIALIZER
            else None
            for name in generators
        }


def seeded_states() -> dict[str, bytes]:
    """Return the state of each generator that has been seeded."""
    checks = {"random": _is_random_seeded, "numpy.random": _is_numpy_seeded, "torch": _is_torch_seeded}
    imported = (name for name in checks if name in sys.modules and is_complete(name))
    return {name: seeding.pickled_state(name) for name in imported if checks[name]()}


def _is_numpy_seeded() -> bool:
    # `seed` discards the sequence from which the generator was created.
    return getattr(sys.modules["numpy.random"].get_bit_generator(), "seed_seq", None) is None


def _is_torch_seeded() -> bool:
    generator = getattr(sys.modules["torch"], "default_generator", None)
    return generator is not None and generator.initial_seed() < TORCH_SEED_MAX


def _is_random_seeded() -> bool:
    """The present state shows a recent `setstate` too."""
    if seed_watch.is_seeded or _stems_from_seed(random.getstate()[1]):
        return True
    return (
        seed_watch.is_seeded is None and seed_watch.first_state is not None and _stems_from_seed(seed_watch.first_state)
    )


def _stems_from_seed(words: tuple[int, ...]) -> bool:
    """Run the generator backwards, to its first state.

    The constants are those of https://www.math.sci.hiroshima-u.ac.jp/m-mat/MT/MT2002/emt19937ar.html.
    """
    *state, position = words
    initial = [19650218]
    for index in range(1, WORDS):
        initial.append((1812433253 * _spread(initial[-1]) + index) & MASK)
    is_first = position == WORDS and state[0] == HIGH
    for _ in range(1 if is_first else BLOCKS_MAX + 1):
        if _has_short_key(state, initial):
            return True
        _step_back(state)
    return False


def _spread(word: int) -> int:
    return word ^ word >> 30


def _has_short_key(state: list[int], initial: list[int]) -> bool:
    """Undo the two passes of `init_by_array`, and return whether the words that they have added repeat."""
    span = range(3, KEY_WORDS_MAX + 8)
    mixed = {at: ((state[at] + at) ^ _spread(state[at - 1]) * 1566083941) & MASK for at in span}
    added = [(mixed[at] - (initial[at] ^ _spread(mixed[at - 1]) * 1664525)) & MASK for at in span[1:]]
    return any(added[:3] == added[period : period + 3] for period in range(1, KEY_WORDS_MAX + 1))


def _step_back(state: list[int]) -> None:
    """Turn a block into the one before it."""
    for at in reversed(range(WORDS)):
        upper = _joined(state[at] ^ state[(at + MIDDLE) % WORDS])
        lower = _joined(state[at - 1] ^ state[(at + MIDDLE - 1) % WORDS])
        state[at] = upper & HIGH | lower & ~HIGH & MASK


def _joined(twisted: int) -> int:
    return ((twisted ^ 0x9908B0DF) << 1 | 1 if twisted & HIGH else twisted << 1) & MASK
