"""The shuffle of a `Collection.join` between two calls of `map_tables`, which never turns rows into Python objects.

Each table is split into 256 buckets by a hash of its first column, and each piece travels as one record. pyarrow then
joins the pieces of each bucket. This module needs pyarrow.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any

import pyarrow
from pyarrow import compute, types

from tasksprint.native.batches import buckets


@dataclass(frozen=True)
class TableJoin:
    """An inner join on the first column of each side, which has no nulls."""

    def records(self, items: Iterable[Any], side: int) -> Iterator[tuple[int, bytes]]:
        for table in items:
            if type(table) is not pyarrow.Table:
                raise TypeError("both sides of a join must return tables if map_tables follows it")
            table = table.set_column(0, table.column_names[0], _comparable(table.column(0)))
            if not len(table):
                continue
            yield 0, _packed(table.slice(0, 0), side)  # The sides meet in this bucket even if their key types differ.
            numbers = _bucket_numbers(table.column(0))
            table, start = table.take(compute.sort_indices(numbers)), 0
            counts = compute.value_counts(numbers)
            for number, count in sorted(zip(*(each.to_pylist() for each in counts.flatten()), strict=True)):
                yield number, _packed(table.slice(start, count), side)
                start += count

    def items(self, values: Iterable[bytes]) -> Iterator[Any]:
        pyarrow.set_cpu_count(1)
        sides: tuple[list[Any], list[Any]] = [], []
        for value in values:
            sides[value[-1]].append(pyarrow.ipc.open_stream(value).read_all())
        if not all(sides):
            return
        left, right = (pyarrow.concat_tables(each, promote_options="permissive").combine_chunks() for each in sides)
        if left.field(0).type != right.field(0).type:
            raise TypeError(
                f"the keys of a join must have one type, but {left.column_names[0]!r} has {left.field(0).type} and "
                f"{right.column_names[0]!r} has {right.field(0).type}: cast one, or declare it in `columns`"
            )
        # Only the keys are joined, because pyarrow cannot carry nested columns through a join.
        numbered = [
            pyarrow.table({"key": each.column(0), name: compute.indices_nonzero(each.column(0).is_valid())})
            for name, each in (("left", left), ("right", right))
        ]
        found = numbered[0].join(numbered[1], "key", join_type="inner", use_threads=False)
        joined = left.take(found["left"])
        for name, column in zip(right.column_names[1:], right.columns[1:], strict=True):
            while name in joined.column_names:
                name += "_right"
            joined = joined.append_column(name, column.take(found["right"]))
        if len(joined):
            yield joined


def _comparable(keys: Any) -> Any:
    """Convert keys to a type that does not depend on how a file stores them."""
    kind = keys.type.value_type if types.is_dictionary(keys.type) else keys.type
    if types.is_integer(kind) and kind != pyarrow.uint64():
        kind = pyarrow.int64()
    elif types.is_large_string(kind):
        kind = pyarrow.string()
    elif types.is_nested(kind):
        raise TypeError(f"the first column of a joined table is its key, which cannot have the type {kind}")
    return keys.cast(kind)


def _bucket_numbers(keys: Any) -> Any:
    is_binary = any(check(keys.type) for check in (types.is_binary, types.is_large_binary, types.is_fixed_size_binary))
    texts = (keys if is_binary else keys.cast(pyarrow.large_string())).cast(pyarrow.large_binary()).combine_chunks()
    _, offsets, data = texts.buffers()
    own = memoryview(offsets)[8 * texts.offset : 8 * (texts.offset + len(texts) + 1)].cast("q")
    numbers = buckets(own, memoryview(data or b"").cast("B"))
    return pyarrow.Array.from_buffers(pyarrow.uint8(), len(texts), [None, pyarrow.py_buffer(numbers)])


def _packed(table: Any, side: int) -> bytes:
    """Return the table in Arrow's stream format, followed by the number of its side."""
    stream = pyarrow.BufferOutputStream()
    with pyarrow.ipc.new_stream(stream, table.schema) as writer:
        writer.write_table(table)
    stream.write(bytes([side]))
    return bytes(stream.getvalue())
