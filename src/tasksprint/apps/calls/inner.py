"""The calls that a call makes, with an Executor of its own.

A call that waits for others must not hold a place on the cluster: the cluster could be full of calls that wait.  So its
calls begin when somebody asks for them.  They run here, one after another; or on the whole cluster, where that pays.
Then the call at hand ends as `Elsewhere`.  Its calls become tasks, and it begins again with their outcomes at hand.

Both ways give the same: each inner call has random numbers of its own, and gets copies of its arguments.
"""

from __future__ import annotations

import hashlib
import io
import pickle
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from math import ceil
from types import FunctionType, SimpleNamespace
from typing import Any, NamedTuple

from tasksprint.apps.calls import blobs, by_value, given, script
from tasksprint.sdk.faults import described

GROUP_S = 0.05  # short calls go together, so that a task takes about this long
GROUPS_MAX = 1_000
UNKNOWN_BEFORE_S = 1.0  # calls of which nobody knows how long they take go elsewhere if no more than this is repeated
LEAVING_S = 0.1  # what it costs to end and to begin again
ARGUMENTS_BYTES = 64 << 20  # with more the calls stay here
WRITEABLE = SimpleNamespace(writeable=True)
SIMPLE = frozenset([int, float, complex, bool, str, bytes, type(None)])

Outcome = tuple[str, Any]  # (VALUE, what it returned) or (ERROR, (pickled exception, what it says, its traceback))
Round = tuple[int, list[int]]  # numbers of inputs: what an earlier try has left, and the outcomes of each group


class Elsewhere(BaseException):
    """The call at hand ends here, and begins again when its own calls have been made.  No error: let it pass."""


class Inner(NamedTuple):
    number: int
    function: Callable[..., Any]
    args: tuple[Any, ...]
    kwargs: dict[str, Any]


_means_s: dict[str, float] = {}  # by the function's name: how long a call took of late


class AtHand:
    """The calls of the call that runs now."""

    def __init__(self, spreads: int = 0, rounds: Sequence[Round] = (), began_s: float = 0.0) -> None:
        """`spreads`: calls that the cluster can run at a time; 0: all stay here.  `rounds`: what earlier tries left."""
        self._spreads, self._began_s = spreads, began_s
        self._seed = given.work.seed
        self._spent_s = 0.0  # in inner calls: they are not repeated
        self._count = 0
        self._waiting: dict[int, Inner] = {}
        self._outcomes: dict[int, Outcome] = {}
        self._elsewhere: dict[int, tuple[int, int]] = {}  # number → (input, place in it)
        self._functions: dict[int, tuple[Callable[..., Any], Callable[..., Any]]] = {}  # by id: it, and its copy
        self._opened: tuple[int, list[Outcome]] = (0, [])  # the input that was looked at last
        for left, results in rounds:
            outcomes, groups = given.result(left)
            self._outcomes |= outcomes
            for (numbers, _), result in zip(groups, results, strict=True):
                self._elsewhere |= {number: (result, place) for place, number in enumerate(numbers)}

    def submit(self, function: Callable[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]) -> Inner:
        self._count += 1
        inner = self._waiting[self._count] = Inner(self._count, function, args, kwargs)
        return inner

    def forget(self, inner: Inner) -> None:
        self._waiting.pop(inner.number, None)

    def outcome(self, inner: Inner) -> Outcome:
        """Raises Elsewhere."""
        number = inner.number
        if number in self._elsewhere:
            result, place = self._elsewhere[number]
            if result != self._opened[0]:
                self._opened = result, given.result(result)
            self._outcomes[number] = self._opened[1][place]
        elif number not in self._outcomes:
            if given.left is not None or self._pays(inner):
                raise Elsewhere
            began_s = time.monotonic()
            self._outcomes[number] = run(self._seed, inner)
            self._spent_s += time.monotonic() - began_s
        self._waiting.pop(number, None)
        return self._outcomes[number]

    def complete(self) -> None:
        """What nobody has asked for is made, too.  Raises Elsewhere, also if it was caught."""
        while self._waiting:
            self.outcome(next(iter(self._waiting.values())))
        if given.left is not None:
            raise Elsewhere

    def copy_of(self, function: Callable[..., Any]) -> Callable[..., Any]:
        """What it changes of its own is not seen here."""
        found = self._functions.get(id(function))
        if found is None:
            found = self._functions[id(function)] = function, _copied(function)
        return found[1]

    def _pays(self, inner: Inner) -> bool:
        """Whether the calls that wait are sooner done elsewhere.  Then they are ready to go."""
        count, mean_s = len(self._waiting), _means_s.get(_name(inner))
        if self._spreads < 2 or count < 2 or threading.current_thread() is not threading.main_thread():
            return False
        repeated_s = time.monotonic() - self._began_s - self._spent_s
        if mean_s is None:
            pays = count <= 4 * self._spreads and repeated_s < UNKNOWN_BEFORE_S
        else:
            pays = count * mean_s / 2 > repeated_s + LEAVING_S
        return pays and self._leave(mean_s or GROUP_S)

    def _leave(self, mean_s: float) -> bool:
        waiting = list(self._waiting.values())
        size = max(min(int(GROUP_S / mean_s), len(waiting) // (2 * self._spreads)), ceil(len(waiting) / GROUPS_MAX), 1)
        parts = [waiting[start : start + size] for start in range(0, len(waiting), size)]
        spreads, self._spreads = self._spreads, 0  # an argument may be a call that waits
        try:
            groups = [([each.number for each in part], _pickled((self._seed, part))) for part in parts]
            pickled, buffers = by_value.dumps((self._outcomes, groups), script.ResultPickler)
            travels = len(pickled) + sum(buffer.nbytes for buffer in buffers) <= ARGUMENTS_BYTES
        except Exception:  # something cannot be pickled
            travels = False
        if not travels:
            return False
        self._spreads = spreads
        given.left = pickled, buffers, len(groups)
        return True


def at_hand() -> AtHand:
    if given.at_hand is None:
        given.at_hand = AtHand(given.spreads, given.rounds, given.began_s)
    found: AtHand = given.at_hand
    return found


def run(seed: int, inner: Inner) -> Outcome:
    """Here and now; the calls that it makes stay here, too."""
    own_seed = int.from_bytes(hashlib.sha256(f"{seed} {inner.number}".encode()).digest()[:8])
    outer, began_s = given.at_hand, time.monotonic()
    with given.work.seeded(own_seed):
        given.at_hand = AtHand()
        try:
            function = inner.function if outer is None else outer.copy_of(inner.function)
            args, kwargs = inner.args, inner.kwargs
            if kwargs or not all(type(value) in SIMPLE for value in args):
                args, kwargs = _copied((args, kwargs))
            outcome: Outcome = blobs.VALUE, function(*args, **kwargs)
            given.at_hand.complete()
        except Elsewhere:
            raise
        except BaseException as error:
            outcome = blobs.ERROR, (script.dumps_error(error), *described(error))
        finally:
            given.at_hand = outer
    name, took_s = _name(inner), time.monotonic() - began_s
    _means_s[name] = (_means_s.get(name, took_s) + took_s) / 2
    return outcome


def run_group(left: int, group: int) -> list[Outcome]:
    """Calls that another one has left to the cluster."""
    _, groups = given.result(left)
    seed, inners = pickle.loads(groups[group][1])
    return [run(seed, Inner(*each)) for each in inners]


def _name(inner: Inner) -> str:
    function = inner.function
    return f"{getattr(function, '__module__', '')}.{getattr(function, '__qualname__', type(function).__name__)}"


class _Pickler(script.ResultPickler):
    """Replaces a future by its value, and copies a function with its globals, so that an inner call changes none.

    With `same`, read-only arrays are collected there instead of being copied.
    """

    def __init__(self, stream: io.BytesIO, same: list[Any] | None = None) -> None:
        super().__init__(stream)
        self._same = same
        self.failed: BaseException | None = None  # what a future has raised

    def persistent_id(self, value: Any) -> int | None:
        if self._same is None or type(value).__module__ != "numpy" or getattr(value, "flags", WRITEABLE).writeable:
            return None
        self._same.append(value)
        return len(self._same)

    def reducer_override(self, value: Any) -> Any:
        if isinstance(value, FunctionType):
            return self.reduce_function(value)
        if not isinstance(value, Future):
            return super().reducer_override(value)
        self.failed = value.exception()
        return _itself, (value.result(),)


def _itself(value: Any) -> Any:
    return value


def _pickled(value: Any) -> pickle.PickleBuffer:
    """Whoever needs one group need not read the others."""
    with io.BytesIO() as stream:
        _Pickler(stream).dump(value)
        return pickle.PickleBuffer(stream.getvalue())


def _copied(value: Any) -> Any:
    same: list[Any] = []
    with io.BytesIO() as stream:
        pickler = _Pickler(stream, same)
        try:
            pickler.dump(value)
        except Exception:
            if pickler.failed is not None:
                raise pickler.failed from None
            return value  # it could not travel, but it need not
        stream.seek(0)
        reader = pickle.Unpickler(stream)
        reader.persistent_load = lambda place: same[place - 1]  # type: ignore[method-assign]
        return reader.load()
