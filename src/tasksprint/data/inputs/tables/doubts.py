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
# The second form is India's. With plain spaces and without decimals, the digits may be a phone number.
_GROUPS = r"\d{1,3}([.,'\u2019\xa0\u202f]\d{3})+|\d\d?(,\d\d)+,\d{3}|\d{1,3}( \d{3})+(?=[.,]\d)"
_DIGITS = rf"((\d+|{_GROUPS})([.,\uff0e]\d+)?|[.,]\d+)([eE][-+]\d+)?"
_CURRENCY = r"([A-Z]{0,2}\$|[¢£¥\u20a0-\u20bf]|(AUD|BRL|CAD|CHF|CNY|DKK|EUR|GBP|INR|JPY|NOK|PLN|SEK|USD|kr\.?|Kč|zł))"
_AMOUNT = rf"([<>]=?|[≤≥~≈])?\s?[-+\u2212]?({_CURRENCY}\s*)?-?{_DIGITS}(\s?({_CURRENCY}|[%‰]))?"
_MONTH = (
    r"(?i:jan(uary)?|feb(ruary)?|mar(ch)?|apr(il)?|may|june?|july?|aug(ust)?"
    r"|sep(t|tember)?|oct(ober)?|(nov|dec)(ember)?)\.?"
)
_DAYS = (
    r"\d\d?/\d\d?/(\d\d)?\d\d|\d\d?[-.]\d\d?[-.]\d{4}|\d{4}[-/]\d\d?[-/]\d\d?|\d\d?/\d{4}",
    r"\d\d?[- ][A-Z][a-z]{2}[- ](\d\d)?\d\d",
    rf"([A-Z][a-z]+,? )?(\d\d?\.?[- ]{_MONTH}([- ,]+(\d\d)?\d\d)?|{_MONTH}[- ](\d\d?,? )?\d{{1,4}})",
)
_DATE = rf"({'|'.join(_DAYS)})(,? \d\d?:\d\d.*)?"
_TIME = r"-?\d+:\d\d(:\d\d)?([.,]\d+)?(\s?[AaPp][Mm])?"
_FRACTION = r"-?(\d+ )?\d\d?/\d\d?"
_ERROR = r"#[A-Z/0]+[!?]|#{3,}"
_DISPLAYED = re.compile(rf"'?{_AMOUNT}-?|({_CURRENCY}\s*)?\({_AMOUNT}\)|{_ERROR}|{_DATE}|{_TIME}|{_FRACTION}")
_MEASURE = re.compile(rf"{_AMOUNT}\s?[^\W\d][^\s\d]{{0,6}}")  # A number with a unit.
# As text, dates in ISO 8601 are in the right order, and so are whole numbers and times that are padded to one length.
_ISO = re.compile(r"\d{4}-\d\d(-\d\d([ T]\d\d[\d:.]*(Z|[-+][\d:]+)?)?)?", re.ASCII)
_PADDED = re.compile(r"\d+((:\d\d)+(\.\d+)?)?", re.ASCII)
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
    if all(map(_DISPLAYED.fullmatch, values)) and not _are_sortable(values):
        odd = next(filter(_is_not_a_code, values), "")
        return Doubt(odd, "is text, so your function must convert values such as {}", STRING) if odd else None
    return None


def _is_not_a_code(value: str) -> bool:
    return not _PLAIN.fullmatch(value) or bool(re.fullmatch(rf"{_DATE}|-?[1-9]\d{{0,2}}(\.\d{{3}}){{2}}", value))


def _are_sortable(values: Sequence[str]) -> bool:
    return all(map(_ISO.fullmatch, values)) or (all(map(_PADDED.fullmatch, values)) and len(set(map(len, values))) == 1)


def sorts_wrongly(cells: Sequence[str]) -> bool:
    """Return whether most of these distinct cells are numbers, dates or times, which text does not keep in order."""
    values = [cell.strip() for cell in cells if cell.strip()]
    found = [each for each in values if _DISPLAYED.fullmatch(each) or _MEASURE.fullmatch(each)]
    return 2 * len(found) >= len(values) > 1 and not _are_sortable(values)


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
