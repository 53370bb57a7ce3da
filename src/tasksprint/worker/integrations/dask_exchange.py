"""The tasks that replace Dask's disk shuffle. `executor.dask.shuffle` inserts them into the task graph.

Each kind of Dask collection (bag or data frame) has a `select_*` function, which keeps the data for a range of output
partitions, and a `merge_*` function, which concatenates data in order. All of these functions are pure.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

Groups = dict[int, list[Any]]  # The items of a bag, by output partition.


class Received:
    """The data of one output partition. It imitates partd, Dask's on-disk store, for Dask's `collect` tasks."""

    def __init__(self, data: Any) -> None:
        self._data = data

    def get(self, partition: int, lock: bool = True) -> Any:
        return self._data.get(partition, []) if isinstance(self._data, dict) else self._data

    def drop(self) -> None:
        """Do nothing, since the data is not stored in a file."""


class Collector(Groups):
    """An in-memory replacement for partd, Dask's on-disk store, to which the `partition` task of a Dask bag appends."""

    def append(self, groups: Mapping[int, list[Any]], fsync: bool = False) -> None:
        for partition, items in groups.items():
            self.setdefault(partition, []).extend(items)


def select_items(groups: Groups, first: int, last: int) -> Groups:
    return {partition: items for partition, items in groups.items() if first <= partition <= last}


def merge_items(*parts: Groups) -> Groups:
    merged = Collector()
    for groups in parts:
        merged.append(groups)
    return merged


def select_rows(column: str, frame: Any, first: int, last: int) -> Any:
    """Return the rows whose output partition, given in `column`, is between `first` and `last` inclusive."""
    return frame[frame[column].between(first, last).to_numpy()]


def merge_rows(*frames: Any) -> Any:
    from dask.dataframe.core import _concat

    return _concat(list(frames))
