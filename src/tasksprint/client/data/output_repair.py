"""Replaces a damaged retained output with the copy that another client holds.

Files are repaired one by one, because the other outputs in the same directory may be the only intact copies left.
"""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

from tasksprint.storage.retained_outputs import RetainedFile
from tasksprint.storage.unreadable import set_aside
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.transfer.fetch import Fetcher, FetchFailed
from tasksprint.wire import messages as wire
from tasksprint.wire.results import Piece


async def repair(connection: ClusterConnection, fetcher: Fetcher, job_id: str, file: RetainedFile, path: Path) -> bool:
    """Replace the file at `path` and set the damaged one aside. Return False if no client has an intact copy.

    Raises:
        ClusterError: The coordinators could not be queried for the holders of the output.
        OSError: The file could not be replaced.
    """
    update = await connection.watch(job_id, 0)
    # Any client that holds one of the job's retained outputs holds them all, so try each such client.
    addresses = {address for output in update.outputs for _, address in output.holders}
    new = path.with_name(f"{path.name}.new")
    try:
        for address in sorted(addresses):
            piece = await _fetch(fetcher, address, job_id, file, new)
            if piece is not None and piece.digest == file.digest:
                await asyncio.get_running_loop().run_in_executor(None, _sync, new)
                set_aside(path, "its content has changed; another client's copy replaces it")
                new.replace(path)
                return True
        return False
    finally:
        new.unlink(missing_ok=True)


async def _fetch(fetcher: Fetcher, address: str, job_id: str, file: RetainedFile, new: Path) -> Piece | None:
    try:
        return await fetcher.get(address, lambda number: wire.Fetch(number, job_id, file.task, 0, file.key), file=new)
    except FetchFailed:
        return None


def _sync(path: Path) -> None:
    with path.open("rb") as file:
        os.fsync(file.fileno())
