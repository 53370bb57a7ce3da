"""The working directory of calls on a cluster: the script's own if it is shared, or else one that ends with the job."""

from __future__ import annotations

import math
import os
import time
from collections.abc import Iterator
from contextlib import suppress

from tasksprint.worker.pickling import notices

# The coarsest resolution of file times. A directory that has changed more recently may change again with the same time.
RESOLUTION_NS = 2_000_000_000
SEARCHING_SHARE = 0.01  # The largest share of a worker's time that is spent on searching the copies of packages.
_UNSEEN = ".", "__pycache__"  # TaskSprint and Python create hidden files and bytecode.


def enter_shared(path: str, inode: int) -> None:
    """Enter the script's directory, or warn if this machine has none or another one under that path.

    The machines that mount a shared file system agree on its inode numbers, but not on its device number.
    """
    with suppress(OSError):
        if os.stat(path).st_ino == inode:
            return os.chdir(path)
    notices.warn(
        f"some machines do not share the script's working directory, {path}, so relative paths do not lead to its "
        "files: start the script on a shared file system, or send the files with Executor(files=[...])"
    )


class JobDirectory:
    """A directory that is deleted with the job. It notices when calls create files in it."""

    def __init__(self, path: str) -> None:
        self._path, self._changed_ns = path, 0
        self._known = self._names()

    def warn_of_new_files(self) -> None:
        with suppress(OSError):
            if (changed_ns := os.stat(self._path).st_mtime_ns) != self._changed_ns:
                self._changed_ns = changed_ns if time.time_ns() - changed_ns > RESOLUTION_NS else 0
                if self._names() - self._known:
                    notices.warn(notices.FILES_ARE_DELETED)

    def _names(self) -> set[str]:
        with suppress(OSError):
            return {name for name in os.listdir(self._path) if not name.startswith(_UNSEEN)}
        return set()


class UnpackedModules:
    """The copies of the user's packages, which are deleted with the job. It notices when calls write to them."""

    def __init__(self) -> None:
        self.folders: dict[str, int] = {}  # A file in one of them is newer than this time only if it has been written.
        self._next_s = 0.0

    def warn_of_writes(self) -> None:
        if self.folders and (began_s := time.monotonic()) >= self._next_s:
            path = next((it for each in self.folders.items() for it in _written(*each)), None)
            self._next_s = began_s + (time.monotonic() - began_s) / SEARCHING_SHARE if path is None else math.inf
            if path is not None:
                notices.warn(f"{notices.MODULES_ARE_DELETED} (the file is {os.path.basename(path)})")


def _written(folder: str, after_ns: int) -> Iterator[str]:
    """Yield the newer files that have contents. A reader of a SQLite database may create an index that ends in -shm."""
    with suppress(OSError), os.scandir(folder) as entries:
        for each in (it for it in entries if not (it.name.startswith(_UNSEEN) or it.name.endswith("-shm"))):
            if each.is_dir(follow_symlinks=False):
                yield from _written(each.path, after_ns)
            elif (found := each.stat(follow_symlinks=False)).st_size and found.st_mtime_ns > after_ns:
                yield each.path
