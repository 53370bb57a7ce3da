"""Replaces a file in one step, so that a reader or a crash never sees a part of it."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path


@contextmanager
def replacing(path: Path, *, private: bool = False, durable: bool = True) -> Iterator[Path]:
    """Yield an empty temporary file that replaces `path` if the block succeeds, and is removed otherwise.

    Its name ends like that of `path`, for writers that choose the format by the suffix.

    Parameters:
        private: Whether only the owner may read the file.
        durable: Whether to sync the file first, so that a power failure cannot leave `path` empty.
    """
    new = path.with_name(f".{os.urandom(4).hex()}-{path.name[-100:]}")
    try:
        os.close(os.open(new, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600 if private else 0o666))
        yield new
        if durable:
            with open(new, "rb") as file:
                os.fsync(file.fileno())
        new.replace(path)
    except BaseException as error:
        with suppress(OSError):
            new.unlink()
        if isinstance(error, OSError) and str(error.filename) == str(new):
            error.filename = str(path)  # The user has never heard of the temporary name.
        raise
