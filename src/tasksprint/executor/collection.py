"""`Executor.read`: a lazy collection, whose verbs become the stages of one MapReduce.

Verbs that look at one item at a time are done where the item is made, one after another.  `group`, `join`, `sort` and
`top` bring items together: each is a stage.  An item travels pickled, as the value of a record, so that it arrives as
it was; the record's key says where it belongs.
"""

from __future__ import annotations

import os
import pickle
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from heapq import nlargest
from itertools import chain
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Protocol

from tasksprint.apps.mapreduce.command import READ_OPTIONS

Items = Iterable[Any]
Records = Iterable[tuple[Any, Any]]
Verb = Callable[[Items], Items]


class Gathering(Protocol):
    """What brings items together."""

    def records(self, items: Items, side: int) -> Records:
        """`side`: 1 for the other collection of a join."""
        ...

    def items(self, values: Iterable[bytes]) -> Items:
        """Of the records with one key, in the order of the input."""
        ...


@dataclass(frozen=True)
class Group:
    key: Callable[[Any], Any]

    def records(self, items: Items, side: int) -> Records:
        return ((self.key(item), pickle.dumps(item)) for item in items)

    def items(self, values: Iterable[bytes]) -> Items:
        found = [pickle.loads(value) for value in values]
        return [(self.key(found[0]), found)]  # the record's key has lists for tuples


@dataclass(frozen=True)
class Join:
    def records(self, items: Items, side: int) -> Records:
        return ((key, pickle.dumps((side, key, value))) for key, value in items)

    def items(self, values: Iterable[bytes]) -> Items:
        first: list[Any] = []
        for side, key, value in map(pickle.loads, values):  # those of the other collection come last
            if side:
                yield from ((key, (each, value)) for each in first)
            else:
                first.append(value)


@dataclass(frozen=True)
class Sort:
    key: Callable[[Any], Any] | None
    sort_outputs = True

    def records(self, items: Items, side: int) -> Records:
        return ((self.key(item) if self.key else item, pickle.dumps(item)) for item in items)

    def items(self, values: Iterable[bytes]) -> Items:
        return map(pickle.loads, values)


@dataclass(frozen=True)
class Top:
    count: int
    key: Callable[[Any], Any] | None

    def records(self, items: Items, side: int) -> Records:
        return ((None, pickle.dumps(item)) for item in items)

    def items(self, values: Iterable[bytes]) -> Items:
        return nlargest(self.count, map(pickle.loads, values), self.key)

    def combine(self, key: None, values: Iterable[bytes]) -> Records:
        return self.records(self.items(values), 0)


def returned(items: Items, side: int) -> Records:
    """The end of a job whose items come back."""
    return ((None, pickle.dumps(item)) for item in items)


def written(items: Items, side: int) -> Records:
    """The end of a job that writes files."""
    return (item if type(item) is tuple and len(item) == 2 else (item, None) for item in items)


def done(verbs: Sequence[Verb], items: Items) -> Items:
    for verb in verbs:
        items = verb(items)
    return items


def flattened(function: Callable[[Any], Items], items: Items) -> Items:
    return chain.from_iterable(map(function, items))


def mapped(
    sides: Sequence[tuple[int, Sequence[Verb]]], records: Callable[[Items, int], Records], item: Any, source: Any
) -> Records:
    """The `map` of the job.  `sides`: for each input the collection that it belongs to, and the verbs of that one."""
    side, verbs = sides[source.input]
    return records(done(verbs, [item]), side)


def reduced(
    gathering: Gathering, verbs: Sequence[Verb], records: Callable[[Items, int], Records], key: Any, values: Any
) -> Records:
    """The `reduce` of a stage."""
    return records(done(verbs, gathering.items(values)), 0)


@dataclass(frozen=True)
class Collection:
    """Items that are yet to be made: nothing is read before somebody iterates over them, or calls `write`."""

    _mapreduce: Callable[..., list[Any]]
    _options: dict[str, Any]
    _paths: tuple[str, ...]
    _sides: tuple[tuple[int, tuple[Verb, ...]], ...]  # of each path, see `mapped`
    _stages: tuple[tuple[Gathering, tuple[Verb, ...]], ...] = ()  # and what is done with the items of each
    _reading: tuple[dict[str, Any], ...] = ()  # the read options of each path, which it keeps in a join

    @classmethod
    def of(cls, paths: Sequence[str], mapreduce: Callable[..., list[Any]], options: dict[str, Any]) -> Collection:
        options = {"delimiter" if name == "separator" else name: value for name, value in options.items()}
        reading = {name: options.pop(name) for name in READ_OPTIONS if name in options}
        return cls(mapreduce, options, tuple(paths), ((0, ()),) * len(paths), (), (reading,) * len(paths))

    def map(self, function: Callable[[Any], Any]) -> Collection:
        """`function(item)` for each item."""
        return self._with(partial(map, function))

    def filter(self, function: Callable[[Any], Any]) -> Collection:
        """The items for which it is true."""
        return self._with(partial(filter, function))

    def flat_map(self, function: Callable[[Any], Items]) -> Collection:
        """All that `function(item)` gives, for each item."""
        return self._with(partial(flattened, function))

    def group(self, key: Callable[[Any], Any]) -> Collection:
        """Pairs `(key, [items])`, in no order.  The items of one key must fit into memory."""
        return self._gathered(Group(key))

    def join(self, other: Collection) -> Collection:
        """Both have pairs `(key, value)`: gives `(key, (value, other value))` for all that have the same key."""
        if self._stages or other._stages:
            raise ValueError("join comes before group, sort, top and other joins: write one side, and read it again")
        sides = self._sides + tuple((1, verbs) for _, verbs in other._sides)
        both = replace(self, _options=other._options | self._options, _paths=self._paths + other._paths, _sides=sides)
        return replace(both, _reading=self._reading + other._reading)._gathered(Join())

    def sort(self, key: Callable[[Any], Any] | None = None) -> Collection:
        """In ascending order, as `sorted` has it."""
        return self._gathered(Sort(key))

    def top(self, count: int, key: Callable[[Any], Any] | None = None) -> Collection:
        """The largest ones, the first of them first."""
        return self._gathered(Top(count, key))

    def write(self, folder: str | os.PathLike[str], **options: Any) -> list[Path]:
        """A file for each part, in a new folder; returns their paths.  Options as `Executor.mapreduce` has them."""
        return self._run(written, output=folder, **options)

    def __iter__(self) -> Iterator[Any]:
        return (pickle.loads(value) for _, value in self._run(returned))

    def _with(self, verb: Verb) -> Collection:
        if self._stages:
            *before, (gathering, verbs) = self._stages
            return replace(self, _stages=(*before, (gathering, (*verbs, verb))))
        return replace(self, _sides=tuple((side, (*verbs, verb)) for side, verbs in self._sides))

    def _gathered(self, gathering: Gathering) -> Collection:
        return replace(self, _stages=(*self._stages, (gathering, ())))

    def _run(self, end: Callable[[Items, int], Records], **options: Any) -> list[Any]:
        """Each stage gives the records that the next one brings together."""
        following = [*(gathering.records for gathering, _ in self._stages), end]
        stages = [SimpleNamespace()] if not self._stages else []
        for (gathering, verbs), records in zip(self._stages, following[1:], strict=True):
            more = {name: getattr(gathering, name) for name in ("combine", "sort_outputs") if hasattr(gathering, name)}
            stages.append(SimpleNamespace(reduce=partial(reduced, gathering, verbs, records), **more))
        stages[0].map = partial(mapped, self._sides, following[0])
        sides = [(side, reading) for (side, _), reading in zip(self._sides, self._reading, strict=False)]
        return self._mapreduce(self._paths, stages=stages, sides=sides, **self._options | options)
