"""Writes a journal that is on a RAM disk, such as that of a temporary local cluster, without a thread.

Such a write cannot stall, and takes much less time than waking a thread and being woken by it.
"""

from __future__ import annotations

import contextlib
import errno
import os
from pathlib import Path

from tasksprint.limits import RAM_DISK
from tasksprint.native.syncer import write_synced
from tasksprint.storage.disk import BlockSyncer, Disk


def is_on_ram_disk(folder: Path) -> bool:
    try:
        return os.path.ismount(RAM_DISK) and folder.stat().st_dev == os.stat(RAM_DISK).st_dev
    except OSError:
        return False


class RamDisk(Disk):
    """The real file system, for a directory that is in memory."""

    def syncer(self) -> BlockSyncer:
        return InlineSyncer()


class InlineSyncer:
    """Performs each write in the calling thread. `tasksprint.native.syncer` documents the methods."""

    def __init__(self) -> None:
        self._event, self._signal = os.pipe()
        os.set_blocking(self._event, False)
        os.set_blocking(self._signal, False)
        self._result: tuple[int, float] | None = None
        self._is_shown = True

    def begin(self, file: int, offset: int, data: bytes) -> None:
        error = 0
        try:
            write_synced(file, data, offset)
        except OSError as failure:
            error = failure.errno or errno.EIO
        self._result = error, 0.0
        if self._is_shown or error:
            with contextlib.suppress(BlockingIOError):  # A full pipe is readable already.
                os.write(self._signal, b"1")

    def result(self) -> tuple[int, float] | None:
        result, self._result = self._result, None
        return result

    def fileno(self) -> int:
        return self._event

    def show(self, wanted: bool) -> None:
        self._is_shown = wanted

    def clear(self) -> None:
        with contextlib.suppress(BlockingIOError):
            os.read(self._event, 4_096)

    def wait(self) -> None:
        """Return at once, since no write is ever in progress."""

    def close(self) -> None:
        os.close(self._event)
        os.close(self._signal)
