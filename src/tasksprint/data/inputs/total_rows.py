"""Recognise the row of totals with which spreadsheets often end, and which would count twice in an aggregate.

A *total row* has a label such as "Total", and a number that is the sum of the rows above. It is the last row of a CSV
file, apart from *notes* such as "Source: ...". Each task looks only at its own last rows. If one has a label, and only
notes follow, the task reads the whole file again, because other tasks may have read most of it. This module must work
without pyarrow.
"""

import math
import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from decimal import Decimal
from itertools import islice, takewhile
from typing import Any, NamedTuple

from tasksprint.data.inputs.blocks import Block
from tasksprint.data.inputs.content import Warn, open_content
from tasksprint.data.inputs.items import format_in, item_blocks
from tasksprint.data.inputs.naming import TABLE_TEXT_FORMATS
from tasksprint.data.inputs.options import ReadOptions
from tasksprint.data.inputs.plan import Range
from tasksprint.data.inputs.ranges import shown_path
from tasksprint.sdk import TaskFailed

LABEL_CHARS = 40
LABELS_MAX = 10  # A label that more rows have is a category, as in official statistics.
NOTES_MAX = 20
TAIL_ROWS = NOTES_MAX + 1
LEVELS_MAX = 3  # Of subtotals that have no label, as in a pivot table.
ROUNDING_SHARE = 0.025  # Rounded numbers may miss their total by at most this share of it.
NO_TOTAL, SUM, WITH_SUBTOTALS = range(3)
FILTER_ADVICE = "use --total-row keep, and filter out any totals and subtotals in your function"
_WORDS = (
    "(sub)?totals?", "sum", "(zwischen)?summe", "(ins)?gesamt(summe|ergebnis|betrag)?",
    "total(e|es|i|t|e?n)", "totaal", "totaux", "somme", "suma", "soma", "summa", "razem", "celkem", "yhteensä",
    "toplam", "итого", "всего", "[合总総總][计計]", "[합총]계",
)  # fmt: skip
_is_label = re.compile(rf"(?i)\b({'|'.join(_WORDS)})\b|^\s*(all|overall|ergebnis)\W*$").search
_is_grand = re.compile(r"(?i)grand|gesamt|g[eé]n[eé]ral").search
_is_amount = re.compile(r"\W*[^\W\d]{0,3}\W*\d[\d\W]*([eE][-+]?\d+|[^\W\d]*)\W*").fullmatch
_starts_note = re.compile(r"[^\W\d]+: +\S").match
_is_number = re.compile(r"-?(\d+\.?\d*|\.\d+)").fullmatch
_has_exponent = re.compile(r" *[-+]?\d+([.,]\d+)?[eE][-+]?\d{1,2} *").fullmatch
_PLAIN = str.maketrans("(\u2212\uff0d\uff0e\uff0c", "---.,")  # The last three are full-width forms.
_NOT_OF_NUMBER = {mark: re.compile(rf"[^-\d{mark}]+") for mark in ".,"}

Row = Mapping[str, str | None]
Cells = Sequence[str | None]
Read = Callable[[Range, list[str]], Iterable[Mapping[str, Cells]]]  # Yields some columns of a range, in batches.


class TotalRow(NamedTuple):
    """A total row that the user has neither dropped nor kept."""

    item: Any  # The row, or a table with only this row.
    refusal: str
    has_subtotals: bool = False


class LastRow:
    """Applies the option `total_row` to the last rows of a range."""

    def __init__(self, listed: Range, options: ReadOptions, read: Read) -> None:
        self._listed, self._options, self._read = listed, options, read
        self.total: TotalRow | None = None

    def filtered(self, blocks: Iterable[Block]) -> Iterator[Block]:
        """Yield the range's blocks of rows, without the rows that are dropped."""
        held: deque[Block] = deque()  # The blocks that have the last rows so far.
        for block in blocks:
            held.append(block)
            while sum(len(each.items) for each in held) - len(held[0].items) >= TAIL_ROWS:
                yield held.popleft()
        count = self.dropped([row for each in held for row in each.items[-TAIL_ROWS:]][-TAIL_ROWS:])
        for block in reversed(held):
            while count and block.items:
                block.items.pop()
                count -= 1
        yield from held

    def dropped(self, tail: Sequence[Row]) -> int:
        """Return how many of the range's last TAIL_ROWS rows to leave out. If a total row stays, note that."""
        listed, wish, partitions = self._listed, self._options.total_row, self._options.partitions
        if wish == "keep" or not tail:
            return 0
        rows = [{name: cell for name, cell in each.items() if name not in partitions} for each in tail]
        names = list(dict.fromkeys(name for each in rows for name in each))
        if wish == "drop" and listed.begin and len(rows) < TAIL_ROWS and all(map(_is_note, rows)):
            return self._dropped_notes(len(rows), names)
        count = footer_length(rows)
        if not count or not self._ends_file(names, notes=count - 1):
            return 0
        row, label = rows[-count], label_in(rows[-count]) or ""
        about = f"{shown_path(listed.path)} ends in a row labelled {row[label]!r}"
        kind = _kind_of(listed, rows[-count:], label, self._read)
        if kind == SUM and wish == "check":
            way = "use --total-row drop, or to count it like any other, --total-row keep"
            self.total = TotalRow(dict(tail[-count]), f"{about}, the sum of the rows above: {way}")
        elif kind == WITH_SUBTOTALS and wish == "check":
            self.total = TotalRow(dict(tail[-count]), f"{about}, and has subtotals: {FILTER_ADVICE}", True)
        elif kind != SUM and wish == "drop":
            why = "because it is not the sum of the rows above"
            raise TaskFailed(f"{about}, which --total-row does not drop, {why}: {FILTER_ADVICE}")
        return count if wish == "drop" else 0

    def _dropped_notes(self, count: int, names: list[str]) -> int:
        """Decide about a range that has only notes. Their total row would start in an earlier one."""
        if not self._ends_file(names, notes=count):
            return 0
        whole = self._listed._replace(begin=0)
        tail = deque(_rows(whole, names, self._read), TAIL_ROWS)
        return min(count, LastRow(whole, self._options, self._read).dropped(list(tail)))

    def _ends_file(self, names: list[str], notes: int) -> bool:
        """Return whether only notes start after this range, which ends in `notes` of them."""
        rest = self._listed._replace(begin=self._listed.end, end=self._listed.size)
        later = list(islice(_rows(rest, names, self._read), TAIL_ROWS)) if rest.begin < rest.end else []
        return notes + len(later) <= NOTES_MAX and all(map(_is_note, later))


def row_blocks(listed: Range, options: ReadOptions, limit: int, warn: Warn) -> Iterator[Block]:
    """Yield the items of a range like `item_blocks`, and drop or report the total row of a CSV file."""

    def columns(part: Range, names: list[str]) -> Iterator[dict[str, Cells]]:
        for block in item_blocks(part, options, limit, lambda warning: None):
            yield {name: [row.get(name) for row in block.items] for name in names}

    if not (form := options.format_of(shown_path(listed.path))):
        with open_content(listed) as content:
            form = format_in(content, options)
    last, blocks = LastRow(listed, options, columns), item_blocks(listed, options, limit, warn)
    yield from last.filtered(blocks) if form in TABLE_TEXT_FORMATS else blocks
    yield Block([], 0, str, total_row=last.total)


def label_in(row: Row) -> str | None:
    """Return the name of the column in which a row has the label of a total."""
    return next((name for name, cell in row.items() if cell and len(cell) <= LABEL_CHARS and _is_label(cell)), None)


def footer_length(rows: Sequence[Row]) -> int:
    """Return how many of the last rows are a labelled row and the notes below it, or 0."""
    notes = sum(1 for _ in takewhile(_is_note, reversed(rows[-NOTES_MAX:])))
    if notes < len(rows) and label_in(rows[-notes - 1]) is not None:
        return notes + 1
    return int(bool(rows) and label_in(rows[-1]) is not None and not _starts_note(_cells_of(rows[-1])[0]))


def _is_note(row: Row) -> bool:
    cells = _cells_of(row)
    return not any(map(_is_amount, cells)) or bool(_starts_note(cells[0]) and not _is_label(cells[0].partition(":")[0]))


def _cells_of(row: Row) -> list[str]:
    """Return the starts of the cells that have text."""
    return [cell[:LABEL_CHARS] for cell in row.values() if cell]


def _rows(listed: Range, names: list[str], read: Read) -> Iterator[Row]:
    for batch in read(listed, names):
        yield from (dict(zip(names, cells, strict=True)) for cells in zip(*map(batch.__getitem__, names), strict=True))


def _kind_of(listed: Range, footer: Sequence[Row], label: str, read: Read) -> int:
    """Return what the first row of a footer is the total of. The range ends with that footer."""
    row, labels = footer[0], 0
    sums = [each for name, cell in row.items() if name != label for each in _sums_for(name, cell or "")]
    names = list(dict.fromkeys(each.name for each in sums))
    texts = [name for name in row if name not in names]
    # The task's own range comes first, because it is the likeliest to repeat the label.
    ranges = [listed, listed._replace(begin=0, end=listed.begin)] if listed.begin else [listed]
    for batch in (batch for each in ranges if sums for batch in read(each, list(row))):
        labels += batch[label].count(row[label])
        if labels > LABELS_MAX:
            return NO_TOTAL
        labelled = sorted({index for name in texts for index in _labelled(batch[name])})
        for each in sums:
            each.add(batch[each.name], labelled)
    for each in sums:
        each.remove(footer)
    found = [each for each in sums if each.is_right]
    # Below a single row, a year or a price that both rows have would look like a sum. So would the row number 3.
    row_numbers = [name for name in list(row)[: list(row).index(label)] if row[name] == "3"]
    is_clear = any(each.terms > 1 and each.name not in row_numbers for each in found)
    if is_clear or 0 < len(names) == len({each.name for each in found}):
        return SUM
    is_grand = bool(_is_grand(row[label] or ""))
    return WITH_SUBTOTALS if any(each.has_subtotals(is_grand=is_grand) for each in sums) else NO_TOTAL


def _labelled(cells: Cells) -> list[int]:
    labels = {cell for cell in set(cells) if cell and len(cell) <= LABEL_CHARS and _is_label(cell)}
    return [index for index, cell in enumerate(cells) if cell in labels] if labels else []


class _Sum:
    """Compares the last number of a column with the sum of the others, assuming one decimal mark."""

    def __init__(self, name: str, mark: str, last: str) -> None:
        self.name, self._mark, self._last = name, mark, float(last)
        self._unit = 10.0 ** -len(last.partition(".")[2])
        self._sum = self._labelled_sum = 0.0
        self.terms = 0

    def add(self, cells: Cells, labelled: Iterable[int], sign: int = 1) -> None:
        numbers = _numbers(cells, self._mark)
        self._sum += sign * sum(numbers)
        self._labelled_sum += sign * sum(_numbers([cells[index] for index in labelled], self._mark))
        self.terms += sign * (len(numbers) - numbers.count(0))

    def remove(self, rows: Sequence[Row]) -> None:
        """Take back some rows, which have been added like any other."""
        labelled = [index for index, row in enumerate(rows) if label_in(row) is not None]
        self.add([row.get(self.name) for row in rows], labelled, -1)

    @property
    def is_right(self) -> bool:
        return self._equals(self._sum, self._last)

    def has_subtotals(self, *, is_grand: bool) -> bool:
        """Return whether the last number is the total of a column with subtotals, or the last of these."""
        if self.terms < 3 or not self._last:
            return False
        plain, totals = self._sum - self._labelled_sum, (self._last, self._last + self._labelled_sum)
        if self._labelled_sum and any(self._equals(plain, each) for each in totals):
            return True
        return is_grand and any(self._equals(self._sum / (it + 2), self._last) for it in range(LEVELS_MAX))

    def _equals(self, found: float, total: float) -> bool:
        """A spreadsheet adds exact numbers, and saves rounded ones. Their errors grow with the root of their count."""
        rounding = min(self._unit * math.sqrt(max(0, self.terms)), ROUNDING_SHARE * abs(total))
        return math.isclose(found, total, rel_tol=1e-9, abs_tol=max(rounding, self._unit / 1000))


def _sums_for(name: str, cell: str) -> Iterator[_Sum]:
    certain = re.search(r"([.,])\d\d?\D*$", cell)
    for mark in certain[1] if certain else ".," if re.search(r"\d", cell) else ():
        if _is_number(last := _bare(cell, mark)):
            yield _Sum(name, mark, last)


def _numbers(cells: Cells, mark: str) -> list[float]:
    """Return the amounts in a column of text, without any other cells."""
    with suppress(ValueError):
        if mark == "." or "." not in "".join(filter(None, cells)):
            return list(filter(math.isfinite, map(float, filter(None, cells))))
    return [float(bare) for cell in cells if cell and _is_number(bare := _bare(cell, mark))]


def _bare(cell: str, mark: str) -> str:
    """Remove currencies, units and separators of thousands. Accountants put a negative amount into parentheses."""
    if _has_exponent(cell := cell.translate(_PLAIN)):
        return f"{Decimal(cell.replace(',', '.')):f}"
    return _NOT_OF_NUMBER[mark].sub("", cell).replace(mark, ".")
