"""The memory that a process shares with its observer. Asking whether anything has happened costs no system call."""

import marshal
import mmap
import struct
import threading
from typing import Any

from tasksprint.observer.events import BLIND, Event, Stamp

EVENT_BYTES = 128 << 20  # The room for the events between two questions. Only the pages that are used take memory.
# The observer writes the first three words. WRITTEN counts the bytes of all events so far, and BASE those before the
# first one in the memory. LOST counts the events that had no room.
WRITTEN, BASE, LOST = range(3)
# The observed process writes the others. TAKEN is like WRITTEN, and ROUND counts its questions. `muting` has two more.
TAKEN, ROUND = 3, 4
_START = 64
_size = struct.Struct("I")


class Channel:
    def __init__(self) -> None:
        """Create the memory, which a fork then shares."""
        self._memory = mmap.mmap(-1, _START + EVENT_BYTES, mmap.MAP_SHARED | mmap.MAP_NORESERVE)
        self.words = memoryview(self._memory)[:_START].cast("q")
        self._fence = threading.Lock()  # Taking it orders a process's accesses to the memory, which ARM would not.
        self._lost = 0

    def put(self, event: tuple[Any, ...]) -> None:
        """In the observer, add the fields of an event."""
        words, data = self.words, marshal.dumps(event)
        if (written := words[WRITTEN]) == words[TAKEN]:
            words[BASE] = written
        start = _START + written - words[BASE]
        if (end := start + _size.size + len(data)) > len(self._memory):
            words[LOST] += 1
            return
        with self._fence:
            self._memory[start:end] = _size.pack(len(data)) + data
        with self._fence:
            words[WRITTEN] = written + end - start

    def has_events(self) -> bool:
        words = self.words
        return words[WRITTEN] != words[TAKEN] or words[LOST] != self._lost

    def take(self) -> list[Event]:
        """In the observed process, return the events since the last call. Each use of a path is among them once."""
        words, found = self.words, list[Event]()
        if not self.has_events():
            return found
        taken = words[TAKEN]
        words[ROUND] += 1
        with self._fence:
            written = words[WRITTEN]  # This includes whatever the observer has reported in the round that has ended.
            data = self._memory[_START + taken - words[BASE] : _START + written - words[BASE]]
        with self._fence:
            words[TAKEN], at = written, 0
        while at < len(data):
            start = at + _size.size
            at = start + _size.unpack_from(data, at)[0]
            use, path, stamp, *rest = marshal.loads(data[start:at])
            found.append(Event(use, path, stamp and Stamp(*stamp), *rest))
        if words[LOST] != self._lost:
            self._lost = words[LOST]
            found.append(Event(BLIND, b"it has used too many paths"))
        return found
