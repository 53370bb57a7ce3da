"""Check in a task that a file spells its numbers as the schema says, although the sample may have missed the file.

The first cells nearly always show the decimal mark. Only if they do not is the file sampled by itself.
"""

from functools import cached_property
from typing import Any

from pyarrow import compute

from tasksprint.data.inputs.options import ReadOptions
from tasksprint.data.inputs.plan import Range
from tasksprint.data.inputs.ranges import shown_path
from tasksprint.data.inputs.tables.column_types import TableSchema
from tasksprint.data.inputs.tables.decimal_marks import Witness, disagreement, is_ambiguous, witness_in
from tasksprint.data.inputs.tables.settling import Sample
from tasksprint.sdk import TaskFailed

FIRST_CELLS = 10
JUDGED_CELLS = 1_000


class FileSpelling:
    """What one file of text shows about its decimal marks."""

    def __init__(self, listed: Range, options: ReadOptions, schema: TableSchema, limit: int) -> None:
        self._file, self._schema, self._limit = (listed._replace(begin=0, end=listed.size), options), schema, limit
        self._path = shown_path(listed.path)
        self._others = {name: Witness(*each) for name, each in schema.witnesses.items() if each[0] != self._path}
        # The columns that still need a check. Without a local spelling, a declared type makes each point a decimal one.
        self.unproven = {name for name in self._others if name in schema.spellings or name not in schema.declared}
        self.may_have_semicolons = True

    def check(self, name: str, column: Any) -> None:
        """Raise `TaskFailed` if the cells of an `unproven` column fit its spelling only by chance."""
        found = self._witness(column[:FIRST_CELLS].drop_null().to_pylist())
        if found is None or is_ambiguous(found.cell):
            marked = column.filter(compute.or_(*(compute.match_substring(column, mark) for mark in ".,")))
            if not len(marked):
                return
            cells = [*marked[:JUDGED_CELLS].to_pylist(), *column[:JUDGED_CELLS].drop_null().to_pylist()]
            found = self._witness(cells)
            if found and found.mark != self._others[name].mark and (reason := self.disagreement(name, cells)):
                raise TaskFailed(f"the column {name!r} has no common spelling, because {reason}")
        self.unproven.discard(name)

    def disagreement(self, name: str, cells: list[str]) -> str:
        """Return why this file, which has these cells, does not share the input's spelling, or "" if it does."""
        if name not in self._others or not (own := self._sample.witness(self._path, name, cells)):
            return ""
        return disagreement(name, [self._others[name], own], self._schema.declaration)

    @cached_property
    def support(self) -> Witness | None:
        return self._sample.support([self._path])

    def _witness(self, cells: list[str]) -> Witness | None:
        return witness_in(self._path, cells, has_semicolons=self.may_have_semicolons)

    @cached_property
    def _sample(self) -> Sample:
        return Sample([self._file], self._limit, [(name, None) for name in self._schema.fields.names])
