"""Replace the disk shuffles in a Dask graph with shuffles that pass their data between tasks.

Without dask.distributed, dataframes and bags shuffle through a temporary directory (a partd store): writer tasks append
to it, and reader tasks read it after a barrier. That loses data on several machines, and duplicates data when a writer
runs twice. Dask chooses the method before it calls the scheduler, so the finished graph is rewritten. The readers are
unchanged, but get their partition from an exchange of pure tasks instead of the store.

The exchange splits the range of output partitions into at most FAN_OUT parts per stage. For n input and n output
partitions it has about n * FAN_OUT * log(n, FAN_OUT) tasks rather than n * n. Rows keep their input order.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from dask._task_spec import Task, TaskRef
from dask.tokenize import tokenize

from tasksprint.executor.dask.graph import Graph, Key, function_name, known_value, referenced_key, steps
from tasksprint.worker.integrations import dask_exchange

FAN_OUT = 8

# The constants below give the names of Dask's shuffle functions, and the positions of their arguments. FRAME_WRITER
# takes (frame, column, partitions, store).
FRAME_WRITER = "dask.dataframe.dask_expr._shuffle.DiskShuffle._shuffle_group"
BAG_WRITER = "dask.bag.core.partition"  # Its arguments are (grouper, items, number of partitions, store, block size).
WRITER_STORE = 3
READERS = {  # For each function that reads a shuffle, the positions of its (store, partition, barrier) arguments.
    "dask.dataframe.shuffle.collect": (0, 1, 3),
    "dask.bag.core.collect": (2, 1, 3),
}


@dataclass
class _Shuffle:
    writers: list[Task] = field(default_factory=list)
    # Each reader's (task key, partition, barrier key).
    readers: list[tuple[Key, int, Key]] = field(default_factory=list)


def replace_disk_shuffles(graph: Graph) -> None:
    """Rewrite the graph in place. Afterwards no task depends on the old writers, barriers or stores."""
    shuffles: dict[Key, _Shuffle] = {}  # The shuffles, by the key of their store.
    for key, node in graph.items():
        for step in steps(node):
            if not isinstance(step, Task):
                continue
            name = function_name(step)
            if name in (FRAME_WRITER, BAG_WRITER):
                shuffles.setdefault(referenced_key(step.args[WRITER_STORE]), _Shuffle()).writers.append(step)
            elif name in READERS:
                store, partition, barrier = (step.args[position] for position in READERS[name])
                reader = key, known_value(partition, {}), referenced_key(barrier)
                shuffles.setdefault(referenced_key(store), _Shuffle()).readers.append(reader)
    for store, shuffle in shuffles.items():
        if shuffle.readers:
            _replace(graph, store, shuffle)


def _replace(graph: Graph, store: Key, shuffle: _Shuffle) -> None:
    writers = sorted(shuffle.writers, key=lambda writer: writer.key[-1] if isinstance(writer.key, tuple) else 0)
    inputs = (key for writer in writers for key in writer.dependencies)
    if not writers or not all(key in graph for key in (store, *inputs)):
        raise NotImplementedError(
            "this graph has a disk shuffle that cannot run on a cluster: build it within "
            'dask.config.set({"dataframe.shuffle.method": "tasks"}), which also applies to bags'
        )
    token = tokenize(store)
    if function_name(writers[0]) == FRAME_WRITER:
        column = known_value(writers[0].args[1], {})
        exchange = _Exchange(graph, token, partial(dask_exchange.select_rows, column), dask_exchange.merge_rows)
        sources = [writer.args[0] for writer in writers]
    else:
        exchange = _Exchange(graph, token, dask_exchange.select_items, dask_exchange.merge_items)
        sources = []
        for writer in writers:
            grouper, items, count, _, size = writer.args
            collector = Task(None, dask_exchange.Collector)
            sources.append(exchange.add("group", writer.func, grouper, items, count, collector, size))
    received = dict(exchange.route(sources, sorted({partition for _, partition, _ in shuffle.readers})))
    for key, partition, barrier in shuffle.readers:
        graph[key] = graph[key].substitute({store: received[partition], barrier: received[partition]})


class _Exchange:
    """Adds the select and merge tasks that replace one disk shuffle."""

    def __init__(self, graph: Graph, token: str, select: Callable[..., Any], merge: Callable[..., Any]) -> None:
        self._graph, self._token, self._select, self._merge = graph, token, select, merge
        self._numbers = itertools.count()

    def add(self, name: str, function: Callable[..., Any], *arguments: Any) -> TaskRef:
        key = (f"shuffle-{name}-{self._token}", next(self._numbers))
        self._graph[key] = Task(key, function, *arguments)
        return TaskRef(key)

    def route(self, sources: Sequence[Any], partitions: Sequence[int]) -> Iterator[tuple[int, Key]]:
        """Add tasks that move the sources' data to the partitions. Yield each partition with its final task's key."""
        ranges = _batches(partitions, -(-len(partitions) // FAN_OUT))
        for wanted in ranges:
            selected = [self.add("select", self._select, source, wanted[0], wanted[-1]) for source in sources]
            if len(wanted) == 1:
                yield wanted[0], self.add("receive", dask_exchange.Received, Task(None, self._merge, *selected)).key
            # Each source was split into `len(ranges)` slices, one per group of output partitions. Merge the slices of
            # that many sources into one, so that each task handles about as much data as in the previous stage.
            else:
                merged = [self.add("merge", self._merge, *batch) for batch in _batches(selected, len(ranges))]
                yield from self.route(merged, wanted)


def _batches(items: Sequence[Any], size: int) -> list[Sequence[Any]]:
    return [items[start : start + size] for start in range(0, len(items), size)]
