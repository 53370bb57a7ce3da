"""Whether a file writes decimals with a point or with a comma, and the advice if that is unclear.

A cell such as `1.200` or `1,500` is *ambiguous*: it is a number with either mark, and the two differ by a factor of
1,000. Only other cells of the same file can settle it, because each file may come from another program or country.
"""

import re
from collections.abc import Sequence
from typing import NamedTuple

from tasksprint.data.inputs.tables.column_types import STRING, present
from tasksprint.data.inputs.tables.declaring import Declaration, advice
from tasksprint.data.inputs.tables.doubts import grouped_among
from tasksprint.data.inputs.tables.spellings import NUMBERS, number_pattern

is_ambiguous = re.compile(r"[-+]?[1-9]\d{0,2}[.,]\d{3}").fullmatch
_PATTERNS = [(point, re.compile(number_pattern(point, marks))) for point, marks in NUMBERS.values()]


class Witness(NamedTuple):
    """A cell that shows how a file spells the numbers of a column."""

    path: str
    cell: str
    mark: str  # The decimal mark, or "" if the file leaves it open.


def witness_in(path: str, cells: Sequence[str], *, has_semicolons: bool) -> Witness | None:
    """Judge a column by the cells of one file. Return None if no number has a point or a comma."""
    values = present(cells)
    for cell in values:
        if ("." in cell or "," in cell) and not is_ambiguous(cell) and (mark := _mark_of(cell)):
            return Witness(path, cell, mark)
    if not (found := list(filter(is_ambiguous, values))):
        return None
    cell = next((each for each in found if "," in each), "") or grouped_among(values, has_semicolons=has_semicolons)
    return Witness(path, cell, "") if cell else Witness(path, found[0], ".")


def _mark_of(cell: str) -> str:
    return next((point for point, pattern in _PATTERNS if pattern.fullmatch(cell)), "")


def disagreement(name: str, witnesses: Sequence[Witness], declaration: Declaration, spelling: str = "") -> str:
    """Return why the files do not share one spelling of a column, and what to do, or "" if they do.

    `spelling` is the one that fits the cells of all files, if there is one.
    """
    known = next((each for each in witnesses if each.mark), None)
    others = [each for each in witnesses if known and each.mark != known.mark]
    if known is None or not others:
        return ""
    other = max(others, key=lambda each: bool(each.mark))
    if other.mark:
        return (
            f"{known.path} has {known.cell!r:.40}, but {other.path} has {other.cell!r:.40}, so their decimal marks "
            f"differ: read them separately, or to convert the cells in your function, "
            f"{advice(declaration, {name: STRING})}"
        )
    alike = spelling or _spelling_with(known.mark, other.cell)
    return (
        f"{other.path} does not show what {other.cell!r} means: if it spells numbers like {known.path}, which has "
        f"{known.cell!r:.40}, {advice(declaration, {name: alike})}, or else read the files separately"
    )


def choice(name: str, cell: str, declaration: Declaration, support: Witness | None) -> str:
    """Return what to write for each meaning of an ambiguous cell. `support` is another number of its file."""

    def meaning(mark: str) -> str:
        return f"{float(cell.replace(',', '.')) * (1 if mark in cell else 1000):g}"

    def line(mark: str) -> str:
        return advice(declaration, {name: _spelling_with(mark, cell)})

    if support is None:
        ways = ", and ".join(f"if {cell!r} means {meaning(mark)}, {line(mark)}" for mark in ".,")
        return f"{ways}, or else declare 'string'"
    other = _spelling_with("," if support.mark == "." else ".", cell)
    return (
        f"beside {support.cell!r:.40}, {cell!r} probably means {meaning(support.mark)}: {line(support.mark)}, or else "
        f"declare {other!r} or 'string'"
    )


def _spelling_with(mark: str, cell: str) -> str:
    return "1.234,5" if mark == "," else "1,234.5" if "," in cell else "float64"
