"""Read what the scheduler and the nodes of a job have printed."""

import asyncio
import time
from dataclasses import dataclass

from tasksprint.api.jobs.lookup import job_status
from tasksprint.api.status import Row, add_client_activity, coordinator_statuses, printable_query
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.errors import ClusterError
from tasksprint.submitter.job_logs import UnknownToClient, kept, scheduler_log
from tasksprint.wire import messages as wire
from tasksprint.wire import queries
from tasksprint.wire.credentials import VIEWER, Holder

CLOCK_SKEW_S = 60.0  # The assumed maximum difference between this machine's clock and a coordinator's, in seconds.


@dataclass(frozen=True, slots=True)
class RawLogs:
    """The output of a job's programs, as the bytes that they wrote."""

    coordinator: int  # The id of the coordinator that supplied the scheduler's output.
    scheduler: bytes
    clients: dict[str, bytes]  # The output of the nodes, by client id. Clients without output are left out.
    departed: list[str]  # The clients that left after the job began. Their output is missing.
    hosts: dict[str, str]  # The host name of each client in `clients`.


async def read_logs(connection: ClusterConnection, job_id: str) -> RawLogs:
    """Collect the job's output from the coordinators and from all live clients.

    Raises:
        ClusterError: The job is unknown, or this user may not read its output.
    """
    cluster = await printable_query(connection, queries.ClusterStatus())
    await _check_access(connection, job_id)
    coordinator, scheduler = await _longest_scheduler_log(connection, job_id)
    clients, has_output = {}, bool(scheduler)
    for row in cluster["clients"]:
        try:
            if text := await kept(connection, row["address"], job_id, ""):
                clients[row["client"]], has_output = text, True
        except UnknownToClient:
            continue
        except ClusterError as error:
            clients[row["client"]] = f"({error})\n".encode()
    try:
        began_s = (await job_status(connection, job_id))["began_s"]
    except ClusterError:
        if not has_output:
            raise
        began_s = 0  # Clients may keep the logs of a job for longer than the coordinators keep its record.
    departed = departed_since(cluster.get("departed", []), time.time() - began_s)
    sources = [row for row in cluster["clients"] if row["client"] in clients]
    await add_client_activity(connection, sources)
    return RawLogs(coordinator, scheduler, clients, departed, {row["client"]: row["host"] for row in sources})


async def _check_access(connection: ClusterConnection, job_id: str) -> None:
    """Raise ClusterError if the user has the role `viewer`, which may not read logs.

    The logs are read with `connection.one`, which turns a refusal into an empty answer. So for a viewer, this function
    sends an ordinary request, whose refusal is raised with the coordinator's message.
    """
    if Holder(connection.identity.secret).own().role == VIEWER:
        await connection.answer(lambda request: wire.SchedulerLog(request, job_id, 0))


async def _longest_scheduler_log(connection: ClusterConnection, job_id: str) -> tuple[int, bytes]:
    """Return the id of the coordinator that has the longest scheduler log for the job, and that log.

    Each coordinator runs its own instance of the scheduler. The leader's instance may have printed less than a
    follower's.
    """
    statuses = {address: status for address, status in (await coordinator_statuses(connection)).items() if status}
    if not statuses:
        return 0, b""
    texts = await asyncio.gather(*(scheduler_log(connection, address, job_id) for address in statuses))
    logs = zip(texts, statuses.values(), strict=True)
    text, status = max(logs, key=lambda log: (log[0].count(b"\n"), log[1]["leading"]))
    return status["id"], text


async def read_failures(connection: ClusterConnection, job: Row) -> list[Row]:
    """Return the failed calls that the script has reported for the job with this status. Raises ClusterError."""
    if not job.get("calls", {}).get("failures"):
        return []
    failures: list[Row] = await connection.query(queries.ListFailedCalls(job["job"]))
    return failures


def departed_since(departed: list[Row], job_age_s: float) -> list[str]:
    """Return the ids of those clients in `departed` that died or left after the job began, `job_age_s` seconds ago."""
    return [row["client"] for row in departed if row["silent_ms"] / 1000 <= job_age_s + CLOCK_SKEW_S]


class SchedulerLogTail:
    """Reads the output of a running job's scheduler incrementally, from every coordinator."""

    def __init__(self, connection: ClusterConnection, job_id: str) -> None:
        self._connection, self._job_id = connection, job_id
        self._offsets = dict.fromkeys(connection.members, 0)

    async def new_lines(self) -> list[str]:
        """Return the complete lines printed since the last call, one coordinator after another.

        All instances of a scheduler print the same lines, so a line may be returned once for each coordinator.
        """
        return [line for address in self._offsets for line in await self._read(address)]

    async def _read(self, address: str) -> list[str]:
        offset = self._offsets[address]
        data = await self._connection.one(address, lambda request: wire.SchedulerLog(request, self._job_id, offset))
        complete = data[: data.rfind(b"\n") + 1] if data else b""
        self._offsets[address] += len(complete)
        return complete.decode("utf-8", "replace").splitlines()
