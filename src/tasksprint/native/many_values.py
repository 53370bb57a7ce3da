"""The values of a joined key where they are too many for a list.  Both twins of `records` give these."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache
from itertools import accumulate, chain
from operator import eq
from typing import Any

LIST_BYTES = 1 << 20  # of the records of one key in one input: up to here their values are a list
STRETCH_BYTES = 1 << 14  # of records that are read at once, about
STRETCHES_KEPT = 4  # so that `values[0]` and `values[-1]` in a loop are read once


class ManyValues(Sequence[Any]):
    """They stay in their pieces.  `counts`: of the values in each stretch; `read` gives those of one, by its number."""

    def __init__(self, counts: Iterable[int], read: Callable[[int], list[Any]]) -> None:
        self._begins = list(accumulate(counts, initial=0))
        self._read = lru_cache(STRETCHES_KEPT)(read)

    def __len__(self) -> int:
        return self._begins[-1]

    def __iter__(self) -> Iterator[Any]:
        return chain.from_iterable(map(self._read, range(len(self._begins) - 1)))

    def __getitem__(self, asked: int | slice) -> Any:
        place = range(len(self))[asked]
        if isinstance(place, range):
            return [self[each] for each in place]
        stretch = bisect_right(self._begins, place) - 1
        return self._read(stretch)[place - self._begins[stretch]]

    def __eq__(self, other: object) -> bool:
        return isinstance(other, list | ManyValues) and len(self) == len(other) and all(map(eq, self, other))

    def __repr__(self) -> str:
        """That of a list: it may become a job's output."""
        return repr(list(self))
