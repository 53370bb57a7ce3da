"""The connections over which `direct` sends calls."""

from __future__ import annotations

import asyncio
from functools import cached_property

from tasksprint.executor.runtime.job import ExecutorJob
from tasksprint.transfer.fetch import Fetcher


class DirectLinks:
    """The connections of one Executor to the clients of its actors."""

    def __init__(self, job: ExecutorJob) -> None:
        self._job = job

    @cached_property
    def fetcher(self) -> Fetcher:
        fetcher = Fetcher(self._job.cluster.result().connection.identity)
        until_shutdown = self._job.thread.in_background(_forever())
        until_shutdown.add_done_callback(lambda _: fetcher.close())
        return fetcher


async def _forever() -> None:
    await asyncio.Event().wait()
