"""Read a byte range of a file as Arrow tables that have the input's schema."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

import pyarrow
from pyarrow import compute, types

from tasksprint.data.inputs.blocks import Block
from tasksprint.data.inputs.content import ENDLESS, Content, Warn, open_content
from tasksprint.data.inputs.items import format_in, item_blocks
from tasksprint.data.inputs.naming import TABLE_TEXT_FORMATS, without_query
from tasksprint.data.inputs.options import ReadOptions
from tasksprint.data.inputs.parquet import HasNanoseconds, parquet_schema, parquet_tables
from tasksprint.data.inputs.partitions import partition_values
from tasksprint.data.inputs.plan import Range
from tasksprint.data.inputs.ranges import shown_path
from tasksprint.data.inputs.shape import respelled
from tasksprint.data.inputs.tables.column_types import (
    STRING,
    Misfit,
    Rules,
    TableSchema,
    converted,
    from_values,
    is_number,
    other_type,
    texts,
    widened,
    without_views,
)
from tasksprint.data.inputs.tables.decimal_marks import choice, is_ambiguous
from tasksprint.data.inputs.tables.declaring import advice, missing_advice, name_of
from tasksprint.data.inputs.tables.file_spelling import FileSpelling
from tasksprint.data.inputs.tables.inference import reading_of
from tasksprint.data.inputs.tables.parsing import Irregular, Parsed, csv_tables, json_tables
from tasksprint.data.inputs.tables.spellings import NUMBERS, type_of
from tasksprint.data.inputs.total_rows import Cells, LastRow, TotalRow
from tasksprint.sdk import TaskFailed

TABLE_BYTES = 8 << 20  # A table is passed on when it has this size. Larger ones leave fewer pairs to combine.
TABLE_INPUT_BYTES = 32 << 20  # The same limit for the input, so that progress is reported.
JUDGED_CELLS = 1_000  # The type of a column that is empty in the sample is judged by this many cells of a table.


def table_blocks(listed: Range, options: ReadOptions, limit: int, warn: Warn, outline: bool = False) -> Iterator[Block]:
    """Yield the rows in a range of a file like `item_blocks`, in blocks whose only item is a table that has rows.

    Each has its `StoredFields`. With `outline`, a file's first range yields the schema if it has no rows (see
    `returned_tables.applied`), and the blocks of a Parquet file have its stored pieces.
    """
    pyarrow.set_cpu_count(1)  # A task has one core, and threads would make the order of groups vary between attempts.
    tables: list[Any] = []
    size = read = rows = 0
    reader = _Reader(listed, options._replace(for_tables=True), limit, warn)

    def stored() -> StoredFields:
        pieces, reader.stored = reader.stored, []
        return StoredFields(reader.schema, pieces if outline else [])

    def block() -> Block:
        place = f"rows {rows + 1:,} to {rows + sum(map(len, tables)):,}"
        place += f" after byte {listed.begin:,}" if listed.begin else ""
        items = [pyarrow.concat_tables(tables)] if tables else []
        return Block(items, read, lambda _: place, is_table=True, stored=stored())

    for part in reader.blocks():
        yield Block([], 0, str, part.bad)
        tables += filter(len, part.items)
        size, read = size + sum(table.nbytes for table in part.items), read + part.read
        if size >= TABLE_BYTES or read >= TABLE_INPUT_BYTES:
            yield block()
            tables, size, read, rows = [], 0, 0, rows + sum(map(len, tables))
    yield block()
    if total_row := reader.total_row():
        yield Block([], 0, str, stored=stored(), total_row=total_row)
    if outline and not (listed.begin or rows or tables):
        with open_content(listed) as content:
            if format_in(content, options) == "parquet" and content.span[1]:
                reader.stored = [pyarrow.Table.from_batches([], parquet_schema(content))]
        yield Block([reader.schema.fields], 0, str, is_table=True, stored=stored())


def _without_rows(table: Any) -> Any:
    """Return a table's fields and dictionaries. Unlike a slice, this does not keep the other columns in memory."""
    columns = [
        column[:0] if pyarrow.types.is_dictionary(column.type) else pyarrow.chunked_array([], column.type)
        for column in table.columns
    ]
    return pyarrow.Table.from_arrays(columns, schema=table.schema)


class _Reader:
    """Reads with pyarrow first. If that meets something irregular, the row reader continues after the same row."""

    def __init__(self, listed: Range, options: ReadOptions, limit: int, warn: Warn) -> None:
        self._listed, self._options, self._limit, self._warn = listed, options, limit, warn
        self.schema, self._path = TableSchema.decoded(options.schema), shown_path(listed.path)
        self._form, self._unseen = "", self.schema.unseen if options.exact else ()
        self._spelling = FileSpelling(listed, options, self.schema, limit)
        self._rows = self._read = 0  # What pyarrow has delivered.
        self.stored: list[Any] = []  # Tables without rows that have the fields and dictionaries of a Parquet file.
        self._last = LastRow(listed, options, self._as_text)

    def blocks(self) -> Iterator[Block]:
        with suppress(Irregular), open_content(self._listed) as content:
            self._form = format_in(content, self._options)
            for table, position in self._parsed(content):
                if self._form == "parquet":
                    self.stored.append(_without_rows(table))
                block = Block([self._conformed(table)], content.progress(position), str)
                self._rows, self._read = self._rows + len(table), self._read + block.read
                yield block
            yield Block([], content.progress(ENDLESS), str)
            return
        blocks = item_blocks(self._listed, self._options, self._limit, self._warn)
        for block in self._last.filtered(blocks) if self._form in TABLE_TEXT_FORMATS else blocks:
            rows, read = min(self._rows, len(block.items)), min(self._read, block.read)
            self._rows, self._read = self._rows - rows, self._read - read
            yield Block([], block.read - read, str, block.bad)
            yield from self._from_rows(block, rows, len(block.items))

    def total_row(self) -> TotalRow | None:
        """Return as a table the total row that `blocks` has met, if any."""
        if total := self._last.total:
            row = partition_values(without_query(self._path), self._options.partitions, typed=False) | total.item
            with suppress(Misfit):  # The row is a bad record then.
                return total._replace(item=self._table_of([row]))
        return None

    def _as_text(self, listed: Range, names: list[str]) -> Iterator[dict[str, Cells]]:
        schema = TableSchema(pyarrow.schema(dict.fromkeys(names, STRING)), names, is_selection=True)
        options = self._options._replace(schema=schema.encoded(), total_row="keep")
        for block in _Reader(listed, options, self._limit, lambda warning: None).blocks():
            yield from (table.to_pydict() for table in block.items)

    def _parsed(self, content: Content) -> Iterable[Parsed]:
        schema = self.schema
        if self._options.exact and self._options.shape is not None and self._form != "lines" and content.span[0] == 0:
            self._options.shape.check_format(self._path, self._form)
        if self._form == "parquet":
            return self._parquet_tables(content)
        if self._form not in (*TABLE_TEXT_FORMATS, "jsonl"):
            raise Irregular
        content.as_text(self._options, self._warn)
        if self._form == "jsonl":
            return json_tables(content, schema, self._limit)
        self._spelling.may_have_semicolons = b";" in content.head
        return csv_tables(content, self._options, schema, self._limit, self._last.dropped)

    def _spelled(self, names: list[str]) -> list[str]:
        return respelled(names, self.schema.fields.names) if self._options.exact else names

    def _parquet_tables(self, content: Content) -> Iterator[Parsed]:
        schema, spelled = self.schema, dict[str, str]()
        declared = {each.name: each.type for each in schema.fields if each.name in schema.declared}

        def select(names: list[str]) -> dict[str, Any]:
            spelled.update(zip(names, self._spelled(names), strict=True))
            wanted = [name for name in names if not schema.is_selection or spelled[name] in schema.fields.names]
            # Legacy: a job from before release 0.7 cuts the nanoseconds of INT96, as if it had declared a type.
            return {name: declared.get(spelled[name]) if self._options.exact else "" for name in wanted}

        try:
            for table, position in parquet_tables(content, self._listed, select):
                names = [spelled[name] for name in table.column_names]
                yield table if names == table.column_names else table.rename_columns(names), position
        except HasNanoseconds as error:
            way = advice(schema.declaration, {(name := spelled[error.args[0]]): pyarrow.timestamp("ns")})
            raise TaskFailed(
                f"{self._path}: the times in the column {name!r} have nanoseconds: {way}, or declare 'timestamp[us]' "
                "to cut them"
            ) from None

    def _conformed(self, table: Any) -> Any:
        """Give a table from pyarrow's readers the schema, and add the columns that the file's path has."""
        is_text, found = self._form in TABLE_TEXT_FORMATS, dict(zip(table.column_names, table.columns, strict=True))
        for name, value in partition_values(
            without_query(self._path), self._options.partitions, typed=not is_text
        ).items():
            nulls = found[name].null_count if name in found and self._form == "jsonl" else 0
            if name not in found or nulls == len(table):
                found[name] = pyarrow.repeat(value, len(table))
            elif nulls:
                raise Irregular
        self._check_names(found, () if is_text else table.schema)
        columns = []
        for field in self.schema.fields:
            column = found[field.name] if field.name in found else pyarrow.nulls(len(table))
            try:
                columns.append(converted(column, field.type, self._rules(field)))
            except Misfit:
                if self._form != "parquet":
                    raise Irregular from None
                better = STRING
                with suppress(Misfit):
                    better = widened([column.type, field.type]) if field.name not in self.schema.unseen else column.type
                raise TaskFailed(
                    f"{self._path} has values of type {column.type} {self._misfit(field, better)}"
                ) from None
            if is_text and field.name in self._spelling.unproven and field.name in found:
                self._spelling.check(field.name, column)
        return self._table(columns)

    def _rules(self, field: Any) -> Rules:
        is_text, is_declared = self._form in TABLE_TEXT_FORMATS, field.name in self.schema.declared
        spelling = self.schema.spellings.get(field.name, "")
        may_be_versions = field.name in self.schema.may_be_versions
        return Rules(is_text, is_declared, self._options.missing, spelling, may_be_versions, self._options.exact)

    def _table(self, columns: list[Any]) -> Any:
        table = pyarrow.Table.from_arrays(columns, schema=self.schema.fields)
        for name in self._unseen if self._form in TABLE_TEXT_FORMATS else ():
            self._check_unseen(name, table[name].unique().drop_null()[:JUDGED_CELLS].to_pylist())
        return table

    def _check_unseen(self, name: str, cells: list[str]) -> None:
        """Fail unless a column that is empty in the sample really has text."""
        found = reading_of([cell for cell in cells if cell.strip() not in self._options.missing])
        if found.kind == STRING and not found.doubtful_cell:
            self._unseen = [each for each in self._unseen if each != name]
        elif found.kind != pyarrow.null():
            # With the words named, the sample would still lack a value.
            rest = reading_of([cell for cell in cells if cell.strip() not in found.words]) if found.words else found
            way = advice(self.schema.declaration, {name: rest.spelling or rest.kind})
            way = rest.way_out(name, self.schema.declaration) if rest.doubtful_cell else way
            words = f"{missing_advice(found.words)}, and " if found.words else ""
            raise TaskFailed(f"{self._path}: a sample of the input has no value in the column {name!r}: {words}{way}")

    def _from_rows(self, block: Block, first: int, end: int) -> Iterator[Block]:
        """Convert some rows of a block to tables. Rows that do not fit are found by bisection, and are bad records."""
        if first == end:
            return
        try:
            yield Block([self._table_of(block.items[first:end])], 0, str)
        except Misfit as error:
            if end - first == 1:
                yield Block([], 0, str, [f"{self._path}, {block.place(first)}, {error}"])
                return
            yield from self._from_rows(block, first, (first + end) // 2)
            yield from self._from_rows(block, (first + end) // 2, end)

    def _table_of(self, rows: list[Any]) -> Any:
        if set(map(type, rows)) != {dict}:
            raise Misfit("is not a row with named columns")
        columns, own = [], list(set().union(*rows))
        names = dict(zip(self._spelled(own) if self._form in TABLE_TEXT_FORMATS else own, own, strict=True))
        self._check_names(names)
        for field in self.schema.fields:
            name = names.get(field.name, field.name)
            values = [row.get(name) for row in rows]
            try:
                columns.append(from_values(values, field.type, self._rules(field)))
            except Misfit:
                if len(rows) > 1:
                    raise
                raise Misfit(f"has the value {values[0]!r:.60} {self._explained(field, values[0])}") from None
            if self._form in TABLE_TEXT_FORMATS and field.name in self._spelling.unproven:
                self._spelling.check(field.name, texts(filter(None, values)))
        return self._table(columns)

    def _explained(self, field: Any, value: Any) -> str:
        if type(value) is str and any("\ud800" <= letter <= "\udfff" for letter in value):
            return f"in the column {field.name!r}, which is not UTF-8: name the file's --encoding"
        is_text = self._form in TABLE_TEXT_FORMATS
        if is_text and value and (reason := self._spelling.disagreement(field.name, [value])):
            return f"in the column {field.name!r}, which has no common spelling, because {reason}"
        is_plain_number = is_number(field.type) and field.name not in self.schema.spellings
        if type(value) is str and is_plain_number and is_ambiguous(cell := value.strip()):
            way = choice(field.name, cell, self.schema.declaration, self._spelling.support if is_text else None)
            return f"{self._described(field)}: {way}"
        better = other_type(field.type, value, is_text=is_text)
        if type(value) is str and (ways := self._spellings_for(field, value)):
            return self._misfit(field, ways[0]) + "".join(f", or else declare {name_of(it)!r}" for it in ways[1:])
        is_word = better in (STRING, field.type) and type(value) is str and not any(map(str.isdigit, value))
        return self._misfit(
            field, better, f"if it means a missing value, add --missing={value!r:.60}, or else " * is_word
        )

    def _spellings_for(self, field: Any, value: str) -> Sequence[Any]:
        """Return what to declare for a column in which a value does not fit, if its spelling is the reason."""
        has_numbers = types.is_integer(field.type) or types.is_floating(field.type)
        if own := self.schema.spellings.get(field.name):
            with suppress(Misfit):  # A declared spelling has fractions too.
                converted(texts([value]), type_of(own), Rules(is_text=True, spelling=own))
                return [own]
        elif has_numbers or types.is_temporal(field.type):
            found = reading_of([value, "10"] if has_numbers else [value])  # A number stands among whole ones.
            if (ways := [found.spelling] if found.spelling else found.choices) and type(ways[0]) is str:
                return ways if (ways[0] in NUMBERS) == has_numbers else []
            return [STRING, *ways] if ways and has_numbers else []  # The value may be a code.
        return []

    def _misfit(self, field: Any, better: Any, other_way: str = "") -> str:
        return f"{self._described(field)}: {other_way}{advice(self.schema.declaration, {field.name: better})}"

    def _described(self, field: Any) -> str:
        origin = "as declared" if field.name in self.schema.declared else "judging by a sample of the input"
        kind = f"{field.type} in the spelling {it!r}" if (it := self.schema.spellings.get(field.name)) else field.type
        return f"in the column {field.name!r}, which has the type {kind} {origin}"

    def _check_names(self, found: Iterable[Any], stored: Iterable[Any] = ()) -> None:
        """Fail if a file has a column that the schema lacks, or lacks one without a declared type."""
        if not self._options.exact:  # Legacy: a job from before release 0.7 leaves out the one and fills the other.
            return
        schema, has = self.schema, set(found)
        optional = has.union(schema.declared, self._options.partitions)
        lacking = {each.name: each.type for each in schema.fields if each.name not in optional}
        if lacking and self._form in (*TABLE_TEXT_FORMATS, "parquet"):
            raise TaskFailed(
                f"{self._path} has no column {next(iter(lacking))!r}: correct its header, or to make the column null "
                f"in such files, {advice(schema.declaration, lacking)}"
            )
        if not schema.is_selection and (others := sorted(map(str, has.difference(schema.fields.names)))):
            kinds = dict.fromkeys(others, STRING) | {each.name: each.type for each in stored if each.name in others}
            raise TaskFailed(
                f"{self._path} has the column {others[0]!r}, which a sample of the input does not have: list the "
                f"columns to read, or {advice(schema.declaration, kinds)}"
            )


# --- The fields of Parquet input ---
#
# All tables of an input have one schema, in which dictionaries are decoded, a column of the null type has another type,
# and every column is nullable. A returned column gets its stored field back if it has kept its name and type, and if
# the field can hold its values. If one table cannot, the output's schema is widened as for any tables that disagree.


class StoredFields(NamedTuple):
    schema: TableSchema  # What the function gets.
    pieces: list[Any]  # The tables that were read from one file. Only their fields and dictionaries matter.

    def restored(self, table: Any) -> Any:
        """Return a function's result with the stored fields."""
        if not self.pieces:
            return table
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
