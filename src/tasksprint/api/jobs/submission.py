"""Submit a job, and send its input files to the clients that cannot see them."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

from tasksprint.api.jobs import file_arguments
from tasksprint.api.jobs.definition import JobDefinition
from tasksprint.data.inputs.ranges import COPIES
from tasksprint.submitter.arguments import arguments_of
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.input_files import SubmittedFiles
from tasksprint.submitter.new_jobs import new_job_id, submit


@asynccontextmanager
async def submitted(
    connection: ClusterConnection,
    job: JobDefinition,
    *,
    job_id: str = "",
    send_files: bool = True,
    detach: bool = False,
    note: Callable[[str], None] = lambda text: None,
) -> AsyncIterator[str]:
    """Submit a job and yield its id. The job continues after the `async with` block has ended.

    Clients that join later also need the job's input files, and the cluster copies the files to them.

    Parameters:
        job_id: The id for the job, if the caller needs to know it in advance.
        send_files: False if all clients are known to have this machine's files, as in a local cluster.
        detach: Before yielding, wait until the cluster has taken over the copying of the input files. After that,
            this process may exit, and any client may be drained.
        note: Called with a message for the user when files are being copied.

    Raises:
        ClusterError: The cluster refuses the job.
    """
    job_id = job_id or new_job_id()
    listing = file_arguments.list_files(_input_arguments(job)) if send_files else []
    if not listing:
        await submit(connection, job_id, job.spec, job.program)
        yield job_id
        return
    files = SubmittedFiles(connection, listing, job.spec.name, note, job_id)
    try:
        await files.settle()
        if files.copies:
            job = _with_inputs_below(COPIES, job).with_spec(node=files.with_check(job.spec.node))
        elif not files.same_times:
            job = _with_inputs_below("", job)
        await submit(connection, job_id, job.spec, job.program)
        await files.hand_over(job_id, wait=detach)
        yield job_id
    finally:
        await files.close()


def _input_arguments(job: JobDefinition) -> Any:
    """Return the part of the job's arguments that may name input files."""
    arguments = arguments_of(job.spec, job.program)
    return arguments[job.inputs_key] if job.inputs_key else arguments


def _with_inputs_below(folder: str, job: JobDefinition) -> JobDefinition:
    arguments = arguments_of(job.spec, job.program)
    if not job.inputs_key:
        return job.with_arguments(file_arguments.with_paths_below(folder, arguments))
    inputs = file_arguments.with_paths_below(folder, arguments[job.inputs_key])
    return job.with_arguments({**arguments, job.inputs_key: inputs})
