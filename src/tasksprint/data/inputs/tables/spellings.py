"""Numbers and dates in a local spelling, such as `1.234,5` and `31.01.2024`.

A *spelling* is a key of `NUMBERS`, or a format of strptime. The empty one is that of programs, which a cast reads.
"""

import re
from datetime import datetime
from typing import Any

import pyarrow
from pyarrow import compute

# The way to write 1234.5, and its decimal separator and its separators of thousands.
NUMBERS = {
    "1.234,5": (",", "."),
    "1,234.5": (".", ","),
    "1 234,5": (",", " \xa0\u202f"),
    "1 234.5": (".", " \xa0\u202f"),
    "1'234.5": (".", "'\u2019"),
}
_DAYS = (
    *(mark.join(order) for mark in "./-" for order in (("%d", "%m", "%Y"), ("%m", "%d", "%Y"))),
    "%Y/%m/%d", "%d %b %Y", "%d-%b-%Y", "%b %d, %Y", "%b %d %Y",
)  # fmt: skip
DATES = tuple(day + time for day in _DAYS for time in ("", " %H:%M", " %H:%M:%S", " %I:%M %p", " %I:%M:%S %p"))
SHORT_DATES = (*(each.replace("%Y", "%y") for each in DATES), "%y-%m-%d", "%y.%m.%d")  # These lack the century.


def is_spelling(name: Any) -> bool:
    return type(name) is str and (name in NUMBERS or "%" in name)


def type_of(spelling: str) -> Any:
    """Return the type that holds all values of a spelling."""
    if spelling in NUMBERS:
        return pyarrow.float64()
    if not re.search("%[HIMSTRz]", spelling):
        return pyarrow.date32()
    return pyarrow.timestamp("us", "UTC" if "%z" in spelling else None)


def standardised(column: Any, spelling: str) -> Any:
    """Return numbers as the text that a cast reads, and dates as timestamps. Raises ValueError for any other cell."""
    return _numbers(column, *NUMBERS[spelling]) if spelling in NUMBERS else _dates(column, spelling)


def number_pattern(point: str, marks: str) -> str:
    """Return a regular expression for the numbers with this decimal separator and these separators of thousands."""
    grouped = rf"[1-9]\d{{0,2}}([{marks}]\d{{3}})+|[1-9]\d?(,\d\d)+,\d{{3}}"  # The second form is India's.
    whole = grouped if marks == "," else grouped.partition("|")[0]
    return rf"^[-+]?(({whole}|\d+)([{point}]\d+)?|[{point}]\d+)([eE][-+]\d+)?$"


def _numbers(column: Any, point: str, marks: str) -> Any:
    if compute.all(compute.match_substring_regex(column, number_pattern(point, marks))).as_py() is False:
        raise ValueError("a cell is not a number")
    for mark in marks:
        column = compute.replace_substring(column, mark, "")
    return column if point == "." else compute.replace_substring(column, point, ".")


def _dates(column: Any, spelling: str) -> Any:
    if "%Y" in spelling and compute.all(compute.match_substring_regex(column, r"\d{4}")).as_py() is False:
        raise ValueError("a year lacks its century")
    times = compute.strptime(column, spelling, "us")
    if "%d" in spelling and "%z" not in spelling:
        # Some versions of pyarrow read 31 April as 1 May. The values that could result from this are read again.
        is_early = compute.match_substring_regex(compute.day(times).cast(pyarrow.string()), "^[123]$")
        for cell in column.filter(compute.and_(is_early, compute.match_substring_regex(column, "29|3[01]"))).unique():
            _check_day(cell.as_py(), spelling)
    return times


def _check_day(cell: str, spelling: str) -> None:
    try:
        datetime.strptime(cell, spelling)
    except ValueError:  # Python's %b takes only abbreviations.
        datetime.strptime(cell, spelling.replace("%b", "%B"))
