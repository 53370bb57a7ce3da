"""Arguments that are too large for the log, because they list many files.

They travel compressed among the job's files, and the job's arguments only name that file.
"""

from __future__ import annotations

import json
import zlib
from typing import Any

FILE = ".tasksprint-arguments"
REFERENCE = {"stored_in": FILE}


def compress(text: bytes) -> bytes:
    return zlib.compress(text)


def expand(data: bytes) -> Any:
    return json.loads(zlib.decompress(data))


def resolved(args: dict[str, Any]) -> dict[str, Any]:
    """Return the whole arguments.  This is for schedulers, which run in the folder of the job's files."""
    if args != REFERENCE:
        return args
    with open(FILE, "rb") as file:
        return dict(expand(file.read()))
