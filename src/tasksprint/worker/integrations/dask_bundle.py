"""Bundles: calls that run several tasks of a Dask graph, and store only the values that other calls need.

Each stored value is a piece of the call's result, named after the position of its task. A bundle that passes its
deadline stops, and also stores the values that its remaining tasks would have read.

A lost result is recomputed from the same arguments, and its readers expect the same pieces. But that run cannot know
where the first one stopped. So it has no deadline, and stores every value that any stop would have stored.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pickle import PicklingError
from time import monotonic
from typing import Any

from dask.sizeof import sizeof

from tasksprint.worker import result_pieces
from tasksprint.worker.integrations.dask_task import check_directories
from tasksprint.worker.integrations.task_seeds import derive, reseed
from tasksprint.worker.pickling import given

Key = Any
# What a bundle returns: the seconds and the result's bytes for each task that ran, and the fetched values by position.
Report = tuple[list[float], list[int], dict[int, Any]]


def piece_key(position: int, part: int | None = None) -> str:
    """Return the key of the piece with a task's value, or with one part of a split value."""
    return str(position) if part is None else f"{position}.{part}"


@dataclass(slots=True)
class Bundle:
    """Dask tasks in the order in which they run. The sets hold positions in `tasks`."""

    tasks: list[tuple[Key, Any]]
    inputs: dict[Key, Any]  # The values that the tasks need from outside the bundle.
    seed: int | None  # The graph's seed. With None, the tasks continue from the call's seed.
    stored: set[int] = field(default_factory=set)
    fetched: set[int] = field(default_factory=set)  # The values that return to the caller.
    split: set[int] = field(default_factory=set)  # The values that are dicts, and are stored as one piece per item.
    # The stored values with only one reader. If such a value is an iterator that cannot be pickled, it becomes a list.
    read_once: set[int] = field(default_factory=set)
    stops: set[int] = field(default_factory=set)  # The tasks after which the bundle may stop.
    limit_s: float = math.inf
    is_measured: bool = True  # If false, the report has zeros for times and sizes, so that replicas agree on it.
    directories: Mapping[str, int] = field(default_factory=dict)  # The inode number of each directory in use.

    def compute(self) -> Report:
        check_directories(self.directories)
        is_rerun = given.work.is_rerun
        values, self.inputs = self.inputs, {}
        readers = Counter(key for _, task in self.tasks for key in task.dependencies)
        report: Report = [], [], {}
        seconds, sizes, fetched = report
        began_s = monotonic()
        deadline_s = math.inf if is_rerun else began_s + self.limit_s
        for position, (key, task) in enumerate(self.tasks):
            if self.seed is not None:
                reseed(derive(self.seed, key))
            value = task({each: values[each] for each in task.dependencies})
            for each in task.dependencies:
                readers[each] -= 1
                if not readers[each]:
                    del values[each]
            if readers[key]:
                values[key] = value
            if position in self.fetched:
                fetched[position] = value
            took_s = monotonic() - began_s
            size = self._store(position, value) if position in self.stored else _size_of(value)
            if is_rerun and position in self.stops and position not in self.stored:
                with suppress(PicklingError):  # The first run cannot have stored this value either.
                    self._store(position, value)
            del value
            seconds.append(took_s if self.is_measured else 0.0)
            sizes.append(size if self.is_measured else 0)
            began_s = monotonic()
            if began_s > deadline_s and position in self.stops:
                self._store_unread(position, values)
                break
        return report

    def _store_unread(self, last: int, values: dict[Key, Any]) -> None:
        for position, (key, _) in enumerate(self.tasks[: last + 1]):
            if key in values and position not in self.stored:
                self._store(position, values.pop(key))

    def _store(self, position: int, value: Any) -> int:
        pieces = result_pieces.current
        assert pieces is not None
        if position in self.split:
            return sum(pieces.add(piece_key(position, part), each) for part, each in value.items())
        try:
            return pieces.add(piece_key(position), value)
        except PicklingError:
            if position not in self.read_once or not isinstance(value, Iterator):
                raise
        return pieces.add(piece_key(position), list(value))


def _size_of(value: Any) -> int:
    try:
        return int(sizeof(value))
    except Exception:  # The size is only an estimate, and measuring runs user code.
        return 0
