"""Parse CSV and JSON Lines with pyarrow, as long as its result is certain to equal that of the row reader."""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import chain, pairwise
from typing import Any

import pyarrow
import pyarrow.csv
import pyarrow.json
from pyarrow import compute

from tasksprint.data.inputs import detection
from tasksprint.data.inputs.content import ENDLESS, Content
from tasksprint.data.inputs.csv_layout import Dialect, Layout
from tasksprint.data.inputs.csv_rows import csv_start, reach_in
from tasksprint.data.inputs.csv_split import starts_inside_quotes
from tasksprint.data.inputs.options import ReadOptions
from tasksprint.data.inputs.segments import BLOCK_BYTES, STEP_BYTES, Segment, Unit, first_start, own_segments, segments
from tasksprint.data.inputs.shape import respelled
from tasksprint.data.inputs.tables.column_types import STRING, Misfit, Rules, TableSchema, converted, texts
from tasksprint.data.inputs.total_rows import TAIL_ROWS, Row
from tasksprint.native.batches import rows_end

TAIL_BYTES = 8 << 10  # The notes below a total row have at most this size.

Parsed = tuple[Any, int]  # A table, and the position in the content up to which the file has been read.


class Irregular(Exception):
    """Only the row reader can tell what the next rows are, or what is wrong with them."""


def csv_tables(
    content: Content, options: ReadOptions, schema: TableSchema, limit: int, dropped: Callable[[list[Row]], int]
) -> Iterator[Parsed]:
    """Yield the rows that start in this task's range. The columns are strings, and empty cells are null.

    `dropped` gets all cells of the last rows, and returns how many to leave out.
    """
    if content.span[1] == 0:
        return
    unit, layout, data_start = csv_start(content, options, limit)
    dialect = layout.dialect
    if options.exact:
        layout = layout._replace(names=respelled(layout.names, schema.fields.names))
    if unit.ends != b"\n" or dialect.quoting == "backslash" or len(dialect.delimiter.encode()) > 1 or not layout.names:
        raise Irregular
    selected = set(schema.fields.names if schema.is_selection else layout.names)
    wanted = [name for name in layout.names if name in selected] or layout.names[:1]
    header = {name: cell for name, cell in zip(layout.names, layout.header, strict=False) if name in wanted}
    # A repeated header needs no search if it would not fit into the columns' types.
    is_searched = header and all(_fits(cell, schema, name, options) for name, cell in header.items())
    pieces = (each for each in _whole_rows(content, unit, dialect, data_start) if each[0].lstrip(b"\r\n"))
    for (data, position), following in pairwise(chain(_with_whole_tail(pieces), [None])):  # type: ignore[misc]
        table = _csv_table(data, layout, wanted)
        if is_searched and _may_repeat(table, header):
            raise Irregular
        yield table if following else table[: len(table) - dropped(_last_rows(data, layout))], position


def _with_whole_tail(pieces: Iterable[tuple[bytes, int]]) -> Iterator[tuple[bytes, int]]:
    """Join the last pieces while they are small, so that a total row is in one piece with the notes below it."""
    held: list[tuple[bytes, int]] = []
    for piece in pieces:
        held.append(piece)
        while sum(len(data) for data, _ in held[1:]) >= TAIL_BYTES:
            yield held.pop(0)
    if held:
        yield b"".join(data for data, _ in held), held[-1][1]


def _last_rows(data: bytes, layout: Layout) -> list[Row]:
    start = data.rfind(b"\n", 0, max(len(data) - TAIL_BYTES, 0)) + 1
    start = 0 if data.count(b'"', start) % 2 else start  # A row may have several lines.
    lines = layout.dialect.lines(data[start:].decode("utf-8", "surrogateescape"))
    rows = deque(filter(None, layout.dialect.reader(lines, strict=False)), TAIL_ROWS)
    return [dict(zip(layout.names, cells, strict=False)) for cells in rows]


def _fits(cell: str, schema: TableSchema, name: str, options: ReadOptions) -> bool:
    with suppress(Misfit):
        if name in schema.fields.names:
            rules = Rules(is_text=True, is_declared=True, missing=options.missing)
            converted(texts([cell]), schema.fields.field(name).type, rules)
        return True
    return False


def _whole_rows(content: Content, unit: Unit, dialect: Dialect, data_start: int) -> Iterator[tuple[bytes, int]]:
    position, last = first_start(content, unit), content.span[1]
    near = unit._replace(limit=reach_in(content, unit))

    def end_of(data: bytes, *, first: bool = False) -> int:
        end = len(data) if dialect.quoting == "none" else rows_end(data, ord(dialect.delimiter), first)
        if end < 0 or len(data) > near.limit:  # The row reader decides whether a row is too long.
            raise Irregular
        return end

    # A row that starts before this range belongs to another task.
    is_foreign = data_start < position < last and starts_inside_quotes(content, dialect, near, data_start, position)
    pending = b'"' if is_foreign else b""  # The start of a row that ends in a later segment.
    for segment in segments(content, unit, position, last, min(BLOCK_BYTES, near.limit // 2)):
        data, position = pending + _lines_from(segment, data_start), segment.end
        if is_foreign and (end := end_of(data, first=True)):
            data, is_foreign = data[end:], False
        end = end_of(data)
        yield data[:end], position
        pending = data[end:]
    if pending and not is_foreign:
        for segment in segments(content, unit, position, ENDLESS, STEP_BYTES):
            pending += _lines_from(segment, data_start)
            if end := end_of(pending, first=True):
                yield pending[:end], position
                return
        raise Irregular


def _lines_from(segment: Segment, start: int) -> bytes:
    data = segment.data[max(0, start - segment.position) :]
    return data if not data or data.endswith(b"\n") else data + b"\n"


def _csv_table(data: bytes, layout: Layout, wanted: list[str]) -> Any:
    delimiter, quoting = layout.dialect
    try:
        table = pyarrow.csv.read_csv(
            pyarrow.py_buffer(b"\n" + data),  # Without the empty line, a first U+FEFF would be dropped.
            pyarrow.csv.ReadOptions(use_threads=False, block_size=len(data) + 2, column_names=layout.names),
            pyarrow.csv.ParseOptions(delimiter=delimiter, quote_char=quoting != "none" and '"'),
            pyarrow.csv.ConvertOptions(
                column_types=dict.fromkeys(wanted, STRING),
                include_columns=wanted,
                null_values=[""],
                strings_can_be_null=True,
            ),
        )
    except pyarrow.ArrowInvalid, UnicodeError:
        raise Irregular from None
    if len(layout.names) > 1 and all(column.null_count for column in table.columns):
        # The row reader skips rows without any text.
        empty, lines = delimiter.encode() * (len(layout.names) - 1), b"\n" + data.replace(b"\r", b"\n")
        if b"\n" + empty + b"\n" in lines:
            raise Irregular
    if len(layout.names) == 1 and compute.any(compute.utf8_is_space(table.column(0))).as_py():
        raise Irregular  # It also skips lines of spaces.
    return table


def _may_repeat(table: Any, header: dict[str, str]) -> bool:
    """Return whether each column has its own name among its cells. Searching all their bytes first is much faster."""
    for name, cell in header.items():
        buffers = (each.buffers()[2].to_pybytes() for each in table[name].chunks)
        if cell.isascii() and not any(cell.encode() in data.lower() for data in buffers):
            return False
    for name, cell in header.items():
        cells = compute.utf8_lower(compute.utf8_trim(compute.utf8_trim_whitespace(table[name]), '\ufeff"'))
        if cell and not compute.any(compute.is_in(cells, compute.utf8_lower(texts([cell])))).as_py():
            return False
    return True


def json_tables(content: Content, schema: TableSchema, limit: int) -> Iterator[Parsed]:
    """Yield the objects that start in this task's range. The columns of the schema have their types."""
    if detection.line_end_of(content.head) != b"\n":
        raise Irregular
    # With "ignore", pyarrow would also drop the unknown fields of nested objects.
    may_ignore = schema.is_selection and not any(map(pyarrow.types.is_nested, schema.fields.types))
    parsing = pyarrow.json.ParseOptions(schema.fields, unexpected_field_behavior="ignore" if may_ignore else "infer")
    for segment in own_segments(content, Unit("line", b"\n", limit)):
        data = segment.data.rstrip(b"\r\n")
        breaks = data.count(b"\n")
        # pyarrow would accept an object that spans lines, and several objects on a line.
        if not data.startswith(b"{") or data.count(b"\n{") != breaks:
            raise Irregular
        try:
            reading = pyarrow.json.ReadOptions(use_threads=False, block_size=len(data) + 1)
            table = pyarrow.json.read_json(pyarrow.py_buffer(data), reading, parsing)
            table.validate(full=True)
        except pyarrow.ArrowInvalid, pyarrow.ArrowNotImplementedError:
            raise Irregular from None
        if table.num_rows != breaks + 1:
            raise Irregular
        yield table, segment.end
