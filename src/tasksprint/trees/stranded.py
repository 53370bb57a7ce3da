"""Finds files that a call has left in its machine's namesake of a temporary directory of the script.

A call that gets the path of the script's `TemporaryDirectory` may create it again, on another machine or in a guest's
own `/tmp`. The worker reports a file that it has left there, and only the script can tell that the directory is its.
"""

import os
import re
import stat
import tempfile
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress

from tasksprint.limits import RAM_DISK
from tasksprint.trees.scope import is_below, is_below_any, parents

OWN_MAX = 10_000
STRANDED = (
    "the call has written {!r} on its own machine, and not into the script's temporary directory: name that directory "
    "in outputs=[...], or let the call create one for its scratch files"
)
_may_be_random = re.compile(r"[a-z0-9_]{8}").search  # See `_RandomNameSequence` in CPython's Lib/tempfile.py.


class TemporaryFolders:
    """The worker's side."""

    def __init__(self, ignored: Collection[str]) -> None:
        """`ignored` has the paths of the scope, and the worker's own directories."""
        self._ignored, self._places = ignored, {tempfile.gettempdir(), "/tmp", "/var/tmp", RAM_DISK}
        self._own: dict[str, None] = {}
        self.made: set[str] = set()  # Those that the running call has created, or made sure of.

    def on_mkdtemp(self, path: str) -> None:
        if len(self._own) >= OWN_MAX:
            del self._own[next(iter(self._own))]
        self._own[path] = None

    def on_mkdir(self, path: str) -> None:
        if self._may_be_scripts(path):
            self.made.add(path)

    def left(self, written: Collection[str]) -> str:
        """Return a file that the call has left in one. Other calls may use it too, so its known writes count first."""
        known = [each for each in written if self._may_be_scripts(os.path.dirname(each))]
        unknown = (each for each in sorted(self.made.copy()) if not any(is_below(it, each) for it in known))
        return next(filter(os.path.isfile, known), "") or next((it for each in unknown for it in _files_in(each)), "")

    def _may_be_scripts(self, folder: str) -> bool:
        inside = [folder[len(place) :] for place in self._places if is_below(folder, place)]
        if not any(map(_may_be_random, inside)) or is_below_any(folder, self._ignored):
            return False
        return not any(each in self._own for each in (folder, *parents(folder)))


def inodes_above(file: str) -> list[int]:
    """Return the numbers of a file's directories, or [] if it is gone. They show whether a machine shares one."""
    with suppress(OSError):
        return [os.lstat(each).st_ino for each in parents(file)] if file else []
    return []


def is_stranded(file: str, inodes: Sequence[int]) -> bool:
    """Return whether the script lacks a file that a worker has reported, and has its own `mkdtemp` directory there."""
    place = tempfile.gettempdir()
    if not os.path.isabs(file) or os.path.lexists(file):
        return False
    folders = zip(parents(file), inodes, strict=False)
    return any(_is_of_mkdtemp(each, inode) for each, inode in folders if each != place and is_below(each, place))


def _is_of_mkdtemp(folder: str, workers_inode: int) -> bool:
    with suppress(OSError, ValueError):
        about = os.lstat(folder)
        is_private = (about.st_mode & ~stat.S_ISGID, about.st_uid) == (stat.S_IFDIR | stat.S_IRWXU, os.geteuid())
        return is_private and about.st_ino != workers_inode and bool(_may_be_random(os.path.basename(folder)))
    return False


def _files_in(folder: str) -> Iterator[str]:
    return (os.path.join(where, name) for where, _, names in os.walk(folder) for name in names)
