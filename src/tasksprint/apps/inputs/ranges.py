"""Reading ranges of files that were listed when the job was submitted, and must not have changed since.

Files are read, not mapped: a file that is cut short under us must be an error, not a crash.
"""

from __future__ import annotations

import os
from io import FileIO
from typing import Any

from tasksprint.apps.inputs.plan import Range
from tasksprint.sdk import TaskFailed

SHOWN_CHARS = 60
COPIES = "submitted"  # a link in the folder of a job's nodes: copies of its submitter's files, under their whole names


class InputChanged(TaskFailed):
    """A file is not what it was when it was listed."""


def decoded(path: Any) -> str | bytes:
    """A path as the arguments carry it (see `listing.encoded`), for `open`."""
    return path if isinstance(path, str) else bytes.fromhex(path["hex"])


def opened(listed: Range) -> FileIO:
    """InputChanged when the file can no longer be read."""
    try:
        return open(decoded(listed.path), "rb", buffering=0)
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        path = shown_path(listed.path)
        raise InputChanged(f"cannot read {path}, which was there when the job was submitted: {reason}") from None


def check_unchanged(file: int, listed: Range) -> None:
    """InputChanged when the file has another size or time than it was listed with."""
    found = os.fstat(file)
    check_same(listed, found.st_size, str(found.st_mtime_ns))


def check_same(listed: Range, size: int, version: str) -> None:
    """Raise InputChanged if a file that has this size and version now is not the one that was listed."""
    if size != listed.size:
        raise InputChanged(
            f"{shown_path(listed.path)} has {size:,} bytes; it had {listed.size:,} when the job was "
            "submitted. Submit again when nobody writes to it"
        )
    if listed.mtime and version != listed.mtime:
        raise InputChanged(f"{shown_path(listed.path)} was written to after the job was submitted. Submit again")


def shown_path(path: Any) -> str:
    """As the submitter knows it."""
    text = path if isinstance(path, str) else shown(bytes.fromhex(path["hex"]), 1_000)
    return text.removeprefix(COPIES) if text.startswith(f"{COPIES}/") else text


def shown(word: bytes, chars: int = SHOWN_CHARS) -> str:
    """Bytes for a person: UTF-8 where it is, escapes where not, cut when it is long."""
    text = word[: 4 * chars + 4].decode("utf-8", "backslashreplace")
    safe = "".join(sign if sign.isprintable() else sign.encode("unicode_escape").decode() for sign in text)
    return safe if len(safe) <= chars else safe[: chars - 1] + "…"
