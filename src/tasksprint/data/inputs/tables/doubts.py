"""Find the evidence that the type which was inferred for a column of text is not the one that its author meant."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any, NamedTuple

import pyarrow

from tasksprint.data.inputs.tables.column_types import MISSING, STRING, texts, type_of_text

_GROUPED = re.compile(r"-?(0|[1-9]\d{0,2}(\.\d{3})?)")
_PLAIN = re.compile(r"[-+]?[\d.]+", re.ASCII)
# Numbers, errors and dates as a spreadsheet displays them. As text, they sort in the wrong order.
_DIGITS = r"(\d+([.,]\d+)?|\d{1,3}([.,'\xa0\u202f]\d{3})+([.,]\d+)?)"
_AMOUNT = rf"[-\u2212]?([$€£¥]\s?)?-?{_DIGITS}(\s?[$€£¥%])?"
_DATE = r"(\d\d?/\d\d?/(\d\d)?\d\d|\d\d?[-.]\d\d?[-.]\d{4}|\d\d?[- ][A-Z][a-z]{2}[- ](\d\d)?\d\d)( \d\d?:\d\d.*)?"
_ERROR = r"#[A-Z/0]+[!?]"
_DISPLAYED = re.compile(rf"{_AMOUNT}-?|\({_AMOUNT}\)|{_ERROR}|{_DATE}")
_MARK = re.compile(rf"\W{{1,3}}|{_ERROR}")  # This takes the place of a value, as do "-", "." and "?".
_WORD = re.compile(r"\D{1,20}")


class Doubt(NamedTuple):
    cell: str
    reason: str  # Continues "the column 'name' ...", with {} for the cell.
    better: Any  # The type to declare.
    words: Sequence[str] = ()  # The words to name as missing values, if a declared type does not accept them all.


def doubt_about(cells: Sequence[str], kind: Any, *, has_semicolons: bool = False) -> Doubt | None:
    """Judge a column that has been given the type `kind`, by the distinct cells that are not empty."""
    if kind == pyarrow.float64():
        return _about_floats(cells, has_semicolons)
    values = [cell.strip() for cell in cells if cell.strip() and cell.strip() not in MISSING]
    if kind != STRING or not values:
        return None
    words = _placeholders(values := list(dict.fromkeys(values)))
    values = [each for each in values if each not in words]
    if (better := type_of_text(texts(values))) != STRING:
        words += [cell for cell in cells if words and cell in MISSING]
        odd = next((cell for cell in cells if cell in MISSING or cell != cell.strip()), values[0])
        return Doubt(words[0] if words else odd, "is text only because of cells such as {}", better, words)
    if all(map(_DISPLAYED.fullmatch, values)):
        odd = next((each for each in values if not _PLAIN.fullmatch(each) or re.fullmatch(_DATE, each)), "")
        return Doubt(odd, "is text, so your function must convert values such as {}", STRING) if odd else None
    return None


def _placeholders(values: Sequence[str]) -> list[str]:
    """Return those of the distinct values that may stand for a missing one: marks, or the only word among numbers."""
    marks, words = (list(filter(pattern.fullmatch, values)) for pattern in (_MARK, _WORD))
    if marks:
        return marks if len(marks) < len(values) else []
    return words if len(words) == 1 and len(values) > 2 and type_of_text(texts(values)) == STRING else []


def _about_floats(cells: Sequence[str], has_semicolons: bool) -> Doubt | None:
    def matching(pattern: str) -> list[str]:
        return list(filter(re.compile(pattern).fullmatch, cells))

    pointed = [cell for cell in cells if "." in cell]
    # Programs write an exponent with a sign, or after a single digit or a fraction.
    if found := matching(r"\d\d+[eE]\d+" if pointed or matching(r".*[eE][-+].*") else r"\d+[eE]\d+"):
        return Doubt(found[0], "is read as floats, but {} may be a code", STRING)
    # Versions count from 1.1 through 1.9 to 1.10. Unlike prices, they have no 1.05, and no 1.50 without a 1.49.
    short = {cell.partition(".")[0] for cell in matching(r"\d+\.[19]")}
    found = [cell for cell in matching(r"\d+\.10") if cell.partition(".")[0] in short]
    minors = {int(cell[-2:]) for cell in matching(r"\d+\.\d\d")}
    if found and not matching(r"-.*|\d+\.0\d+") and all(each < 20 or each - 1 in minors for each in minors):
        return Doubt(found[0], "is read as floats, but {} may be a code or a version", STRING)
    # A program that writes three decimals gives them to whole numbers too. Semicolons go with the decimal comma.
    if pointed and all(map(_GROUPED.fullmatch, cells)) and (has_semicolons or matching(r"-?[1-9]\d+")):
        return Doubt(pointed[0], "is read as floats, but the point in {} may separate thousands", STRING)
    return None
