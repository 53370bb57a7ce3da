"""The session that an Executor uses. It adds what calls leave on the clients: reports, and results that stay there.

A *kept* result belongs to a call with the option `fetch=False`. It is fetched when the user first asks for it.
"""

from __future__ import annotations

import os
import time
from concurrent.futures import Future
from typing import Any
from weakref import WeakSet

from tasksprint.executor import outcomes
from tasksprint.executor.futures import Call
from tasksprint.executor.map.range_calls import ItemsCall
from tasksprint.executor.map.range_sender import RangeSession
from tasksprint.executor.reports.report_relay import ReportRelay
from tasksprint.executor.runtime import stored_data
from tasksprint.executor.runtime.backends import Backend
from tasksprint.executor.settings import ExecutorSettings
from tasksprint.submitter.caller_job import End
from tasksprint.submitter.connection import ClusterConnection


class ResultFetch(Call[Any]):
    """The future of a kept result's transfer. The session treats it as an unfinished call, so shutdown waits for it."""

    def __init__(self, call: Call[Any]) -> None:
        super().__init__(call.owner, -call.number, call.name, None)
        self.begun = True
        self._text = str(call)

    def __str__(self) -> str:
        return self._text


class FullSession(RangeSession):
    """A session that also collects reports and kept results, and ends only when it has those that it needs."""

    def __init__(self, backend: Backend, settings: ExecutorSettings) -> None:
        self.reports = ReportRelay(self)
        self._wanted_at_shutdown: WeakSet[Call[Any]] = WeakSet()
        super().__init__(backend, settings)

    @property
    def connection(self) -> ClusterConnection:
        return self._backend_opened.result().connection

    # --- Methods for the user's threads ---

    def reports_of(self, call: Call[Any], *, only_last: bool) -> list[dict[str, Any]]:
        return self.reports.read(call, only_last=only_last)

    def kept_result(self, call: Call[Any], timeout_s: float | None) -> Any:
        """Wait for a call with `fetch=False`, and return its result."""
        began_s = time.monotonic()
        value = Future.result(call, timeout_s)
        if call.end is None:
            return value
        return self._fetch_of(call).result(None if timeout_s is None else began_s + timeout_s - time.monotonic())

    def fetch_at_shutdown(self, call: Call[Any]) -> None:
        """Fetch a kept result before the session ends, if its future still exists then."""
        with self.lock:
            self._wanted_at_shutdown.add(call)

    def dropped(self, task: int, size: int) -> None:
        super().dropped(task, size)
        # Release large results even if the Executor is idle. The session does so after it has run posted actions.
        if self._dropped_bytes > stored_data.DROPPED_BYTES and not self._posting and os.getpid() == self._process:
            self._post(lambda _: None, None)

    def _fetch_of(self, call: Call[Any]) -> Future[Any]:
        """Return the transfer of a kept result. Start one unless it is under way or has succeeded."""
        with self.lock:
            fetch = call.fetch
            if fetch is not None and fetch.done() and fetch.exception() is None:
                return fetch
            if os.getpid() != self._process:
                raise outcomes.CallFailed(f"the result of {call} is on the cluster, and cannot be fetched after a fork")
            if self.broken:
                reason = "the Executor has shut down: call result() before that" if self.is_closing else self.broken
                raise outcomes.CallFailed(f"the result of {call} stayed on the cluster, and is gone because {reason}")
            if fetch is None or -call.number not in self._open:
                fetch = call.fetch = self._open[-call.number] = ResultFetch(call)
                self._post(self._start_fetch, call)
            return fetch

    # --- The session's thread ---

    def _start_fetch(self, call: Call[Any]) -> None:
        async def fetch() -> None:
            # This coroutine refers to `call`, so the result is not released during the transfer.
            assert call.fetch is not None
            assert call.end is not None
            await self._fetch(call.fetch, call.end)

        self._in_background(fetch())

    def _on_task_end(self, end: End) -> None:
        call = self._by_task.get(end.task)
        if call is not None and not isinstance(call, ItemsCall) and not call.withdrawn:
            # The outcome of a cached call or of a call with a quorum does not say whether the call has reported.
            is_unknown = bool(call.identity) or (call.request is not None and call.request.options["quorum"] > 1)
            self.reports.on_task_end(call, end, may_have_reported=end.state != "done" or is_unknown)
        super()._on_task_end(end)

    def _receive(self, call: Call[Any], end: End) -> None:
        if call.is_kept and "raised" not in end.values:
            call.end = end
        super()._receive(call, end)

    def _is_over(self) -> bool:
        if not super()._is_over():
            return False
        if self._at_once or self.broken:
            return True
        with self.lock:
            wanted = sorted(self._wanted_at_shutdown, key=lambda call: call.number)
            self._wanted_at_shutdown.clear()
        for call in wanted:
            self._fetch_of(call)
        return self.reports.finish() and super()._is_over()

    def _break(self, reason: str) -> None:
        super()._break(reason)
        self.reports.close()
