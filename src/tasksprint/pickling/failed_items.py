"""Tells the script which item of a chunk has raised an exception.

The chunk marks the exception. The worker moves that mark behind the exception's pickle, where `pickle` ignores it, so
it arrives even if the exception itself cannot be pickled.
"""

import struct

from tasksprint.basics.exception_attributes import attributes_of

_ATTRIBUTE = "raised_by_item"
_END = b"item"  # A pickle ends with a full stop.
_TRAILER = struct.Struct("<Q4s")


def mark(error: BaseException, position: int) -> None:
    """Record that the item at this position of a chunk, counted from 0, has raised."""
    attributes_of(error)[_ATTRIBUTE] = position


def take_trailer(error: BaseException) -> bytes:
    """Remove the mark from an exception, and return what must follow its pickle."""
    position = attributes_of(error).pop(_ATTRIBUTE, None)
    return b"" if position is None else _TRAILER.pack(position, _END)


def split(data: bytes) -> tuple[bytes, int | None]:
    """Return the pickle of an exception, and the position of its item if it has one."""
    if not data.endswith(_END):
        return data, None
    return data[: -_TRAILER.size], _TRAILER.unpack(data[-_TRAILER.size :])[0]
