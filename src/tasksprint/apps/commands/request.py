"""The JSON encoding of a command that is sent to a node.

Command lines and file names are bytes, which need not be UTF-8, so they may be sent as `{"hex": ...}`. A request is
such an object with further keys.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import Any, NamedTuple


class Request(NamedTuple):
    """One command to run."""

    line: str
    needs_shell: bool = True
    number: int = 0  # The command's sequence number, starting at 1.
    slot: int = 0
    folders: Sequence[str] = ()  # Directories to create before the command starts on a cluster.
    # Directories to create for every command of the task. Only the task's first request lists them.
    common_folders: Sequence[str] = ()
    workdir: str = ""  # The command's directory. It is not sent, but becomes part of the line.

    def to_json(self) -> dict[str, Any]:
        return {
            "hex": os.fsencode(self.line).hex(),
            "needs_shell": self.needs_shell,
            "number": self.number,
            "slot": self.slot,
            "folders": [*map(encode_name, self.folders)],
            "common_folders": [*map(encode_name, self.common_folders)],
        }

    @classmethod
    def from_json(cls, value: Any) -> Request:
        folders, common = ([*map(decode_name, value[key])] for key in ("folders", "common_folders"))
        return cls(decode_name(value), value["needs_shell"], value["number"], value["slot"], folders, common)


def encode_name(name: str) -> str | dict[str, str]:
    """Return a file name in a form that JSON can carry."""
    try:
        name.encode()
    except UnicodeEncodeError:
        return {"hex": os.fsencode(name).hex()}
    return name


def decode_name(value: str | dict[str, str]) -> str:
    return value if isinstance(value, str) else os.fsdecode(bytes.fromhex(value["hex"]))
