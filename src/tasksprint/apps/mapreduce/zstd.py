"""The content of a zstd file.  The package's own reader takes a file that is cut short for a whole one."""

from __future__ import annotations

import io
from typing import IO, Any

import zstandard

STEP_BYTES = 1 << 10  # of the file at once: they may stand for 32 MiB


class Unpacked(io.RawIOBase):
    """Raises what `gzip` raises: EOFError where the file ends inside a frame, OSError for other damage."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self._decompressor = zstandard.ZstdDecompressor()
        self._frame: Any = None  # between two frames
        self._unused = b""
        self._content = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        while not self._content:
            data, self._unused = self._unused or self._file.read(STEP_BYTES), b""
            if not data:
                if self._frame is not None:
                    raise EOFError("the file ends inside a frame")
                return 0
            self._unpack(data)
        size = min(len(buffer), len(self._content))
        buffer[:size], self._content = self._content[:size], self._content[size:]
        return size

    def _unpack(self, data: bytes) -> None:
        if self._frame is None:
            self._frame = self._decompressor.decompressobj()
        try:
            self._content = memoryview(self._frame.decompress(data))
        except zstandard.ZstdError as error:
            raise OSError(str(error)) from None
        if self._frame.eof:
            self._unused, self._frame = self._frame.unused_data, None
