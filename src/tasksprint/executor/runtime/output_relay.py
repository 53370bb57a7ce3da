"""Shows what calls print and log, which their clients push to the script. `worker.output` is the other end.

The end of a task says whether it has left output. If it has, the end is held back until that has arrived, so the user
sees a call's output before its result. A silent call waits for nothing. Ends keep their order, on which the steps of an
actor depend.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from tasksprint.executor.runtime.output_display import OutputDisplay
from tasksprint.executor.runtime.thread import SessionThread
from tasksprint.submitter.caller_job import End
from tasksprint.submitter.client_channels import PATIENCE_S, ClientChannels
from tasksprint.view.operations import StartTask
from tasksprint.wire.call_output import PRINTED

OWED_S = 30.0  # How long the end of the script waits for a client that is known to have output.


class _Held(NamedTuple):
    end: End
    since_s: float
    mark: asyncio.Future[bool] | None  # That of its client, if it waits for one.
    needs_all: bool  # Whether it waits for all clients, because its own is not known.


class OutputRelay:
    """It belongs to the session's thread."""

    def __init__(
        self, thread: SessionThread, channels: ClientChannels, display: OutputDisplay, on_end: Callable[[End], None]
    ) -> None:
        """`on_end` gets the ends that are passed to `deliver`."""
        self._thread, self._channels, self.display, self._on_end = thread, channels, display, on_end
        # The running tasks whose output goes through a client, and whether their ends will say if there is any.
        self._running: dict[int, bool] = {}
        self._held: deque[_Held] = deque()
        self._hosts: set[str] = set()  # The clients on which such tasks have ended.
        self._owing: set[str] = set()  # Those that have not answered in time for an end that was held back.
        self._is_scattered = False  # Whether an attempt may have run on another client.
        self._releaser: asyncio.Task[None] | None = None

    def begin(self, task: StartTask, prints: bool | None, name: object) -> StartTask:
        """Follow the output of a task, and return the task as it must be started."""
        if prints:
            self.display.name(task.task, name)
        elif prints is not None:
            task = replace(task, args=msgspec.json.encode({**msgspec.json.decode(task.args), "quiet": True}))
        if has_replicas := task.replicas > 1 or task.quorum > 1:
            self.display.show_once(task.task)
        self._is_scattered |= has_replicas or task.retries > 0
        # The requested values are what a quorum votes on, and a cache entry must have all of them.
        is_announced = not task.cache and task.quorum <= 1
        self.follow(task.task, is_announced=is_announced)
        return replace(task, keys=[*task.keys, PRINTED]) if is_announced else task

    def follow(self, task: int, *, is_announced: bool) -> None:
        self._running[task] = is_announced
        self._channels.follow()

    def deliver(self, end: End) -> None:
        """Pass on the end of any task, after its output."""
        mark, needs_all = None, False
        if (is_announced := self._running.pop(end.task, None)) is not None:
            has_printed = end.values.pop(PRINTED, None) is not None
            self._hosts.add(end.client)
            self._is_scattered |= end.state != "done"
            if end.client and (has_printed or not is_announced):
                mark = self._channels.mark(end.client)
            else:
                needs_all = has_printed or end.state == "failed"
        if mark is None and not needs_all and not self._held:
            self._release(end)
            return
        self._held.append(_Held(end, self._thread.loop.time(), mark, needs_all))
        self._releaser = self._releaser or self._thread.transfer(self._release_held())

    async def close(self) -> None:
        """Show the output that no end has waited for."""
        channels = self._channels
        if self._releaser is not None:
            self._releaser.cancel()
        # Tasks are still running if the script is interrupted, or leaves the job to a later one.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(PATIENCE_S if self._running else None):
                everywhere = await channels.all_clients() if self._is_scattered or self._running else []
                await channels.catch_up({*self._hosts, *everywhere} - self._owing - {""})
                await channels.catch_up(self._owing, OWED_S)
                if self._hosts or self._running:
                    await channels.catch_up(channels.unacknowledged)

    def _release(self, end: End) -> None:
        self.display.end(end.task)
        self._on_end(end)

    async def _release_held(self) -> None:
        read_all_s, channels = 0.0, self._channels
        while self._held:
            end, since_s, mark, needs_all = self._held[0]
            if mark is not None:
                if not await channels.wait(end.client, mark, since_s):
                    self._owing.add(end.client)
            elif needs_all and since_s >= read_all_s:
                read_all_s = self._thread.loop.time()
                await channels.catch_up(await channels.all_clients())
            self._held.popleft()
            self._release(end)
        self._releaser = None
