"""Asks Linux which entries of some directories may have changed, so that a call need not pay for all the others.

See https://man7.org/linux/man-pages/man7/inotify.7.html.
"""

from __future__ import annotations

import ctypes
import os
import struct
import sys
from contextlib import suppress

# IN_MODIFY, IN_CLOSE_WRITE (which covers writes through a memory map), IN_MOVED_FROM, IN_MOVED_TO, IN_CREATE, IN_DELETE
EVENTS = 0x2 | 0x8 | 0x40 | 0x80 | 0x100 | 0x200
OVERFLOW = 0x4000
READ_BYTES = 1 << 16
_EVENT = struct.Struct("iIII")  # The watch, the kinds of event, a cookie, and the size of the name that follows.


class Watcher:
    """If the system cannot watch, or the user has reached its limit, everything may have changed."""

    def __init__(self, folder: str) -> None:
        self._folder, self._descriptor = folder, -1
        self._watched: dict[int, str] = {}
        if sys.platform == "linux":
            self._library = ctypes.CDLL(None)
            self._descriptor = self._library.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)

    def add(self, directory: str) -> None:
        if self._descriptor >= 0:
            path = os.fsencode(os.path.join(self._folder, directory))
            if (watch := self._library.inotify_add_watch(self._descriptor, path, EVENTS)) < 0:
                self.close()
            self._watched[watch] = directory

    def take(self) -> set[str]:
        """Return the paths at or below which something may have changed since the last call."""
        if self._descriptor < 0:
            return {"."}
        found = set()
        with suppress(BlockingIOError):
            while data := os.read(self._descriptor, READ_BYTES):
                at = 0
                while at < len(data):
                    watch, kinds, _, size = _EVENT.unpack_from(data, at)
                    at += _EVENT.size + size
                    if kinds & OVERFLOW:
                        found.add(".")
                    elif size:
                        name = os.fsdecode(data[at - size : at].rstrip(b"\0"))
                        found.add(os.path.normpath(f"{self._watched[watch]}/{name}"))
        return found

    def close(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)
        self._descriptor = -1
