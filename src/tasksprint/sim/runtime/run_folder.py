"""The real directory that holds the files of all simulated machines.

Its path appears in simulated error messages, and thus in the log and in the trace hash. So it depends on nothing but
the seed, and runs of the same seed take turns.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path

MEMORY = Path("/dev/shm")  # An in-memory file system, which is used if it exists.


@contextmanager
def run_folder(seed: int) -> Iterator[Path]:
    """Provide the empty directory of a seed, and remove it afterwards. This waits while another run uses it."""
    place = MEMORY if MEMORY.is_dir() else Path(tempfile.gettempdir())
    folder, lock = _locked(place, seed)
    try:
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)
        os.close(lock)


def _locked(place: Path, seed: int) -> tuple[Path, int]:
    # A directory of another user forces us to take another name. It has the same length, because the size of a message
    # affects its timing.
    tags = (f"{number:03}" for number in count())
    folder = place / f"tasksprint-sim-{seed}"
    while True:
        try:
            if (lock := _lock_if_new(folder)) is not None:
                return folder, lock
        except OSError:
            if not os.path.lexists(folder):
                raise
            folder = place / f"tasksprint-{next(tags)}-{seed}"


def _lock_if_new(folder: Path) -> int | None:
    """Create and lock a directory. Return None if it was in use, or had files of a killed run, and is now gone."""
    with suppress(FileExistsError):
        folder.mkdir(mode=0o700)
    with suppress(FileNotFoundError):
        lock = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        try:
            if os.fstat(lock).st_uid != os.getuid():
                raise PermissionError(folder)
            fcntl.flock(lock, fcntl.LOCK_EX)
            if os.path.samestat(os.fstat(lock), folder.stat()):
                if not os.listdir(lock):
                    return os.dup(lock)
                shutil.rmtree(folder)
        finally:
            os.close(lock)
    return None
