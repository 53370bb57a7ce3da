"""Load files into memory without keeping a file descriptor open, so that a script can hold any number of results.

A large file is mapped, copy-on-write. Changes to that memory reach no other holder of the file, and it outlives the
file's name. It keeps the file's blocks, however, and a process can have only so many mappings. So the *lasting* values
of a script or an actor are copied once their mappings have taken a share of either.
"""

import mmap
import os
import weakref
from collections.abc import Callable
from contextlib import suppress

# The minimum size of a file that is memory-mapped. Smaller files are read, because a process can have only about 65,000
# mappings.
MAP_BYTES = 1 << 20
LASTING_MAX = 8_192  # Linux allows 65,530 mappings by default.
LASTING_SHARE = 0.25  # Of the room that the disk would have without them.
# From this size on, the allocator returns fresh pages for every copy, and huge pages make that several times faster.
HUGE_BYTES = 32 << 20


class OwnMemory(mmap.mmap):
    """A private mapping that stands in for allocated memory, so that an array in it counts as an ordinary one."""

    source: object = None  # What must last as long as the mapping.


MayMap = Callable[[str], bool]  # It gets the path of a file.
all_lasting: MayMap | None = None  # An actor's process sets this default for `contents`.
_lasting_sizes: dict[weakref.ref[OwnMemory], int] = {}


def contents(
    path: str | os.PathLike[str], *, writable: bool, span: tuple[int, int] | None = None, lasting: MayMap | None = None
) -> memoryview:
    """Return the bytes of a file. Writing to the returned memory does not change the file.

    `span` selects a part by its offset and size. For a lasting value, `lasting` says whether its file may be mapped.
    Raises OSError if the file cannot be read or is too short.
    """
    with open(path, "rb", buffering=0) as file:
        whole = os.fstat(file.fileno()).st_size
        start, size = span or (0, whole)
        if start + size > whole:
            raise OSError(f"the file {os.fspath(path)} has been truncated")
        data, lasting = None, lasting or all_lasting
        if size >= MAP_BYTES and not start:
            if lasting is None:
                data = _mapped(file.fileno(), size, writable)
            elif lasting(os.fspath(path)):
                data = _mapped_for_long(file.fileno(), size)
        if data is None:
            data = rest = _allocated(size)
            if start:
                file.seek(start)
            while rest and (count := file.readinto(rest)):
                rest = rest[count:]
    return data if writable else data.toreadonly()


def _allocated(size: int) -> memoryview:
    if size < HUGE_BYTES:
        return memoryview(bytearray(size))
    memory = OwnMemory(-1, size, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)
    with suppress(AttributeError, OSError):  # Only Linux has huge pages.
        memory.madvise(mmap.MADV_HUGEPAGE)
    return memoryview(memory)


def _mapped(descriptor: int, size: int, writable: bool) -> memoryview | None:
    """Return None if the file cannot be mapped."""
    protection = mmap.PROT_READ | (mmap.PROT_WRITE if writable else 0)
    try:
        return memoryview(mmap.mmap(descriptor, size, mmap.MAP_PRIVATE, protection, trackfd=False))
    except OSError:
        return None


def is_within_share(disk: os.statvfs_result, held_bytes: int, further_bytes: int) -> bool:
    return held_bytes + further_bytes <= LASTING_SHARE * (disk.f_bavail * disk.f_frsize + held_bytes)


def _mapped_for_long(descriptor: int, size: int) -> memoryview | None:
    with suppress(OSError):
        disk, held = os.fstatvfs(descriptor), sum(_lasting_sizes.copy().values())
        if len(_lasting_sizes) < LASTING_MAX and is_within_share(disk, held, size):
            memory = OwnMemory(descriptor, size, access=mmap.ACCESS_COPY, trackfd=False)
            _lasting_sizes[weakref.ref(memory, _lasting_sizes.pop)] = size
            return memoryview(memory)
    return None
