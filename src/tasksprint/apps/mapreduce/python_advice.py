"""Rewrite the advice in a MapReduce message for a caller in Python.

Messages name the options of the command line. They come from nodes of any release, which do not know the caller.
"""

import re

from tasksprint.apps.mapreduce.writing import OUTPUT_FORMATS
from tasksprint.data.inputs.options import INPUT_FORMATS, QUOTINGS, TOTAL_ROWS

# The flags whose keyword is not their own name with underscores.
RENAMED = {
    "compress": "compression=", "escape-formulas": "escape_formulas=True", "include-hidden": "include_hidden=True",
    "memory": "memory_mib=", "no-output-header": "output_header=False", "set": "settings=", "skip-bad-records": "skip=",
    "split": "split_bytes=", "keep-formulas": "escape_formulas=False", "exclude-output": "exclude_output=True",
}  # fmt: skip
ALIKE = (
    "delimiter", "encoding", "header", "input-format", "mapper", "missing", "output-format", "parts", "quoting",
    "total-row",
)  # fmt: skip
_WORD = "|".join((*INPUT_FORMATS, *OUTPUT_FORMATS, *QUOTINGS, *TOTAL_ROWS))
_FLAG = rf"(?<!\S)--({'|'.join((*RENAMED, *ALIKE))})(?![\w-])"
_QUOTED = r"""'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*\""""
_SETTING_VALUES = {"true": "True", "false": "False"}


def in_python(message: str) -> str:
    """Replace flags with keyword arguments. The indented lines of a traceback are the user's code, and stay."""
    return "".join(line if line.startswith(" ") else _rewritten(line) for line in message.splitlines(keepends=True))


def _rewritten(line: str) -> str:
    line = re.sub(r"(?<!\S)--missing=.*? \(in Python, (missing=\[.*?\])\)", r"\1", line)
    line = re.sub(rf"(?<!\S)--missing=({_QUOTED})", r"missing=[\1]", line)
    line = re.sub(r"(?<!\S)--split (\d+)", r"split_bytes=\1 * 2**20", line)
    line = re.sub(r"(?<!\S)--set (\w+)=(\w+|\.\.\.)", _setting, line)
    return re.sub(rf"{_FLAG}(?: (\d+|{_QUOTED})| ((?:{_WORD})(?: or (?:{_WORD}))*)\b)?", _keyword, line)


def _setting(found: re.Match[str]) -> str:
    return f"settings={{{found[1]!r}: {_SETTING_VALUES.get(found[2], found[2])}}}"


def _keyword(found: re.Match[str]) -> str:
    flag, literal, words = found.groups()
    value = literal or " or ".join(map(repr, words.split(" or ") if words else ()))
    return RENAMED.get(flag, f"{flag.replace('-', '_')}=") + value
