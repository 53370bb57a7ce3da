"""Ends the workers at shutdown, and applies what they have changed since their last calls (see `wire.worker_ends`)."""

import asyncio
import json
from contextlib import suppress
from functools import partial

from tasksprint.executor.runtime.job import ExecutorJob
from tasksprint.executor.runtime.returned_files import ReturnedFiles
from tasksprint.executor.runtime.task_builder import labels_for
from tasksprint.submitter.caller_job import End
from tasksprint.submitter.errors import ClusterError, ClusterUnavailable
from tasksprint.view.operations import StartTask
from tasksprint.wire import queries
from tasksprint.wire.worker_ends import CHANGES, CHANGES_MAX, ERRORS, NAME, OF_ALL, OF_CALLS

END = "the end of a worker"
NOTE = "%s counts as its last call"
LOST = "what the workers of client {} have written since their last calls is lost: {}"
ALL_LOST = "what the workers have written since their last calls is lost: {}"
PROBE_S = 1.0


class WorkerEnds:
    """Belongs to the session's thread."""

    def __init__(self, job: ExecutorJob, files: ReturnedFiles) -> None:
        self._job, self._files = job, files

    async def end_all(self) -> None:
        """Wait until the idle workers have ended. A client that leaves meanwhile is not waited for."""
        job = self._job
        with suppress(ClusterError):  # The job has ended, which breaks the session.
            if job.calls.next_task > 1:
                labels = await job.calls.query(queries.JobClients(job.calls.job_id))
                end_on = partial(self._end_on, labels)
                await job.clients.ask_each(labels, end_on, is_able=lambda row: not row["draining"])

    async def until_unreachable(self) -> None:
        """Return when no coordinator answers any more. Unlike a call, a worker's end does not wait for a restart."""
        job = self._job
        try:
            while True:
                await asyncio.sleep(PROBE_S)
                await job.cluster.result().connection.query(queries.JobClients(job.calls.job_id))
        except ClusterError as error:
            if isinstance(error, ClusterUnavailable) and self._files.directory.copies:
                self._fail(ALL_LOST.format(error))

    async def _end_on(self, labels: dict[str, list[str]], client: str) -> None:
        job, count = self._job, CHANGES_MAX
        arguments = OF_CALLS if job.settings.name and not job.is_local else OF_ALL
        needed = labels_for(client, labels[client])
        while count == CHANGES_MAX:
            task = StartTask(job.calls.next_task, NAME, arguments, keys=[CHANGES, ERRORS], cores=0, labels=needed)
            count = await self.apply(await job.run_errand(task))

    async def apply(self, end: End) -> int:
        """Apply the changes in the result of such a task, and return how many there are."""
        count = int(end.values.get(CHANGES, 0))
        for text in json.loads(end.values.get(ERRORS, "[]")):
            self._fail(text)
        if end.state != "done" and self._files.directory.copies:
            self._fail(LOST.format(end.client or end.failed_on, end.error))
        problem = "the client has left"
        try:
            for number in range(count):
                self._files.commit(await self._files.fetch_change(end, str(number)), END, note=NOTE)
            problem = ""
        except (ClusterError, OSError) as error:
            problem = str(error)
        finally:
            if problem:
                self._fail(LOST.format(end.client, problem))
        self._job.calls.release([end.task])
        return count

    def _fail(self, text: str) -> None:
        self._files.failures.add(RuntimeError(text), END, NOTE)
