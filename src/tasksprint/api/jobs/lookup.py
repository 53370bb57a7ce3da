"""List jobs, and find one by its id, a prefix of its id, or its name."""

import re

from tasksprint.api.errors import JobNotFound
from tasksprint.api.jobs.script_account import outcome_of
from tasksprint.api.records import OutputState
from tasksprint.api.status import Row, add_client_activity, list_clients, printable_query
from tasksprint.basics.job_variables import hidden_in_status
from tasksprint.basics.names import INPUT_FILES_JOB
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.transport import Identity
from tasksprint.wire import queries
from tasksprint.wire.credentials import Holder

SHORT_ID_CHARS = 8  # The number of characters of a job id that tables show.
# The maximum number of matching jobs that are listed in the error message for an ambiguous name.
CANDIDATES_SHOWN = 10
_FULL_ID = re.compile(r"[0-9a-f]{32}")
_ID_PREFIX = re.compile(r"[0-9a-f]{4,32}")


async def job_status(connection: ClusterConnection, job_id: str) -> Row:
    """Return the full status of a running or ended job. Only its owner sees the values of its variables."""
    status: Row = await printable_query(connection, queries.JobStatus(job_id))
    return status if status.get("owner", "") in ("", user_of(connection.identity)) else hidden_in_status(status)


async def list_jobs(connection: ClusterConnection, *, mine: bool = False, internal: bool = True) -> list[Row]:
    """Return a row for each running or ended job, oldest first.

    Parameters:
        mine: Return only this user's jobs.
        internal: Whether to include the jobs that only copy input files.
    """
    rows = {row["number"]: row for row in await printable_query(connection, queries.ListJobs())}
    before = 0
    while True:
        page = await printable_query(connection, queries.ListEndedJobs(before))
        for row in page["jobs"]:
            rows[row["number"]] = {**row, **rows.get(row["number"], {})}
        before = page["before"]
        if before <= 1:
            break
    jobs = [rows[number] for number in sorted(rows) if internal or not is_internal(rows[number])]
    return [job for job in jobs if job.get("owner") == user_of(connection.identity)] if mine else jobs


def is_internal(job: Row) -> bool:
    """Return whether a job exists only to copy another job's input files to the clients.

    Legacy: release 0.2 has no `internal` field, so its jobs of this kind are recognized by their name.
    """
    return bool(job.get("internal", job["name"].startswith(INPUT_FILES_JOB)))


def user_of(identity: Identity) -> str:
    """Return the owner of the jobs that this identity submits: the user in its token, or else the login name."""
    return Holder(identity.secret).own().user or identity.user


async def find_job_id(connection: ClusterConnection, id_or_name: str) -> str:
    """Return the full id of the job with this name or id prefix. Raises JobNotFound.

    If `id_or_name` is already a full id, it is returned without contacting the cluster.
    """
    if _FULL_ID.fullmatch(id_or_name):
        return id_or_name
    return match_job(id_or_name, await list_jobs(connection))


def match_job(id_or_name: str, jobs: list[Row]) -> str:
    """Return the id of the job that is named `id_or_name`. If no job has that name, try it as a prefix of an id.

    Raises:
        JobNotFound: No job matches, or several do.
    """
    matches = [job for job in jobs if job["name"] == id_or_name]
    if not matches and _ID_PREFIX.fullmatch(id_or_name):
        matches = [job for job in jobs if job["job"].startswith(id_or_name)]
    if len(matches) == 1:
        return str(matches[0]["job"])
    if not matches:
        raise JobNotFound(f"no job has the name or id prefix {id_or_name!r}: `tasksprint jobs` lists them")
    lines = [
        f"\n  {job['job'][: 2 * SHORT_ID_CHARS]}  {outcome_of(job).word or job['state']}, "
        f"owned by {job.get('owner') or 'nobody'}"
        for job in reversed(matches[-CANDIDATES_SHOWN:])
    ]
    more = f"\n  and {len(matches) - CANDIDATES_SHOWN} older ones" if len(matches) > CANDIDATES_SHOWN else ""
    raise JobNotFound(f"{len(matches)} jobs match {id_or_name!r}; name one by its id:{''.join(lines)}{more}")


# --- The state of retained outputs ---
#
# The coordinators know which clients have a copy of a job's files. Only those clients know whether their copies are
# damaged, so they are asked too.


async def add_output_states(connection: ClusterConnection, jobs: list[Row]) -> None:
    """Add the state of each job's output files (see `output_state`) to the job's row, under the key `outputs`."""
    keepers = {keeper for job in jobs for keeper in job.get("keepers", ())}
    clients = [row for row in await list_clients(connection) if row["client"] in keepers] if keepers else []
    await add_client_activity(connection, clients)
    for job in jobs:
        job["outputs"] = output_state(job, clients)


def output_state(job: Row, clients: list[Row]) -> OutputState:
    """Return the state of a job's output files, such as "available" or "damaged".

    `clients` has the rows of the live clients, after `add_client_activity` has been applied to them.
    """
    if not job.get("files"):
        return "none"
    if not job.get("keepers"):
        return "pending" if job["state"] == "finishing" else "gone"
    copies = [row["damaged"].get(job["job"], []) for row in clients if row["client"] in job["keepers"]]
    if not copies:
        return "offline"
    return "damaged" if set.intersection(*(set(map(tuple, damaged)) for damaged in copies)) else "available"
