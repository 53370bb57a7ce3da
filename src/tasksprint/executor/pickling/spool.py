"""Temporary files through which the script passes large arguments directly to the nodes of its local cluster.

The caller writes a pickled argument (a *blob*) to a file once, and the node reads or memory-maps it, so the task
carries only the blob's location. Creating a file costs more than writing 100 kB, so blobs that are too small to be
mapped are appended to a shared file. A file is removed when nothing refers to any of its blobs. These files are used
only if the cluster is removed when the Executor shuts down. On a small disk, `spare_memory` takes their place.
"""

import io
import os
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from tasksprint.executor.pickling.spare_memory import Claim, Region, claim
from tasksprint.limits import FILE_FRESH_MS
from tasksprint.pickling import blobs
from tasksprint.pickling.file_memory import MAP_BYTES
from tasksprint.sdk import machine_faults
from tasksprint.wire.results import Piece


class SpoolFile:
    """A file that exists for as long as this object does."""

    def __init__(self, path: Path, piece: Piece | None = None, room: Claim | None = None) -> None:
        self.path, self._room = str(path), room
        self.piece = piece  # The digest and the checksum, if the file is a result that was fetched.
        self.size = 0
        self.process, self.made_s = os.getpid(), time.time()

    @property
    def is_fresh(self) -> bool:
        """Whether the file is too new to have left the page cache."""
        return abs(time.time() - self.made_s) < FILE_FRESH_MS / 1000

    def open(self) -> io.FileIO:
        with machine_faults.naming_directory(self.path):
            return open(self.path, "xb", buffering=0)

    def append(self, stream: io.FileIO, pickled: bytes, buffers: blobs.Buffers) -> Spooled:
        """Append a pickle and its buffers to this file, and return their location. `stream` must come from `open`."""
        try:
            with machine_faults.naming_directory(self.path):
                start, size = self.size, blobs.write(stream, blobs.VALUE, pickled, buffers)
        except BaseException:
            with suppress(OSError):  # Free the space now, because the exception keeps this object alive.
                stream.truncate(self.size)
            raise
        self.size += size
        return Spooled(self, blobs.location(self.path, start, size, blobs.checksum(pickled, buffers)), size)

    def __del__(self) -> None:
        if os.getpid() == self.process:  # A forked child must not remove its parent's file.
            with suppress(OSError):
                os.unlink(self.path)


class Spooled(NamedTuple):
    """The location of a pickle in a temporary file. Nodes can read the pickle for as long as this object exists."""

    file: SpoolFile | Region
    location: str
    size: int


def in_memory(kind: str, pickled: bytes | memoryview, buffers: blobs.Buffers) -> Spooled:
    """Raises OSError."""
    region = Region(blobs.file_parts(kind, pickled, buffers))
    location = blobs.location(region.path, region.start, region.size, blobs.checksum(pickled, buffers))
    return Spooled(region, location, region.size)


class Spool:
    """Writes pickled arguments to temporary files for local nodes to read. It is thread-safe."""

    def __init__(self, new_path: Callable[[], Path]) -> None:
        self._new_path = new_path
        self._lock = threading.RLock()  # Reentrant, because a finalizer or signal handler may submit a call.
        self._common: tuple[SpoolFile, io.FileIO] | None = None

    def write(self, pickled: bytes, buffers: blobs.Buffers) -> Spooled:
        """Copy a pickle and its buffers to a file. Raises OSError."""
        if (size := len(pickled) + sum(map(len, buffers))) >= MAP_BYTES:
            if (new := self._new_file(size)) is None:
                return in_memory(blobs.VALUE, pickled, buffers)
            file, stream = new
            with stream:
                return file.append(stream, pickled, buffers)
        with self._lock:
            # Take the file that small pickles share out of `_common` while writing to it. A reentrant call, or a call
            # after a write error, then starts a new file.
            common, self._common = self._common, None
            is_ours = common is not None and common[0].process == os.getpid()
            if (common := common if is_ours else self._new_file(MAP_BYTES + size)) is None:
                return in_memory(blobs.VALUE, pickled, buffers)
            file, stream = common
            try:
                spooled = file.append(stream, pickled, buffers)
                if file.size < MAP_BYTES:
                    self._common = file, stream
                return spooled
            finally:
                if self._common is None or self._common[1] is not stream:
                    stream.close()

    def close(self) -> None:
        with self._lock:
            if self._common is not None:
                self._common[1].close()
                self._common = None

    def _new_file(self, size: int) -> tuple[SpoolFile, io.FileIO] | None:
        """Return None if the disk has no room to spare for a file of about this size."""
        if (room := claim((path := self._new_path()).parent, size)) is None:
            return None
        file = SpoolFile(path, room=room)
        return file, file.open()
