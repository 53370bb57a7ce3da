"""Infer the type of a column, and convert columns to their settled types.

One function does both: a type is inferred by trying the conversion. A value that would change is never converted,
unless the user has declared the column's type.
"""

import base64
import json
import zlib
from array import array
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import accumulate
from typing import Any, NamedTuple

import pyarrow
from pyarrow import compute, types

from tasksprint.data.inputs.tables.spellings import standardised

STRING = pyarrow.string()
# The types that a column of text may have, in the order in which they are tried.
TEXT_TYPES = (
    pyarrow.int64(), pyarrow.float64(), pyarrow.bool_(), pyarrow.date32(), pyarrow.timestamp("us"),
    pyarrow.timestamp("us", "UTC"),
)  # fmt: skip
# The words for a missing value that R, pandas, spreadsheets and databases write.
MISSING = ("NA", "N/A", "n/a", "#N/A", "#NA", "<NA>", "NULL", "null", "None", "\\N", "NaN", "nan", "NaT")
CODE_WITH_E = r"\d\d+[eE]\d+"  # Programs write an exponent with a sign, or after a single digit or a fraction.
VERSION = r"\d+\.[12]0"  # As a float, this would equal an earlier version.
EXACT_FLOATS = 1 << 53  # A float holds every integer below this.
PROBED_CELLS = 100  # A cast is slow for each cell that fails, so it is tried on this many first.
_ERRORS = (TypeError, ValueError, OverflowError, NotImplementedError)  # The base classes of pyarrow's errors.


class Misfit(Exception):
    """A column has a value that its type cannot hold."""


class Rules(NamedTuple):
    """What the conversion of a column depends on."""

    is_text: bool = False  # The column has the cells of CSV, with null for empty ones.
    is_declared: bool = False
    missing: Sequence[str] = ()  # The user's words for a missing value.
    spelling: str = ""
    may_be_versions: bool = False  # See `inference.Reading`.
    exact: bool = True  # See `ReadOptions.exact`.

    @property
    def is_lenient(self) -> bool:
        """Whether a value may have spaces around it, or be one of the usual words for a missing value."""
        return self.is_declared or (self.is_text and self.exact)


class TableSchema(NamedTuple):
    """The columns of all tables of an input."""

    fields: Any  # A `pyarrow.Schema`.
    declared: list[str]  # The columns whose types the user has chosen.
    is_selection: bool  # Whether the user has named the columns. Otherwise a file should have no others.
    declaration: Any = ((None, None),)  # The job's `columns`, as a `declaring.Declaration`.
    unseen: Sequence[str] = ()  # The columns that are strings only because the sample has no value in them.
    spellings: Mapping[str, str] = {}  # The columns of text that have a local spelling (see `spellings`).
    doubts: Mapping[str, str] = {}  # The doubtful columns (see `inference`), each with the message that explains it.
    may_be_versions: Sequence[str] = ()  # See `inference.Reading`.
    ranked: Sequence[str] = ()  # The columns of text that Parquet stores as ordered categories.
    # For each column of numbers whose spelling is inferred, a `decimal_marks.Witness` from the sample.
    witnesses: Mapping[str, Sequence[str]] = {}

    def encoded(self, entries: int | None = None) -> str:
        """Return the schema as text. Legacy: earlier releases wrote only the first `entries`."""
        options = {"options": json.dumps(self[1:entries])}
        fields = self.fields.with_metadata({**(self.fields.metadata or {}), **options})
        return base64.b64encode(zlib.compress(fields.serialize())).decode()

    @classmethod
    def decoded(cls, text: str) -> TableSchema:
        fields = pyarrow.ipc.read_schema(pyarrow.py_buffer(zlib.decompress(base64.b64decode(text))))
        metadata = fields.metadata
        options = json.loads(metadata.pop(b"options"))
        return cls(fields.with_metadata(metadata) if metadata else fields.remove_metadata(), *options)


def texts(values: Iterable[str]) -> Any:
    """Return an array of strings. `pyarrow.array` and `pyarrow.scalar` import pandas, which takes half a second."""
    data = [value.encode(errors="replace") for value in values]
    buffers = array("i", accumulate(map(len, data), initial=0)), b"".join(data)
    return pyarrow.Array.from_buffers(STRING, len(data), [None, *map(pyarrow.py_buffer, buffers)])


def present(cells: Iterable[str]) -> list[str]:
    """Return the distinct cells that have a value, without the spaces around them."""
    return [each for each in dict.fromkeys(map(str.strip, cells)) if each and each not in MISSING]


def is_number(kind: Any) -> bool:
    return bool(types.is_integer(kind) or types.is_floating(kind) or types.is_decimal(kind))


def is_string(kind: Any) -> bool:
    return bool(_plain(kind) == STRING)


def _plain(kind: Any) -> Any:
    """Return a type without the differences in how its values are stored."""
    if types.is_dictionary(kind):
        return _plain(kind.value_type)
    if types.is_list(kind) or types.is_large_list(kind):
        return pyarrow.list_(_plain(kind.value_type))
    if types.is_struct(kind):
        return pyarrow.struct([(each.name, _plain(each.type)) for each in kind])
    if types.is_large_binary(kind) or types.is_binary_view(kind):
        return pyarrow.binary()
    return STRING if types.is_large_string(kind) or types.is_string_view(kind) else kind


def without_views(kind: Any) -> Any:
    """Replace the string types of Polars, for which pyarrow lacks many operations."""
    if types.is_string_view(kind) or types.is_binary_view(kind):
        return pyarrow.large_string() if types.is_string_view(kind) else pyarrow.large_binary()
    if types.is_dictionary(kind):
        return pyarrow.dictionary(kind.index_type, without_views(kind.value_type), kind.ordered)
    if types.is_large_list(kind):
        return pyarrow.large_list(kind.value_field.with_type(without_views(kind.value_type)))
    if types.is_struct(kind):
        return pyarrow.struct([each.with_type(without_views(each.type)) for each in kind])
    return kind


def type_of_text(column: Any) -> Any:
    """Return the first type that holds all cells of a column of strings, in which empty cells are null."""
    if column.null_count == len(column):
        return pyarrow.null()
    for kind in TEXT_TYPES:
        with suppress(Misfit, *_ERRORS):
            _cast(column[:PROBED_CELLS], kind, Rules(is_text=True))
            return _cast(column, kind, Rules(is_text=True)).type
    return STRING


def widened(kinds: Iterable[Any]) -> Any:
    """Return a type that holds the values of all these types, or raise `Misfit`."""
    decoded = [kind.value_type if types.is_dictionary(kind) else kind for kind in kinds]
    for each in decoded, map(_plain, decoded):
        with suppress(*_ERRORS):
            schemas = [pyarrow.schema([("column", kind)]) for kind in each]
            return pyarrow.unify_schemas(schemas, promote_options="permissive").types[0]
    raise Misfit


def array_of(values: list[Any]) -> Any:
    """Return Python values as an array of the type that they have, or raise `Misfit`."""
    kinds = set(map(type, values)) - {type(None)}
    if bool in kinds and len(kinds) > 1:  # pyarrow would turn the booleans into numbers.
        raise Misfit
    try:
        return pyarrow.array(values)
    except _ERRORS:
        raise Misfit from None


def other_type(kind: Any, value: Any, *, is_text: bool) -> Any:
    """Return the type to declare for a column in which `value` does not fit."""
    with suppress(Misfit):
        if type(value) is str:  # A declared type accepts spaces around a cell, and the words for a missing value.
            if value.strip() in ("", *MISSING) and _has_missing_words(kind):
                return kind
            value = value.strip()
        own = type_of_text(texts([value])) if is_text else array_of([value]).type
        if is_text and kind == pyarrow.date32() and types.is_timestamp(own):
            return own if own.tz is None else STRING
        found = own if kind == STRING else widened([kind, own])  # A column without any sampled value has strings.
        from_values([value], found, Rules(is_text, is_declared=True))
        return found
    return STRING


def _has_missing_words(kind: Any) -> bool:
    """Return whether a word can stand for a missing value of this type. In text, it may be a value."""
    return bool(types.is_primitive(kind) or types.is_decimal(kind))


def _missing_words(kind: Any, rules: Rules) -> list[str]:
    if not _has_missing_words(kind):
        return []
    # NaN is a float, so among integers it shows that the sample has missed the column's type.
    keeps_nan = types.is_floating(kind) or (types.is_integer(kind) and not rules.is_declared)
    usual = [word for word in MISSING if word.lower() != "nan" or not keeps_nan] if rules.is_lenient else []
    return ["", *usual, *rules.missing] if usual or rules.missing else []


def from_values(values: list[Any], kind: Any, rules: Rules) -> Any:
    """Convert the values of a column of rows, or raise `Misfit`."""
    if rules.is_text:
        values = [value or None for value in values]
    elif words := _missing_words(kind, rules):
        values = [None if type(each) is str and each.strip() in words else each for each in values]
    elif rules.is_declared and kind == STRING:
        values = [each if each is None or type(each) is str else _as_json(each) for each in values]
    column = array_of(values)
    if types.is_nested(kind) and (rules.is_declared or widened([column.type, kind]) == kind):
        with suppress(*_ERRORS):  # Unlike a cast, this fills in the fields that some objects lack.
            return pyarrow.array(values, kind)
    return converted(column, kind, rules)


def _as_json(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False, default=str)


def converted(column: Any, kind: Any, rules: Rules = Rules()) -> Any:  # noqa: B008
    """Convert an array to a type, or raise `Misfit`."""
    try:
        if rules.is_text and is_string(kind):
            column = column.cast(STRING)
            # Legacy: in a job from before release 0.7, an empty cell of text is an empty string.
            return (column if rules.exact else compute.coalesce(column, texts([""])[0])).cast(kind)
        if is_string(column.type) and (words := _missing_words(kind, rules)):
            column = column.cast(STRING)
            if not rules.missing:
                with suppress(*_ERRORS):  # Most columns need no search for the words, which is slower than the cast.
                    _cast(column[:PROBED_CELLS], kind, rules._replace(is_declared=True))
                    return _cast(column, kind, rules)
            trimmed = compute.utf8_trim_whitespace(column)
            is_missing = compute.is_in(trimmed, texts(words))
            column = compute.if_else(is_missing, pyarrow.nulls(1, STRING)[0], trimmed if rules.is_lenient else column)
        return _cast(column, kind, rules)
    except _ERRORS:
        raise Misfit from None


def _cast(column: Any, kind: Any, rules: Rules) -> Any:
    if column.type == kind or column.null_count == len(column):
        return column if column.type == kind else pyarrow.nulls(len(column), kind)
    if rules.spelling and is_string(column.type):
        column = standardised(column, rules.spelling)
    if rules.is_declared:
        return column.cast(kind)
    if not rules.is_text and _plain(widened([column.type, kind])) != _plain(kind):
        raise Misfit
    result = column.cast(kind)
    if rules.is_text and _has_codes(column, result, rules):
        raise Misfit
    return result


def _has_codes(text: Any, numbers: Any, rules: Rules) -> bool:
    """Return whether some cells only look like numbers, such as 00501, +4930123, 12E3 or an id of 20 digits."""
    is_float = types.is_floating(numbers.type)
    if not is_float and not types.is_integer(numbers.type):
        return False
    if is_float and rules.exact and _may_have_e(text) and _has_match(text, CODE_WITH_E):
        return True
    # A regular expression is slow, so it sees only the cells that might match.
    if rules.may_be_versions and _has_match(text.filter(compute.ends_with(text, "0")), VERSION):
        return True
    suspects = text.filter(compute.or_(compute.starts_with(text, "0"), compute.starts_with(text, "+")))
    if _has_match(suspects, r"0[\dxX].*|\+\d+"):
        return True
    is_large = is_float and (compute.max(compute.abs(numbers)).as_py() or 0) >= EXACT_FLOATS
    return is_large and _has_match(text, r"-?\d{16,}")


def _has_match(text: Any, pattern: str) -> bool:
    return bool(compute.any(compute.match_substring_regex(text, f"^({pattern})$")).as_py())


def _may_have_e(text: Any) -> bool:
    buffers = (each.buffers()[2].to_pybytes() for each in getattr(text, "chunks", [text]))
    return any(b"e" in data or b"E" in data for data in buffers)
