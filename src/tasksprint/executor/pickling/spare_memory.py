"""Memory in place of temporary files, once the script's arguments and results have a share of the disk.

A standard pool keeps them all in memory, so a small TMPDIR must not make a script fail. Whatever the script keeps on
the disk therefore needs a `Claim`. Without one, it gets a `Region` of an anonymous file in memory, which local nodes
open through /proc as they open any other file. That needs Linux, and elsewhere everything stays on the disk.
"""

import mmap
import os
import sys
import threading
import weakref
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from tasksprint.pickling import file_memory
from tasksprint.pickling.file_memory import MAP_BYTES, OwnMemory

_CLOSE_ON_EXEC = 1
_lock = threading.RLock()  # Reentrant, because a finalizer or signal handler may submit a call.
_claimed_bytes = 0
_forks = 0
_mapped = weakref.WeakSet[OwnMemory]()


class Claim:
    """Room on the disk, which counts as taken for as long as this object exists."""

    def __init__(self, size: int) -> None:
        global _claimed_bytes
        self._size = size
        with _lock:
            _claimed_bytes += size

    def __del__(self) -> None:
        global _claimed_bytes
        with _lock:
            _claimed_bytes -= self._size


def claim(folder: Path, size: int) -> Claim | None:
    """Return None if data of this size belongs in memory."""
    with suppress(OSError):  # Writing to the directory then fails with a better error.
        if not file_memory.is_within_share(os.statvfs(folder), _claimed_bytes, size) and _is_available():
            return None
    return Claim(size)


def _is_available() -> bool:
    """A process that has changed its user, or has capabilities, hides its descriptors from its workers."""
    return sys.platform == "linux" and os.stat(f"/proc/{os.getpid()}/fd").st_uid == os.geteuid()


class _File:
    """It has one descriptor for any number of regions. None starts at 0, so a node copies what it reads."""

    _latest: weakref.ref[_File] | None = None

    def __init__(self) -> None:
        import ctypes  # Portable builds of Python lack `os.memfd_create`.

        if (descriptor := ctypes.CDLL(None, use_errno=True).memfd_create(b"tasksprint", _CLOSE_ON_EXEC)) < 0:
            raise OSError(number := ctypes.get_errno(), f"memfd_create: {os.strerror(number)}")
        self.descriptor, self.end, self.process = descriptor, mmap.PAGESIZE, os.getpid()
        weakref.finalize(self, os.close, self.descriptor).atexit = False

    @classmethod
    def current(cls) -> _File:
        file = None if cls._latest is None else cls._latest()
        if file is None or file.process != os.getpid():
            cls._latest = weakref.ref(file := cls())
        return file


class Region:
    """Bytes in the file at `path`, whose memory is freed with this object."""

    def __init__(self, parts: Sequence[bytes | memoryview]) -> None:
        """Raises OSError."""
        self._mapped_at: int | None = None  # The number of forks when it was first mapped.
        self.size = sum(map(len, parts))
        self._pages_bytes = self.size + -self.size % mmap.PAGESIZE
        with _lock:
            self._file = file = _File.current()
            self.start, file.end = file.end, file.end + self._pages_bytes
            os.ftruncate(file.descriptor, file.end)
        self.path, at = f"/proc/{file.process}/fd/{file.descriptor}", self.start
        for part in (memoryview(each) for each in parts):
            while part:
                count = os.pwrite(file.descriptor, part, at)
                part, at = part[count:], at + count

    def contents(self) -> memoryview:
        """Return writable memory with the bytes. If they are many, only the pages that are changed are copied."""
        if self.size < MAP_BYTES or len(_mapped) >= file_memory.LASTING_MAX:
            return file_memory.contents(self.path, writable=True, span=(self.start, self.size))
        self._mapped_at = _forks if self._mapped_at is None else self._mapped_at
        memory = OwnMemory(self._file.descriptor, self.size, access=mmap.ACCESS_COPY, offset=self.start, trackfd=False)
        memory.source = self
        _mapped.add(memory)
        return memoryview(memory)

    def __del__(self) -> None:
        """A fork that has inherited a mapping would see zeros, so such a region lasts as long as the file."""
        with suppress(AttributeError, OSError, ValueError):  # It may be incomplete, or Python may be exiting.
            if self._file.process == os.getpid() and self._mapped_at in (None, _forks):
                with mmap.mmap(self._file.descriptor, self._pages_bytes, offset=self.start, trackfd=False) as memory:
                    memory.madvise(mmap.MADV_REMOVE)


def _before_fork() -> None:
    global _forks
    _forks += 1


def _in_fork() -> None:
    global _lock
    _lock = threading.RLock()


os.register_at_fork(before=_before_fork, after_in_child=_in_fork)
