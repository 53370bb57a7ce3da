"""Starts and ends attempts: the assignments of tasks to clients.

`attach` and `detach` update everything that depends on an attempt: the client's load, the input locations that it has
been sent, and the counts of unsupplied inputs of the task's consumers.
"""

from collections.abc import Sequence

from tasksprint.view.client_changes import Assign, Cancel, JobInfo
from tasksprint.view.operations import GIVEN
from tasksprint.view.placement import gpu_labels, permits
from tasksprint.view.results import checkpoints, result_cache, result_locations
from tasksprint.view.state.cluster_state import ClusterState
from tasksprint.view.state.job_state import JobState
from tasksprint.view.state.records import AGAIN, PARKED, Attempt, Client, Task
from tasksprint.view.tasks import dependencies


def attach(state: ClusterState, job: JobState, task: Task, client: Client, kind: int) -> None:
    """Assign a new attempt of the task to the client."""
    task.last_attempt += 1
    if task.last_attempt > task.spec.replicas:
        job.counts.second_attempts += 1
    begin(state, job, task, client, Attempt(task.last_attempt, client.id, kind, round=job.calls.declined.round))


def begin(state: ClusterState, job: JobState, task: Task, client: Client, attempt: Attempt) -> None:
    """Record a new or resumed attempt, and send it to the client together with the locations of its inputs."""
    number, kind = attempt.number, attempt.kind
    first = not task.attempts
    task.attempts = (attempt,) if first else (*task.attempts, attempt)
    assigned = client.attempts.get(job.number)
    if assigned is None:
        assigned = begin_job(state, job, client)
    assigned[task.number] = attempt
    state.count_attempt(client, job, kind, 1)
    client.args_bytes += len(task.args)
    state.history.outcomes.append(("assign", job.number, task.number, number, client.id, kind))
    if task.inputs:
        send_input_locations(state, job, task, client)
    state.notify(client, assign(state, job, task, number))
    if task.spec.name == GIVEN:
        job.calls.awaited[task.number] = number
        state.touch(job)
    if first:
        dependencies.settle(state, job, task)


def assign(state: ClusterState, job: JobState, task: Task, attempt: int) -> Assign:
    spec = task.spec
    checkpoint = checkpoints.restore(state, job, task) if job.task_data.checkpoints else None
    return Assign(
        job.number, task.number, attempt, spec.name, task.args, task.seed, task.prerequisites, spec.keys,
        spec.timeout_ms, spec.cores, spec.side_effects, spec.memory, checkpoint,
        gpu_labels.wanted(spec.labels) if spec.labels else 0, task.tries, spec.actor,
        state.rules.marks_recomputations and task.state is AGAIN,
        result_cache.key_for_client(state, job, task) if task.identity else b"",
    )  # fmt: skip


def may_wait(state: ClusterState, job: JobState) -> bool:
    """Return whether clients may decline the job's tasks."""
    return job.spec.caller == "detached" and state.rules.keeps_declined_tasks


def job_info(state: ClusterState, job: JobState, client: Client) -> JobInfo:
    spec, session = job.spec, (client.id, client.incarnation)
    hosted = [actor.number for actor in job.actors.values() if (actor.host, actor.incarnation) == session]
    return JobInfo(
        job.number, job.job_id, spec.name, spec.node, spec.program, spec.seed, spec.values_bytes, bool(spec.caller),
        spec.owner, hosted, spec.belongs_to or spec.serves, may_wait(state, job), job.calls.supplied,
        job.calls.homes.get(client.id, []), spec.is_guest and state.rules.confines_guests,
        client.known_jobs.get(job.number) or 0,
    )  # fmt: skip


def send_job_info(state: ClusterState, job: JobState) -> None:
    """Tell the clients that know the job that its JobInfo has changed."""
    for client in (state.clients[name] for name in job.placement.clients if name in state.live_clients):
        if job.number in client.known_jobs:
            state.notify(client, job_info(state, job, client))


def begin_job(state: ClusterState, job: JobState, client: Client) -> dict[int, Attempt]:
    """Send the client a JobInfo if it has not had one, and return the client's table of attempts for the job."""
    if job.number not in client.known_jobs:
        job.placement.machines += state.rules.numbers_machines
        client.known_jobs[job.number] = job.placement.machines or None
        job.placement.clients[client.id] = None
        state.notify(client, job_info(state, job, client))
    return client.attempts.setdefault(job.number, {})


def send_input_locations(state: ClusterState, job: JobState, task: Task, client: Client) -> None:
    """Send the client the locations of the task's inputs, except those it already has for its other attempts."""
    uses = client.uses.get(job.number)
    new: Sequence[int] = task.inputs
    if not uses:
        client.uses[job.number] = dict.fromkeys(new, 1)
    else:
        new = [number for number in task.inputs if number not in uses]
        for number in task.inputs:
            uses[number] = uses.get(number, 0) + 1
    for change in result_locations.locations(state, job, new, client):
        state.notify(client, change)


def find(task: Task, number: int, client: str) -> Attempt | None:
    """Return the task's live attempt with this number on this client, or None if there is none."""
    for attempt in task.attempts:
        if attempt.number == number and attempt.client == client:
            return attempt
    return None


def close(state: ClusterState, job: JobState, task: Task, attempt: Attempt) -> None:
    """Remove the attempt from the records of the task and the client."""
    if attempt.parked is not None:
        job.task_data.parked_count -= not attempt.voted
        attempt.parked = None
    if task.spec.actor:
        state.entry.actors_due[job.number, task.spec.actor] = None
    live = task.attempts
    task.attempts = () if len(live) == 1 and live[0] is attempt else tuple(one for one in live if one is not attempt)
    if job.calls.awaited and job.calls.awaited.pop(task.number, 0) and task.attempts and state.rules.moves_uploads:
        # The caller uploads to one attempt at a time, so it must be asked to serve an attempt that remains.
        job.calls.awaited[task.number] = task.attempts[-1].number
        state.touch(job)
    client = state.clients.get(attempt.client)
    if client is None:
        return
    assigned = client.attempts.get(job.number)
    if assigned is None or assigned.get(task.number) is not attempt:
        return
    del assigned[task.number]
    state.count_attempt(client, job, attempt.kind, -1)
    client.args_bytes -= len(task.args)
    if task.inputs:
        uses = client.uses[job.number]
        for number in task.inputs:
            if uses[number] == 1:
                del uses[number]
            else:
                uses[number] -= 1


def detach(state: ClusterState, job: JobState, task: Task, attempt: Attempt, *, cancel: bool) -> None:
    """End an attempt without a result. If `cancel` is true, tell the client to stop it."""
    close(state, job, task, attempt)
    state.history.outcomes.append(("detach", job.number, task.number, attempt.number))
    client = state.clients.get(attempt.client)
    if cancel and client is not None and client.alive:
        state.notify(client, Cancel(job.number, task.number, attempt.number))
        if task.has_permit and attempt.kind != PARKED:
            permits.cool_down(state, job, task, client.id)
    if task.number in job.task_data.parked:
        state.entry.parked_to_check[job.number, task.number] = None
    if task.needed:
        # Other clients may have been told to fetch the result from this attempt, so send them a new location.
        state.entry.moved_results[job.number, task.number] = None
        dependencies.settle(state, job, task)


def park(state: ClusterState, job: JobState, attempt: Attempt) -> None:
    """Mark a finished attempt whose result cannot be accepted yet as PARKED, so that it frees its slot."""
    state.count_attempt(state.clients[attempt.client], job, attempt.kind, -1)
    attempt.kind = PARKED
