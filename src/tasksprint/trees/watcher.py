"""Asks Linux which entries of some directories may have changed, so that nobody pays for all the others.

See https://man7.org/linux/man-pages/man7/inotify.7.html.
"""

import ctypes
import errno
import os
import select
import struct
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import cache, partial

from tasksprint.trees.scope import child_of, way_to

ACCESS, MODIFY, ATTRIB, CLOSE_WRITE, CLOSE_NOWRITE, OPEN = 0x1, 0x2, 0x4, 0x8, 0x10, 0x20
MOVED_FROM, MOVED_TO, CREATE, DELETE, DELETE_SELF = 0x40, 0x80, 0x100, 0x200, 0x400
REPLACED = MOVED_FROM | MOVED_TO | CREATE | DELETE  # The path has another inode than before, or none.
CHANGED = MODIFY | ATTRIB | CLOSE_WRITE | REPLACED  # CLOSE_WRITE covers writes through a memory map.
READ = ACCESS | CLOSE_NOWRITE
READ_FIRST = 1 << 32  # This is no bit of Linux. It says that the path was read before it was written.
OVERFLOW, IGNORED, EXCLUDE_UNLINKED, ADD_TO_MASK = 0x4000, 0x8000, 0x4000000, 0x20000000
READ_BYTES = 1 << 16
SPARE_WATCHES, SPARE_SHARE = 10_000, 0.1  # A watcher adds no spare watch beyond either. The user's limit is shared.
_EVENT = struct.Struct("iIII")  # The watch, the kinds of event, a cookie, and the size of the name that follows.

Events = dict[str, int]  # The kinds of event that each path has had.


class Watcher:
    """Watches paths below `prefix`. If the system cannot, or the user has reached its limit, it is not `exact`."""

    def __init__(self, prefix: str = "", *, is_wanted: bool = True) -> None:
        self._prefix, self._descriptor = prefix, -1
        self._paths: dict[int, list[str]] = {}  # Links may lead to one directory under several paths.
        self._ways: dict[int, dict[str, set[str]]] = {}  # For each name in a directory, the paths that lead through it.
        if sys.platform == "linux" and is_wanted:
            self._library = ctypes.CDLL(None, use_errno=True)
            self._descriptor = self._library.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
        self.has_events = polling(self)  # This costs less than `take`.

    @property
    def is_exact(self) -> bool:
        return self._descriptor >= 0

    def add(self, path: str, kinds: int = CHANGED, *, name: str = "") -> None:
        """Watch a file, or the entries of a directory. The events have the `name` in place of the path."""
        self._name(self._watch(path, kinds), name or path)

    def add_spare(self, path: str, kinds: int) -> None:
        """Like `add`, unless watches are scarce."""
        if len(self._paths) < _spare_watches():
            self._name(self._watch(path, kinds, is_needed=False), path)

    def add_way(self, path: str, *, name: str = "") -> None:
        """Report a path as REPLACED if it may lead elsewhere, or nowhere. Other watches follow the inode."""
        for folder, step in way_to(path) if self.is_exact else ():
            if (watch := self._watch(folder, REPLACED)) >= 0:
                self._ways.setdefault(watch, {}).setdefault(step, set()).add(name or path)

    def _watch(self, path: str, kinds: int, *, is_needed: bool = True) -> int:
        if not self.is_exact:
            return -1
        mask = kinds | EXCLUDE_UNLINKED | ADD_TO_MASK
        watch: int = self._library.inotify_add_watch(self._descriptor, os.fsencode(self._prefix + path), mask)
        if watch < 0 and is_needed and ctypes.get_errno() in (errno.ENOSPC, errno.ENOMEM):
            self.close()
        return watch

    def _name(self, watch: int, path: str) -> None:
        if watch >= 0 and path not in (paths := self._paths.setdefault(watch, [])):
            paths.append(path)

    def take(self, events: Events) -> bool:
        """Add the events since the last call. Return False if some may be missing."""
        is_complete = self.is_exact
        with suppress(BlockingIOError):
            while self.is_exact and self.has_events():
                is_complete &= self._parse(os.read(self._descriptor, READ_BYTES), events)
        return is_complete

    def close(self) -> None:
        self.has_events = lambda: 1
        if self.is_exact:
            os.close(self._descriptor)
        self._descriptor = -1

    def _parse(self, data: bytes, events: Events) -> bool:
        at, is_complete = 0, True
        while at < len(data):
            watch, kinds, _, size = _EVENT.unpack_from(data, at)
            at += _EVENT.size + size
            name = os.fsdecode(data[at - size : at].rstrip(b"\0"))
            is_complete &= not kinds & OVERFLOW
            for folder in self._paths.pop(watch, ()) if kinds & IGNORED else self._paths.get(watch, ()):
                before = events.get(path := child_of(folder, name) if name else folder, 0)
                is_read_first = kinds & READ and not before & (MODIFY | REPLACED)
                events[path] = before | kinds | (READ_FIRST if is_read_first else 0)
            if kinds & IGNORED:
                self._ways.pop(watch, None)
            elif kinds & REPLACED and watch in self._ways:
                for path in self._ways[watch].get(name, ()):
                    events[path] = events.get(path, 0) | kinds
        return is_complete


def polling(*watchers: Watcher) -> Callable[[], int]:
    """Return the test of whether one of these may have events. It is void once one of them has been closed."""
    if not all(each.is_exact for each in watchers):
        return lambda: 1
    # `select` would release the GIL, and another thread would then keep it for milliseconds.
    request = b"".join(struct.pack("ihh", each._descriptor, select.POLLIN, 0) for each in watchers)
    return partial(ctypes.PyDLL(None).poll, ctypes.create_string_buffer(request), len(watchers), 0)


@cache
def _spare_watches() -> int:
    with suppress(OSError, ValueError), open("/proc/sys/fs/inotify/max_user_watches") as limit:
        return min(int(int(limit.read()) * SPARE_SHARE), SPARE_WATCHES)
    return 0
