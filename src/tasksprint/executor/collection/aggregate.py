"""The shuffle of `Collection.aggregate`. This module needs pyarrow.

Each table is reduced to *partial results*, which give the same totals however the input is cut: a mean travels as a sum
and a count. The columns of a partial result are numbered, so that they cannot collide with the user's names. A
total has one key that is always the same.

As a key, a pandas period becomes text.
"""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import pyarrow
from pyarrow import compute, types

from tasksprint.apps.mapreduce.task_state import task_state
from tasksprint.data.inputs.tables.column_types import is_string, texts
from tasksprint.data.inputs.tables.doubts import sorts_wrongly
from tasksprint.data.inputs.tables.inference import reading_of
from tasksprint.executor.collection.buckets import bucket_count, concatenated, packed, split, unpacked
from tasksprint.sdk import TaskFailed

try:  # `Table.group_by` imports `pyarrow.acero`, which imports pandas. That takes half a second in every process.
    import pyarrow._acero as acero
except ImportError:
    from pyarrow import acero

MERGE_ROWS = 1 << 18  # The partial results of a bucket are merged when this many rows have been added.
# The partial results of each function. pyarrow lets a sum of integers wrap around, which a sum of floats reveals.
PARTIALS = {"sum": ("sum", "float"), "mean": ("float", "count"), "count": ("count",), "min": ("min",), "max": ("max",)}
WRAPPED = 2.0**62  # A sum that is this far from the sum of the floats has wrapped around.
MICROSECONDS = {"s": 1e6, "ms": 1e3, "us": 1.0, "ns": 1e-3}
# The partial result "float" of durations, in microseconds. Its type tells the last task that the mean is a duration.
FLOAT_DURATION = pyarrow.struct([("us", pyarrow.float64())])
CONVERT = "declare its type in `columns`, or convert it in map_tables"
JUDGED_CELLS = 1_000  # Whether a column of text holds something else is judged by this many cells of each table.


@dataclass(frozen=True)
class Aggregate:
    keys: tuple[str, ...]
    results: tuple[tuple[str, str | None, str], ...]  # The name, column and function of each result.
    declared: tuple[str, ...] = ()  # The columns whose types the user has chosen. Their text is in alphabetical order.

    def records(self, items: Iterable[Any], side: int) -> Iterator[tuple[int, bytes]]:
        for item in items:
            table = item.empty_table() if type(item) is pyarrow.Schema else item
            if type(table) is not pyarrow.Table:
                raise TypeError("aggregate follows a map_tables, which must therefore return tables")
            with _explained():
                keys = [_as_key(name, _column(table, name)) for name in self.keys] or [_constant(table)]
                for name in self._compared():
                    _check_order(name, table, is_declared=name in self.declared)
                operands = [_operand(table, *each) for each in self._partials()]
                partials = self._grouped([*keys, *operands], is_first=True)
                count = bucket_count() if self.keys else 1
                pieces = list(split(partials, _leaves(partials.columns[: len(keys)]), count)) or [(0, partials)]
            yield from ((number, packed(piece)) for number, piece in pieces)

    def items(self, values: Iterable[bytes]) -> Iterator[Any]:
        tables, added, extremes = [], 0, dict[str, set[str]]()
        with _explained():
            for table in map(unpacked, values):
                self._note_extremes(table, extremes)
                tables.append(table)
                added += len(table)
                if added >= max(MERGE_ROWS, 2 * len(tables[0])):
                    tables, added = [self._grouped(concatenated(tables).columns)], 0
            columns = self._grouped(concatenated(tables).columns).columns
        for name, cells in extremes.items():  # Each table alone may have been in order, such as one with a single date.
            _check_text(name, sorted(cells), share=1.0)
        if not (self.keys or len(columns[0])):  # As in SQL, the total of no rows is a row.
            columns = [pyarrow.nulls(1, each.type) for each in columns]
        partials = dict(zip(self._partials(), columns[len(self.keys) or 1 :], strict=True))
        results = {
            name: _finished(name, function, *(partials[column, each] for each in PARTIALS[function]))
            for name, column, function in self.results
        }
        table = pyarrow.Table.from_arrays([*columns[: len(self.keys)], *results.values()], [*self.keys, *results])
        yield table if len(table) else table.schema

    def keys_in(self, values: Iterable[bytes]) -> Iterator[tuple[Any, ...]]:
        """Yield the keys of the groups in a bucket's partial results."""
        for table in map(unpacked, values):
            yield from zip(*(each.to_pylist() for each in table.columns[: len(self.keys) or 1]), strict=True)

    def _partials(self) -> list[tuple[str | None, str]]:
        return list(dict.fromkeys((column, each) for _, column, name in self.results for each in PARTIALS[name]))

    def _compared(self) -> list[str]:
        return list(dict.fromkeys(name for name, each in self._partials() if name and each in ("min", "max")))

    def _note_extremes(self, partials: Any, extremes: dict[str, set[str]]) -> None:
        """Collect some minimums and maximums of each undeclared column of text."""
        for (name, each), column in zip(self._partials(), partials.columns[len(self.keys) or 1 :], strict=True):
            if name and each in ("min", "max") and name not in self.declared and is_string(column.type):
                cells = extremes.setdefault(name, set())
                cells.update(column.drop_null()[: max(0, JUDGED_CELLS - len(cells))].to_pylist())

    def _grouped(self, columns: list[Any], *, is_first: bool = False) -> Any:
        """Reduce the keys and the operands, or earlier partial results, to one row for each key."""
        count, as_they_are = len(self.keys) or 1, ("min", "max", "count") if is_first else ("min", "max")
        keys, operands = columns[:count], columns[count:]
        functions = [each if each in as_they_are else "sum" for _, each in self._partials()]
        leaves, numbers = _leaves(keys), list(map(_as_numbers, operands))
        if len(leaves) == count:
            found = _reduced(keys, numbers, functions)
        else:  # pyarrow cannot group by a struct, so each group takes its keys from its first row.
            rows = compute.indices_nonzero(compute.invert(_constant(leaves[0])))
            *found, first = _reduced(leaves, [*numbers, rows], [*functions, "min"])
            found[: len(leaves)] = [each.take(first) for each in keys]
        for place, (operand, function) in enumerate(zip(operands, functions, strict=True), count):
            found[place] = found[place] if function == "count" else _as_type_of(found[place], operand.type)
        return pyarrow.Table.from_arrays(found, list(map(str, range(len(found)))))


def declared_in(readings: Iterable[Mapping[str, Any]]) -> tuple[str, ...]:
    """Return the columns to which the read options of a collection give a type."""
    columns = (each["columns"] for each in readings if isinstance(each.get("columns"), Mapping))
    return tuple(name for each in columns for name, kind in each.items() if kind is not None)


def _reduced(keys: list[Any], operands: list[Any], functions: list[str]) -> list[Any]:
    names = list(map(str, range(len(keys) + len(operands))))
    wanted = [(name, f"hash_{each}", None, name) for name, each in zip(names[len(keys) :], functions, strict=True)]
    table = pyarrow.Table.from_arrays([*keys, *operands], names)
    steps = [
        acero.Declaration("table_source", acero.TableSourceNodeOptions(table)),
        acero.Declaration("aggregate", acero.AggregateNodeOptions(wanted, keys=names[: len(keys)])),
    ]
    return list(acero.Declaration.from_sequence(steps).to_table(use_threads=False).select(names).columns)


@contextmanager
def _explained() -> Iterator[None]:
    try:
        yield
    except (pyarrow.ArrowInvalid, pyarrow.ArrowTypeError, pyarrow.ArrowNotImplementedError) as error:
        raise TaskFailed(
            f"aggregate cannot work on the types of its columns ({str(error).splitlines()[0]:.300}): in map_tables, "
            "give each column one type of numbers, times or text"
        ) from None


def _constant(rows: Any) -> Any:
    """Return a column that is False in every row."""
    return pyarrow.nulls(len(rows)).is_valid()


def _leaves(keys: list[Any]) -> list[Any]:
    """Replace each struct with its fields, and with a column that says where it is null."""
    parts = ([key.is_null(), *_leaves(key.flatten())] if types.is_struct(key.type) else [key] for key in keys)
    return [leaf for part in parts for leaf in part]


def _as_numbers(column: Any) -> Any:
    """Return durations as numbers, because pyarrow cannot aggregate them."""
    if column.type == FLOAT_DURATION:
        return compute.struct_field(column, [0])
    return column.cast(pyarrow.int64()) if types.is_duration(column.type) else column


def _as_type_of(column: Any, kind: Any) -> Any:
    """Undo `_as_numbers` for a column that had this type."""
    if kind == FLOAT_DURATION:
        return compute.make_struct(column, field_names=["us"])
    return column.cast(kind) if types.is_duration(kind) else column


def _column(table: Any, name: str) -> Any:
    if table.column_names.count(name) != 1:
        raise TaskFailed(f"aggregate needs the column {name!r} once, but the table has {table.column_names!r:.500}")
    column = table[name]
    if not types.is_dictionary(column.type):
        return column
    # A cast cannot decode nested values.
    return pyarrow.chunked_array([each.dictionary.take(each.indices) for each in column.chunks], column.type.value_type)


def _as_key(name: str, column: Any) -> Any:
    kind = column.type
    if getattr(kind, "extension_name", "") == "pandas.period":  # It is stored as a count of periods since 1970.
        places, periods = column.to_pandas().factorize()
        return texts(map(str, periods)).take(pyarrow.array(places, mask=places < 0))
    if getattr(kind, "extension_name", "") == "pandas.interval":
        column = pyarrow.chunked_array([each.storage for each in column.chunks], kind.storage_type)
    if any(types.is_nested(each.type) for each in _leaves([column])):
        raise TaskFailed(f"the key {name!r} of aggregate cannot have the type {kind}: convert it in map_tables")
    return compute.add(column, pyarrow.scalar(0, kind)) if types.is_floating(kind) else column  # -0.0


def _operand(table: Any, name: str | None, partial: str) -> Any:
    if name is None:
        return _constant(table)  # This has no nulls, so every row counts.
    column = _column(table, name)
    kind = column.type
    if partial not in ("sum", "float"):
        return column
    if types.is_duration(kind):
        return column if partial == "sum" else _as_type_of(_microseconds(column), FLOAT_DURATION)
    if not any(is_a(kind) for is_a in (types.is_integer, types.is_floating, types.is_decimal, types.is_boolean)):
        if column.null_count < len(column):
            way = _way_out(name, _some_cells(column), for_sum=True) if is_string(kind) else CONVERT
            raise TaskFailed(f"a sum or mean needs numbers, but {name!r} has the type {kind}: {way}")
        column = pyarrow.nulls(len(column), pyarrow.int64())
    if partial == "float":
        return column.cast(pyarrow.float64(), safe=False)
    return column.cast(pyarrow.decimal128(38, kind.scale)) if types.is_decimal128(kind) else column


def _check_order(name: str, table: Any, *, is_declared: bool) -> None:
    """Fail if a column has no order, or if the order of its text is not the one that the user will expect."""
    column, stored = _column(table, name), table[name]
    if types.is_nested(column.type) or isinstance(column.type, pyarrow.BaseExtensionType):
        raise TaskFailed(
            f"min and max cannot compare {name!r}, which has the type {column.type}: convert it in map_tables"
        )
    if not is_string(column.type) or not len(column) or is_declared or not task_state().is_exact:
        return
    schema = task_state().stored and task_state().stored.schema
    is_ranked = types.is_dictionary(stored.type) and stored.type.ordered
    ranks = stored.chunk(0).dictionary.drop_null().to_pylist() if is_ranked else []
    if ranks != sorted(ranks) or (schema and name in schema.ranked):
        raise TaskFailed(
            f"min and max of {name!r} would be alphabetical, and not in the order of its categories: declare it as "
            "'string' in `columns`, or replace the categories with numbers in map_tables"
        )
    _check_text(name, _some_cells(column), share=0.5, is_doubtful=bool(schema and name in schema.doubts))


def _some_cells(column: Any) -> list[str]:
    return list(column.drop_null()[:JUDGED_CELLS].unique().to_pylist())


def _check_text(name: str, cells: list[str], share: float, is_doubtful: bool = False) -> None:
    if task_state().is_exact and (is_doubtful or sorts_wrongly(cells, share)):
        raise TaskFailed(f"min and max of {name!r} would be alphabetical: {_way_out(name, cells)}")


def _way_out(name: str, cells: list[str], *, for_sum: bool = False) -> str:
    """Return why a column is text, and what to write."""
    schema = task_state().stored and task_state().stored.schema
    if schema and name in schema.doubts:
        return str(schema.doubts[name])
    found = reading_of(cells)
    if not found.doubtful_cell and not is_string(found.kind):
        found = found._replace(choices=[found.spelling or found.kind])
    declaration = schema.declaration if schema else [(None, None)]
    is_only_text = for_sum and not found.choices and not found.words  # No declaration would give it a sum.
    way = "convert it in map_tables" if is_only_text else found.way_out(name, declaration)
    return f"it has text such as {next(iter(cells), '')!r:.40}: {way}"


def _microseconds(durations: Any) -> Any:
    floats = durations.cast(pyarrow.int64()).cast(pyarrow.float64(), safe=False)
    return floats if durations.type.unit == "us" else compute.multiply(floats, MICROSECONDS[durations.type.unit])


def _finished(name: str, function: str, first: Any, second: Any = None) -> Any:
    if function == "count":
        return first.fill_null(0) if first.null_count else first
    if function == "mean":
        means = compute.divide(_as_numbers(first), second.cast(pyarrow.float64()))
        if first.type != FLOAT_DURATION:
            return means
        return compute.round(means).cast(pyarrow.int64()).cast(pyarrow.duration("us"))
    if function == "sum" and types.is_duration(first.type):
        error = _distance(_microseconds(first), _as_numbers(second)) / MICROSECONDS[first.type.unit]
        advice = "convert its durations to seconds in map_tables"
    elif function == "sum" and types.is_integer(first.type):
        error = _distance(first.cast(pyarrow.float64(), safe=False), second)
        advice = "declare its column as 'decimal128(38, 0)'"
    else:
        return first
    if error > WRAPPED:
        raise TaskFailed(f"the sum {name!r} exceeds 64 bits: {advice}")
    return first


def _distance(one: Any, other: Any) -> float:
    return compute.max(compute.abs(compute.subtract(one, other))).as_py() or 0.0
