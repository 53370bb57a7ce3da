"""Settle the schema of an input's tables before the job starts, from declared types and a sample of the rows.

A task fails if it meets what the sample has missed. With `join_inputs`, each input has those of the `columns` that it
contains.
"""

import json
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import accumulate, chain, product
from typing import Any

import pyarrow

from tasksprint.data.inputs.blocks import Block
from tasksprint.data.inputs.content import open_content
from tasksprint.data.inputs.csv_rows import csv_start
from tasksprint.data.inputs.items import format_in, item_blocks
from tasksprint.data.inputs.listing import InputError
from tasksprint.data.inputs.naming import TABLE_TEXT_FORMATS, without_query
from tasksprint.data.inputs.options import ReadOptions
from tasksprint.data.inputs.parquet import parquet_schema
from tasksprint.data.inputs.partitions import partition_values
from tasksprint.data.inputs.plan import Range
from tasksprint.data.inputs.shape import respelled
from tasksprint.data.inputs.tables import spellings
from tasksprint.data.inputs.tables.column_types import (
    MISSING,
    STRING,
    Misfit,
    TableSchema,
    array_of,
    is_number,
    is_string,
    widened,
)
from tasksprint.data.inputs.tables.decimal_marks import Witness, disagreement, is_ambiguous, witness_in
from tasksprint.data.inputs.tables.declaring import Declaration, advice, declaration_of, declared
from tasksprint.data.inputs.tables.inference import Reading, reading_of, spelling_for
from tasksprint.data.inputs.total_rows import footer_length
from tasksprint.sdk import TaskFailed

PLACES = 12  # The sample comes from this many places, which are spread evenly over the input.
PLACE_BYTES = 64 << 10
PLACE_CELLS = 70_000  # This limits the sample of a file that cannot be split.

InputFile = tuple[Range, ReadOptions]  # A whole file.


def settled(groups: Sequence[Sequence[InputFile]], columns: Any, limit: int) -> list[TableSchema]:
    """Return a schema for each group of files, with those of the job's `columns` that the group has.

    `limit` is the maximum size of a record. Raises `InputError` if `columns` is invalid or names a column that no
    group has, or if no type fits a column.
    """
    wanted = declared(columns)
    declaration, is_selection = declaration_of(wanted), wanted.pop(..., True) is not None
    samples = [Sample(files, limit, declaration) for files in groups]
    names = dict.fromkeys(name for sample in samples for name in sample.names)
    unknown = {name: kind for name, kind in wanted.items() if name not in names}
    for name, kind in unknown.items():
        may_come_later = any(sample.is_sparse for sample in samples)
        if names and not (may_come_later and kind is not None):
            way = f". If only later rows have it, {advice(declaration, {name: STRING})}" if may_come_later else ""
            raise InputError(f"the input has no column {name!r}, but {', '.join(map(repr, names)):.500}{way}")
    schemas = []
    for sample in samples:
        own = wanted if is_selection else sample.names | wanted
        own = {name: kind for name, kind in own.items() if name in sample.names or name in unknown}
        if sample.names and not own:
            raise InputError(f"{sample.path} has none of the columns {', '.join(map(repr, wanted))}")
        schemas.append(sample.schema(own, is_selection))
    return schemas


class Sample:
    """What the sampled places of some files say about their columns."""

    def __init__(self, files: Sequence[InputFile], limit: int, declaration: Declaration) -> None:
        self.names: dict[str, None] = {}
        self._wanted = [name for name, _ in declaration if name is not None]
        self._declaration, self._missing = declaration, {word for _, options in files for word in options.missing}
        self._has_semicolons: dict[str, bool] = {}  # By path.
        self.path = ""
        places = list(_places(files))
        # Whether the input may have further columns, in a file that is not sampled or in a row of JSON.
        self.is_sparse = len({str(listed.path) for listed, _ in places}) < len(files)
        self._text_rows: dict[str, list[dict[str, Any]]] = {}  # By path.
        self._typed_rows: list[dict[str, Any]] = []
        self._stored: list[dict[str, Any]] = []  # The types of each Parquet file.
        self._pandas: dict[str, Any] = {}  # How pandas describes the columns of the first Parquet file.
        try:
            for listed, options in places:
                self._add(listed, options._replace(for_tables=True), limit)
        except TaskFailed as error:
            raise InputError(str(error)) from None

    def _add(self, listed: Range, options: ReadOptions, limit: int) -> None:
        with open_content(listed._replace(begin=0)) as content:
            self.path, form = content.path, format_in(content, options)
            listed = listed if content.is_splittable else listed._replace(begin=0)
            stored = parquet_schema(content) if form == "parquet" else None
            if form in TABLE_TEXT_FORMATS and self.path not in self._has_semicolons:
                content.as_text(options, lambda warning: None)
                if content.span[1]:
                    layout = csv_start(content, options, limit)[1]
                    # The header has the names even if there are no rows.
                    self.names = self.names or dict.fromkeys(self._spelled(layout.names))
                    self._has_semicolons[self.path] = layout.dialect.delimiter[0] == ";"
        if stored is not None:
            self._pandas = self._pandas if self._stored else stored.pandas_metadata or {}
            self._stored.append(dict(zip(self._spelled(stored.names), stored.types, strict=True)))
            rows = [dict.fromkeys(self._stored[-1])]
            for name, value in partition_values(without_query(self.path), options.partitions, typed=True).items():
                rows[0].setdefault(name, value)
        else:
            blocks = item_blocks(listed, options, limit, lambda warning: None)  # The tasks give the same warnings.
            items = list(_first_items(blocks))
            if items and form == "lines":
                raise InputError(
                    f"{self.path} has lines, but no columns: name its --input-format (csv, tsv, json or jsonl), or "
                    "choose the other files with a pattern"
                )
            rows = [item for item in items if type(item) is dict]
            if items and not rows:
                raise InputError(f"{self.path} has values such as {items[0]!r:.60}, but no rows with named columns")
            if options.total_row == "drop" and form in TABLE_TEXT_FORMATS:
                del rows[
                    len(rows) - footer_length(rows) :
                ]  # Its label must not turn a column of years or dates into text.
            self.is_sparse |= form not in TABLE_TEXT_FORMATS
            if rows and form in TABLE_TEXT_FORMATS and (names := self._spelled(list(rows[0]))) != list(rows[0]):
                rows = [dict(zip(names, row.values(), strict=True)) for row in rows]
        (self._text_rows.setdefault(self.path, []) if form in TABLE_TEXT_FORMATS else self._typed_rows).extend(rows)
        self.names |= dict.fromkeys(name for name in dict.fromkeys(chain.from_iterable(rows)) if type(name) is str)

    def _spelled(self, names: list[str]) -> list[str]:
        return respelled(respelled(names, self._wanted), [*self._wanted, *self.names])

    def schema(self, columns: dict[str, Any], is_selection: bool) -> TableSchema:
        """Return the schema of these columns, each of which has a declared type or spelling, or None."""
        readings = {name: self._reading(name, kind) for name, kind in columns.items()}
        numbers = [name for name, each in readings.items() if is_number(each.kind) and type(columns[name]) is not str]
        fields = [(name, STRING if each.kind == pyarrow.null() else each.kind) for name, each in readings.items()]
        return TableSchema(
            pyarrow.schema(fields, self._metadata_for(fields)),
            [name for name, kind in columns.items() if kind is not None],
            is_selection,
            self._declaration,
            unseen=[name for name, each in readings.items() if each.kind == pyarrow.null()],
            spellings={name: each.spelling for name, each in readings.items() if each.spelling},
            doubts={name: it.doubt(name, self._declaration) for name, it in readings.items() if it.doubtful_cell},
            may_be_versions=[name for name, each in readings.items() if each.may_be_versions],
            ranked=[name for name, kind in fields if is_string(kind) and self._is_ordered(name)],
            witnesses={name: it for name in numbers if (it := next(self._witnesses(name), None)) and it.mark},
        )

    def witness(self, path: str, name: str, more: Sequence[str] = ()) -> Witness | None:
        """Judge a column by the sampled cells of one file, and by `more` of its cells."""
        cells = [*self._cells(name, self._text_rows.get(path, ())), *more]
        return witness_in(path, cells, has_semicolons=self._has_semicolons.get(path, False))

    def support(self, paths: Iterable[str]) -> Witness | None:
        """Return a number with a certain decimal mark, if all columns of these files that have one agree on it."""
        found: dict[str, Witness] = {}
        for path, name in product(paths, self.names):
            witness = self.witness(path, name)
            is_new = witness is not None and witness.mark not in found and not is_ambiguous(witness.cell)
            if witness and is_new and is_number(reading_of(self._cells(name, self._text_rows[path])).kind):
                found[witness.mark] = witness
        return next(iter(found.values())) if len(found) == 1 else None

    def _witnesses(self, name: str) -> Iterator[Witness]:
        return filter(None, (self.witness(path, name) for path in self._text_rows))

    def _cells(self, name: str, rows: Iterable[dict[str, Any]]) -> list[str]:
        cells = dict.fromkeys([row.get(name) for row in rows])
        return [cell for cell in cells if cell and cell.strip() not in self._missing]

    def _is_ordered(self, name: str) -> bool:
        return any(getattr(each.get(name), "ordered", False) for each in self._stored)

    def _metadata_for(self, fields: list[tuple[str, Any]]) -> dict[str, str] | None:
        """Return pandas' notes on the columns that keep their types. With them, `to_pandas` restores nullable ones."""
        if not self._pandas:
            return None
        kept = {name for name, kind in fields if self._stored[0].get(name) == kind}
        columns = [each for each in self._pandas.get("columns", ()) if each.get("field_name") in kept]
        columns = [each | {"name": each["field_name"]} for each in columns]
        return {"pandas": json.dumps({"columns": columns, "index_columns": [], "column_indexes": []})}

    def _reading(self, name: str, declared: Any) -> Reading:
        if type(declared) is str:
            return Reading(spellings.type_of(declared), declared)
        cells = self._cells(name, chain.from_iterable(self._text_rows.values()))
        if declared is not None:
            spelling = spelling_for(cells, declared)
            # Without a local spelling, a declared type makes each point a decimal one.
            witnesses = [each for each in self._witnesses(name) if each.mark or spelling] if is_number(declared) else []
            if reason := disagreement(name, witnesses, self._declaration, spelling):
                raise InputError(f"the column {name!r} has no common spelling, because {reason}")
            return Reading(declared, spelling)
        reading = self._file_by_file(name, reading_of(cells))
        kinds = [reading.kind, *(each[name] for each in self._stored if name in each)]
        values = [value for row in self._typed_rows if (value := row.get(name)) is not None]
        values = [value for value in values if type(value) is not str or value not in self._missing]
        try:
            kinds += [array_of(values).type] if values else []
            return reading._replace(kind=widened(kinds))
        except Misfit:
            seen = ", ".join(sorted({*map(str, kinds), *(type(value).__name__ for value in values)} - {"null"}))
            better = STRING
            with suppress(Misfit):
                better = widened([*kinds, array_of([each for each in values if each not in MISSING]).type])
            way = advice(self._declaration, {name: better})
            raise InputError(f"the column {name!r} has values of different types ({seen}): {way}") from None

    def _file_by_file(self, name: str, together: Reading) -> Reading:
        """Return the reading of all files' cells together, unless some file alone would be read in another way."""
        if not is_number(together.kind) and (not together.doubtful_cell or together.words):
            return together
        witnesses = list(self._witnesses(name))
        if reason := disagreement(name, witnesses, self._declaration, together.spelling):
            return Reading(STRING, "", witnesses[0].cell, disagreement=reason)
        if is_number(together.kind) and witnesses and not witnesses[0].mark:
            together = Reading(STRING, "", witnesses[0].cell, ("1.234,5", pyarrow.float64()))
        if together.has_open_mark:
            return together._replace(support=self.support(each.path for each in witnesses))
        return together


def _first_items(blocks: Iterable[Block]) -> Iterator[Any]:
    cells = 0
    for item in chain.from_iterable(block.items for block in blocks):
        yield item
        cells += max(1, len(item)) if type(item) is dict else 1
        if cells >= PLACE_CELLS:
            return


def _places(files: Sequence[InputFile]) -> Iterator[InputFile]:
    """Yield the ranges to sample. They include the start and the end of the input, and all of a small one."""
    starts = list(accumulate((listed.size for listed, _ in files), initial=0))
    if starts[-1] <= PLACES * PLACE_BYTES and len(files) <= 10 * PLACES:
        places = [(n, begin) for n, (listed, _) in enumerate(files) for begin in range(0, listed.size, PLACE_BYTES)]
    else:
        positions = [(starts[-1] - 1) * number // (PLACES - 1) for number in range(PLACES)]
        numbers = [bisect_right(starts, position) - 1 for position in positions]
        places = [(n, max(0, at + 1 - starts[n] - PLACE_BYTES)) for n, at in zip(numbers, positions, strict=True)]
    for number, begin in dict.fromkeys(places):
        listed, options = files[number]
        yield listed._replace(begin=begin, end=min(begin + PLACE_BYTES, listed.size)), options
