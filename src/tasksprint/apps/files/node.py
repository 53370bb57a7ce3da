"""The node that looks for a submitter's files on its machine, and keeps copies of them.

Files come as a listing (`apps.inputs.listing.grouped`); one that is too large for an argument is the task's first
prerequisite.  The nodes of every job run in a folder of the job, and this
one too: KEPT is the same place, seen from each of them.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import shutil
import time
from typing import Any

from tasksprint.apps.inputs.plan import files
from tasksprint.apps.inputs.ranges import decoded
from tasksprint.sdk import File, Node, TaskFailed, task

KEPT = "../../../files"  # in the client's folder
UNUSED_S = 7 * 86_400.0  # copies that no job has used for so long go when the next ones come
COPY_BYTES = 1 << 20


class Files(Node):
    @task
    def look(self, listing: Any) -> dict[str, Any]:
        """For each file "same", or the hash of its content where only the time is another; "" where it is not here."""
        listing = json.loads(listing.read_bytes()) if isinstance(listing, File) else listing
        return {"answer": [_seen(decoded(path), size, mtime) for path, size, mtime in files(listing)]}

    @task
    def has(self, name: str) -> dict[str, Any]:
        """Whether the copies of this name are here."""
        return {"answer": os.path.isdir(f"{KEPT}/{name}")}

    @task
    def keep(self, *pieces: File, name: str, listing: Any, counts: list[int]) -> dict[str, Any]:
        """Makes copies.  `pieces`: the contents of the first `counts[0]` files in a row, and so on."""
        if listing is None:
            listing, pieces = json.loads(pieces[0].read_bytes()), pieces[1:]
        os.makedirs(KEPT, mode=0o700, exist_ok=True)
        self._tidy()
        new = f"{KEPT}/{name}.{os.getpid()}"
        shutil.rmtree(new, ignore_errors=True)
        listed = files(listing)
        for piece, count in zip(pieces, counts, strict=True):
            with open(piece, "rb") as source:
                for _ in range(count):
                    path, size, _ = next(listed)
                    _copy(source, new.encode() + os.fsencode(decoded(path)), size)
        with contextlib.suppress(OSError):  # another job has brought the same meanwhile
            os.rename(new, f"{KEPT}/{name}")
        shutil.rmtree(new, ignore_errors=True)
        return self.has(name)

    def _tidy(self) -> None:
        for entry in os.scandir(KEPT):
            if entry.stat().st_mtime < time.time() - UNUSED_S:
                shutil.rmtree(entry.path, ignore_errors=True)


def _seen(path: str | bytes, size: int, mtime: str) -> str:
    try:
        found = os.stat(path)
        if found.st_size != size:
            return ""
        if str(found.st_mtime_ns) == mtime and os.access(path, os.R_OK):
            return "same"
        return content_hash(path)
    except OSError:
        return ""


def content_hash(path: str | bytes) -> str:
    with open(path, "rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def _copy(source: Any, path: bytes, size: int) -> None:
    os.makedirs(os.path.dirname(path), exist_ok=True)
    with open(path, "wb") as target:
        while size:
            data = source.read(min(size, COPY_BYTES))
            if not data:
                raise TaskFailed("the files have changed on their way")
            target.write(data)
            size -= len(data)
