"""Turn what a function of tables returns into rows or pairs. This module needs pyarrow."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from itertools import repeat
from typing import Any

import pyarrow

from tasksprint.apps.inputs.parquet import in_microseconds

ROWS = 10_000  # How many rows are converted to Python objects at once.


def results_of(returned: Any) -> Iterator[Any]:
    """Yield the Arrow tables and the other items in a function's result, which is one table or an iterable."""
    if isinstance(returned, Mapping | str | bytes):
        raise TypeError(f"the function must return a table or an iterable of pairs, not a {type(returned).__name__}")
    for each in () if returned is None else [returned] if _is_table(returned) else returned:
        yield pyarrow.table(each) if type(each) is not tuple and _is_table(each) else each


def _is_table(value: Any) -> bool:
    """Return whether the value is a table of any library that follows Arrow's protocol, such as pandas or Polars."""
    return hasattr(type(value), "__arrow_c_stream__") and not isinstance(value, pyarrow.ChunkedArray)


def as_rows(results: Iterable[Any]) -> Iterator[Any]:
    """Replace each table with its rows, as dicts."""
    for each in results:
        if type(each) is not pyarrow.Table:
            yield each
            continue
        if len(set(each.column_names)) < each.num_columns:
            raise ValueError(f"the returned table has two columns of the same name: {each.column_names}")
        for batch in _batches(each):
            yield from batch.to_pylist()


def as_keys(results: Iterable[Any]) -> Iterator[Any]:
    """Replace each table with a pair `(row, None)` for each row, which the output formats write as a row."""
    for each in results:
        yield from zip(as_rows([each]), repeat(None)) if type(each) is pyarrow.Table else [each]


def as_pairs(results: Iterable[Any]) -> Iterator[Any]:
    """Replace each table with pairs of the first column and the second, or a tuple of all further columns."""
    for each in results:
        if type(each) is not pyarrow.Table:
            yield each
            continue
        for batch in _batches(each):
            keys, *rest = (column.to_pylist() for column in batch.columns)
            values = rest[0] if len(rest) == 1 else zip(*rest, strict=True) if rest else repeat(None)
            yield from zip(keys, values, strict=False)


def _batches(table: Any) -> Iterator[Any]:
    def refuse(_: str) -> None:
        raise ValueError("the returned table has times with nanoseconds, which Python cannot hold: round them first")

    return (in_microseconds(batch, "", refuse) for batch in table.to_batches(ROWS))
