"""Report on the input of a job that reads files: how much there is, and the warnings of a job that has failed."""

from __future__ import annotations

from tasksprint.api.jobs.definition import FILE_APPS, JobDefinition, app_of
from tasksprint.api.jobs.logs import read_logs
from tasksprint.api.jobs.lookup import job_status
from tasksprint.apps.inputs import notices, plan
from tasksprint.submitter.arguments import arguments_of
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.errors import ClusterError
from tasksprint.units import counted, size


def input_totals(job: JobDefinition) -> str:
    """Return a line with the number and the size of the job's input files, or "" if the job does not list any."""
    if job.app is None or job.app.name not in FILE_APPS:
        return ""
    arguments = arguments_of(job.spec, job.program)
    listings = arguments.get("inputs") or [arguments.get("files", [])]
    sizes = [each for listing in listings for _, each, _ in plan.files(listing)]
    return f"input: {counted(len(sizes), 'file')}, {size(sum(sizes))}"


async def with_input_warnings(connection: ClusterConnection, job_id: str, error: str) -> str:
    """Return the error of a failed job followed by the warnings about its input, which often name the cause."""
    try:
        app = app_of((await job_status(connection, job_id)).get("scheduler", []))
        if app is None or app.name not in FILE_APPS:
            return error
        logs = await read_logs(connection, job_id)
    except ClusterError:
        return error
    warnings = notices.logged(b"\n".join([logs.scheduler, *logs.clients.values()]).decode("utf-8", "replace"))
    return "\nwarning: ".join([error.rstrip("\n"), *warnings]) if warnings else error
