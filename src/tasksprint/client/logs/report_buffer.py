"""The latest reports of one job's calls (see `tasksprint.report`), kept in memory until the caller asks for them."""

from __future__ import annotations

from collections import deque
from itertools import takewhile

from tasksprint.limits import MIB
from tasksprint.wire import call_reports
from tasksprint.wire.call_reports import REPORTS_KEPT, CallReport

BUFFER_BYTES = 8 * MIB  # Beyond this size, reports are dropped from the tasks that have been silent for longest.
ENTRY_BYTES = 200  # The estimated memory of one report, without its text.


class ReportBuffer:
    """A bounded buffer of reports. Each task has its own limit, so one that reports endlessly does not evict others."""

    def __init__(self) -> None:
        # The (offset, report) pairs of each task. The task that reported last comes last.
        self._tasks: dict[int, deque[tuple[int, CallReport]]] = {}
        self._offset = 0
        self._bytes = 0

    def add(self, report: CallReport, now_us: int) -> None:
        """Store a report. Offsets follow the clock, so a reader's offset stays valid when the client restarts."""
        self._offset = max(self._offset + 1, now_us)
        entries = self._tasks[report.task] = self._tasks.pop(report.task, deque())
        entries.append((self._offset, report))
        self._bytes += ENTRY_BYTES + len(report.text)
        if len(entries) > REPORTS_KEPT:
            self._drop_oldest(report.task)
        while self._bytes > BUFFER_BYTES:
            self._drop_oldest(next(iter(self._tasks)))

    def _drop_oldest(self, task: int) -> None:
        _, dropped = self._tasks[task].popleft()
        self._bytes -= ENTRY_BYTES + len(dropped.text)
        if not self._tasks[task]:
            del self._tasks[task]

    def since(self, offset: int) -> bytes:
        """Return the encoded reports that were added after `offset`. Those of one task are in order."""
        if offset > self._offset:  # The client has restarted, and its clock was set back.
            offset = 0
        found: list[CallReport] = []
        for entries in takewhile(lambda entries: entries[-1][0] > offset, reversed(self._tasks.values())):
            found += (report for _, report in takewhile(lambda entry: entry[0] > offset, reversed(entries)))
        return call_reports.encode(call_reports.RecentReports(self._offset, found[::-1]))
