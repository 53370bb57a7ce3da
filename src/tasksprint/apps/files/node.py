"""The node that looks for a submitter's files on its machine, and keeps copies of them.

Files come as a listing (`apps.inputs.listing.grouped`); one that is too large for an argument is the task's first
prerequisite.  The nodes of every job run in a folder of the job, and this
one too: KEPT is the same place, seen from each of them.
"""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import time
from pathlib import Path
from typing import Any

from tasksprint.apps.files.copies import MANIFEST, content_hash, manifest_of, name_of, remove, verify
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
        """Answer whether the copies of this name are here and have the right content."""
        return {"answer": verify(f"{KEPT}/{name}")}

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
        try:
            return {"answer": _install(new, listing, name)}
        finally:
            shutil.rmtree(new, ignore_errors=True)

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


def _install(new: str, listing: Any, name: str) -> bool:
    """Verify the copies in the folder `new` and give it its name.  Return whether good copies are there afterwards."""
    manifest, root = manifest_of((decoded(path) for path, _, _ in files(listing)), new), f"{KEPT}/{name}"
    if name_of(manifest) != name:
        raise TaskFailed("the files have changed on their way")
    Path(new, MANIFEST).write_bytes(manifest)
    if os.path.isdir(root) and not Path(root, MANIFEST).exists():
        remove(root)
    with contextlib.suppress(OSError):  # another job may have brought the same files meanwhile
        os.rename(new, root)
        return True
    return verify(root)


def _copy(source: Any, path: bytes, size: int) -> None:
    os.makedirs(os.path.dirname(path), exist_ok=True)
    with open(path, "wb") as target:
        while size:
            data = source.read(min(size, COPY_BYTES))
            if not data:
                raise TaskFailed("the files have changed on their way")
            target.write(data)
            size -= len(data)
