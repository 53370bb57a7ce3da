"""The session that an Executor uses. It connects the reports of running calls to the sending of calls and items."""

from __future__ import annotations

from typing import Any

from tasksprint.executor.futures import Call
from tasksprint.executor.runtime.backends import Backend
from tasksprint.executor.runtime.range_calls import ItemsCall
from tasksprint.executor.runtime.range_session import RangeSession
from tasksprint.executor.runtime.report_relay import ReportRelay
from tasksprint.executor.settings import ExecutorSettings
from tasksprint.submitter.caller_job import End
from tasksprint.submitter.connection import ClusterConnection


class FullSession(RangeSession):
    """A session that also collects what its calls leave on the clients, and ends only after it has done so."""

    def __init__(self, backend: Backend, settings: ExecutorSettings) -> None:
        self.reports = ReportRelay(self)
        super().__init__(backend, settings)

    @property
    def connection(self) -> ClusterConnection:
        return self._backend_opened.result().connection

    def reports_of(self, call: Call[Any], *, only_last: bool) -> list[dict[str, Any]]:
        return self.reports.read(call, only_last=only_last)

    def _on_task_end(self, end: End) -> None:
        call = self._by_task.get(end.task)
        if call is not None and not isinstance(call, ItemsCall) and not call.withdrawn:
            # The outcome of a cached call or of a call with a quorum does not say whether the call has reported.
            is_unknown = bool(call.identity) or (call.request is not None and call.request.options["quorum"] > 1)
            self.reports.on_task_end(call, end, may_have_reported=end.state != "done" or is_unknown)
        super()._on_task_end(end)

    def _is_over(self) -> bool:
        return super()._is_over() and (self._at_once or bool(self.broken) or self.reports.finish())

    def _break(self, reason: str) -> None:
        super()._break(reason)
        self.reports.close()
