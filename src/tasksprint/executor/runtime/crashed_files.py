"""Applies the change of a call that has crashed or timed out in a copy, and so has no result (see `trees.remains`)."""

from contextlib import suppress

from tasksprint.executor.runtime import task_builder
from tasksprint.executor.runtime.job import ExecutorJob
from tasksprint.executor.runtime.returned_files import Arrival, ReturnedFiles
from tasksprint.submitter.caller_job import End
from tasksprint.submitter.errors import ClusterError
from tasksprint.view.vocabulary import split_failure

KINDS = ("crash", "timeout")


def may_be_left(files: ReturnedFiles, end: End) -> bool:
    """Return whether a task that may have run in a copy has failed in a way that leaves its files there."""
    return bool(end.failed_on) and split_failure(end.error)[0] in KINDS and not files.has_recovered(end.task)


async def recover(job: ExecutorJob, files: ReturnedFiles, end: End, call: object, error: BaseException) -> None:
    """Apply the task's change. If that fails, a note on the call's `error` says why."""

    async def fetch(client: str) -> Arrival:
        labels = task_builder.labels_for(client, job.clients.rows[client]["labels"])
        found = await job.run_errand(task_builder.remains_task(job.calls.next_task, labels, end.task))
        try:
            if found.state != "done":
                raise ClusterError(found.error)
            return await files.fetch_change(found) if files.are_in(found) else Arrival()
        except (ClusterError, OSError) as fault:
            return Arrival(fault=OSError(str(fault)))
        finally:
            errands.append(found.task)

    client, arrivals, errands = end.failed_on, dict[str, Arrival](), list[int]()
    with suppress(ClusterError):  # The job has ended, which breaks the session.
        if client in await job.clients.get(fresh=client not in job.clients.rows):
            arrivals = await job.clients.ask_each([client], fetch, is_able=lambda row: not row["draining"])
    if client not in arrivals:
        error.add_note(f"Whatever it has written is lost, because client {client} has left")
    elif (undelivered := files.commit(arrivals[client], call)) is not None:
        files.failures.forget(undelivered)  # The call has failed in a pool too.
        error.add_note(str(undelivered))
    files.note_recovered(end.task)
    job.calls.release(errands)
