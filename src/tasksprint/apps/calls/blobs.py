"""A pickled value on its way between the caller and the nodes.

A small one is a JSON string: its kind, followed by the pickle in base64.  A large one is a file, in which large buffers
such as arrays lie beside the pickle, aligned, so that the file can be mapped into memory instead of being copied:

    kind (8 bytes)  count of buffers (8)  size of the pickle and of each buffer (8 each)  pickle  buffers
"""

from __future__ import annotations

import io
import os
import pickle
import struct
from binascii import a2b_base64, b2a_base64
from typing import Any

from tasksprint.apps.calls.file_memory import contents

VALUE, ERROR, BROKEN = "v", "e", "b"  # what a function returned; what it raised; what the initializer raised
PATH = "f"  # instead of a kind: the text is the path of a large blob on this machine
SMALL_BYTES = 24 << 10  # a larger pickle is a file
BUFFER_BYTES = 16 << 10  # a smaller array stays inside the pickle
ALIGNED = 64
PROTOCOL = 5

Buffers = list[memoryview]


class Gathering:
    """Takes large buffers out of a pickle: pass it as `buffer_callback`."""

    def __init__(self) -> None:
        self.buffers: Buffers = []

    def __call__(self, buffer: pickle.PickleBuffer) -> bool:
        """True: the buffer stays inside."""
        try:
            raw = buffer.raw()
        except BufferError:  # its bytes do not lie in a row
            return True
        if raw.nbytes < BUFFER_BYTES:
            return True
        self.buffers.append(raw)
        return False


def is_small(pickled: bytes, buffers: Buffers) -> bool:
    return not buffers and len(pickled) <= SMALL_BYTES


def text(kind: str, pickled: bytes) -> str:
    return kind + b2a_base64(pickled, newline=False).decode()


def write(stream: io.BufferedIOBase | io.RawIOBase, kind: str, pickled: bytes, buffers: Buffers) -> None:
    """The file's bytes."""
    sizes = [len(pickled), *(buffer.nbytes for buffer in buffers)]
    head = struct.pack(f"<8sQ{len(sizes)}Q", kind.encode(), len(buffers), *sizes)
    stream.write(head)
    stream.write(pickled)
    at = len(head) + len(pickled)
    for buffer in buffers:
        stream.write(b"\0" * (-at % ALIGNED))
        stream.write(buffer)
        at += -at % ALIGNED + buffer.nbytes


def unpacked(blob: str) -> tuple[str, bytes]:
    """(kind, pickle) of a small one."""
    return blob[0], a2b_base64(blob[1:])


def read_text(blob: str) -> tuple[str, Any]:
    """(kind, value) of a small one."""
    return blob[0], pickle.loads(a2b_base64(blob[1:]))


def read_file(path: str | os.PathLike[str], *, own: bool) -> tuple[str, Any]:
    """Return the kind and the value of a large blob.  With `own` its arrays are writable, without changing the file."""
    kind, pickled, buffers = unpacked_file(path, own=own)
    return kind, pickle.loads(pickled, buffers=buffers)


def unpacked_file(path: str | os.PathLike[str], *, own: bool) -> tuple[str, memoryview, Buffers]:
    """Return the kind, the pickle and the buffers of a large blob."""
    data = contents(path, writable=own)
    kind, count = struct.unpack_from("<8sQ", data)
    sizes = struct.unpack_from(f"<{count + 1}Q", data, 16)
    at = 16 + 8 * (count + 1)
    pickled = data[at : at + sizes[0]]
    at += sizes[0]
    buffers = []
    for size in sizes[1:]:
        at += -at % ALIGNED
        buffers.append(data[at : at + size])
        at += size
    return kind.rstrip(b"\0").decode(), pickled, buffers
