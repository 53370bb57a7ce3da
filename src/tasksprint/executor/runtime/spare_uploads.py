"""Delays the release of uploaded data, because a lost result that was computed from it may have to be recomputed."""

from __future__ import annotations

from collections import deque
from pathlib import Path

from tasksprint import limits

# The limits on the data that is kept after the script has stopped using it. Beyond them, the oldest is released.
KEPT_BYTES, KEPT_UPLOADS = 256 * limits.MIB, 10_000


class SpareUploads:
    """The most recent uploads that neither the script nor an unfinished call refers to."""

    def __init__(self) -> None:
        self._kept: deque[tuple[int, int]] = deque()  # The task and the size of each upload, oldest first.
        self._bytes = 0

    def add(self, task: int, size: int) -> list[int]:
        """Keep an upload if it fits, and return the tasks of those that must be released now."""
        if not 0 < size <= KEPT_BYTES:
            return [task]
        self._kept.append((task, size))
        self._bytes += size
        released = []
        while self._bytes > KEPT_BYTES or len(self._kept) > KEPT_UPLOADS:
            oldest, oldest_size = self._kept.popleft()
            self._bytes -= oldest_size
            released.append(oldest)
        return released


def remove_file(path: Path) -> int:
    """Delete an upload's file and return its size, or 0 if the data was sent through the log and has no file."""
    try:
        size = path.stat().st_size
        path.unlink()
    except FileNotFoundError:
        return 0
    return size
