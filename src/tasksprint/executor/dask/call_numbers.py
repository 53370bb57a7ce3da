"""Counts the call numbers that a graph uses up. This module does no I/O.

The seed of a call is derived from its number, so the calls that follow a graph must get the same numbers in every run
and in every release. The number of bundles depends on timing. A graph therefore counts as the calls that release 0.3
made for it: one for each chain, with shuffles that go through stages of FAN_OUT parts. These rules must not change.
"""

from __future__ import annotations

from collections.abc import Callable, Container

from tasksprint.executor.dask.bundles import Layout
from tasksprint.executor.dask.graph import Key

CHAIN_TASKS = 50
FAN_OUT = 8


def count(layout: Layout, wanted: Container[Key], needs_no_call: Callable[[Key], bool], *, has_chains: bool) -> int:
    """Return how many call numbers the graph uses up."""
    tasks, exchanges = layout.tasks, [each for each in layout.splits.exchanges if each.receives[0] in layout.tasks]
    total = sum(_routing_calls(each.sources, len(each.receives), has_chains=has_chains) for each in exchanges)
    routing = {key for each in exchanges for key in each.routing}
    counted = {key for key in tasks if key not in routing and not needs_no_call(key)}
    receives = {key for each in exchanges for key in each.receives}
    following: dict[Key, Key] = {}
    for key in counted if has_chains else ():
        if len(layout.dependents[key]) == 1 and key not in wanted:
            (reader,) = layout.dependents[key]
            is_only_input = all(each == key or each not in tasks for each in tasks[reader].dependencies)
            if is_only_input and reader in counted and reader not in receives and _are_alike(layout, key, reader):
                following[key] = reader
    for key in counted.difference(following.values()):
        length = 1
        while key in following:
            key, length = following[key], length + 1
        total += -(-length // CHAIN_TASKS)
    return total


def _are_alike(layout: Layout, key: Key, reader: Key) -> bool:
    annotations = layout.annotations(key)
    return not annotations[1].retries and annotations == layout.annotations(reader)


def _routing_calls(sources: int, partitions: int, *, has_chains: bool) -> int:
    """Return the number of calls that select and merge the parts of a shuffle, without those that receive them."""
    if partitions == 1:  # The sources' own tasks select the only part. A single one is in the chain that receives it.
        return -1 if has_chains and sources == 1 else 0
    total, sizes = 0, _batch_sizes(partitions, -(-partitions // FAN_OUT))
    for size in sizes:
        batches = [sources] if size == 1 else _batch_sizes(sources, len(sizes))
        total += sources - (batches.count(1) if has_chains else 0)  # A single part is in the chain that merges it.
        if size > 1:
            total += len(batches) + _routing_calls(len(batches), size, has_chains=has_chains)
    return total


def _batch_sizes(items: int, size: int) -> list[int]:
    return [min(size, items - start) for start in range(0, items, size)]
