"""Infer how to read a column of text: as the one type and spelling that fit all its cells, or else as text.

Text that looks like numbers or dates is *doubtful*. It is copied as it is, but has no order and no sum until the user
declares what it means.
"""

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

import pyarrow
from pyarrow import types

from tasksprint.data.inputs.tables import spellings
from tasksprint.data.inputs.tables.column_types import STRING, Misfit, Rules, converted, present, texts, type_of_text
from tasksprint.data.inputs.tables.decimal_marks import Witness, choice, is_ambiguous
from tasksprint.data.inputs.tables.declaring import Declaration, advice, missing_advice, name_of
from tasksprint.data.inputs.tables.doubts import code_among, displayed_among, grouped_among, placeholders

FIRST_CELLS = 10  # A spelling is tried on this many cells first, because most fail at once.
_SHORT_DATE = re.compile(r"\d\d?[-./ ](\d\d?|[A-Za-z]{3})[-./ ]\d\d( .*)?")


class Reading(NamedTuple):
    """How to read a column of text."""

    kind: Any
    spelling: str = ""
    doubtful_cell: str = ""  # An example, if the column is doubtful.
    choices: Sequence[Any] = ()  # The types or spellings that it may have.
    words: Sequence[str] = ()  # The words that keep it from having a type, and may stand for missing values.
    may_be_versions: bool = False  # True for floats that would be doubtful if a later cell were 1.10.
    support: Witness | None = None  # A number from another column, which suggests one of two decimal marks.
    disagreement: str = ""  # Why the files do not share one spelling, if the column is doubtful for that reason.

    @property
    def has_open_mark(self) -> bool:
        """Whether the column is doubtful because it has numbers with either decimal mark."""
        return len(self.choices) == 2 and bool(is_ambiguous(self.doubtful_cell))

    def doubt(self, name: str, declaration: Declaration) -> str:
        """Return why a doubtful column cannot be computed with, and what to write."""
        if self.disagreement:
            return f"the column {name!r} is text because {self.disagreement}"
        reason = f"the column {name!r} is text because of cells such as {self.doubtful_cell!r:.40}"
        return f"{reason}: {self.way_out(name, declaration)}"

    def way_out(self, name: str, declaration: Declaration) -> str:
        """Return what to write so that the column has the intended values."""
        as_text = advice(declaration, {name: STRING})
        if self.words:
            return f"if that is a missing value, {missing_advice(self.words)}, or else {as_text}"
        if not self.choices:
            return f"to compare it as text, or to convert it in your function, {as_text}"
        if self.has_open_mark:
            return choice(name, self.doubtful_cell, declaration, self.support)
        first, *others = self.choices
        other_ways = " or ".join(repr(name_of(each)) for each in (*others, STRING))
        century = "%y stands for the years 1969 to 2068; " if "%y" in name_of(first) else ""
        return f"{century}{advice(declaration, {name: first})}, or else declare {other_ways}"


def reading_of(cells: Sequence[str]) -> Reading:
    """Judge a column by its distinct cells. Its type is null if none has a value."""
    values = present(cells)
    if not values:
        return Reading(pyarrow.float64() if {"NaN", "nan"} & {*cells} else pyarrow.null())
    kind = type_of_text(texts(values))
    if kind == pyarrow.int64() and {"NaN", "nan"} & {*cells}:
        kind = type_of_text(texts([*values, "nan"]))
    if kind == pyarrow.float64() and (cell := grouped_among(values)):
        return Reading(STRING, "", cell, ("1.234,5", kind))
    if cell := code_among(values, kind):
        return Reading(STRING, "", cell, (pyarrow.float64(),))
    if kind != STRING:
        return Reading(kind, may_be_versions=bool(code_among([*values, "1.10"], kind)))
    found = list(_local_readings(values))
    if len(found) == 1 and not _are_grouped_codes(values):
        return found[0]
    if found:
        cell = next(filter(is_ambiguous, values), "") or next(filter(re.compile(r"\D").search, values))
        return Reading(STRING, "", cell, [each.spelling for each in found])
    if all(map(_SHORT_DATE.fullmatch, values)) and (formats := _short_date_formats(values)):
        return Reading(STRING, "", values[0], formats)
    if (words := placeholders(values)) and (rest := [each for each in values if each not in words]):
        other = reading_of(rest) if not placeholders(rest) else Reading(STRING)
        if other.kind != STRING or other.doubtful_cell:
            return Reading(STRING, "", words[0], (), words)
    return Reading(STRING, "", displayed_among(values))


def spelling_for(cells: Sequence[str], kind: Any) -> str:
    """Return the only local spelling in which the cells have a declared type, or "" if there is none or no need."""
    values = present(cells)
    if not values or not (types.is_primitive(kind) or types.is_decimal(kind)) or _fits(values, kind, ""):
        return ""
    found = [each.spelling for each in _local_readings(values)]
    has_rival = len(found) > 1 or _fits(values, pyarrow.float64(), "")
    return found[0] if found and not has_rival and _fits(values, kind, found[0]) else ""


def _fits(values: list[str], kind: Any, spelling: str) -> bool:
    with suppress(Misfit):
        converted(texts(values), kind, Rules(is_text=True, is_declared=True, spelling=spelling))
        return True
    return False


def _local_readings(values: list[str]) -> Iterator[Reading]:
    """Yield a reading for each meaning that the values have in some spelling."""
    if not all(re.search(r"\d", each) for each in values[:FIRST_CELLS]):
        return
    first, column, numbers = texts(values[:FIRST_CELLS]), texts(values), list[Any]()
    for spelling in (*spellings.NUMBERS, *spellings.DATES):
        with suppress(ValueError):
            spellings.standardised(first, spelling)
            plain = spellings.standardised(column, spelling)
            if spelling not in spellings.NUMBERS:
                yield Reading(spellings.type_of(spelling), spelling)
            elif plain not in numbers and (kind := type_of_text(plain)) != STRING:
                numbers.append(plain)
                yield Reading(kind, spelling)


def _short_date_formats(values: list[str]) -> list[str]:
    """Return the formats with a two-digit year that fit. Even one is only a choice, because the century is unknown."""
    return [
        each
        for each in spellings.SHORT_DATES
        if all(_fits(cells, spellings.type_of(each), each) for cells in (values[:FIRST_CELLS], values))
    ]


def _are_grouped_codes(values: list[str]) -> bool:
    """Return whether all values have the same number of groups of digits, like addresses and phone numbers."""
    is_grouped = all(map(re.compile(r"\d+([. ]\d{3})+").fullmatch, values))
    return is_grouped and len({len(re.findall("[. ]", each)) for each in values}) == 1
