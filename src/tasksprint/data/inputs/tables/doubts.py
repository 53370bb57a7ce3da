"""Find the evidence that a column of text has two meanings. Each function takes its distinct values."""

import re
from collections.abc import Sequence
from typing import Any

import pyarrow

from tasksprint.data.inputs.tables.column_types import CODE_WITH_E, MISSING, VERSION

MOST = 0.75  # A column of text is doubtful if this share of its distinct values are numbers, dates or times.

_GROUPED = re.compile(r"-?(0|[1-9]\d{0,2}(\.\d{3})?)")
_FLOAT = re.compile(r"-?[\d.]+([eE][-+]?\d+)?", re.ASCII)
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


def displayed_among(values: Sequence[str]) -> str:
    """Return a value that is no plain number if most are numbers, dates or times that text does not keep in order."""
    is_displayed = all(map(_DISPLAYED.fullmatch, values)) and not _are_sortable(values)
    return next(filter(_is_not_a_code, values), "") if is_displayed or sorts_wrongly(values, MOST) else ""


def _is_not_a_code(value: str) -> bool:
    return not _PLAIN.fullmatch(value) or bool(re.fullmatch(rf"{_DATE}|-?[1-9]\d{{0,2}}(\.\d{{3}}){{2}}", value))


def _are_sortable(values: Sequence[str]) -> bool:
    return all(map(_ISO.fullmatch, values)) or (all(map(_PADDED.fullmatch, values)) and len(set(map(len, values))) == 1)


def sorts_wrongly(cells: Sequence[str], share: float) -> bool:
    """Return whether this share of the cells are numbers, dates or times, which text does not keep in order."""
    values = [cell.strip() for cell in cells if cell.strip() not in ("", *MISSING)]
    found = [each for each in values if _DISPLAYED.fullmatch(each) or _MEASURE.fullmatch(each)]
    return len(values) > 1 and len(found) >= share * len(values) and not _are_sortable(values)


def placeholders(values: Sequence[str]) -> list[str]:
    """Return those of the values that may stand for a missing one: marks, or the only word among numbers."""
    marks, words = (list(filter(pattern.fullmatch, values)) for pattern in (_MARK, _WORD))
    return marks or (words if len(words) == 1 and len(values) > 2 else [])


def _matching(values: Sequence[str], pattern: str) -> list[str]:
    return list(filter(re.compile(pattern).fullmatch, values))


def code_among(values: Sequence[str], kind: Any) -> str:
    """Return a value that may be a code or a version although all values can be floats, or else ""."""
    if kind != pyarrow.float64():
        is_numeric = kind == pyarrow.string() and all(map(_FLOAT.fullmatch, values))
        return next(iter(_matching(values, CODE_WITH_E)), "") if is_numeric else ""
    # Among whole numbers, even 7E2 may be a code.
    if (found := _matching(values, r"\d[eE]\d+")) and not _matching(values, r".*(\.|[eE][-+]).*"):
        return found[0]
    # Versions count from 1.9 to 1.10. Prices have a 1.05 or a 1.00, or always two decimals and gaps between them.
    found, minors = _matching(values, VERSION), {int(each[-2:]) for each in _matching(values, r"\d+\.\d\d")}
    if not found or _matching(values, r"-.*|\d+\.(0\d|\d{3,})"):
        return ""
    is_counted = _matching(values, r"\d+\.\d") or all(each < 20 or each - 1 in minors for each in minors)
    return found[0] if is_counted else ""


def grouped_among(values: Sequence[str], *, has_semicolons: bool = False) -> str:
    """Return a float whose point may separate thousands, or else ""."""
    # A program that writes three decimals gives them to whole numbers too. Semicolons go with the decimal comma.
    if all(map(_GROUPED.fullmatch, values)) and (has_semicolons or _matching(values, r"-?[1-9]\d+")):
        return next((each for each in values if "." in each), "")
    return ""
