"""Recognise the row of totals with which spreadsheets often end, and which would count twice in an aggregate.

A *total row* is the last row of a CSV file, has a label such as "Total", and has a number that is the sum of the rows
above. Each task looks only at its own last row. If that has a label, and no row follows, the task reads the numbers of
the whole file again, because other tasks may have read most of it. This module must work without pyarrow.
"""

import math
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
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
ROUNDING_SHARE = 0.025  # Rounded numbers may miss their total by at most this share of it.
_WORDS = (
    "totals?", "sum", "summe", "(ins)?gesamt(summe|ergebnis|betrag)?", "total(e|es|i|t|e?n)", "totaal", "totaux",
    "somme", "suma", "soma", "summa", "razem", "celkem", "yhteensä", "toplam", "итого", "всего",
    "[合总総總][计計]", "[합총]계",
)  # fmt: skip
_is_label = re.compile(rf"(?i)\b({'|'.join(_WORDS)})\b|^\s*(all|overall|ergebnis)\W*$").search
_is_number = re.compile(r"-?(\d+\.?\d*|\.\d+)").fullmatch
_NOT_OF_NUMBER = {mark: re.compile(rf"[^-\d{mark}]+") for mark in ".,"}

Row = Mapping[str, str | None]
Cells = Sequence[str | None]
Read = Callable[[Range, list[str]], Iterable[Mapping[str, Cells]]]  # Yields some columns of a range, in batches.


class TotalRow(NamedTuple):
    """A total row that the user has neither dropped nor kept."""

    item: Any  # The row, or a table with only this row.
    refusal: str


class LastRow:
    """Applies the option `total_row` to the last row of a range."""

    def __init__(self, listed: Range, options: ReadOptions, read: Read) -> None:
        self._listed, self._options, self._read = listed, options, read
        self.total: TotalRow | None = None

    def filtered(self, blocks: Iterable[Block]) -> Iterator[Block]:
        """Yield the range's blocks of rows, without a row that is dropped."""
        held: list[Block] = []  # The latest block that has rows, and those after it.
        for block in blocks:
            if block.items:
                yield from held
                held = []
            held.append(block)
        if held and held[0].items and self.drops(held[0].items[-1]):
            held[0].items.pop()
        yield from held

    def drops(self, row: Row) -> bool:
        """Return whether to leave out the range's last row. If it is a total row that stays, note that."""
        listed, wish = self._listed, self._options.total_row
        own = {name: cell for name, cell in row.items() if name not in self._options.partitions}
        if wish == "keep" or (label := label_in(own)) is None or not _ends_file(listed, label, self._read):
            return False
        about = f"{shown_path(listed.path)} ends in a row labelled {row[label]!r}"
        if _has_sums(listed, own, label, self._read):
            if wish == "check":
                way = "use --total-row drop, or to count it like any other, --total-row keep"
                self.total = TotalRow(dict(row), f"{about}, the sum of the rows above: {way}")
        elif wish == "drop":
            raise TaskFailed(
                f"{about}, which --total-row does not drop, because it is not the sum of the rows above: use "
                "--total-row keep, and filter out any totals and subtotals in your function"
            )
        return wish == "drop"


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


def _ends_file(listed: Range, label: str, read: Read) -> bool:
    """Return whether no row starts after this range."""
    rest = listed._replace(begin=listed.end, end=listed.size)
    return rest.begin >= rest.end or not any(batch[label] for batch in read(rest, [label]))


def _has_sums(listed: Range, row: Row, label: str, read: Read) -> bool:
    """Return whether the last row of a file, which starts in this range, has the sums of the others."""
    sums = [each for name, cell in row.items() if name != label for each in _sums_for(name, cell or "")]
    names, labels = list(dict.fromkeys(each.name for each in sums)), 0
    # The task's own range comes first, because it is the likeliest to repeat the label.
    ranges = [listed, listed._replace(begin=0, end=listed.begin)] if listed.begin else [listed]
    for batch in (batch for each in ranges if sums for batch in read(each, [label, *names])):
        labels += batch[label].count(row[label])
        if labels > LABELS_MAX:
            return False
        for each in sums:
            each.add(batch[each.name])
    found = [each for each in sums if each.is_right]
    # Below a single row, a year or a price that both rows have would look like a sum. So would the row number 3.
    row_numbers = [name for name in list(row)[: list(row).index(label)] if row[name] == "3"]
    is_clear = any(each.terms > 1 and each.name not in row_numbers for each in found)
    return is_clear or 0 < len(names) == len({each.name for each in found})


class _Sum:
    """Compares the last number of a column with the sum of the others, assuming one decimal mark."""

    def __init__(self, name: str, mark: str, last: str) -> None:
        self.name, self._mark, self._last = name, mark, float(last)
        self._unit = 10.0 ** -len(last.partition(".")[2])
        # The last row is added like any other.
        self._sum, self.terms = -self._last, -bool(self._last)

    def add(self, cells: Cells) -> None:
        numbers = _numbers(cells, self._mark)
        self._sum += sum(numbers)
        self.terms += len(numbers) - numbers.count(0)

    @property
    def is_right(self) -> bool:
        """A spreadsheet adds exact numbers, and saves rounded ones. Their errors grow with the root of their count."""
        rounding = min(self._unit * math.sqrt(max(0, self.terms)), ROUNDING_SHARE * abs(self._last))
        return math.isclose(self._sum, self._last, rel_tol=1e-9, abs_tol=max(rounding, self._unit / 1000))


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
    return _NOT_OF_NUMBER[mark].sub("", cell.replace("(", "-").replace("\u2212", "-")).replace(mark, ".")
