"""What the observer reports: the ways in which a path was used, and what was there at that moment."""

import os
import stat
from typing import NamedTuple

from tasksprint.observer.bypass import unseen

# The uses of a path, which can be combined. UPDATED is an opening for writing that keeps the contents, and need not be
# followed by a write. REPLACED stands for truncating or creating, CREATED for creating what must not exist yet, and
# MOVED for the target of a rename. ALTERED stands for setting the mode, the owner or the times, and GLANCED for a test
# that follows no link, as in `realpath`.
TESTED, READ, LISTED, STARTED, APPENDED, UPDATED, REPLACED, MOVED, REMOVED = (1 << bit for bit in range(9))
ALTERED, GLANCED, CREATED = 1 << 9, 1 << 10, 1 << 11
LOOKING = TESTED | GLANCED
WRITING = APPENDED | UPDATED | REPLACED | CREATED | MOVED | REMOVED | ALTERED
OF_NAME = GLANCED | CREATED | MOVED | REMOVED  # These concern a link itself, and not its target.
# Further events. PACKAGE has the name of an installed top-level module that a program has opened, and HINDERED the path
# of a program that cannot work while it is observed. BLIND says why uses may have been missed. SEARCHED has a
# path in a system's directory of programs that a program has tested, as a shell does before it starts one.
# LENT has what `Places.before_using` has returned for the process, in place of a path.
PACKAGE, HINDERED, BLIND, SEARCHED, LENT = (1 << bit for bit in range(12, 17))
# Libraries start these programs only to look around.
PROBES = frozenset([b"fc-list", b"file", b"ifconfig", b"ip", b"ldconfig", b"lscpu", b"uname"])


class Stamp(NamedTuple):
    """What `stat` says of a path. For a link, it describes the target, with the mode 0 if that is missing."""

    mode: int
    size: int
    modified_ns: int
    changed_ns: int
    inode: int
    link: bytes  # The text of a link, or b"".

    @property
    def is_file(self) -> bool:
        return stat.S_ISREG(self.mode)

    @property
    def is_directory(self) -> bool:
        return stat.S_ISDIR(self.mode)


class Event(NamedTuple):
    use: int
    path: bytes  # It is absolute, and has no `.` or `..`.
    stamp: Stamp | None = None  # None if the path was absent.
    is_of_program: bool = False  # Whether another process than the observed one has made it.
    names: list[bytes] | None = None  # The entries of a directory that was listed.
    is_relative: bool = False  # Whether the system call had a path that starts with "..".


def stamp_of(path: bytes) -> Stamp | None:
    link = b""
    try:
        if stat.S_ISLNK((about := os.lstat(path, dir_fd=unseen(path))).st_mode):
            link = os.readlink(path)
            about = os.stat(path)
    except OSError, ValueError:
        return Stamp(0, 0, 0, 0, 0, link) if link else None
    return stamp_from(about, link)


def stamp_from(about: os.stat_result, link: bytes = b"") -> Stamp:
    return Stamp(about.st_mode, about.st_size, about.st_mtime_ns, about.st_ctime_ns, about.st_ino, link)
