"""The shuffle of `Collection.aggregate`. This module needs pyarrow.

Each table is reduced to *partial results*, which give the same totals however the input is cut: a mean travels as a sum
and a count. The columns of a partial result are numbered, so that they cannot collide with the user's names.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any

import pyarrow
from pyarrow import compute, types

from tasksprint.executor.collection_buckets import bucket_count, concatenated, packed, split, unpacked

try:  # `Table.group_by` imports `pyarrow.acero`, which imports pandas. That takes half a second in every process.
    import pyarrow._acero as acero
except ImportError:
    from pyarrow import acero

MERGE_ROWS = 1 << 18  # The partial results of a bucket are merged when this many rows have been added.
# The partial results of each function. pyarrow lets a sum of integers wrap around, which a sum of floats reveals.
PARTIALS = {"sum": ("sum", "float"), "mean": ("float", "count"), "count": ("count",), "min": ("min",), "max": ("max",)}
WRAPPED = 2.0**62  # A sum that is this far from the sum of the floats has wrapped around.


@dataclass(frozen=True)
class Aggregate:
    keys: tuple[str, ...]
    results: tuple[tuple[str, str | None, str], ...]  # The name, column and function of each result.

    def records(self, items: Iterable[Any], side: int) -> Iterator[tuple[int, bytes]]:
        for item in items:
            table = item.empty_table() if type(item) is pyarrow.Schema else item
            if type(table) is not pyarrow.Table:
                raise TypeError("aggregate follows a map_tables, which must therefore return tables")
            keys = [_as_key(_column(table, name)) for name in self.keys]
            partials = self._grouped([*keys, *(_operand(table, *each) for each in self._partials())], is_first=True)
            pieces = list(split(partials, partials.columns[: len(keys)], bucket_count())) or [(0, partials)]
            yield from ((number, packed(piece)) for number, piece in pieces)

    def items(self, values: Iterable[bytes]) -> Iterator[Any]:
        tables, added = [], 0
        for table in map(unpacked, values):
            tables.append(table)
            added += len(table)
            if added >= max(MERGE_ROWS, 2 * len(tables[0])):
                tables, added = [self._grouped(concatenated(tables).columns)], 0
        columns = self._grouped(concatenated(tables).columns).columns
        partials = dict(zip(self._partials(), columns[len(self.keys) :], strict=True))
        results = {
            name: _finished(name, function, *(partials[column, each] for each in PARTIALS[function]))
            for name, column, function in self.results
        }
        table = pyarrow.Table.from_arrays([*columns[: len(self.keys)], *results.values()], [*self.keys, *results])
        yield table if len(table) else table.schema

    def _partials(self) -> list[tuple[str | None, str]]:
        return list(dict.fromkeys((column, each) for _, column, name in self.results for each in PARTIALS[name]))

    def _grouped(self, columns: list[Any], *, is_first: bool = False) -> Any:
        """Reduce the keys and the operands, or earlier partial results, to one row for each key."""
        names = list(map(str, range(len(columns))))
        keys, as_they_are = names[: len(self.keys)], ("min", "max", "count") if is_first else ("min", "max")
        functions = [each if each in as_they_are else "sum" for _, each in self._partials()]
        wanted = [(name, f"hash_{each}", None, name) for name, each in zip(names[len(keys) :], functions, strict=True)]
        steps = [
            acero.Declaration("table_source", acero.TableSourceNodeOptions(pyarrow.Table.from_arrays(columns, names))),
            acero.Declaration("aggregate", acero.AggregateNodeOptions(wanted, keys=keys)),
        ]
        return acero.Declaration.from_sequence(steps).to_table(use_threads=False).select(names)


def _column(table: Any, name: str) -> Any:
    if name not in table.column_names:
        raise ValueError(f"aggregate needs the column {name!r}, but the table has {table.column_names!r:.500}")
    column = table[name]
    return column.cast(column.type.value_type) if types.is_dictionary(column.type) else column


def _as_key(column: Any) -> Any:
    if types.is_nested(column.type):
        raise TypeError(f"a key of aggregate cannot have the type {column.type}")
    return compute.add(column, pyarrow.scalar(0, column.type)) if types.is_floating(column.type) else column  # -0.0


def _operand(table: Any, name: str | None, partial: str) -> Any:
    if name is None:
        return table.column(0).is_null()  # This has no nulls, so every row counts.
    column = _column(table, name)
    kind = column.type
    if partial not in ("sum", "float"):
        return column
    if not any(is_a(kind) for is_a in (types.is_integer, types.is_floating, types.is_decimal, types.is_boolean)):
        if column.null_count < len(column):
            raise TypeError(f"a sum or mean needs numbers, but {name!r} has the type {kind}: declare it in `columns`")
        column = pyarrow.nulls(len(column), pyarrow.int64())
    if partial == "float":
        return column.cast(pyarrow.float64(), safe=False)
    return column.cast(pyarrow.decimal128(38, kind.scale)) if types.is_decimal128(kind) else column


def _finished(name: str, function: str, first: Any, second: Any = None) -> Any:
    if function == "mean":
        return compute.divide(first, second.cast(pyarrow.float64()))
    if function == "sum" and types.is_integer(first.type):
        errors = compute.abs(compute.subtract(first.cast(pyarrow.float64(), safe=False), second))
        if (compute.max(errors).as_py() or 0) > WRAPPED:
            raise OverflowError(f"the sum {name!r} exceeds 64 bits: declare its column as 'decimal128(38, 0)'")
    return first
