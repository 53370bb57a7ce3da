"""Writes the pieces of a call's result to files, unless they are small."""

import os
import time
from contextlib import suppress

from tasksprint.basics.allocator import retain_freed_memory
from tasksprint.pickling import blobs
from tasksprint.sdk import inheritance
from tasksprint.sdk.files import BESIDE, File, SummedFile
from tasksprint.sdk.task_context import TaskContext

# On a temporary local cluster, a call's value above this size costs less as a file than as text in the log.
LOGGED_BYTES = 8 << 10
RETAINED_BYTES = 64 << 20  # A node that returns arrays keeps this much freed memory for the next ones.
ROOM_WAIT_S, ROOM_POLL_S = 2.0, 0.005


class Room:
    """Keeps the nodes of a temporary cluster from filling TMPDIR faster than the script takes their results.

    A node waits while about half of the room is gone that it has first found. If no room comes back, something else
    has taken it, and the rest is the new measure.
    """

    def __init__(self) -> None:
        self._usual_bytes: int | None = None

    def wait(self, folder: str, size: int) -> None:
        """Raises OSError."""
        best = free = _free_bytes(folder)
        until_s = time.monotonic() + ROOM_WAIT_S
        if self._usual_bytes is None:
            self._usual_bytes = free
        while free < (self._usual_bytes + min(size, self._usual_bytes)) // 2:
            if time.monotonic() > until_s:
                self._usual_bytes = free
                return
            time.sleep(ROOM_POLL_S)
            if (free := _free_bytes(folder)) >= best + size:
                best, until_s = free, time.monotonic() + ROOM_WAIT_S


def _free_bytes(folder: str) -> int:
    disk = os.statvfs(folder)
    return disk.f_bavail * disk.f_frsize


_room = Room()


def of_value(task: TaskContext, pickled: bytes, buffers: blobs.Buffers) -> str | File:
    """Return the piece for the value of an ordinary call."""
    is_cheaper_as_file = len(pickled) > LOGGED_BYTES and inheritance.is_temporary(task.folder_path)
    if blobs.is_small(pickled, buffers) and not is_cheaper_as_file:
        return blobs.text(blobs.VALUE, pickled)
    return write(task, "value", blobs.VALUE, pickled, buffers)


def write(task: TaskContext, name: str, kind: str, pickled: bytes, buffers: blobs.Buffers) -> File:
    """Write a blob as the piece `name`. On a temporary local cluster, the client then need not read the file."""
    is_temporary = inheritance.is_temporary(task.folder_path)
    if buffers:
        retain_freed_memory(RETAINED_BYTES)
    is_beside = is_temporary and name == "value"
    if is_temporary:
        with suppress(OSError):  # Writing then fails with a better error.
            _room.wait(task.job_folder, len(pickled) + sum(map(len, buffers)))
    with task.using_disk(f"write the result in {task.job_folder}"):
        try:
            blobs.write_file(task.folder_path + BESIDE if is_beside else task.folder() / name, kind, pickled, buffers)
        except FileNotFoundError:  # The parent of the job's task directories is created with the first of them.
            is_beside = False
            blobs.write_file(task.folder() / name, kind, pickled, buffers)
    if not is_temporary:
        return File(name)
    return SummedFile(BESIDE if is_beside else name, blobs.file_checksum(blobs.file_parts(kind, pickled, buffers)))
