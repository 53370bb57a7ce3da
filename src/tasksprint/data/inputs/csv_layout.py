"""Detect the layout of a CSV file: its delimiter, its quoting, and its header line.

The start of the file is parsed with each candidate delimiter, and the one that gives the most regular table wins.
`csv.Sniffer` is not used, because it relies on character frequencies and guesses even when the file is ambiguous.

Excel's `sep=;` line names the delimiter, and `--delimiter ', '` also drops the spaces after a comma. An HTML page is
refused unless a delimiter is given. Any number of comments above the header are skipped, and so is a title if the table
below it is clearly wider. A header that looks like data, such as a number above a column of numbers, causes a warning.
An empty column name stays empty.
"""

from __future__ import annotations

import csv
import io
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from tasksprint.data.inputs import csv_header
from tasksprint.data.inputs.csv_header import is_number
from tasksprint.data.inputs.naming import plain_name
from tasksprint.data.inputs.options import ReadOptions
from tasksprint.sdk import TaskFailed

DELIMITERS = ",;\t|"
SAMPLE_ROWS = 200
TITLE_ROWS = 20  # The maximum number of rows above a header, apart from comments, that is detected automatically.

# Lift the csv module's limit on the size of a cell. The readers in this package limit the size of whole records
# instead.
csv.field_size_limit((1 << 31) - 1)

# Finds a comma that looks like a delimiter, unlike those in `1,50` and `Smith, John`.
_has_separating_comma = re.compile(r"(?<!\d),(?! )|,(?![ \d])").search
_BACKSLASHED = re.compile(r'\\([\\"])')


class Dialect(NamedTuple):
    """The delimiter and the quoting of a CSV file."""

    # The delimiter character, optionally followed by a space, which means that leading spaces in cells are dropped.
    delimiter: str
    quoting: str  # One of `options.QUOTINGS`.

    def lines(self, text: str) -> list[str]:
        """Split text into lines for `reader`, keeping their ends."""
        # Rewrite backslash escapes here, because the csv module's `escapechar` would also drop the backslash in C:\dir.
        if self.quoting == "backslash" and "\\" in text:
            text = _BACKSLASHED.sub(lambda found: '""' if found[1] == '"' else "\\", text)
        return list(io.StringIO(text, newline=""))

    def reader(self, lines: Iterable[str], *, strict: bool = True) -> Any:
        quoting: Any = csv.QUOTE_NONE if self.quoting == "none" else csv.QUOTE_MINIMAL
        delimiter, is_spaced = self.delimiter[0], len(self.delimiter) > 1
        return csv.reader(lines, delimiter=delimiter, skipinitialspace=is_spaced, quoting=quoting, strict=strict)


class Layout(NamedTuple):
    """The detected layout of a CSV file, with warnings about doubtful guesses."""

    dialect: Dialect
    names: list[str]
    skipped_lines: int  # The number of lines up to and including the header.
    warnings: list[str]
    has_header: bool = False  # True if the names come from a line that does not look like a row of data.


class _Row(NamedTuple):
    cells: list[str]
    line: int  # The number of lines above the row.
    end: int  # The number of lines up to the end of the row.

    @property
    def filled(self) -> int:
        return sum(bool(cell.strip()) for cell in self.cells)


class _Table(NamedTuple):
    """The first lines of a file, parsed with one candidate dialect."""

    dialect: Dialect
    rows: list[_Row]  # The non-empty rows, starting with the header.
    titles: int  # The number of non-empty rows above the header.
    errors: int  # The number of rows with malformed quotes.
    comments: int  # The number of lines up to the last comment above the table.

    @property
    def width(self) -> int:
        return len(self.rows[0].cells) if self.rows else 0

    @property
    def long_rows(self) -> int:
        return sum(any(row.cells[self.width :]) for row in self.rows)

    def score(self) -> tuple[Any, ...]:
        """Return a sort key that is higher the more plausible this way of parsing the file is.

        In order of importance, the key rewards few errors, rows of equal width, a parse that neither skips title lines
        nor disables quoting, and few quotes left in the cells.
        """
        fitting = sum(len(row.cells) == self.width for row in self.rows)
        count = len(self.rows) + self.errors
        is_plain = not self.titles and self.dialect.quoting != "none"
        quotes = sum("".join(row.cells).count('"') for row in self.rows)
        return -round((self.errors + self.long_rows) / count, 1), round(fitting / count, 1), is_plain, -quotes

    def is_more_plausible_than(self, other: _Table) -> bool:
        """Return whether to prefer this parse of the file to `other`, which has the same score but another delimiter.

        Having more columns is not enough: `1,5;2,5` has more commas than semicolons. The other delimiter must also be
        plausible as ordinary text inside this parse's cells.
        """
        if self.width <= other.width:
            return False
        if self.dialect.delimiter == "\t":
            return True
        cells = (cell for row in self.rows[len(self.rows) > 1 :] for cell in row.cells)
        return other.dialect.delimiter == "," and not any(map(_has_separating_comma, cells))


class Sample(NamedTuple):
    text: str  # Whole lines from the start of the file.
    is_whole: bool  # True if `text` is the entire file.


def layout_of(sample: Sample, path: str, options: ReadOptions) -> Layout:
    """Return the layout of the file that starts with `sample`.

    Raises TaskFailed if two delimiters fit equally well, or if the header cannot be read.
    """
    if options.legacy:
        first_line = sample.text.partition("\n")[0]
        delimiter = next((each for each in ",;\t" if each in first_line), ",")
        options = options._replace(delimiter=delimiter, quoting="double", header=1)
    above = max(0, (options.header or 0) - 1)
    # Excel declares the delimiter in a first line such as `sep=;`.
    if declared := re.match(r'sep=([^\w\r\n"])[,;\t]*[\r\n]', sample.text):
        options, above = options._replace(delimiter=options.delimiter or declared[1]), max(above, 1)
    is_tsv = options.format == "tsv" or (not options.format and plain_name(path).endswith(".tsv"))
    named = options.delimiter or ("\t" if is_tsv else "")
    delimiters = [named] if named else [each for each in DELIMITERS if each == "," or each in sample.text]
    tables = [_table(sample, each, above, options) for each in delimiters]
    table = _best(tables, path) or tables[0]
    if not table.rows:
        if table.errors:
            raise TaskFailed(f"{path}: a quote in the header is not closed: see --quoting and --header")
        if above and above >= len(table.dialect.lines(sample.text)) and not declared:
            raise TaskFailed(f"{path} has no line {above + 1}, which --header names")
        return Layout(table.dialect, [], len(table.dialect.lines(sample.text)), [])
    layout = _layout(table, path, options)
    if table.width == 1 and any(_has_columns_below(other) for other in tables[1:]):
        layout.warnings.append(f"{path} is read as one column: if its first line is a title, see --header")
    return layout


def _has_columns_below(table: _Table) -> bool:
    widths = {len(row.cells) for row in table.rows[1:]}
    return len(table.rows) > 2 and len(widths) == 1 and widths != {1}


def _best(tables: list[_Table], path: str) -> _Table | None:
    wide = [table for table in tables if table.width > 1]
    if len(wide) < 2:
        return wide[0] if wide else None
    best, *others = sorted(wide, key=lambda table: (table.score(), table.width), reverse=True)
    for other in others:
        if other.score() == best.score() and not best.is_more_plausible_than(other):
            raise TaskFailed(
                f"{path}: the separator of this CSV file may be {best.dialect.delimiter!r} or "
                f"{other.dialect.delimiter!r}: name it with --delimiter"
            )
    return best


def _table(sample: Sample, delimiter: str, above: int, options: ReadOptions) -> _Table:
    """Parse the sample with the quoting that the user chose, or else with the first one that fits."""
    quotings = ["double", *["backslash"] * ('\\"' in sample.text), *["none"] * (delimiter == "\t")]
    tables = []
    for quoting in [options.quoting] if options.quoting else quotings:
        dialect = Dialect(delimiter, quoting)
        comments = 0 if options.header else _comment_lines(dialect, sample, above, options)
        parsed = list(_parsed(dialect, sample, above + comments))
        rows = [row for row in parsed if row is not None]
        header = _header_index(rows) if options.header is None else 0
        body = [
            row
            for row in rows[header:]
            if row.filled or (row is rows[header] and row.cells) or (options.header == 0 and any(row.cells))
        ]
        titles = sum(row.filled > 0 for row in rows[:header])
        tables.append(_Table(dialect, body, titles, parsed.count(None), comments))
        # Escaped quotes, as in "x\",\"y", can make a row too long without causing an error.
        may_be_escaped = quoting == "double" and "backslash" in quotings and tables[-1].long_rows
        if not tables[-1].errors and not may_be_escaped:
            break
    return min(tables, key=lambda table: (table.errors > 0, 0 if table.errors else table.long_rows))


def _comment_lines(dialect: Dialect, sample: Sample, above: int, options: ReadOptions) -> int:
    """Return the number of lines to skip as comments, after the first `above` lines."""
    lines = dialect.lines(sample.text)[above:]
    count = csv_header.leading_comments(lines)
    table = [row.cells for row in _parsed(dialect, sample, above + count) if row and row.filled] if count else []
    if not table:
        return 0
    # Each line is parsed alone, because a quote in a comment need not be closed.
    marked = {n: next(dialect.reader([line], strict=False)) for n, line in enumerate(lines[:count]) if line.strip()}
    comments = csv_header.comment_count(list(marked.values()), table, has_header=options.header != 0)
    return [*marked, count][comments] if comments else 0


def _parsed(dialect: Dialect, sample: Sample, above: int) -> Iterator[_Row | None]:
    """Yield the first rows of the sample, and None for each parse error. A row with a stray quote yields None and then
    the row.
    """
    lines = dialect.lines(sample.text)
    reader, line = dialect.reader(lines[above:]), above
    for count in range(SAMPLE_ROWS):
        try:
            cells = next(reader)
        except StopIteration:
            return
        except csv.Error:
            end = above + reader.line_num
            cells = next(dialect.reader([*lines[line:end], "\n"], strict=False))
            is_open = end == len(lines) and cells[-1].endswith(lines[-1][-1:] + "\n")
            # An unclosed quote in a later row of a partial sample is no error, since the sample may simply end inside a
            # quoted cell.
            if not is_open or count == 0 or sample.is_whole:
                yield None
            if is_open:
                return
        yield _Row(cells, line, above + reader.line_num)
        line = above + reader.line_num


def _header_index(rows: list[_Row]) -> int:
    """Return the index of the header: the first row with text, unless that is clearly a title or a comment."""
    filled = [index for index, row in enumerate(rows) if row.filled]
    if len(filled) < 2:
        return filled[0] if filled else len(rows)
    widths = Counter(len(rows[index].cells) for index in filled[1:])
    width = max(widths, key=lambda each: (widths[each], each))
    for index in filled[:TITLE_ROWS]:
        row = rows[index]
        is_comment = width > 1 and row.cells[0].startswith("#") and (row.filled == 1 or len(row.cells) != width)
        if len(row.cells) == width and (2 * row.filled > width or not row.cells[0]) and not is_comment:
            return index if index == filled[0] or _follows_titles(rows, index) else filled[0]
    return filled[0]


def _follows_titles(rows: list[_Row], index: int) -> bool:
    """Return whether `rows[index]` looks like the header, with only title lines above it.

    A title line has fewer non-empty cells than the header, or starts with `#`.
    """
    header, titles = rows[index], [row for row in rows[:index] if row.filled]
    below = [row for row in rows[index + 1 :] if row.filled]
    if all(title.cells[0].startswith("#") for title in titles):
        return True
    if any(title.filled >= header.filled for title in titles):
        return False
    if is_number(header.cells[0]) or header.cells[-1].startswith(" "):
        return False  # Such a row is data, like `1,50` or `Smith, John` in a one-column file.
    if not rows[index - 1].filled:
        return True
    if any(map(is_number, header.cells)) or titles[0].filled > 1:
        return False
    has_numbers = any(is_number(cell) for row in below for cell in row.cells)
    return has_numbers or (bool(below) and " " in titles[0].cells[0].strip())


def _layout(table: _Table, path: str, options: ReadOptions) -> Layout:
    first, warnings = table.rows[0], []
    if table.dialect.quoting == "none" and not options.quoting:
        warnings.append(f"{path}: its quotes do not enclose whole cells, so they are read as text: see --quoting")
    if options.header == 0:
        if table.comments:
            warnings.append(f"{path}: the text above line {first.line + 1} is skipped, because it looks like comments")
        width = max(len(row.cells) for row in table.rows)
        return Layout(table.dialect, [f"column_{number + 1}" for number in range(width)], first.line, warnings)
    if table.titles or table.comments:
        warnings.append(
            f"{path}: line {first.line + 1} is taken as the header, and the text above it is skipped: see --header"
        )
    doubt = _doubt_about_header(table) if options.header is None else ""
    if doubt:
        warnings.append(
            f"{path}: the header {doubt}: --header {first.line + 1} confirms it, and if the file has no header at all, "
            "use --header none"
        )
    if not options.delimiter and len(first.cells) > 1 and all(name.startswith(" ") for name in first.cells[1:]):
        warnings.append(
            f"{path}: names and cells start with a space: --delimiter '{table.dialect.delimiter} ' drops it"
        )
    if re.search("[\udc80-\udcff]", "".join(first.cells)):
        warnings.append(f"{path}: the header is not UTF-8: name the file's --encoding, such as cp1252")
    names = unique_names(first.cells)
    if renamed := [new for old, new in zip(first.cells, names, strict=True) if old != new]:
        warnings.append(f"{path}: the header repeats a name, so a column is called {renamed[0]!r}: see --header")
    return Layout(table.dialect, names, first.end, warnings, has_header=not doubt)


def _doubt_about_header(table: _Table) -> str:
    """Return why the first row may not be a header, or "" if it looks like one."""
    header, *rows = (row.cells for row in table.rows)
    if all(map(is_number, header)):
        return "has only numbers"
    if (cell := csv_header.data_like_cell(header, rows)) is not None:
        return f"has the name {cell!r:.60}, which looks like data"
    is_comment = csv_header.is_prose(header) and rows and not any(map(is_number, rows[0]))
    return "looks like a comment" if is_comment else ""


def unique_names(names: list[str]) -> list[str]:
    """Return the names, with `_2`, `_3` and so on appended to those that are repeated."""
    taken, numbers, unique = set(names), Counter[str](), []
    for name in names:
        numbers[name] += 1
        while numbers[name] > 1 and f"{name}_{numbers[name]}" in taken:
            numbers[name] += 1
        unique.append(f"{name}_{numbers[name]}" if numbers[name] > 1 else name)
        taken.add(unique[-1])
    return unique
