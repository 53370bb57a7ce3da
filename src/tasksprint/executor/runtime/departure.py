"""Hands the work of a named Executor over to the cluster when the script ends, or makes the script fail.

The script may end once every call is in the log, and two machines have each upload (`view.results.second_copies`). A
script that only submits never reads its futures, so it also fails for each call that the cluster did not get.

It also waits for a call that takes the future of a cached or voted call in a copied directory, and for one that passes
a future to or from an actor. From then on, the cluster enforces `max_workers` as a `limit`, unless a call has a `limit`
or `replicas` of its own. A call that cannot be sent because of a stranded one counts as one that the cluster did not
get.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from tasksprint.basics import progress_line
from tasksprint.executor.futures import Call
from tasksprint.executor.outcomes import CallFailed, CallKilled
from tasksprint.executor.runtime.job import ExecutorJob
from tasksprint.executor.runtime.open_calls import OpenCalls
from tasksprint.executor.runtime.stranded_calls import StrandedCalls
from tasksprint.executor.runtime.unread_failures import UnreadFailures
from tasksprint.submitter.caller_job import End
from tasksprint.submitter.errors import ClusterError
from tasksprint.view.operations import GIVEN
from tasksprint.wire import queries

POLL_S = 0.02
ASK_S = 0.1  # The interval at which the cluster is asked about its copies.
OBSTACLE_S = 30.0  # The script fails if no machine can take a copy for this long.
NOT_SENT = "the cluster did not get %s, so it will not run after this script has ended"
NOT_COMPLETE = (
    "the script has ended before the cluster had all of its calls and their data, so some may never run (such as %s)"
)
NOT_COPIED = "only one machine has the data of the calls, because {}"
AT_RISK = "the calls of %s continue, but fail if that machine is lost"


class Departure:
    """Belongs to the session's thread, except for `on_unsent`. It does nothing for an Executor without a name."""

    def __init__(
        self,
        job: ExecutorJob,
        open_calls: OpenCalls,
        failures: UnreadFailures,
        stranded: StrandedCalls,
        is_unsent: Callable[[Call[Any]], bool],
    ) -> None:
        """`is_unsent` tells whether an open call exists only in the script."""
        self._job, self._open, self._failures, self._is_unsent = job, open_calls, failures, is_unsent
        self.stranded = stranded
        open_calls.on_unsent = self.on_unsent
        self.applies = bool(job.settings.name) and not job.backend.is_temporary
        self._failed_uploads: set[int] = set()
        self._is_copying = False  # Whether the script is waiting for second copies, or was when it was interrupted.
        self._is_incomplete = False  # Whether the session has ended before the cluster had everything.
        self._confirmed = 0  # The number of the next task when `wait` last returned.
        self._has_given_up = False
        self._line = _Line()

    # --- Failures ---

    def on_end(self, end: End) -> None:
        if self.applies and end.name == GIVEN and end.state != "given":
            self._failed_uploads.add(end.task)

    def on_unsent(self, error: BaseException, call: Call[Any]) -> None:
        if self.applies:
            self._failures.add(error, call, NOT_SENT)

    def on_rejected(self, error: BaseException, call: object) -> None:
        if not self.applies or not isinstance(call, Call) or call.request is None or call.withdrawn:
            return
        if self._open.broken:
            if self._is_incomplete:
                self._failures.add(error, call, NOT_COMPLETE)
            return
        lacks_task = type(call) is Call and not call.task and not isinstance(error, CallKilled)
        if lacks_task or any(each.task in self._failed_uploads for each in call.request.inputs.values()):
            self.on_unsent(error, call)

    def before_break(self) -> None:
        """Note what the cluster has, before the session fails its calls."""
        if self.applies and self._is_needed():
            calls = self._job.calls
            is_under_way = self._confirmed != calls.next_task and (self._is_copying or not calls.has_sent_all)
            self._is_incomplete = is_under_way or bool(self._unsent())
        self._line.close()

    # --- Waiting ---

    async def wait(self) -> None:
        """Return when the cluster can finish the calls without the script, or never will."""
        if not self._is_needed():
            return
        if self._confirmed == self._job.calls.next_task and not (self._job.thread.has_posted or self._unsent()):
            return  # The end of a script asks more than once.
        try:
            with suppress(ClusterError):  # The job has ended, which breaks the session.
                while self._is_needed() and not (await self._send() and await self._copy()):
                    pass
                self._confirmed = self._job.calls.next_task
        finally:
            self._line.close()

    def _is_needed(self) -> bool:
        return bool(self._open.calls) and not self._open.broken

    def _unsent(self) -> int:
        with self._job.thread.lock:
            return sum(map(self._is_unsent, self._open.calls))

    def _has_sent_all(self) -> bool:
        return not self._job.thread.has_posted and self._job.calls.has_sent_all and not self._unsent()

    async def _send(self) -> bool:
        """Wait until the cluster has each call and upload. Return False if that has ceased to matter."""
        while reason := await self.stranded.unless_stranded(self._until_sent()):
            with self._job.thread.lock:
                unsent = list(filter(self._is_unsent, self._open.calls))
            for call in unsent:
                self.on_unsent(error := CallFailed(f"{call} was not sent, because {reason}"), call)
                self._open.reject(call, error)
        return self._is_needed()

    async def _until_sent(self) -> None:
        calls = self._job.calls
        sent_before = calls.upload_bytes[1]
        while self._is_needed() and not self._has_sent_all():
            if self._line.is_due():
                if (sizes := calls.upload_bytes)[0]:
                    self._line.show_bytes("sending data", sizes[0], sizes[1] - sent_before)
                else:
                    self._line.show_calls(self._unsent(), len(self._open.calls))
            await asyncio.sleep(POLL_S)

    async def _copy(self) -> bool:
        """Wait for the second copies. Return False if something has to be sent first."""
        calls, clock = self._job.calls, asyncio.get_running_loop().time
        wanted, left, give_up_s = set[int](), 0, 0.0
        self._is_copying = calls.has_uploads and not self._has_given_up
        while self._is_copying and self._is_needed():
            unsafe = await calls.query(queries.UnsafeUploads(calls.job_id, self._job.first_task))
            if not isinstance(unsafe, dict):
                raise ClusterError(f"job {calls.job_id} has ended")
            for task in set(unsafe["lost"]) - wanted:
                wanted.add(task)
                calls.want(task)
            if unsafe["bytes"] != left:
                left, give_up_s = unsafe["bytes"], clock() + OBSTACLE_S
            if unsafe["obstacle"] and clock() >= give_up_s:
                error = ClusterError(NOT_COPIED.format(unsafe["obstacle"]))
                UnreadFailures().add(error, repr(self._job.settings.name), AT_RISK)
                self._has_given_up = True
            self._is_copying = bool(left or unsafe["lost"]) and not self._has_given_up
            if self._is_copying:
                if self._line.is_due():
                    self._line.show_bytes("copying data to a second machine", left)
                await asyncio.sleep(ASK_S)
        return self._has_sent_all()


class _Line:
    """The progress bar. It appears only if the wait is long."""

    def __init__(self) -> None:
        self._due_s: float | None = None
        self._what, self._total = "", 0

    def is_due(self) -> bool:
        now_s = asyncio.get_running_loop().time()
        self._due_s = now_s + progress_line.DELAY_S if self._due_s is None else self._due_s
        if is_due := now_s >= self._due_s:
            self._due_s = now_s + progress_line.UPDATE_S
        return is_due

    def show_bytes(self, what: str, left: int, sent: int = 0) -> None:
        self._what, self._total = what, max(left, self._total if what == self._what else 0)
        progress_line.draw(progress_line.bytes_bar(what, min(max(self._total - left, sent), self._total), self._total))

    def show_calls(self, left: int, total: int) -> None:
        self._what = "sending calls"
        progress_line.draw(f"{progress_line.bar(self._what, total - left, total)} {total - left:,}/{total:,}")

    def close(self) -> None:
        if self._what:
            progress_line.draw("")
        self._due_s, self._what = None, ""
