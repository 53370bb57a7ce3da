"""Shows the output of calls with `prints=True` while they run, by polling the clients.

When such a call ends, its outcome is held back until the clients have been polled once more. The user thus sees the
call's output before its result.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from tasksprint.executor.runtime.log_poller import LogPoller
from tasksprint.executor.runtime.thread import SessionThread
from tasksprint.submitter.caller_job import End
from tasksprint.wire import node_output


class OutputRelay:
    """Prints each line of the running calls with the name of its call. It belongs to the session's thread."""

    def __init__(
        self,
        thread: SessionThread,
        log_poller: Callable[[str, Callable[[bytes], int]], LogPoller],
        on_end: Callable[[End], None],
    ) -> None:
        """Create the relay. `on_end` is called with each call's outcome once all of its output has been printed."""
        self._thread, self._log, self._on_end = thread, log_poller("said", self._print), on_end
        self._calls: dict[int, object] = {}  # The calls and streams whose output is relayed, by task number.
        self._ends: list[End] = []
        self._has_ends = asyncio.Event()
        self._poller: asyncio.Task[None] | None = None

    def begin(self, call: object, task: int) -> None:
        self._calls[task] = call
        if self._poller is None:
            self._poller = self._thread.in_background(self._poll())

    def holds_back(self, end: End) -> bool:
        """If the task's output is being relayed, hold back its outcome until the next poll and return True."""
        if end.task not in self._calls:
            return False
        self._ends.append(end)
        self._has_ends.set()
        return True

    def close(self) -> None:
        if self._poller is not None:
            self._poller.cancel()
        self._log.close()

    async def _poll(self) -> None:
        while self._calls:
            self._has_ends.clear()
            ends, self._ends = self._ends, []
            await self._log.poll(end.client for end in ends)
            for end in ends:
                del self._calls[end.task]
                self._on_end(end)
            await self._log.pause(self._has_ends)
        self._poller = None

    def _print(self, data: bytes) -> int:
        output = node_output.decode(data)
        for task, text in output.texts:
            if task in self._calls:
                for line in text.removesuffix("\n").split("\n"):
                    print(f"{self._calls[task]}: {line.rpartition(chr(13))[2]}", flush=True)
        return output.next_offset
