"""Give the columns of Parquet output the fields that they had in the Parquet input.

All tables of an input have one schema, in which dictionaries are decoded, a column of the null type has another type,
and every column is nullable. A returned column gets its stored field back if it has kept its name and type, and if the
field can hold its values. If one table cannot, the output's schema is widened as for any tables that disagree.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any, NamedTuple

import pyarrow
from pyarrow import compute, types

from tasksprint.data.inputs.tables.column_types import TableSchema, without_views


class StoredFields(NamedTuple):
    schema: TableSchema  # What the function gets.
    pieces: list[Any]  # The tables that were read from one file. Only their fields and dictionaries matter.

    def restored(self, table: Any) -> Any:
        """Return a function's result with the stored fields."""
        stored, given = pyarrow.concat_tables(self.pieces), self.schema.fields
        for number, field in enumerate(table.schema):
            places = [each.get_field_index(field.name) for each in (stored.schema, given)]
            if min(places) < 0 or field.name in self.schema.declared or not field.nullable:
                continue
            source, column = stored.field(places[0]), table.column(number)
            if field.type != without_views(given.field(places[1]).type):
                continue
            with suppress(pyarrow.ArrowException):
                column = _like(stored.column(places[0]), column)
            restored = field.with_type(column.type).with_nullable(source.nullable or column.null_count > 0)
            table = table if restored == field else table.set_column(number, restored, column)
        return table


def _like(stored: Any, column: Any) -> Any:
    """Return the column with the type of `stored`, or as it is if that would change a value."""
    kind = stored.type
    if types.is_null(kind) and column.null_count == len(column):
        return pyarrow.nulls(len(column))
    if types.is_dictionary(kind) and kind.value_type == column.type:
        # Encoding the values again would lose the order of the categories, and those that do not occur.
        values = pyarrow.chunked_array([each.dictionary for each in stored.chunks], column.type).unique()
        indices = compute.index_in(column, values).combine_chunks().cast(kind.index_type)
        if indices.null_count == column.null_count:
            return pyarrow.DictionaryArray.from_arrays(indices, values, ordered=kind.ordered)
    return column.cast(kind) if kind != column.type == without_views(kind) else column
