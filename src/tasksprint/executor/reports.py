"""The caller's record of the values that a call has passed to `tasksprint.report`. This module does no I/O."""

from __future__ import annotations

import json
from contextlib import suppress
from typing import Any

from tasksprint.wire.call_reports import REPORTS_KEPT, CallReport

Attempt = tuple[int, int]  # A task number and an attempt number. A call that is restarted gets a new, higher task.


class ReportHistory:
    """The reports of one call by number, merged from all of its attempts.

    Reports may arrive more than once, and those of different attempts in any order. A later attempt's report replaces
    an earlier attempt's report of the same number. The history ends with the last report of the current attempt, which
    is the one that produced the result, or else the latest.
    """

    def __init__(self) -> None:
        self.winner: Attempt | None = None  # The attempt that produced the call's result.
        self._reports: dict[int, CallReport] = {}
        self._last: dict[Attempt, int] = {}  # The highest report number of each attempt.

    def add(self, report: CallReport) -> None:
        attempt, known = (report.task, report.attempt), self._reports.get(report.number)
        self._last[attempt] = max(self._last.get(attempt, 0), report.number)
        if known is None or (known.task, known.attempt) < attempt:
            self._reports[report.number] = report
        if len(self._reports) > 2 * REPORTS_KEPT:
            self._reports = {number: self._reports[number] for number in self._numbers(0)}

    @property
    def count(self) -> int:
        """The number of the last report, or 0."""
        return self._last[self.winner if self.winner in self._last else max(self._last)] if self._last else 0

    def after(self, number: int) -> list[dict[str, Any]]:
        """Return the values of the reports with higher numbers, oldest first."""
        found = []
        for each in self._numbers(number):
            with suppress(ValueError, RecursionError):  # Only a faulty node sends text that is not JSON.
                found.append(json.loads(self._reports[each].text))
        return found

    def _numbers(self, after: int) -> list[int]:
        count = self.count
        return [each for each in range(max(after, count - REPORTS_KEPT) + 1, count + 1) if each in self._reports]
