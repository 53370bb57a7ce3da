"""Options for reading a job's input. The submitter validates them, and tasks receive them as JSON."""

import codecs
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from tasksprint.data.inputs.listing import InputError
from tasksprint.data.inputs.naming import TEXT_FORMATS, format_of, plain_name
from tasksprint.data.inputs.shape import Shape

INPUT_FORMATS = (*TEXT_FORMATS, "json", "msgpack", "parquet")
QUOTINGS = ("double", "backslash", "none")
TOTAL_ROWS = ("drop", "keep")
DELIMITER_NAMES = {"comma": ",", "semicolon": ";", "tab": "\t", "\\t": "\t", "pipe": "|", "space": " "}


class ReadOptions(NamedTuple):
    """Options for reading input files. An empty string or None means that the value is detected for each file."""

    format: str = ""
    encoding: str = ""
    delimiter: str = ""
    quoting: str = ""
    header: int | None = None  # The number of the header line, from 1, or 0 if there is no header.
    partitions: Mapping[str, bool] = {}  # The columns from `name=value` directories, and whether each holds integers.
    # Skip binary files with a warning. This is set if the user named a directory or a pattern.
    skip_binary: bool = False
    json_text: bool = False  # Yield each line of JSON Lines as a `JsonLine`.
    large_blocks: bool = False  # Yield about a mebibyte of rows at once, although smaller blocks are faster.
    # Legacy: true if the job was submitted before release 0.3, so that its remaining tasks must read files as release
    # 0.2 did.
    legacy: bool = False
    # Legacy: false if the job was submitted before release 0.7. Its remaining tasks must read files as its first did.
    exact: bool = False
    shape: Shape | None = None  # The shape of the file's input. The task sets it, from `shape.shape_of`.
    schema: str = ""  # If the input is read as Arrow tables, their encoded `tables.column_types.TableSchema`.
    for_tables: bool = False  # The rows become tables, which check only the columns that they have.
    missing: Sequence[str] = ()  # Further words for a missing value in the columns of tables that are not text.
    # What to do with the total row of a CSV file (see `total_rows`): one of `TOTAL_ROWS`, or "check" to report it.
    total_row: str = "keep"

    def format_of(self, name: str) -> str:
        """Return the format of the file with this name, or "" if only its content can tell."""
        if self.format or self.legacy:
            return self.format or format_of(name)
        form = format_of(plain_name(name))
        if form == "lines" and (self.delimiter or self.quoting or self.header is not None):
            form = "csv"
        return "" if form == "lines" else form

    def as_json(self) -> dict[str, Any]:
        """Return the options that differ from their defaults."""
        return {name: value for name, value in self._asdict().items() if value != self._field_defaults[name]}


def checked_options(
    input_format: str | None = None,
    encoding: str | None = None,
    delimiter: str | None = None,
    quoting: str | None = None,
    header: int | str | None = None,
    missing: str | Sequence[str] | None = None,
    total_row: str | None = None,
) -> ReadOptions:
    """Validate the user's options and return them. Raise `InputError` with the allowed values if one is invalid."""
    check_choice("input format", input_format, INPUT_FORMATS)
    check_choice("quoting", quoting, QUOTINGS)
    check_choice("--total-row", total_row, TOTAL_ROWS)
    delimiter = DELIMITER_NAMES.get(delimiter or "", delimiter or "")
    if delimiter[1:] not in ("", " ") or delimiter.startswith(('"', "\r", "\n", "  ")):
        raise InputError(f"the delimiter is one character, or comma, semicolon, tab, pipe or space, not {delimiter!r}")
    words = [missing] if isinstance(missing, str) else () if missing is None else missing
    if not isinstance(words, list | tuple | set | frozenset) or not all(isinstance(word, str) for word in words):
        raise InputError(f"missing is a word or a list of words, such as ['-', '-999'], not {missing!r:.100}")
    found = ReadOptions(input_format or "", _codec(encoding), delimiter, quoting or "", _header_line(header))
    words = tuple(sorted(word.strip() for word in words))
    return found._replace(exact=True, missing=words, total_row=total_row or "keep")


def check_choice(what: str, value: str | None, choices: tuple[str, ...]) -> None:
    """Raise InputError unless `value` is empty or one of `choices`."""
    if value and value not in choices:
        raise InputError(f"unknown {what} {value!r}: choose one of {', '.join(choices)}")


def _codec(encoding: str | None) -> str:
    if not encoding:
        return ""
    try:
        "a".encode(encoding)  # Unlike `codecs.lookup`, this rejects non-text codecs such as base64.
    except LookupError, ValueError:
        raise InputError(f"unknown encoding {encoding!r}: examples are utf-8, utf-16, cp1252 and shift_jis") from None
    return codecs.lookup(encoding).name.removesuffix("-sig")


def _header_line(header: int | str | None) -> int | None:
    if header is None or header == "auto":
        return None
    if header == "none":
        return 0
    if isinstance(header, int | str) and (isinstance(header, bool) or str(header).isdecimal()):
        return int(header)
    raise InputError(f"the header is the number of the line that names the columns, or none, not {header!r}")
