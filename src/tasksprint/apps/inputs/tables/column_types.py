"""Infer the type of a column, and convert columns to their settled types.

One function does both: a type is inferred by trying the conversion. A value that would change is never converted,
unless the user has declared the column's type.
"""

from __future__ import annotations

import base64
import json
import zlib
from collections.abc import Iterable
from contextlib import suppress
from typing import Any, NamedTuple

import pyarrow
from pyarrow import compute, types

STRING = pyarrow.string()
# The types that a column of text may have, in the order in which they are tried.
TEXT_TYPES = (
    pyarrow.int64(), pyarrow.float64(), pyarrow.bool_(), pyarrow.date32(), pyarrow.timestamp("us"),
    pyarrow.timestamp("us", "UTC"),
)  # fmt: skip
EXACT_FLOATS = 1 << 53  # A float holds every integer below this.
_ERRORS = (TypeError, ValueError, OverflowError, NotImplementedError)  # The base classes of pyarrow's errors.


class Misfit(Exception):
    """A column has a value that its type cannot hold."""


class TableSchema(NamedTuple):
    """The columns of all tables of an input."""

    fields: Any  # A `pyarrow.Schema`.
    declared: list[str]  # The columns whose types the user has chosen.
    is_selection: bool  # Whether the user has named the columns. Otherwise a file should have no others.

    def encoded(self) -> str:
        options = {"options": json.dumps([self.declared, self.is_selection])}
        fields = self.fields.with_metadata({**(self.fields.metadata or {}), **options})
        return base64.b64encode(zlib.compress(fields.serialize())).decode()

    @classmethod
    def decoded(cls, text: str) -> TableSchema:
        fields = pyarrow.ipc.read_schema(pyarrow.py_buffer(zlib.decompress(base64.b64decode(text))))
        metadata = fields.metadata
        options = json.loads(metadata.pop(b"options"))
        return cls(fields.with_metadata(metadata) if metadata else fields.remove_metadata(), *options)


def type_of_text(column: Any) -> Any:
    """Return the first type that holds all cells of a column of strings, in which empty cells are null."""
    if column.null_count == len(column):
        return pyarrow.null()
    for kind in TEXT_TYPES:
        with suppress(Misfit):
            return converted(column, kind, is_text=True).type
    return STRING


def widened(kinds: Iterable[Any]) -> Any:
    """Return a type that holds the values of all these types, or raise `Misfit`."""
    plain = (kind.value_type if types.is_dictionary(kind) else kind for kind in kinds)
    try:
        schemas = [pyarrow.schema([("column", kind)]) for kind in plain]
        return pyarrow.unify_schemas(schemas, promote_options="permissive").types[0]
    except _ERRORS:
        raise Misfit from None


def array_of(values: list[Any]) -> Any:
    """Return Python values as an array of the type that they have, or raise `Misfit`."""
    kinds = set(map(type, values)) - {type(None)}
    if bool in kinds and len(kinds) > 1:  # pyarrow would turn the booleans into numbers.
        raise Misfit
    try:
        return pyarrow.array(values)
    except _ERRORS:
        raise Misfit from None


def other_type(kind: Any, value: Any, *, is_text: bool) -> str:
    """Return the name of a type to suggest for a column in which `value` does not fit, or "" if it has no short one."""
    try:
        own = type_of_text(array_of([value])) if is_text else array_of([value]).type
        found = own if kind == STRING else widened([kind, own])  # A column without any sampled value has strings.
    except Misfit:
        return "string"
    return "" if types.is_nested(found) or found == kind else str(found).replace("double", "float64")


def from_values(values: list[Any], kind: Any, *, is_text: bool, is_declared: bool) -> Any:
    """Convert the values of a column of rows, or raise `Misfit`. `is_text` says that they are the cells of CSV."""
    if is_text:
        values = [value or None for value in values]
    elif is_declared and kind == STRING:
        values = [each if each is None or type(each) is str else _as_json(each) for each in values]
    column = array_of(values)
    if types.is_nested(kind) and (is_declared or widened([column.type, kind]) == kind):
        with suppress(*_ERRORS):  # Unlike a cast, this fills in the fields that some objects lack.
            return pyarrow.array(values, kind)
    return converted(column, kind, is_text=is_text, is_declared=is_declared)


def _as_json(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False, default=str)


def converted(column: Any, kind: Any, *, is_text: bool, is_declared: bool = False) -> Any:
    """Convert an array to a type, or raise `Misfit`. `is_text` says that it has CSV cells, with null for empty ones."""
    try:
        if is_text and (types.is_string(kind) or types.is_large_string(kind)):
            column = column.cast(kind)
            return column.fill_null("") if column.null_count else column
        if column.type == kind or column.null_count == len(column):
            return column if column.type == kind else pyarrow.nulls(len(column), kind)
        if is_declared:
            return (compute.utf8_trim_whitespace(column) if is_text else column).cast(kind)
        if not is_text and widened([column.type, kind]) != kind:
            raise Misfit
        result = column.cast(kind)
        if is_text and _has_codes(column, result):
            raise Misfit
        return result
    except _ERRORS:
        raise Misfit from None


def _has_codes(text: Any, numbers: Any) -> bool:
    """Return whether some cells only look like numbers, such as 00501, +4930123 or an id of 20 digits."""
    is_float = types.is_floating(numbers.type)
    if not is_float and not types.is_integer(numbers.type):
        return False
    # A regular expression is slow, so it sees only the cells that might match.
    suspects = text.filter(compute.or_(compute.starts_with(text, "0"), compute.starts_with(text, "+")))
    if compute.any(compute.match_substring_regex(suspects, r"^(0[\dxX]|\+\d+$)")).as_py():
        return True
    is_large = is_float and (compute.max(compute.abs(numbers)).as_py() or 0) >= EXACT_FLOATS
    return bool(is_large and compute.any(compute.match_substring_regex(text, r"^-?\d{16,}$")).as_py())
