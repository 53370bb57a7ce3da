"""Run one job on a local cluster, or resume the job if an earlier run in the same data directory was interrupted.

An unfinished job is recognized by its programs, arguments and seed. Every release of the cluster stores these
three, so a job that an earlier release submitted is also recognized.
"""

import asyncio
from collections.abc import Awaitable, Callable

from tasksprint.api.errors import InvalidJob
from tasksprint.api.jobs.definition import JobDefinition
from tasksprint.api.jobs.earlier_arguments import earlier_jobs
from tasksprint.api.jobs.results import download
from tasksprint.local.cluster import LocalCluster
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.errors import ClusterError
from tasksprint.submitter.job_watch import Outcome, Watcher
from tasksprint.submitter.new_jobs import new_job_id, submit
from tasksprint.view.jobs.fingerprint import fingerprint
from tasksprint.wire import queries

UNFINISHED = ("running", "finishing")

# A coroutine function that runs concurrently with a job. Its arguments are the job's id, and an event that is set when
# the job has ended.
Monitor = Callable[[str, asyncio.Event], Awaitable[None]]


async def run_locally(
    cluster: LocalCluster,
    connection: ClusterConnection,
    job: JobDefinition,
    watcher: Watcher,
    monitor: Monitor | None = None,
) -> Outcome:
    """Submit or resume the job, and return its outcome. The output files exist until the cluster is stopped.

    Raises:
        InvalidJob: The job has a `refusal`, and there is none to resume.
        LocalError: A daemon of the cluster cannot run.
    """

    async def run() -> Outcome:
        resumed = await find_unfinished_job(connection, job, cluster.note) if cluster.keep else None
        if job.refusal and not resumed:
            raise InvalidJob(job.refusal)
        job_id = resumed or new_job_id()
        folder = cluster.folder / "outputs" / job_id
        folder.mkdir(parents=True, exist_ok=True)
        await submit(connection, job_id, job.spec, job.program)
        ended = asyncio.Event()
        monitoring = asyncio.ensure_future(monitor(job_id, ended)) if monitor else None
        try:
            return await download(connection, job_id, folder, watcher, link_files=not cluster.keep, explain_early=True)
        finally:
            ended.set()
            if monitoring is not None:
                await monitoring

    outcome: Outcome = await cluster.unless_failed(asyncio.create_task(run()))
    return outcome


async def find_unfinished_job(
    connection: ClusterConnection, wanted: JobDefinition, note: Callable[[str], None]
) -> str | None:
    """Return the id of the unfinished job with this definition, or None if there is no such job.

    `note` is called with a message for the user about each unfinished job, whether or not it matches.
    """
    try:
        rows = [row for row in await connection.query(queries.ListJobs()) if row["state"] in UNFINISHED]
        jobs = [await connection.query(queries.JobStatus(row["job"])) for row in rows]
    except ClusterError:  # The caller submits the job next, and that request will report the error.
        return None
    found, known = None, {fingerprint(each.spec) for each in (wanted, *earlier_jobs(wanted))} if jobs else set()
    for job in jobs:
        if found is None and job.get("fingerprint") in known:
            found = str(job["job"])
            note(f"resuming job {found} from an earlier run: {job['done']}/{job['started']} tasks are done")
        else:
            note(f"job {job['job']} ({job['name']}) from an earlier run in this --data-dir also continues")
    return found
