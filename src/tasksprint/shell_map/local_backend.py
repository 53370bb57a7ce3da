"""Run commands on this machine, in node processes without a cluster.

A coordinator would add no fault tolerance on a single machine, and without one the first command starts at once.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from tasksprint.apps.commands.request import Request
from tasksprint.programs.cores import available_cores
from tasksprint.programs.node_process import Run
from tasksprint.programs.processes import SystemProcesses
from tasksprint.replay.errors import ReplayError
from tasksprint.replay.local_node import LocalNode, LocalTaskFailed
from tasksprint.shell_map.errors import MapError
from tasksprint.shell_map.outcomes import GroupLost, GroupOutput, GroupResult
from tasksprint.shell_map.queue import MapJob
from tasksprint.wire.node_protocol import FilePiece

LOCAL_HOST = ":"  # The host name that GNU parallel's joblog uses for the local machine.
NODE = ["@python", "-m", "tasksprint.sdk", "tasksprint.apps.commands.node", "node"]


class LocalMapBackend:
    """Implements `runner.MapBackend` with one node process for each slot."""

    def __init__(self, arguments: dict[str, Any]) -> None:
        """`arguments` are passed to every task, in addition to its commands."""
        self._arguments = arguments
        self._processes = SystemProcesses()
        self._nodes: dict[int, LocalNode] = {}
        self._runs = 0

    async def __aenter__(self) -> LocalMapBackend:
        self._folder = tempfile.TemporaryDirectory(prefix="tasksprint-", ignore_cleanup_errors=True)
        self._processes.remove_folder(Path(self._folder.name))
        return self

    async def __aexit__(self, *_: object) -> None:
        try:
            await asyncio.gather(*(node.stop() for node in self._nodes.values()))
        finally:
            self._processes.close()
            self._folder.cleanup()

    async def cores(self) -> int:
        return available_cores()

    async def prepare(self, slot: int) -> None:
        if slot not in self._nodes:
            # If the node fails here, it will fail again on the slot's first command, and the error is reported then.
            with contextlib.suppress(GroupLost):
                await self.run(slot, [], [])

    async def run(self, slot: int, jobs: Sequence[MapJob], requests: Sequence[Request]) -> GroupResult:
        if slot not in self._nodes:
            self._nodes[slot] = LocalNode(self._processes, NODE, self._folder.name, job="map", number=slot - 1)
        self._runs += 1
        folder = Path(self._folder.name, str(self._runs))
        arguments = {"commands": [request.to_json() for request in requests], **self._arguments}
        if jobs and jobs[0].block is not None:
            arguments["stdin"] = self._store(jobs[0].block, slot)
        try:
            done = await self._nodes[slot].run(
                Run(self._runs, 0, "run", json.dumps(arguments).encode(), (), 0, str(folder))
            )
        except LocalTaskFailed as error:
            raise GroupLost(str(error)) from None
        except ReplayError as error:
            raise MapError(str(error)) from None
        rows, printed = done.result["ended"], done.result["printed"]
        assert isinstance(rows, bytes)
        piece = folder / printed.name if isinstance(printed, FilePiece) else json.loads(printed)
        return GroupResult(json.loads(rows), GroupOutput.from_piece(piece), LOCAL_HOST)

    def _store(self, block: bytes, slot: int) -> str:
        path = Path(self._folder.name, f"block-{slot}")
        # Create a new file, because a background process may still be reading the slot's previous block.
        path.unlink(missing_ok=True)
        path.write_bytes(block)
        return str(path)
