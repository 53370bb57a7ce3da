"""The shared memory maps of this process.

A write through a map raises no inotify event, and need not change the file's time. A map also keeps the inode with
which it was made: that of an overlay's lower layer, even after a write has copied the file to the upper one. See
"Non-standard behavior" in https://docs.kernel.org/filesystems/overlayfs.html.
"""

import ctypes
import mmap
import os
import tempfile
from collections.abc import Iterable
from contextlib import suppress
from typing import NamedTuple

_MAP_FIXED = 0x10


class Region(NamedTuple):
    start: int
    size: int
    offset: int
    rights: bytes

    @property
    def is_writable(self) -> bool:
        return b"w" in self.rights


def shared_regions() -> list[tuple[bytes, Region]]:
    """Return each shared map with its file's path, which has a suffix if it is deleted. See proc_pid_maps(5)."""
    found = []
    with suppress(OSError), open("/proc/self/maps", "rb") as maps:
        for line in (each for each in maps.read().splitlines() if b"s " in each):
            span, rights, offset, _, _, *path = line.split(None, 5)
            if path and rights.endswith(b"s"):
                start, end = (int(each, 16) for each in span.split(b"-"))
                region = Region(start, end - start, int(offset, 16), rights)
                found.append((path[0].replace(rb"\012", b"\n"), region))
    return found


def redirect(regions: Iterable[Region], descriptor: int) -> None:
    """Make maps show the descriptor's file at their addresses, unless they have been closed. Raises OSError."""
    call = ctypes.PyDLL(None, use_errno=True).mmap
    call.argtypes = ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int, ctypes.c_int, ctypes.c_int, ctypes.c_long
    call.restype = ctypes.c_void_p
    for each in {region for _, region in shared_regions()}.intersection(regions):
        rights = mmap.PROT_READ | mmap.PROT_WRITE * each.is_writable
        if call(each.start, each.size, rights, mmap.MAP_SHARED | _MAP_FIXED, descriptor, each.offset) != each.start:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def changes_times(folder: str) -> bool:
    """Return whether the first write through a new map changes a file's time in a directory. On tmpfs, it does not."""
    with suppress(OSError), tempfile.TemporaryFile(dir=folder, buffering=0) as file:
        file.write(b"0")
        with mmap.mmap(file.fileno(), 0) as contents:
            os.utime(file.fileno(), (0, 0))
            contents[0] += 1
            return os.fstat(file.fileno()).st_mtime_ns > 0
    return False
