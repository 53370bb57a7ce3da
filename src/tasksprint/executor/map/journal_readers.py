"""Reads the files in which tasks record the outcomes of `map` items, on this machine or on a remote cluster.

A task that runs several items of a `map` (a *range*) records their outcomes in such a file, its *journal*. See
`worker.map.range_journal`.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from typing import Any, Protocol

from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.errors import ClusterError
from tasksprint.wire import queries
from tasksprint.worker.map import range_journal

# How long the machines of a remote cluster may take to send their journals (the files with the outcomes of `map`
# items).
ANSWER_S = 30.0
RECHECK_S = 0.5  # The interval at which to check whether a client that has not answered has left the cluster.

# The journal files to read. Maps each file's name to whether the task that writes the file has crashed.
Wanted = Mapping[str, bool]
# A callback that receives the name of a journal and the outcomes recorded in it.
OnFound = Callable[[str, list[Any]], None]


class JournalReader(Protocol):
    def name(self, number: int) -> str:
        """Return the name under which a node writes the journal with this number."""

    async def read(self, wanted: Wanted, on_found: OnFound) -> None:
        """Call `on_found` for each journal file in `wanted` that exists and whose task will start no further items."""

    def stop(self, name: str) -> None:
        """Ask the task that writes the journal `name` to start no further items, if that is possible."""


class LocalJournals:
    """The journals of a local cluster, which are in a directory that the caller can read."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def name(self, number: int) -> str:
        return f"{self._folder}/range-{number}"

    async def read(self, wanted: Wanted, on_found: OnFound) -> None:
        for name, has_crashed in wanted.items():
            if (found := range_journal.read(name, has_crashed=has_crashed)) is not None:
                on_found(name, found)

    def stop(self, name: str) -> None:
        range_journal.remove(name)


class RemoteJournals:
    """The journals of a remote cluster, which are in the job's directory on each machine.

    The caller does not know which client runs a task, so it asks every client for its journals. Each request is a task
    that needs no slot.
    """

    def __init__(self, connection: ClusterConnection, ask: Callable[[str, Wanted], Awaitable[Any]]) -> None:
        """Create a reader that requests the journal files from the clients.

        `ask` runs a task on one client that reads its journal files, and returns the recorded outcomes by file name.
        """
        self._connection, self._ask = connection, ask

    def name(self, number: int) -> str:
        return f"range-{number}"

    async def read(self, wanted: Wanted, on_found: OnFound) -> None:
        asking: dict[str, asyncio.Task[None]] = {}
        try:
            with contextlib.suppress(ClusterError, TimeoutError):
                async with asyncio.timeout(ANSWER_S):
                    for client in await self._clients():
                        asking[client] = asyncio.create_task(self._read_on(client, wanted, on_found))
                    while asking and (await asyncio.wait(asking.values(), timeout=RECHECK_S))[1]:
                        for client in asking.keys() - await self._clients():
                            asking[client].cancel()
        finally:
            for task in asking.values():
                task.cancel()
        for task in asking.values():
            if task.done() and not task.cancelled():
                task.result()

    async def _clients(self) -> set[str]:
        """Return the clients that accept tasks."""
        status = await self._connection.query(queries.ClusterStatus())
        return {row["client"] for row in status["clients"] if row["slots"] and not row.get("draining")}

    async def _read_on(self, client: str, wanted: Wanted, on_found: OnFound) -> None:
        for name, found in (await self._ask(client, wanted)).items():
            on_found(name, found)

    def stop(self, name: str) -> None:
        """Do nothing, because a remote task reaches its own time limit before a request to stop could arrive."""
