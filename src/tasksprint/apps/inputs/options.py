"""How a job's input is to be read.  The submitter checks the options, and tasks get them as JSON."""

from __future__ import annotations

import codecs
from collections.abc import Mapping
from typing import Any, NamedTuple

from tasksprint.apps.inputs.listing import InputError
from tasksprint.apps.inputs.naming import TEXT_FORMATS, format_of, plain_name

INPUT_FORMATS = (*TEXT_FORMATS, "msgpack", "parquet")
QUOTINGS = ("double", "backslash", "none")
DELIMITER_NAMES = {"comma": ",", "semicolon": ";", "tab": "\t", "\\t": "\t", "pipe": "|", "space": " "}


class ReadOptions(NamedTuple):
    """An empty text, or None, means that the reader finds the value out for each file."""

    format: str = ""
    encoding: str = ""
    delimiter: str = ""
    quoting: str = ""
    header: int | None = None  # the line with the names of the columns, from 1; 0 if there is none
    partitions: Mapping[str, bool] = {}  # the columns that `name=value` folders give, and whether each has integers
    skip_binary: bool = False  # skip images and the like with a warning, because the user named a folder or a pattern
    json_text: bool = False  # give each line of JSON Lines as a `JsonLine`
    large_blocks: bool = False  # give about a mebibyte of rows at once, although smaller blocks are faster
    legacy: bool = False  # the job was submitted before version 0.3, and its remaining tasks must read as it did then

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
) -> ReadOptions:
    """Return the options that a user gave, or raise InputError with the values that are allowed."""
    check_choice("input format", input_format, INPUT_FORMATS)
    check_choice("quoting", quoting, QUOTINGS)
    delimiter = DELIMITER_NAMES.get(delimiter or "", delimiter or "")
    if delimiter[1:] not in ("", " ") or delimiter.startswith(('"', "\r", "\n", "  ")):
        raise InputError(f"the delimiter is one character, or comma, semicolon, tab, pipe or space, not {delimiter!r}")
    return ReadOptions(input_format or "", _codec(encoding), delimiter, quoting or "", _header_line(header))


def check_choice(what: str, value: str | None, choices: tuple[str, ...]) -> None:
    """Raise InputError unless `value` is empty or one of `choices`."""
    if value and value not in choices:
        raise InputError(f"unknown {what} {value!r}: choose one of {', '.join(choices)}")


def _codec(encoding: str | None) -> str:
    if not encoding:
        return ""
    try:
        "a".encode(encoding)  # unlike `lookup`, this refuses codecs such as base64
    except (LookupError, ValueError):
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
