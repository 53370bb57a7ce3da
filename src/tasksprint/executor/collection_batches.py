"""Warn if `reduce_by_key` after `map_tables` gives a result that depends on how the input is cut into batches.

Each task tries the functions on a few rows, once whole and once in two halves. This module needs pyarrow.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any

import pyarrow
from pyarrow import compute

from tasksprint.apps.mapreduce.returned_tables import as_pairs
from tasksprint.apps.mapreduce.task_state import task_state
from tasksprint.data.inputs.notices import warn

TRIAL_ROWS = 200
TOLERANCE = 1e-4  # Sums of 32-bit floats differ this much with the order of their terms.

Verb = Callable[[Iterable[Any]], Iterable[Any]]
Merge = Callable[[Any, Any], Any]


def tried(verbs: Sequence[Verb], merge: Merge, is_shuffled: bool, tables: Iterable[Any]) -> Iterator[Any]:
    """Yield the tables, and try `verbs` and `merge` on the task's first one."""
    for table in tables:
        state = task_state()
        if not state.has_tried_batches and type(table) is pyarrow.Table:
            state.has_tried_batches = True
            with suppress(Exception):  # An error that matters also occurs with the whole table.
                _try(verbs, merge, *_halves(table.slice(0, TRIAL_ROWS), is_shuffled))
        yield table


def _halves(table: Any, is_shuffled: bool) -> tuple[Any, Any]:
    """Cut a table as the job might. After a join, the rows that have one key are always in one table."""
    if not is_shuffled:
        return table[: len(table) // 2], table[len(table) // 2 :]
    is_first = compute.is_in(table.column(0), table.column(0).unique()[::2])
    return table.filter(is_first), table.filter(compute.invert(is_first))


def _try(verbs: Sequence[Verb], merge: Merge, first: Any, second: Any) -> None:
    def results(*batches: Any) -> list[Any]:
        items: Iterable[Any] = batches
        for verb in verbs:
            items = verb(items)
        return list(items)

    returned = results(table := pyarrow.concat_tables([first, second]))
    names: list[str] = next((each.column_names for each in returned if type(each) is pyarrow.Table), [])
    whole = _totals(returned, merge)
    value = next(iter(whole.values()))
    differs = len(names) > 2 and _same(merge(value, value), value + value)  # The columns are appended to each other.
    if not differs and len(first) and len(second):
        cut = _totals(results(first, second), merge)
        differs = not all(_same(whole[key], cut[key]) for key in whole.keys() & cut.keys())
        # A function whose results are random, or cannot be compared, proves nothing.
        differs = differs and _same(list(whole.items()), list(_totals(results(table), merge).items()))
    if differs:
        taken = (
            f", with {names[0]!r} as the key and {', '.join(map(repr, names[1:])):.300} as the value" if names else ""
        )
        warn(
            f"the result of reduce_by_key depends on how the input is cut into batches{taken}: replace group_by and "
            "reduce_by_key with aggregate(keys, name=(column, function))"
        )


def _totals(results: Iterable[Any], merge: Merge) -> dict[str, Any]:
    totals: dict[str, Any] = {}
    for key, value in as_pairs(results):
        totals[repr(key)] = merge(totals[repr(key)], value) if repr(key) in totals else value
    return totals


def _same(one: Any, other: Any) -> bool:
    if isinstance(one, list | tuple) and isinstance(other, list | tuple):
        return len(one) == len(other) and all(map(_same, one, other))
    if isinstance(one, dict) and isinstance(other, dict):
        return one.keys() == other.keys() and all(_same(each, other[name]) for name, each in one.items())
    if isinstance(one, float) and isinstance(other, float):
        return math.isclose(one, other, rel_tol=TOLERANCE, abs_tol=TOLERANCE**2) or (one != one and other != other)
    return bool(one == other)
