"""Authorization: which requests an authenticated peer may send to the coordinators.

The peer's role determines the allowed message types. A submitter may only access the jobs of the user that its
credential names. A client may only send messages about itself and about jobs whose outputs it retains. A holder of the
cluster's secret may do everything.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from tasksprint.coordinator.requests.submitter_requests import not_yours
from tasksprint.coordinator.requests.validation import Refused
from tasksprint.view.client_changes import JobInfo, KeepOutputs
from tasksprint.view.machine import Machine
from tasksprint.view.state.job_state import JobState
from tasksprint.wire import messages as wire
from tasksprint.wire import queries
from tasksprint.wire.credentials import CLIENT, COORDINATOR, SUBMITTER, VIEWER, Credential, client_id, warrant

_ALLOWED_MESSAGES: dict[str, tuple[type, ...]] = {
    CLIENT: (
        wire.RegisterClient,
        wire.OfferResults,
        wire.Poll,
        wire.Alive,
        wire.SendReports,
        wire.LeaveCluster,
        wire.GetProgram,
        wire.WatchJob,  # A client watches a job in order to download the outputs that it must retain.
    ),
    SUBMITTER: (
        wire.PutProgram,
        wire.SubmitJob,
        wire.WatchJob,
        wire.CancelRequest,
        wire.CollectedRequest,
        wire.MessageJob,
        wire.RemoveRequest,
        wire.StatusRequest,
        wire.SchedulerLog,
        wire.OpenCalls,
        wire.SendCalls,
    ),
    VIEWER: (wire.StatusRequest,),
}
_JOB_MESSAGES = (
    wire.WatchJob
    | wire.CancelRequest
    | wire.CollectedRequest
    | wire.MessageJob
    | wire.RemoveRequest
    | wire.StatusRequest
    | wire.SchedulerLog
    | wire.OpenCalls
)
_ACTION_NAMES = {
    wire.ChangeMembers: "change the cluster's members",
    wire.DrainClient: "drain a client",
    wire.WatchJob: "follow a job",
    wire.CancelRequest: "cancel a job",
    wire.RemoveRequest: "remove a job",
    wire.KeepRuleRequest: "set how long outputs are kept",
    wire.SchedulerLog: "read a job's log",
    wire.GetBackup: "take a backup of all jobs",
}


def admitted(
    bearer: Credential, message: wire.ToCoordinator, machine: Machine, *, leads: bool = True
) -> wire.ToCoordinator:
    """Authorize a request, and return it. A submitter's request gets its user filled in, to limit it to that user's
    jobs.

    `leads` is False on a follower, which will only redirect the request to the leader.

    Raises:
        Refused: If the role does not allow the request, or the job is known to belong to another user.
    """
    if isinstance(message, wire.SubmitJob | wire.OpenCalls):
        spec = replace(message.spec, privileged=bearer.role == COORDINATOR, is_guest=bearer.is_guest)
        message = replace(message, spec=spec)
    if bearer.role == COORDINATOR:
        return message
    if not isinstance(message, _ALLOWED_MESSAGES.get(bearer.role, ())):
        action = _ACTION_NAMES.get(type(message), "do this")
        needed = SUBMITTER if isinstance(message, _ALLOWED_MESSAGES[SUBMITTER]) else COORDINATOR
        raise Refused(f"{bearer.user} is a {bearer.role} here, and may not {action}: that requires a {needed}'s token")
    if isinstance(message, wire.StatusRequest) and isinstance(message.query, queries.ListTokens):
        raise Refused(
            f"{bearer.user} is a {bearer.role} here, and may not list tokens: that requires a coordinator's token"
        )
    if bearer.role == VIEWER and isinstance(message, wire.StatusRequest):
        return replace(message, is_viewer=True)
    if bearer.role == CLIENT:
        _check_client(client_id(bearer.key), message, machine, leads=leads)
    if bearer.role != SUBMITTER:
        return message
    if isinstance(message, wire.SubmitJob | wire.OpenCalls):
        message = replace(message, spec=replace(message.spec, owner=bearer.user))
    if isinstance(message, _JOB_MESSAGES):
        job = _job_of(message, machine)
        if job is not None and (error := not_yours(job.job_id, job.spec.owner, bearer.user)):
            raise Refused(error)
        message = replace(message, user=bearer.user)
    return message


def _check_client(own_id: str, message: wire.ToCoordinator, machine: Machine, *, leads: bool) -> None:
    if isinstance(message, wire.ClientMessage) and message.client != own_id:
        raise Refused(
            f"this is client {own_id} according to its key, not {message.client}: do not change its `id` file"
        )
    # A client may watch only jobs whose outputs it retains. Only the leader checks this, because a follower's state may
    # lag and not show yet that the client was asked to retain them.
    if isinstance(message, wire.WatchJob) and leads and not machine.is_keeper(own_id, message.job_id):
        raise Refused(f"client {own_id} does not keep the outputs of job {message.job_id}, and may not follow it")


def warrants(secret: bytes, bearer: Credential, message: wire.FromCoordinator) -> Iterator[wire.Warrant]:
    """Yield a warrant (a proof of access) for each job that `message` announces to a client.

    The client shows the warrant to other clients in order to fetch the job's results from them.
    """
    if bearer.role == CLIENT and isinstance(message, wire.View):
        for change in message.changes:
            if isinstance(change, (JobInfo, KeepOutputs)):
                yield wire.Warrant(change.job_id, warrant(secret, change.job_id, bearer.key))


def _job_of(message: wire.ToCoordinator, machine: Machine) -> JobState | None:
    if isinstance(message, wire.OpenCalls):
        return machine.called_job(message.job_id, message.spec)
    # Only RecentActivity needs a check here. For other status queries, the code that answers them checks the owner.
    if isinstance(message, wire.StatusRequest):
        job_id = query.job_id if isinstance(query := message.query, queries.RecentActivity) else ""
    else:
        job_id = getattr(message, "job_id", "")
    return machine.find_job(job_id)
