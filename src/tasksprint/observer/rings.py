"""Finds the paths in the requests of io_uring, which no filter sees. See io_uring_setup(2) and io_uring_enter(2).

A program writes its requests into a ring, and submits them with a system call. The observer stops that call, and reads
the ring. It cannot do so if the kernel takes the requests by itself (SQPOLL), or if the ring has an unknown layout.
"""

import errno
import os
import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from tasksprint.observer import kernel
from tasksprint.observer.system_calls import ALL_BITS, WITH_PATHS, SystemCall

LAYOUTS_KEPT = 10_000
_POLLED, _LARGE_REQUESTS, _OWN_MEMORY, _NO_DESCRIPTOR, _NO_ARRAY = (1 << bit for bit in (1, 10, 14, 15, 16))
_READABLE = (1 << 19) - 1 & ~(_POLLED | _OWN_MEMORY | _NO_DESCRIPTOR)  # Later flags may change the layout.
_REGISTERED = 16  # With this flag of `io_uring_enter`, an index stands for the descriptor.
# libuv asks for a polled ring with this size and idle time, and without one does the same work in its threads.
_OF_LIBUV = 64, 10
_PARAMETERS = "I4xI4xI20x3I12xI"  # The entries, flags and idle time, and the offsets of head, tail, mask and array.
_REQUEST, _REQUEST_BYTES, _REQUESTS_OFFSET = "B3xIQQII16xQ", 64, 0x10000000
_FOLDER, _SECOND, _ADDRESS, _LENGTH, _FLAGS, _THIRD = range(1, 7)
_OPERATIONS = {  # For each operation with a path: the system call, and the fields that are its arguments.
    18: ("openat", (_FOLDER, _ADDRESS, _FLAGS)),
    21: ("statx", (_FOLDER, _ADDRESS, _FLAGS)),
    28: ("openat2", (_FOLDER, _ADDRESS, _SECOND)),
    35: ("renameat", (_FOLDER, _ADDRESS, _LENGTH, _SECOND)),
    36: ("unlinkat", (_FOLDER, _ADDRESS)),
    37: ("mkdirat", (_FOLDER, _ADDRESS)),
    38: ("symlinkat", (_ADDRESS, _FOLDER, _SECOND)),
    39: ("linkat", (_FOLDER, _ADDRESS, _LENGTH, _SECOND)),
    44: ("getxattr", (_THIRD,)),
    55: ("ftruncate", (_FOLDER, _SECOND)),
}
_MAPPING = re.compile(rb"^(\w+)-\w+ \S+ (\w+) \S+ (\d+) +anon_inode:\[io_uring\]$", re.MULTILINE)


class Unreadable(Exception):
    """The requests of a ring cannot be followed."""


class _Layout(NamedTuple):
    entries: int
    flags: int
    idle_ms: int
    head: int
    tail: int
    mask: int
    array: int


class _Ring(NamedTuple):
    layout: _Layout
    start: int
    requests: int


class Rings:
    """Its methods get a stopped thread, and raise OSError or Unreadable."""

    def __init__(self, threads: kernel.Threads) -> None:
        self._threads = threads
        self._layouts: dict[int, _Layout] = {}  # By the inode of each ring.
        self._latest: dict[int, tuple[int, list[_Ring]]] = {}  # The inode that each thread has used last, and its ring.
        self.setting_up: dict[int, int] = {}  # These threads must stop at the end of `io_uring_setup`.

    def forget(self, thread: int) -> None:
        self._latest.pop(thread, None)
        self.setting_up.pop(thread, None)

    def on_setup(self, thread: int, arguments: Sequence[int]) -> None:
        wanted = _Layout(*self._threads.numbers(thread, arguments[1], _PARAMETERS))
        if wanted.flags & _POLLED and (arguments[0] & ALL_BITS, wanted.idle_ms) == _OF_LIBUV:
            self._threads.skip(thread, -errno.ENOSYS)
        else:
            self.setting_up[thread] = arguments[1]

    def after_setup(self, thread: int) -> None:
        layout = _Layout(*self._threads.numbers(thread, self.setting_up.pop(thread), _PARAMETERS))
        self._threads.registers(thread)
        if (descriptor := self._threads.result()) < 0:
            return
        if layout.flags & ~_READABLE:
            raise Unreadable
        self._latest.clear()
        self._layouts[os.stat(f"/proc/{thread}/fd/{descriptor}").st_ino] = layout
        if len(self._layouts) > LAYOUTS_KEPT:
            del self._layouts[next(iter(self._layouts))]

    def submitted(self, thread: int, arguments: Sequence[int]) -> list[tuple[SystemCall, list[int]]]:
        """Return the system calls with paths for which the requests of `io_uring_enter` stand, with their arguments."""
        inode = 0 if arguments[3] & _REGISTERED else os.stat(f"/proc/{thread}/fd/{arguments[0] & ALL_BITS}").st_ino
        if not inode or self._latest.get(thread, (0,))[0] != inode:
            self._latest[thread] = inode, self._rings_of(thread, inode)
        try:
            requests = [each for ring in self._latest[thread][1] for each in self._waiting(thread, ring)]
        except OSError as error:
            if error.errno == errno.EFAULT:  # The ring has been resized.
                raise Unreadable from None
            raise
        found = ((_OPERATIONS[each[0]], each) for each in requests if each[0] in _OPERATIONS)
        return [(WITH_PATHS[name], [request[each] for each in fields]) for (name, fields), request in found]

    def _rings_of(self, thread: int, inode: int) -> list[_Ring]:
        """Return the ring with an inode, or for 0 all that the thread has."""
        with open(f"/proc/{thread}/maps", "rb") as file:
            maps = [(int(start, 16), int(offset, 16), int(it)) for start, offset, it in _MAPPING.findall(file.read())]
        rings = []
        for each in {inode} if inode else {it for _, _, it in maps}:
            starts = [start for part in (0, _REQUESTS_OFFSET) for start, *place in maps if place == [part, each]]
            if each not in self._layouts or len(starts) != 2:
                raise Unreadable
            rings.append(_Ring(self._layouts[each], *starts))
        return rings

    def _waiting(self, thread: int, ring: _Ring) -> Iterator[tuple[int, ...]]:
        def word(offset: int) -> int:
            return self._threads.numbers(thread, ring.start + offset, "I")[0]

        layout = ring.layout
        if (mask := word(layout.mask)) != layout.entries - 1:
            raise Unreadable
        head, size = word(layout.head), _REQUEST_BYTES * (2 if layout.flags & _LARGE_REQUESTS else 1)
        for position in range(head, head + min(word(layout.tail) - head & ALL_BITS, layout.entries)):
            index = position if layout.flags & _NO_ARRAY else word(layout.array + 4 * (position & mask))
            yield self._threads.numbers(thread, ring.requests + size * (index & mask), _REQUEST)
