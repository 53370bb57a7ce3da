"""Brings the result of a call into the script's own memory.

A result's file is never mapped, because the user's value would change if the file were damaged later.
"""

from __future__ import annotations

import asyncio

from tasksprint.executor.pickling.spool import verified_copy
from tasksprint.limits import MIB
from tasksprint.submitter.caller_job import CallerJob, End
from tasksprint.wire.results import Piece
from tasksprint.worker.pickling.file_memory import MAP_BYTES

IN_THREAD_BYTES = 16 * MIB  # A larger file is read in a thread, so that the session keeps sending heartbeats.
TRIES = 3


async def fetch_copy(calls: CallerJob, end: End, key: str) -> tuple[Piece, memoryview | None]:
    """Fetch a piece. Return it, with a writable copy of its contents if it is a file. Raises ClusterError or OSError.

    If the piece has a path, the caller must remove that file.
    """
    piece, tries = await calls.results.read_only_piece(end, key, MAP_BYTES), 1
    while piece.path is not None:
        try:
            if piece.size > IN_THREAD_BYTES:
                return piece, await asyncio.to_thread(verified_copy, piece.path, piece)
            return piece, verified_copy(piece.path, piece)
        except OSError:
            piece.path.unlink(missing_ok=True)
            if tries == TRIES:
                raise
        piece, tries = await calls.results.intact_piece(end, key), tries + 1
    return piece, memoryview(bytearray(piece.read())) if piece.is_file else None
