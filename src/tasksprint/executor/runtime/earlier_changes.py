"""Applies the changes that an earlier script of a named Executor has missed, other than those of ordinary calls.

They come from the steps of actors, the ends of workers, and calls that have crashed. The cluster sends the end of a
step again until a script has acknowledged it, and a script does that only once it has applied the step's change. The
ends of the other tasks are sent until they are released. The record of applied changes keeps any from counting twice.
"""

from collections import deque
from collections.abc import Callable

from tasksprint.executor.runtime.job import ExecutorJob
from tasksprint.executor.runtime.returned_files import Arrival, ReturnedFiles
from tasksprint.executor.runtime.task_builder import MODULES, STEP_PREFIX, is_step_with_change
from tasksprint.executor.runtime.worker_ends import WorkerEnds
from tasksprint.submitter.caller_job import End
from tasksprint.submitter.errors import ClusterError
from tasksprint.wire.worker_ends import CHANGES
from tasksprint.worker.file_requests import WROTE

NOTE = "%s has ended while no script was connected"


class EarlierChanges:
    """Belongs to the session's thread. `has_history` tells whether all ends from before this script have arrived."""

    def __init__(self, job: ExecutorJob, files: ReturnedFiles, has_history: Callable[[], bool]) -> None:
        self._job, self._files, self._has_history = job, files, has_history
        self._running: set[int] = set()  # The earlier tasks whose ends have yet to arrive.
        self._waiting: deque[End] = deque()  # In the order of the log. The first is being applied.

    def begin(self) -> None:
        self._running = set(self._job.calls.running)

    def on_end(self, end: End) -> None:
        """Take the end of a task that an earlier script has started."""
        self._running.discard(end.task)
        has_change = is_step_with_change(end) or (end.name == MODULES and bool({WROTE, CHANGES} & end.values.keys()))
        if end.is_released or not has_change:
            self._job.calls.acknowledge(end.task)
            return
        self._waiting.append(end)
        if len(self._waiting) == 1:
            self._job.thread.transfer(self._apply_all())

    def have_arrived(self, task: int) -> bool:
        """Return whether the changes up to that of a task which has ended are applied."""
        return self._has_history() and task not in self._running and not self._waiting

    async def wait(self) -> None:
        while self._waiting:
            await self._job.thread.changed()

    async def _apply_all(self) -> None:
        while self._waiting:
            if CHANGES in (end := self._waiting[0]).values:
                await WorkerEnds(self._job, self._files).apply(end)
            else:
                await self._apply(end)
            self._waiting.popleft()
        self._job.thread.notify()

    async def _apply(self, end: End) -> None:
        try:
            arrival = await self._files.fetch_change(end)
        except (ClusterError, OSError) as error:
            arrival = Arrival(fault=OSError(str(error)))
        is_step = end.name != MODULES
        what = f"a call of {end.name.removeprefix(STEP_PREFIX)}" if is_step else "a call that has crashed"
        self._files.commit(arrival, what, note=NOTE)
        self._job.calls.acknowledge(end.task)
        if not is_step:  # The next step of an actor needs the last one.
            self._job.calls.release([end.task])
