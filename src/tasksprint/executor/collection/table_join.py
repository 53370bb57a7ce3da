"""The shuffle of a `Collection.join` between two calls of `map_tables`, which never turns rows into Python objects.

pyarrow joins the pieces of each bucket (see `buckets`). This module needs pyarrow.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import pyarrow
from pyarrow import compute, types

from tasksprint.apps.mapreduce.join_keys import mismatch, unrelated
from tasksprint.apps.mapreduce.parquet_types import streamable
from tasksprint.apps.mapreduce.returned_tables import without_null_keys
from tasksprint.apps.mapreduce.task_state import task_state
from tasksprint.data.inputs.tables.column_types import Misfit, widened
from tasksprint.data.inputs.tables.declaring import name_of
from tasksprint.executor.collection.buckets import BUCKETS_MAX, bucket_count, concatenated, packed, split, unpacked
from tasksprint.sdk import TaskFailed

NO_ROWS = 2  # This is added to the side of a table without rows, whose types may be arbitrary.


@dataclass(frozen=True)
class TableJoin:
    """An inner join on the columns `on`, or else on the first column of each side, which then has no nulls."""

    on: tuple[str, ...] = ()
    keeps_items = True

    def records(self, items: Iterable[Any], side: int) -> Iterator[tuple[int, bytes]]:
        for item in items:
            table = item.empty_table() if type(item) is pyarrow.Schema else item
            if type(table) is not pyarrow.Table:
                raise TypeError(
                    "both sides of a join must return tables if it has on=, or map_tables or aggregate follows"
                )
            if not table.num_columns:
                continue
            task_state().key_types.note_columns(side)
            for place in (places := self._places(table, side)):
                name = table.column_names[place]
                table = table.set_column(place, name, _comparable(name, table.column(place)))
                table = without_null_keys(table, place) if self.on else table
            table = streamable(table)
            pieces = dict(split(table, [_hashable(table.column(place)) for place in places], bucket_count()))
            pieces.setdefault(0, table.slice(0, 0))  # The sides meet in this bucket even if their key types differ.
            yield from ((number, packed(piece, side + NO_ROWS * (not len(table)))) for number, piece in pieces.items())

    def items(self, values: Iterable[bytes]) -> Iterator[Any]:
        pieces: list[list[Any]] = [[], [], [], []]
        for value in values:
            pieces[value[-1]].append(unpacked(value))
        sides = [pieces[side] or pieces[side + NO_ROWS] for side in (0, 1)]
        if not all(sides):
            return
        left, right = (concatenated(each).combine_chunks() for each in sides)
        for problem in () if self.on else unrelated(enumerate([left.column_names, right.column_names])):
            task_state().refuse(problem)
        places = self._places(left, 0), self._places(right, 1)
        for one, other in zip(*places, strict=True):
            left = _for_keys_of(left, one, right.field(other).type)
            right = _for_keys_of(right, other, left.field(one).type)
            if pieces[0] and pieces[1] and left.field(one).type != right.field(other).type:
                raise TypeError(_mismatch(left.field(one), right.field(other)))
        found, rest = False, right.select([place for place in range(right.num_columns) if place not in places[1]])
        if len(left) and len(right):
            keys = _single_keys(left.select(places[0]), right.select(places[1]))
            for joined in filter(len, _matches(left.add_column(0, "", keys[0]), rest.add_column(0, "", keys[1]))):
                found = True
                yield joined
        if not found:
            yield _side_by_side(left.slice(0, 0), rest.slice(0, 0)).schema

    def _places(self, table: Any, side: int) -> list[int]:
        """Return the numbers of the key columns."""
        names = table.column_names
        for name in self.on:
            if names.count(name) != 1:
                which = "right" if side else "left"
                raise TaskFailed(f"the join needs one column {name!r}, but its {which} side has {names!r:.500}")
        return [names.index(name) for name in self.on] or [0]


def _single_keys(left: Any, right: Any) -> tuple[Any, Any]:
    """Return one column for each side, whose values are equal where all the key columns are."""

    def numbered(column: Any) -> Any:
        return compute.index_in(column, column.unique()).cast(pyarrow.int64())

    if left.num_columns == 1:
        return left.column(0), right.column(0)
    keys, *others = (
        pyarrow.chunked_array([*one.chunks, *other.chunks], one.type)
        for one, other in zip(left.columns, right.columns, strict=True)
    )
    for column in map(numbered, others):
        keys = compute.add(compute.multiply(numbered(keys), compute.count(column)), column)
    keys = pyarrow.chunked_array([keys.combine_chunks()])
    return keys[: len(left)], keys[len(left) :]


def _whole(floats: Any) -> Any:
    """Return the integer that each float equals, or null."""
    integers = floats.cast(pyarrow.int64(), safe=False)
    is_equal = compute.equal(integers.cast(floats.type, safe=False), floats)
    is_equal = compute.and_(is_equal, compute.less(floats, 2.0**63))  # Some processors give the largest integer.
    return compute.if_else(is_equal, integers, pyarrow.nulls(1, pyarrow.int64())[0])


def _hashable(keys: Any) -> Any:
    """Return keys that put a float into the bucket of the integer that it equals."""
    if keys.type != pyarrow.float64():
        return keys
    return compute.coalesce(_whole(keys).cast(pyarrow.string()), keys.cast(pyarrow.string()))


def _for_keys_of(table: Any, place: int, other: Any) -> Any:
    """Turn floats into integers if the other side has that type. Floats could not tell large integers apart."""
    if (table.field(place).type, other) != (pyarrow.float64(), pyarrow.int64()):
        return table
    keys = _whole(table.column(place))
    return table.set_column(place, table.column_names[place], keys).filter(keys.is_valid())


def _mismatch(*fields: Any) -> str:
    kinds, wider = [each.type for each in fields], ""
    with suppress(Misfit):
        wider = name_of(widened(kinds))
    sides = " and ".join(f"{each.name!r} has {name_of(each.type)}" for each in fields)
    return mismatch(sides, list(map(name_of, kinds)), wider)


def _matches(left: Any, right: Any) -> Iterator[Any]:
    """Yield the joined rows, without the first column of each side, which is the key.

    Only the keys are joined, because pyarrow cannot carry nested columns through a join.
    """
    if len(right.column(0).unique()) == len(right):
        places = compute.index_in(left.column(0), right.column(0).chunk(0))
        left, right = left.remove_column(0), right.take(places.drop_null()).remove_column(0)
        yield _side_by_side(left.filter(places.is_valid()) if places.null_count else left, right)
        return
    # The result may be much larger than both sides, so it is made in small buckets.
    rights = dict(split(right, right.columns[:1], BUCKETS_MAX))
    for number, piece in split(left, left.columns[:1], BUCKETS_MAX):
        if number in rights:
            numbered = [
                pyarrow.table({"key": each.column(0), name: compute.indices_nonzero(each.column(0).is_valid())})
                for name, each in (("left", piece), ("right", rights[number]))
            ]
            found = numbered[0].join(numbered[1], "key", join_type="inner", use_threads=False)
            yield _side_by_side(
                piece.remove_column(0).take(found["left"]), rights[number].take(found["right"]).remove_column(0)
            )


def _side_by_side(left: Any, right: Any) -> Any:
    for name, column in zip(right.column_names, right.columns, strict=True):
        while name in left.column_names:
            name += "_right"
        left = left.append_column(name, column)
    return left


def _comparable(name: str, keys: Any) -> Any:
    """Convert keys to a type that does not depend on how a file stores them."""
    kind = keys.type.value_type if types.is_dictionary(keys.type) else keys.type
    if types.is_integer(kind) and kind != pyarrow.uint64():
        kind = pyarrow.int64()
    elif types.is_large_string(kind):
        kind = pyarrow.string()
    elif types.is_nested(kind):
        raise TypeError(f"the column {name!r} is a key of the join, which cannot have the type {kind}")
    return keys.cast(kind)
