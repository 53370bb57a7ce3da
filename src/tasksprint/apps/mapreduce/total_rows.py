"""Fail an aggregate that would count the total row of a spreadsheet (see `data.inputs.total_rows`).

The row does no harm if the user's function filters it out, or if it finds no partner in a join.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any

from tasksprint.apps.mapreduce.functions import Pairs
from tasksprint.native.lines import pairs_of


def is_counted(mapping: Callable[[Any], Pairs], row: Any) -> bool:
    """Return whether the row gives any pairs. As a table, it must give other pairs than an empty table."""
    if type(row) is dict:
        with suppress(Exception):  # Otherwise the row has been skipped as a bad record.
            return bool(list(pairs_of(mapping(row))))
        return False
    without: list[Any] = []
    with suppress(Exception):  # A function need not cope with an empty table.
        without = list(pairs_of(mapping(row[:0])))
    with suppress(Exception):
        return repr(list(pairs_of(mapping(row)))) not in (repr(without), "[]")
    return True


def joined(notes: Iterable[tuple[int, str]]) -> list[str]:
    """Return a refusal if the total rows of two sides of a join may have met. A note has a side and its refusal."""
    sides = dict(notes)
    return [sides[min(sides)]] if len(sides) > 1 else []
