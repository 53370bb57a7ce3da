"""The encoding of pickled values ("blobs") that are sent between the caller and the nodes.

A small blob is a JSON string: a letter for its kind, followed by the pickle in base64. A large blob is a file. Large
buffers such as arrays are stored after the pickle and aligned, so that the file can be memory-mapped instead of copied:

    kind (8 bytes)  count of buffers (8)  size of the pickle and of each buffer (8 each)  pickle  buffers

A node on the caller's machine may instead get the location of a large blob in a file (see `executor.pickling.spool`).
"""

import io
import os
import pickle
import struct
import sys
import time
from binascii import a2b_base64, b2a_base64
from collections.abc import Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Any

from tasksprint.limits import FILE_FRESH_MS, LEAF_BYTES, REHASHED_BYTES_PER_MS
from tasksprint.pickling import unpickling
from tasksprint.pickling.file_memory import MAP_BYTES, contents

# The kinds of blob: a return value, an exception of the function, and an exception of the initializer.
VALUE, ERROR, BROKEN = "v", "e", "b"
RETURNED = "r"  # The call has not run, because it or one of its arguments needs a copy of the script's directory.
LAPSED = "x"  # The range has not finished the call. The value, if any, is its checkpoint and its number of tries.
SIMPLE_VALUE = "s"  # In a batch of calls: a value that has only built-in types, so that loading it runs no code.
# A blob's text starts with this letter, instead of its kind, if the rest is the local path of a large blob.
PATH = "f"
# A blob's text starts with this letter, instead of its kind, if the rest says where the blob is stored inside a local
# file (see `location`).
LOCATION = "l"
SMALL_BYTES = 24 << 10  # The maximum size of a pickle that is sent as a string. A larger pickle is stored as a file.
# The minimum size of a buffer that is stored after the pickle. A smaller buffer stays inside the pickle.
BUFFER_BYTES = 16 << 10
PARTS_PER_WRITE = 1_024  # The maximum number of buffers that one call of `os.writev` accepts.
ALIGNMENT_BYTES = 64
PROTOCOL = 5
# Immutable types that need no copy and no custom pickler. Plain pickle is faster for them.
SIMPLE = frozenset([int, float, complex, bool, str, bytes, type(None)])

Buffers = list[memoryview]

# For each location that this process has mapped since `verify_mapped` was last called, the arguments of `_check_file`.
_mapped: dict[str, tuple[str, tuple[int, int], str, float]] = {}


class BufferCollector:
    """A `buffer_callback` for pickle that collects large buffers for out-of-band storage."""

    def __init__(self) -> None:
        self.buffers: Buffers = []

    def __call__(self, buffer: pickle.PickleBuffer) -> bool:
        """Collect the buffer if it is large. Return True if it should stay inside the pickle instead."""
        try:
            raw = buffer.raw()
        except BufferError:  # The buffer is not contiguous.
            return True
        if raw.nbytes < BUFFER_BYTES:
            return True
        self.buffers.append(raw)
        return False


class _LargeBytes:
    """A wrapper that is unpickled as `bytes`. Its contents are an out-of-band buffer, which saves a copy."""

    def __init__(self, value: bytes) -> None:
        self._value = value

    def __reduce__(self) -> Any:
        return bytes, (pickle.PickleBuffer(self._value),)


def out_of_band(value: Any) -> Any:
    """Return a replacement for a large `bytes` object that is faster to pickle, or else the value itself."""
    return _LargeBytes(value) if type(value) is bytes and len(value) >= MAP_BYTES else value


def dumps_simple(value: Any) -> tuple[bytes, Buffers]:
    """Return the pickle and the buffers of a value that needs no custom pickler."""
    collector = BufferCollector()
    return pickle.dumps(value, PROTOCOL, buffer_callback=collector), collector.buffers


def is_small(pickled: bytes, buffers: Buffers) -> bool:
    return not buffers and len(pickled) <= SMALL_BYTES


def text(kind: str, pickled: bytes) -> str:
    """Encode a small blob as a string."""
    return kind + b2a_base64(pickled, newline=False).decode()


def write_file(path: str | os.PathLike[str], kind: str, pickled: bytes, buffers: Buffers) -> None:
    """Write a large blob to a file of its own. If that fails, no file is left."""
    try:
        with open(path, "wb", buffering=0) as stream:
            write(stream, kind, pickled, buffers)
    except BaseException:
        with suppress(OSError):
            os.unlink(path)
        raise


def write(stream: io.FileIO, kind: str, pickled: bytes, buffers: Buffers) -> int:
    """Write a large blob to `stream` in the file format described above, and return its size."""
    parts = file_parts(kind, pickled, buffers)
    size = sum(map(len, parts))
    if size >= MAP_BYTES and sys.platform == "linux":
        with suppress(OSError):  # Allocating the blocks in one step makes writing about a quarter faster.
            os.posix_fallocate(stream.fileno(), stream.tell(), size)
    for at in range(0, len(parts), PARTS_PER_WRITE):
        _write_parts(stream, parts[at : at + PARTS_PER_WRITE])
    return size


def file_parts(kind: str, pickled: bytes | memoryview, buffers: Buffers) -> list[bytes | memoryview]:
    """Return the bytes of a large blob's file, without copying them."""
    sizes = [len(pickled), *(buffer.nbytes for buffer in buffers)]
    head = struct.pack(f"<8sQ{len(sizes)}Q", kind.encode(), len(buffers), *sizes)
    parts: list[bytes | memoryview] = [head, pickled]
    size = len(head) + len(pickled)
    for buffer in buffers:
        parts += [bytes(-size % ALIGNMENT_BYTES), buffer]
        size += -size % ALIGNMENT_BYTES + buffer.nbytes
    return parts


def file_checksum(parts: Sequence[bytes | memoryview]) -> bytes:
    """Return the checksum by which clients verify a file that consists of `parts` (see `wire.content`)."""
    from xxhash import xxh3_128

    whole, leaf, room = xxh3_128(), xxh3_128(), LEAF_BYTES
    for part in parts:
        rest = memoryview(part)
        while len(rest) >= room:
            leaf.update(rest[:room])
            whole.update(leaf.digest())
            leaf.reset()
            rest, room = rest[room:], LEAF_BYTES
        leaf.update(rest)
        room -= len(rest)
    if room < LEAF_BYTES:
        whole.update(leaf.digest())
    return whole.digest()


def _write_parts(stream: io.FileIO, parts: list[bytes | memoryview]) -> None:
    written = os.writev(stream.fileno(), parts)
    for part in parts:  # A write can be short: Linux takes at most 2 GiB at a time.
        while written < len(part):
            written += os.write(stream.fileno(), memoryview(part)[written:])
        written -= len(part)


def checksum(pickled: bytes | memoryview, buffers: Buffers) -> bytes:
    from xxhash import xxh3_128  # Import this lazily, because most nodes never compute a checksum.

    found = xxh3_128(pickled)
    for buffer in buffers:
        found.update(buffer)
    return found.digest()


def location(path: str, start: int, size: int, of_contents: bytes, intact_s: float = 0.0) -> str:
    """Return a string with a blob's position in a local file, its checksum, and the time of that (default: now)."""
    return f"{LOCATION}{start} {size} {of_contents.hex()} {intact_s or time.time()} {path}"


def read_location(blob: str, own: bool) -> Any:
    """Return the value of the blob that a string from `location` names. Raise OSError if it is missing or corrupt."""
    return open_location(blob, own)[1]


def open_location(blob: str, own: bool) -> tuple[str, Any]:
    """Like `read_location`, but return the blob's kind too.

    The checksum of a mapped file is verified only once the file has been modified, or is old enough to have left the
    page cache. Clients treat their own files in the same way. If `own` is true, the value's arrays are writable.
    """
    start, size, expected, written_s, path = blob[1:].split(" ", 4)
    span = (int(start), int(size))
    data = contents(path, writable=own, span=span)
    if span[1] < MAP_BYTES or span[0]:  # It has been copied.
        _verify(data, path, expected)
        return loads(data)
    _check_file(path, span, expected, float(written_s))
    _mapped[blob] = path, span, expected, float(written_s)
    return loads(data)


def pickle_at(blob: str) -> bytes:
    """Return the pickle of a blob without buffers that `location` names. Raise OSError if it is missing or corrupt."""
    start, size, expected, _, path = blob[1:].split(" ", 4)
    _verify(data := contents(path, writable=False, span=(int(start), int(size))), path, expected)
    return bytes(split(data)[1])


def verify_mapped() -> None:
    """Raise OSError if a file that `read_location` has mapped was damaged meanwhile. Call this when a call returns."""
    while _mapped:
        with suppress(FileNotFoundError):  # A removed file stays mapped, and nobody can write to it.
            _check_file(*_mapped.popitem()[1])


def _check_file(path: str, span: tuple[int, int], expected: str, written_s: float) -> None:
    interval_ms = max(FILE_FRESH_MS, span[1] // REHASHED_BYTES_PER_MS)
    age, changed_s = abs(time.time() - written_s) * 1000 // interval_ms, os.stat(path).st_mtime
    if age or changed_s > written_s:
        _verify_file(path, span, expected, (age, changed_s))


@lru_cache(256)
def _verify_file(path: str, span: tuple[int, int], expected: str, version: object) -> None:
    """Verify a blob in a file. `version` is only part of the cache key: the check runs again whenever it changes."""
    _verify(contents(path, writable=False, span=span), path, expected)


def _verify(data: memoryview, path: str, expected: str) -> None:
    """Raise OSError unless the blob, which comes from the file `path`, has this `checksum` or `file_checksum`."""
    with suppress(struct.error, ValueError):
        if checksum(*split(data)[1:]).hex() == expected or file_checksum([data]).hex() == expected:
            return
    raise OSError(f"the file {path} is corrupt")


def unpacked(blob: str) -> tuple[str, bytes]:
    """Return the kind and the pickle of a small blob."""
    return blob[0], a2b_base64(blob[1:])


def read_text(blob: str) -> tuple[str, Any]:
    """Return the kind and the unpickled value of a small blob."""
    return blob[0], unpickling.loads(a2b_base64(blob[1:]))


def read_file(path: str | os.PathLike[str], *, own: bool) -> tuple[str, Any]:
    """Return the kind and the value of a large blob. With `own`, its arrays are writable (copy-on-write)."""
    return loads(contents(path, writable=own))


def loads(data: memoryview) -> tuple[str, Any]:
    """Return the kind and the value of a large blob that is in memory. The value's arrays point into `data`."""
    kind, pickled, buffers = split(data)
    return kind, unpickling.loads(pickled, buffers)


def unpacked_file(path: str | os.PathLike[str], *, own: bool) -> tuple[str, memoryview, Buffers]:
    """Return the kind, the pickle and the buffers of a large blob."""
    return split(contents(path, writable=own))


def split(data: memoryview) -> tuple[str, memoryview, Buffers]:
    kind, count = struct.unpack_from("<8sQ", data)
    sizes = struct.unpack_from(f"<{count + 1}Q", data, 16)
    offset = 16 + 8 * (count + 1)
    pickled = data[offset : offset + sizes[0]]
    offset += sizes[0]
    buffers = []
    for size in sizes[1:]:
        offset += -offset % ALIGNMENT_BYTES
        buffers.append(data[offset : offset + size])
        offset += size
    return kind.rstrip(b"\0").decode(), pickled, buffers
