"""Uploads large data so that the cluster is sent only what it does not have from an earlier run.

The data is cut into *parts*. Each is an upload of its own, with its digest as its key in the result cache. That cache
belongs to one user, names the client that keeps a part, and treats an evicted or damaged one as a lost result, which
is then uploaded again. A last upload has the parts as its prerequisites, and its client joins them
(`client.data.joined_uploads`). Calls depend only on that one.

One client keeps each upload of more than 4 MiB for the same user, in the part of its cache that results leave. If it
has evicted the data or is gone, the script sends it again. An interrupted upload resumes if it is the script's
directory or exceeds 16 MiB. After a file has changed, the next run sends it and about 1 MiB of its neighbours.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from typing import Any

from tasksprint.basics.names import ONLY, host_of
from tasksprint.basics.progress_line import ProgressLine
from tasksprint.limits import CLIENT_CACHE_BYTES, MIB, part_bytes
from tasksprint.submitter.caller_job import CallerJob
from tasksprint.submitter.client_list import ClientList
from tasksprint.transport import Handlers, Identity, LinkError, connect_once
from tasksprint.wire.content import piece_checksum, piece_digest
from tasksprint.wire.results import FilePart, Piece

KEPT_BYTES = 4 * MIB  # Smaller data is sent before the cluster could say whether it has it, which saves a round trip.
CUT_BYTES = 16 * MIB  # Smaller data without marks is kept in one part, which needs no joining.
ANSWER_S = 2.0  # Later calls wait while an upload is prepared, so that waits no longer than this for the cluster.


class LargeUploads:
    """Starts the uploads of one job."""

    def __init__(self, calls: CallerJob, clients: ClientList, identity: Identity, *, is_local: bool = False) -> None:
        self._calls, self._clients, self._identity, self._is_local = calls, clients, identity, is_local
        self.at_end: Callable[[int, Callable[[Any], None]], None] = lambda task, action: None  # It serves the bar.
        self._is_near: dict[str, bool] = {}  # By address: whether the client is on this machine.

    async def put(self, source: Path | FilePart, marks: Sequence[int] = (), bar: ProgressLine | None = None) -> int:
        """Upload a file, and return its task. Raises ClusterError or OSError.

        `marks` are ascending offsets at which parts must begin, so that a change before one moves no part after it.
        """
        calls = self._calls
        size = source.size if isinstance(source, FilePart) else source.stat().st_size  # noqa: ASYNC240 - It is new.
        if self._is_local or not KEPT_BYTES < size <= CLIENT_CACHE_BYTES or not await self._keeps_parts():
            return (await calls.put(source))[0]
        whole = await calls.stored(source)
        client = self._client_for(whole)
        if not marks and size < CUT_BYTES:
            return calls.upload_kept(whole, client)
        parts = await asyncio.to_thread(cut, whole, marks)
        tasks = [calls.upload_kept(part, client) for part in parts]
        task = calls.upload_joined(whole, tasks)
        if bar is not None:
            for number, part in zip(tasks, parts, strict=True):
                self.at_end(number, lambda _, size=part.size: bar.advance(size))  # type: ignore[misc]
            self.at_end(task, lambda _: bar.close())
        return task

    async def _keeps_parts(self) -> bool:
        """Return whether the cluster is not all on this machine, where a file is only linked."""
        clients = self._clients
        with suppress(TimeoutError):
            async with asyncio.timeout(ANSWER_S):
                addresses = [row["address"] for row in (await clients.get()).values()]
                if len(set(map(host_of, addresses))) == 1 and await self._is_on_this_machine(addresses[0]):
                    return False
        return True

    async def _is_on_this_machine(self, address: str) -> bool:
        if address not in self._is_near:
            self._is_near[address], identity = False, self._identity
            with suppress(LinkError):
                link = await connect_once(address, "fetch", identity, Handlers(on_messages=lambda link, payloads: None))
                self._is_near[address] = link.near
                link.close()
        return self._is_near[address]

    def _client_for(self, whole: Piece) -> str:
        """Return the client that should get the parts, so that they need not be gathered, or ""."""
        rows = (row for row in self._clients.rows.values() if row["slots"] and not row["draining"])
        able = sorted(row["client"] for row in rows if not any(each.startswith(ONLY) for each in row["labels"]))
        return able[int.from_bytes(whole.digest) % len(able)] if able else ""


def cut(whole: Piece, marks: Sequence[int]) -> list[FilePart]:
    """Return the parts of a file. Raises OSError."""
    assert whole.path is not None
    parts, most = [], part_bytes(whole.size)
    with open(whole.path, "rb") as file:
        file.seek(base := whole.start if isinstance(whole, FilePart) else 0)
        for first, end in pairwise([0, *marks, whole.size]):
            for start in range(first, end, most):
                data = file.read(min(most, end - start))
                about = len(data), piece_digest(data), True
                parts.append(FilePart(*about, path=whole.path, checksum=piece_checksum(data), start=base + start))
    return parts
