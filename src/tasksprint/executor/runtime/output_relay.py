"""Shows the output of calls with `prints=True` while they run, by polling the clients.

When such a call ends, its outcome is held back until the clients have been polled once more. The user thus sees the
call's output before its result.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable

import msgspec

from tasksprint.submitter.caller_job import End
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.errors import ClusterError
from tasksprint.submitter.job_logs import ClientLogReader
from tasksprint.wire import node_output, queries

POLL_INTERVAL_S = 0.1  # The interval between two polls of the clients for new output.
POLL_TIMEOUT_S = 2.0  # The timeout of one poll. A slower client is polled again in the next round.
CLIENT_REFRESH_S = 1.0  # How often the list of clients is refreshed.


class OutputRelay:
    """Polls the clients for the output of running calls, and prints each line with the name of its call."""

    def __init__(self, connection: ClusterConnection, job_id: str, ended: Callable[[End], None]) -> None:
        """Create the relay. `ended` is called with each call's outcome once all of its output has been printed."""
        self._connection = connection
        self._reader = ClientLogReader(connection.identity)
        self._job_id, self._on_end = job_id, ended
        self._calls: dict[int, object] = {}  # The calls and streams whose output is relayed, by task number.
        self._ends: list[End] = []
        self._has_ends = asyncio.Event()
        self._clients: dict[str, str] = {}  # The address of each client, by client id.
        # For each client's address, the offset up to which that client's output has been read.
        self._offsets: dict[str, int] = {}
        self._refreshed_s = 0.0
        self._poller: asyncio.Task[None] | None = None

    def begin(self, call: object, task: int) -> None:
        self._calls[task] = call
        if self._poller is None:
            self._poller = asyncio.create_task(self._poll_loop())

    def holds_back(self, end: End) -> bool:
        """If the task's output is being relayed, hold back its outcome until the next poll and return True."""
        if end.task not in self._calls:
            return False
        self._ends.append(end)
        self._has_ends.set()
        return True

    async def close(self) -> None:
        if self._poller is not None:
            self._poller.cancel()
        self._reader.close()

    async def _poll_loop(self) -> None:
        while self._calls:
            self._has_ends.clear()
            ends, self._ends = self._ends, []
            await self._poll_clients(ends)
            for end in ends:
                del self._calls[end.task]
                self._on_end(end)
            if not self._ends:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(POLL_INTERVAL_S):
                        await self._has_ends.wait()
        self._poller = None

    async def _poll_clients(self, ends: list[End]) -> None:
        now_s = asyncio.get_running_loop().time()
        is_stale = not self._clients or any(end.client not in self._clients for end in ends)
        if is_stale or now_s > self._refreshed_s + CLIENT_REFRESH_S:
            self._refreshed_s = now_s
            with contextlib.suppress(ClusterError):
                state = await self._connection.query(queries.ClusterStatus())
                self._clients = {row["client"]: row["address"] for row in state["clients"]}
        await asyncio.gather(*map(self._poll_client, self._clients.values()))

    async def _poll_client(self, address: str) -> None:
        try:
            async with asyncio.timeout(POLL_TIMEOUT_S):
                data = await self._reader.read(address, self._job_id, "said", self._offsets.get(address, 0))
            output = node_output.decode(data)
        # The client is unreachable or runs an earlier release.
        except (ClusterError, TimeoutError, msgspec.DecodeError):
            return
        self._offsets[address] = output.next_offset
        for task, text in output.texts:
            if task in self._calls:
                for line in text.removesuffix("\n").split("\n"):
                    print(f"{self._calls[task]}: {line.rpartition(chr(13))[2]}", flush=True)
