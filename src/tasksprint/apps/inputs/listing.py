"""The files that a job reads, listed at the submitter: the only place where folders are looked at.

A scheduler has copies on several machines, and what they see must be equal.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from tasksprint.names import MARKER

Entry = tuple[Any, Any, int, str]  # folder, name, size, and the modification time in nanoseconds


class InputError(ValueError):
    """The input cannot be read.  The message says which one, why, and what to do."""


def grouped(entries: Iterable[Entry]) -> list[Any]:
    """`[[folder, [[name, size, mtime], ...]], ...]`: each folder is written once, not with each file."""
    listing: list[Any] = []
    for folder, name, size, mtime in entries:
        if not listing or listing[-1][0] != folder:
            listing.append([folder, []])
        listing[-1][1].append([name, size, mtime])
    return listing


def listed(path: str, skip: Callable[[str], bool] = lambda path: False) -> Iterator[Entry]:
    """Yield each file that `path` stands for.  `skip` chooses the files and folders to leave out inside a folder."""
    if not path:
        raise InputError("cannot read '', an empty name: write . for the folder where you are")
    absolute = os.path.abspath(path)
    try:
        found = os.stat(absolute)
    except OSError as error:
        raise InputError(f"cannot read {path}: {reason(error)}") from None
    if stat.S_ISDIR(found.st_mode):
        yield from walked(absolute, skip)
    elif stat.S_ISREG(found.st_mode):
        yield entry(absolute, found)
    else:
        raise InputError(f"cannot read {path}: it is neither a file nor a folder")


def walked(folder: str, skip: Callable[[str], bool]) -> Iterator[Entry]:
    """The regular files below a folder, in the order of names; links to files count, links to folders do not."""
    try:
        with os.scandir(folder) as entries:
            found = sorted(entries, key=lambda each: os.fsencode(each.name))
    except OSError as error:
        raise InputError(f"cannot read {folder}: {reason(error)}") from None
    for each in found:
        if each.name == MARKER or skip(each.path):
            continue
        try:
            if each.is_dir(follow_symlinks=False):
                yield from walked(each.path, skip)
            elif each.is_file():
                yield entry(each.path, each.stat())
        except OSError as error:
            raise InputError(f"cannot read {each.path}: {reason(error)}") from None


def entry(path: str, found: os.stat_result) -> Entry:
    if not os.access(path, os.R_OK):
        raise InputError(f"cannot read {path}: permission denied")
    folder, name = os.path.split(path)
    return encoded(folder), encoded(name), found.st_size, str(found.st_mtime_ns)


def encoded(path: str) -> Any:
    """A path as JSON carries it: text, or `{"hex": ...}` when it is no UTF-8."""
    raw = os.fsencode(path)
    try:
        return raw.decode()
    except UnicodeDecodeError:
        return {"hex": raw.hex()}


def reason(error: OSError) -> str:
    return (error.strerror or str(error)).lower()
