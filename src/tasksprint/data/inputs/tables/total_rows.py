"""Recognise the row of totals with which spreadsheets often end, and which would count twice in an aggregate.

A *total row* is the last row of a CSV file, has a label such as "Total", and has a number that is the sum of the rows
above. Each task looks only at its own last row. If that has a label, and no row follows, the task reads the numbers of
the whole file again, because other tasks may have read most of it.
"""

import math
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any, NamedTuple

import pyarrow
from pyarrow import compute

from tasksprint.data.inputs.plan import Range
from tasksprint.data.inputs.tables.column_types import PROBED_CELLS, texts

LABEL_CHARS = 40
LABELS_MAX = 10  # A label that more rows have is a category, as in official statistics.
ROUNDING_SHARE = 0.025  # Rounded numbers may miss their total by at most this share of it.
_WORDS = (
    "totals?", "sum", "summe", "(ins)?gesamt(summe|ergebnis|betrag)?", "total(e|es|i|t|e?n)", "totaal", "totaux",
    "somme", "suma", "soma", "summa", "razem", "celkem", "yhteensä", "toplam", "итого", "всего",
    "[合总総總][计計]", "[합총]계",
)  # fmt: skip
_is_label = re.compile(rf"(?i)\b({'|'.join(_WORDS)})\b|^\s*(all|overall|ergebnis)\W*$").search
_NUMBER = r"^-?(\d+\.?\d*|\.\d+)$"

Row = Mapping[str, str | None]
Read = Callable[[Range, list[str]], Iterable[Any]]  # Yields some columns of a range, as tables of text.


class TotalRow(NamedTuple):
    """A total row that the user has neither dropped nor kept."""

    table: Any  # Only this row.
    refusal: str


def label_in(row: Row) -> str | None:
    """Return the name of the column in which a row has the label of a total."""
    return next((name for name, cell in row.items() if cell and len(cell) <= LABEL_CHARS and _is_label(cell)), None)


def ends_file(listed: Range, label: str, read: Read) -> bool:
    """Return whether no row starts after this range."""
    rest = listed._replace(begin=listed.end, end=listed.size)
    return rest.begin >= rest.end or not any(map(len, read(rest, [label])))


def has_sums(listed: Range, row: Row, label: str, read: Read) -> bool:
    """Return whether the last row of a file, which starts in this range, has the sums of the others."""
    sums = [each for name, cell in row.items() if name != label for each in _sums_for(name, cell or "")]
    names, labels = list(dict.fromkeys(each.name for each in sums)), 0
    # The task's own range comes first, because it is the likeliest to repeat the label.
    ranges = [listed, listed._replace(begin=0, end=listed.begin)] if listed.begin else [listed]
    for table in (table for each in ranges if sums for table in read(each, [label, *names])):
        labels += compute.sum(compute.is_in(table[label], texts([row[label] or ""]))).as_py() or 0
        if labels > LABELS_MAX:
            return False
        for each in sums:
            each.add(table[each.name])
    found = [each for each in sums if each.is_right]
    # Below a single row, a year or a price that both rows have would look like a sum.
    return any(each.terms > 1 for each in found) or 0 < len(names) == len({each.name for each in found})


class _Sum:
    """Compares the last number of a column with the sum of the others, assuming one decimal mark."""

    def __init__(self, name: str, mark: str, last: str) -> None:
        self.name, self._mark, self._last = name, mark, float(last)
        self._unit = 10.0 ** -len(last.partition(".")[2])
        # The last row is added like any other.
        self._sum, self.terms = -self._last, -bool(self._last)

    def add(self, column: Any) -> None:
        numbers = _numbers(column, self._mark)
        self._sum += compute.sum(numbers).as_py() or 0
        self.terms += len(compute.indices_nonzero(numbers))

    @property
    def is_right(self) -> bool:
        """A spreadsheet adds exact numbers, and saves rounded ones. Their errors grow with the root of their count."""
        rounding = min(self._unit * math.sqrt(max(0, self.terms)), ROUNDING_SHARE * abs(self._last))
        return math.isclose(self._sum, self._last, rel_tol=1e-9, abs_tol=max(rounding, self._unit / 1000))


def _sums_for(name: str, cell: str) -> Iterator[_Sum]:
    certain = re.search(r"([.,])\d\d?\D*$", cell)
    for mark in certain[1] if certain else ".," if re.search(r"\d", cell) else ():
        if re.fullmatch(_NUMBER, last := _bare(texts([cell]), mark)[0].as_py()):
            yield _Sum(name, mark, last)


def _numbers(column: Any, mark: str) -> Any:
    """Return the amounts in a column of text, without any other cells."""
    with suppress(pyarrow.ArrowInvalid):
        column[:PROBED_CELLS].cast(kind := pyarrow.float64() if mark == "." else pyarrow.int64())
        numbers = column.cast(kind)
        return numbers.filter(compute.is_finite(numbers)).cast(pyarrow.float64(), safe=False)
    bare = _bare(column, mark)
    return bare.filter(compute.match_substring_regex(bare, _NUMBER)).cast(pyarrow.float64())


def _bare(column: Any, mark: str) -> Any:
    """Remove currencies, units and separators of thousands. Accountants put a negative amount into parentheses."""
    signed = compute.replace_substring_regex(column, "[(\u2212]", "-")
    return compute.replace_substring(compute.replace_substring_regex(signed, rf"[^-\d{mark}]+", ""), mark, ".")
