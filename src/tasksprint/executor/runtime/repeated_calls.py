"""Runs a call again on a newer version, if it has written a header that the script's file has by now.

Its first run does not count, and neither do those of the calls that have got its outcome as an input. Calls that have
not started are taken back from the cluster and get the newer version too, so that few run twice.
"""

import weakref
from collections.abc import Callable
from contextlib import suppress
from operator import attrgetter
from typing import TYPE_CHECKING, Any

from tasksprint.executor.futures import Call
from tasksprint.executor.runtime.job import ExecutorJob
from tasksprint.executor.runtime.passed_files import PassedFiles
from tasksprint.submitter.caller_job import End
from tasksprint.submitter.errors import ClusterError
from tasksprint.view.operations import WITHDRAWN

if TYPE_CHECKING:
    from tasksprint.executor.files.task_files import TaskFiles


class RepeatedCalls:
    """Belongs to the session's thread. `start` sends calls ahead of those that wait."""

    def __init__(
        self,
        job: ExecutorJob,
        passed: PassedFiles,
        by_task: dict[int, Call[Any]],
        start: Callable[[list[Call[Any]]], None],
    ) -> None:
        self._job, self._passed, self._by_task, self._start = job, passed, by_task, start
        # The calls that a machine has returned, or whose argument's call it has, and that have no new task yet.
        self.returned: weakref.WeakSet[Call[Any]] = weakref.WeakSet()
        self._void: set[int] = set()  # The tasks that have the outcome of a run which does not count.
        self._recalled: set[int] = set()  # The tasks that are being taken back.
        self._due: list[Call[Any]] = []
        self._headers = 0

    def may_repeat(self, call: Call[Any]) -> bool:
        """A later script would list both tasks of a named Executor's call, and a cached call would be a hit."""
        requests = (each.request for each in (call, *self._passed.dependents_of(call)))
        return not self._job.settings.name and all(
            each is not None and not (each.identity or each.options["side_effects"]) for each in requests
        )

    def on_header(self, files: TaskFiles) -> None:
        """Take note of a version in which a file has its header."""
        if not self._passed.require(files):
            return
        self._headers += 1
        if self._headers.bit_count() == 1:  # With a file for each of many keys, the calls would never get to start.
            older = (it for it in self._by_task.values() if it.request and it.request.files not in (None, files))
            self._recall([each for each in older if not each.is_passed and self.may_repeat(each)])

    def repeat(self, call: Call[Any]) -> None:
        """Send a call again whose task has ended, and later its dependents."""
        dependents = [each for each in self._passed.dependents_of(call) if each.is_copied]
        for each in dependents:
            each.is_copied = False
            self._void.add(each.task)
        self._recall([each for each in dependents if each.task in self._by_task])
        self._send_again(call)

    def takes(self, call: Call[Any], end: End) -> bool:
        """Send a call again if the end of its task does not count, and return whether that is so."""
        is_void, is_recalled = end.task in self._void, end.task in self._recalled
        if not (is_void or is_recalled):
            return False
        self._void.discard(end.task)
        self._recalled.discard(end.task)
        is_taken = end.error == WITHDRAWN if end.state == "killed" else is_void
        if is_taken := is_taken and not call.withdrawn:
            self._send_again(call)
        return is_taken

    def _recall(self, calls: list[Call[Any]]) -> None:
        if tasks := {each.task for each in calls if not each.begun} - self._recalled:
            self._recalled |= tasks
            self._job.thread.in_background(self._withdraw(tasks))

    async def _withdraw(self, tasks: set[int]) -> None:
        with suppress(ClusterError):  # The job has ended, so the calls will fail anyway.
            started = tasks - await self._job.calls.withdraw(list(tasks))
            self._recalled -= started

    def _send_again(self, call: Call[Any]) -> None:
        assert call.request is not None
        call.owner.dropped(call.task, call.size)
        with self._job.thread.lock:
            call.task, call.end, call.is_copied, call.request.checkpoint = 0, None, False, None
        if not self._due:
            self._job.thread.post(self._start_due)
        self._due.append(call)

    def _start_due(self) -> None:
        due, self._due = self._due, []
        self._start(sorted(due, key=attrgetter("number")))
