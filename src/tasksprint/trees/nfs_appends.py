"""Lets several machines append to one file on NFS, which has no operation for that.

Each machine writes at what it takes for the end, and so overwrites the lines of others (O_APPEND in open(2)). Taking a
lock drops a machine's cache of the file, and releasing it sends the data ("Using file locks with NFS" in nfs(5)). So
each write to a file that Python's `open` has opened for appending gets a lock.

This cannot cover `os.write`, compiled code or other programs, and a mount with `nolock` excludes no other machine.
"""

import builtins
import errno
import fcntl
import gc
import io
import os
import stat
import struct
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import cache, partial, update_wrapper
from typing import Any

from tasksprint.trees import sharing

LOCKED_BYTE = (1 << 31) - 2  # No program locks just this byte, so a lock of ours can be told from one of the user's.
PAUSE_S, PAUSE_MAX_S = 0.0005, 0.05  # A blocking lock of NFS would poll at intervals of up to 30 seconds.
_CLIENTS, _SERVER = ("nfs", "nfs4"), "nfsd"
_FLOCK = struct.Struct("hhqqi4x")  # The kind, whence, start, length and process.
_thread = threading.local()
_devices: dict[int, bool] = {}  # Whether each is a mount of NFS.


@cache
def lock_appends(*, has_open_files: bool) -> None:
    """Lock this process's appends from now on, if the machine uses NFS. That includes those to open files."""
    kinds = {kind for kind, _ in sharing.mounts().values()}
    if kinds.isdisjoint([*_CLIENTS, _SERVER]):
        return
    adopt = partial(_adopt, is_server=_SERVER in kinds)
    replaced: dict[Any, _Open] = {}
    for module in vars(builtins), vars(io):
        if not isinstance(real := module["open"], _Open):
            module["open"] = replaced.setdefault(real, _Open(real, adopt))
    for each in gc.get_objects() if has_open_files else ():
        if type(each) is io.FileIO and "a" in each.mode:
            adopt(each)


class _Open:
    """Like the built-in, and unlike a function, this does not become a method in a class."""

    def __init__(self, real: Callable[..., Any], adopt: Callable[[Any], None]) -> None:
        update_wrapper(self, real, updated=())
        self._real, self._adopt = real, adopt

    def __call__(self, /, *arguments: Any, **options: Any) -> Any:
        file = self._real(*arguments, **options)
        if "a" in (arguments[1] if len(arguments) > 1 else options.get("mode", "")):
            buffer = getattr(file, "buffer", file)
            self._adopt(getattr(buffer, "raw", buffer))
        return file

    def __reduce__(self) -> tuple[Any, ...]:
        from pkgutil import resolve_name

        return resolve_name, ("io:open",)


def _adopt(raw: Any, *, is_server: bool) -> None:
    """A buffer looks up `write` each time, so the file keeps its type. A server cannot tell which files it exports."""
    with suppress(OSError, ValueError):
        is_regular = type(raw) is io.FileIO and stat.S_ISREG((about := os.fstat(raw.fileno())).st_mode)
        if is_regular and (is_server or _is_on_nfs(raw.fileno(), about.st_dev)):
            vars(raw)["write"] = partial(_write, raw)


def _is_on_nfs(descriptor: int, device: int) -> bool:
    if device not in _devices:
        _devices[device] = sharing.mount_of(f"/proc/self/fd/{descriptor}")[0] in _CLIENTS
    return _devices[device]


def _write(raw: io.FileIO, data: Any, /) -> int:
    if getattr(_thread, "is_writing", False):  # A signal handler or a finalizer must not wait for its own thread.
        return io.FileIO.write(raw, data)
    descriptor = raw.fileno()
    try:
        _thread.is_writing = True
        _lock(descriptor)
        return io.FileIO.write(raw, data)
    finally:
        _thread.is_writing = False
        with suppress(OSError):
            fcntl.fcntl(descriptor, fcntl.F_OFD_SETLK, _request(fcntl.F_UNLCK))


def _lock(descriptor: int) -> None:
    """Take the lock, unless the server has none, or the program locks the file itself and may be its holder."""
    pause_s, request = PAUSE_S, _request(fcntl.F_WRLCK)
    with suppress(OSError):
        while True:
            try:
                fcntl.fcntl(descriptor, fcntl.F_OFD_SETLK, request)
            except OSError as error:
                if error.errno not in (errno.EAGAIN, errno.EACCES):
                    raise
            else:
                return
            kind, _, start, _, _ = _FLOCK.unpack(fcntl.fcntl(descriptor, fcntl.F_OFD_GETLK, request))
            if kind != fcntl.F_UNLCK and start != LOCKED_BYTE:
                return
            time.sleep(pause_s)
            pause_s = min(2 * pause_s, PAUSE_MAX_S)


def _request(kind: int) -> bytes:
    return _FLOCK.pack(kind, os.SEEK_SET, LOCKED_BYTE, 1, 0)
