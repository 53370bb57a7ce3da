"""Turns the paths of a copy into the script's, in the text files that a call has written.

Without namespaces, `abspath` and `getcwd` give a path that is the script's with a prefix. The prefix names a worker's
directory, so it occurs nowhere else, and removing it gives what the call would have written in place.

Other formats cannot be rewritten. The path is an error in those from which programs usually read it back.
"""

import gzip
import os
import re
import zlib
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import partial
from itertools import takewhile

from tasksprint.limits import MIB
from tasksprint.trees.comparison import Comparison, Difference
from tasksprint.trees.entries import FILE, METADATA, blocks_of
from tasksprint.trees.same_path import SETTING
from tasksprint.trees.scope import Scope

# Other formats may record the length of a string, or the position of what follows it.
_NOT_TEXT = re.compile(rb"[\x00-\x07\x0e-\x1a]")
_GZIP = b"\x1f\x8b\x08"
_SEARCHED = re.compile(rb"\x80[\x02-\x05]|SQLite format 3\0|\x37\x7f\x06[\x82\x83]")  # The last is SQLite's log.
_MAGIC_BYTES = 16
STAYS = (
    "{!r} has an absolute path into the copy of the working directory on {}, which leads nowhere on other machines: "
    "store relative paths, or allow user namespaces there, with {}"
)


def translate(found: Comparison, prefix: str) -> bool:
    """Remove the prefix from what the call has written to text files. Return whether any file has changed."""
    return any([_translate(found, each, prefix) for each in _written(found.found.values())])  # noqa: C419


def refusal(found: Comparison, wanted: Iterable[Difference], prefix: str, scope: Scope) -> str:
    """Return the call's error if it has written the prefix to a pickle, a SQLite database or a gzip file, or ""."""
    file = next((each for each in _written(wanted) if _keeps_prefix(found, each, prefix)), None)
    return "" if file is None else STAYS.format(scope.shown(file.path), os.uname().nodename, SETTING)


def _written(differences: Iterable[Difference]) -> list[Difference]:
    return [it for it in differences if it.left is not None and it.left.kind == FILE and it.how != METADATA]


def _keeps_prefix(found: Comparison, file: Difference, prefix: str) -> bool:
    path, start = prefix + file.path, file.intact
    with suppress(OSError, EOFError, zlib.error), found.open_files.opened(path, about := os.lstat(path)) as descriptor:
        if os.pread(descriptor, len(_GZIP), start) == _GZIP:
            with open(path, "rb") as packed, gzip.open(packed) as contents:
                packed.seek(start)
                return _contains(os.fsencode(prefix), iter(partial(contents.read1, MIB), b""))
        if any(_SEARCHED.match(os.pread(descriptor, _MAGIC_BYTES, each)) for each in {0, start}):
            blocks = partial(blocks_of, descriptor, start, about.st_size - start)
            wide = prefix.encode("utf-32-le", "surrogatepass")  # NumPy stores strings so.
            return _contains(os.fsencode(prefix), blocks()) or _contains(wide, blocks())
    return False


def _translate(found: Comparison, file: Difference, prefix: str) -> bool:
    path, wanted, start = prefix + file.path, os.fsencode(prefix), file.intact
    with suppress(FileNotFoundError, PermissionError):
        about = os.lstat(path)
        with found.open_files.opened(path, about) as descriptor:
            blocks = partial(blocks_of, descriptor, start, about.st_size - start)
            text = takewhile(lambda each: 0 not in each, blocks())
            if not _contains(wanted, text) or any(map(_NOT_TEXT.search, blocks())):
                return False
        with found.open_files.opened(path, about, os.O_RDWR) as descriptor:
            end = start
            for block in _without(wanted, blocks_of(descriptor, start, about.st_size - start)):
                while block:
                    end, block = end + (size := os.pwrite(descriptor, block, end)), block[size:]
            os.ftruncate(descriptor, end)
        os.utime(path, ns=(about.st_atime_ns, about.st_mtime_ns))
        for held in found.held.get(file.path, ()):
            if os.lseek(held, 0, os.SEEK_CUR) == about.st_size:
                os.lseek(held, end, os.SEEK_SET)
        return True
    return False


def _contains(wanted: bytes, blocks: Iterator[bytes]) -> bool:
    tail = b""
    for block in blocks:
        if wanted in block or wanted in tail + block[: len(wanted)]:
            return True
        tail = (tail + block[-len(wanted) :])[-len(wanted) :]
    return False


def _without(wanted: bytes, blocks: Iterator[bytes]) -> Iterator[bytes]:
    tail = b""
    for block in blocks:
        *parts, last = (tail + block).split(wanted)
        yield b"".join([*parts, last[: -len(wanted)]])
        tail = last[-len(wanted) :]
    yield tail
