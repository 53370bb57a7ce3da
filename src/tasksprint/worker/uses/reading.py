"""Reads a file without releasing the locks that this process holds on it.

Closing any descriptor of a file does that, and can corrupt a database: https://sqlite.org/howtocorrupt.html, 2.2.
"""

import fcntl
import os
import struct
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from tasksprint.observer.bypass import unseen

_WHOLE_FILE = struct.pack("hhqqi4x", fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0)  # Linux's `struct flock`.
_kept: dict[bytes, list[int]] = {}  # By path, the descriptors that could not be closed yet.
_lock = threading.Lock()


@contextmanager
def opened(path: bytes) -> Iterator[int]:
    """Yield a descriptor for `pread`. Raises OSError."""
    descriptor = _reused(path) if path in _kept else None
    descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK, dir_fd=unseen(path)) if descriptor is None else descriptor
    try:
        yield descriptor
    finally:
        if _may_be_locked(descriptor):
            _keep(path, descriptor)
        else:
            os.close(descriptor)


def _reused(path: bytes) -> int | None:
    about = os.stat(path, dir_fd=unseen(path))
    with _lock:
        found = next((each for each in _kept.get(path, ()) if os.path.samestat(os.fstat(each), about)), None)
        if found is not None:
            _kept[path].remove(found)
        return found


def _keep(path: bytes, descriptor: int) -> None:
    """Also close the earlier ones whose locks are gone."""
    with _lock:
        for name, descriptors in list(_kept.items()):
            for each in [it for it in descriptors if not _may_be_locked(it)]:
                descriptors.remove(each)
                os.close(each)
            if not descriptors:
                del _kept[name]
        _kept.setdefault(path, []).append(descriptor)


def _may_be_locked(descriptor: int) -> bool:
    """Only Linux reports a process's own locks."""
    with suppress(OSError):
        if sys.platform != "linux":
            return os.pread(descriptor, 6, 0) == b"SQLite"
        answer = fcntl.fcntl(descriptor, fcntl.F_OFD_GETLK, _WHOLE_FILE)
        return bool(struct.unpack_from("h", answer)[0] != fcntl.F_UNLCK)
    return False
