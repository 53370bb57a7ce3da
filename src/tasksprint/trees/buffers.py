"""Python's buffers of the files that calls leave open.

They are flushed after each call. What a call has written would otherwise count for a later one, or be lost with the
machine although the call is done.
"""

import gc
import io
import os
import weakref
from collections.abc import Iterator
from contextlib import suppress


class Buffers:
    def __init__(self) -> None:
        self._files: list[weakref.ref[io.IOBase]] = []

    def follow(self, inodes: set[int]) -> None:
        """Flush these files from now on. This searches all objects of the process."""
        self._files = list(map(weakref.ref, _plain_writers(inodes))) if inodes else []

    def flush(self) -> None:
        for reference in self._files:
            if (file := reference()) is not None:
                with suppress(OSError, ValueError):
                    file.flush()


def _plain_writers(inodes: set[int]) -> Iterator[io.IOBase]:
    """Yield the open files of these inodes. Flushing one that compresses would change its bytes."""
    for each in gc.get_objects():
        if type(each) in (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom):
            with suppress(OSError, ValueError, AttributeError):
                if (
                    type(raw := getattr(each, "buffer", each).raw) is io.FileIO
                    and os.fstat(raw.fileno()).st_ino in inodes
                ):
                    yield each
