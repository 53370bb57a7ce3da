"""Cancel a running job, or remove an ended one."""

import asyncio

from tasksprint.api.jobs.lookup import job_status
from tasksprint.limits import KEPT_AWAY_MS, KEPT_CHECK_MS
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.job_watch import PROGRESS_MS
from tasksprint.wire import messages as wire


async def cancel_job(connection: ClusterConnection, job_id: str) -> None:
    """Stop the job's tasks and drop its results. A job that has already ended is not changed."""
    await connection.answer(lambda request: wire.CancelRequest(request, job_id))


async def remove_job(connection: ClusterConnection, job_id: str) -> None:
    """Delete the output files, the result, the logs, the input copies and the uploads of an ended job.

    The clients delete their part in the background, and one that is away does so when it returns.

    A submitter may have the outputs before the second retained copy is complete. The job ends shortly afterwards, so
    this function waits for that.
    """
    clock = asyncio.get_running_loop().time
    deadline = clock() + (KEPT_AWAY_MS + KEPT_CHECK_MS) / 1000
    status = await job_status(connection, job_id)
    while status["state"] == "finishing" and status.get("keepers") and clock() < deadline:
        await asyncio.sleep(PROGRESS_MS / 1000)
        status = await job_status(connection, job_id)
    number = status["number"]
    await connection.answer(lambda request: wire.RemoveRequest(request, job_id, number))
