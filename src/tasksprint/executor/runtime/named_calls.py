"""The calls of a named Executor, including those that earlier processes have submitted."""

import asyncio
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any, Protocol

from tasksprint.executor.futures import Call
from tasksprint.executor.runtime.call_runner import CallRunner
from tasksprint.executor.runtime.earlier_changes import EarlierChanges
from tasksprint.executor.runtime.job import ExecutorJob
from tasksprint.executor.runtime.open_calls import OpenCalls
from tasksprint.executor.runtime.task_builder import is_call
from tasksprint.submitter.caller_job import End


class Holder(Protocol):
    """With `resume=`, it decides which of the earlier calls are wanted. It belongs to the session's thread."""

    def load(self, job: str, first_task: int) -> None:
        """Prepare for the tasks before this process's first."""

    def hold(self, call: Call[Any], *, is_running: bool) -> Callable[[End], None] | None:
        """Return what gets the end of an earlier call's task, or None if the call is resolved as usual."""

    def release(self) -> None:
        """Resolve the calls that are still undecided, as soon as they end."""


class NamedCalls:
    """Keeps a future for every call under the Executor's name, and creates those of the earlier calls."""

    def __init__(self, job: ExecutorJob, open_calls: OpenCalls, runner: CallRunner) -> None:
        self._job, self._open, self._runner = job, open_calls, runner
        self.loaded: Future[None] = Future()  # Resolved when the outcomes of the earlier calls have arrived.
        self.holder: Holder | None = None
        self.changes = EarlierChanges(job, runner.files, self.loaded.done)
        # Under the lock:
        self._calls: dict[int, Call[Any]] = {}  # By call number.
        # The session's thread:
        self._running: set[int] = set()  # The earlier tasks that were unfinished when this process attached.
        self._missing = 0  # The number of the others whose outcomes may still arrive. Those of actors' steps never do.

    # --- Any thread ---

    def add(self, call: Call[Any]) -> None:
        """Admit a call. The caller holds the lock."""
        self._open.add(call)
        if self._job.settings.name:
            self._calls[call.number] = call

    def all(self) -> list[Call[Any]]:
        self.loaded.result()
        if self.holder is not None:
            self._job.thread.in_loop(self._release_in_order())
        with self._job.thread.lock:
            return [call for _, call in sorted(self._calls.items()) if is_call(call.name)]

    def find(self, task: int) -> Call[Any] | None:
        """Return the future of a task that an earlier process has started."""
        self.loaded.result()
        with self._job.thread.lock:
            return self._calls.get(task)

    # --- The session's thread ---

    def release(self) -> None:
        """Stop holding the earlier calls back, because the script is going to wait for them."""
        if self.holder is not None:
            self.holder.release()

    async def _release_in_order(self) -> None:
        """The calls that the script has just submitted come first."""
        reached = asyncio.Event()
        self._job.thread.post(reached.set)
        await reached.wait()
        self.release()

    def replace(self, call: Call[Any]) -> None:
        """Neither list nor count an earlier call any more."""
        self._open.uncount(call)
        with self._job.thread.lock:
            self._calls.pop(call.number, None)

    def discard(self, call: Call[Any], *, is_running: bool) -> None:
        """Cancel an earlier call that is not wanted, even if it has begun."""
        self.replace(call)
        if is_running:
            self._job.calls.kill(call.task)
        if not call.done():
            call.withdrawn = True
            call.set_cancelled()
            self._open.remove(call)

    def adopt_running(self) -> None:
        calls = self._job.calls
        self.changes.begin()
        if self.holder is not None and self._job.settings.name:
            self.holder.load(calls.job_id, self._job.first_task)
        # The cluster sends only the first few names. The others arrive with the outcomes.
        names = dict(zip(calls.running, calls.names, strict=False))
        self._running, self._missing = set(calls.running), self._job.first_task - 1 - len(calls.running)
        for task in calls.running:
            self._adopt(task, names.get(task, ""))
        if not self._missing:  # `has_history` may be true already, but those outcomes have not been adopted yet.
            self.check_loaded()

    def adopt_ended(self, end: End) -> None:
        """Create the future for an outcome, if its task had ended before this process attached."""
        if end.task < self._job.first_task:
            self.changes.on_end(end)
        if end.task < self._job.first_task and end.task not in self._running:
            self._missing -= 1
            self._adopt(end.task, end.name)

    def check_loaded(self) -> None:
        if not self.loaded.done() and (self._job.calls.has_history or not self._missing):
            self.loaded.set_result(None)
            self._job.thread.notify()

    def _adopt(self, task: int, name: str) -> None:
        if is_call(name):
            call: Call[Any] = Call(self._open.owner, task, name, None)
            call.task, call.begun, call.weight = task, True, 1
            with self._job.thread.lock:
                self.add(call)
            holder = None if self.holder is None else self.holder.hold(call, is_running=task in self._running)
            self._runner.adopt(call, holder)
