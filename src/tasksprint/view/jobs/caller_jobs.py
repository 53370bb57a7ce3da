"""Jobs that are driven by a caller: a process outside the cluster, such as an Executor, that replaces the scheduler.

A caller differs from a scheduler in two ways. Its decisions do not answer events, so it numbers them itself. And no
standby replays them, so an invalid decision fails only the call that it concerns, not the job.

The end of a call becomes an event, as it does for a scheduler. An attached job never gets another caller, so events are
dropped once the caller acknowledges them. A detached job keeps the event of each call until the call is released,
because a later caller may need it. That does not apply to the steps of actors.
"""

from msgspec.structs import replace

from tasksprint.limits import NAME_CHARS, SUPPLIED_CHARS
from tasksprint.view import guests
from tasksprint.view.actors import steps
from tasksprint.view.jobs import decisions, errands, events, jobs, withdrawals
from tasksprint.view.operations import (
    GIVEN,
    Adopt,
    AnyCall,
    CallerGone,
    Calls,
    DefineActor,
    EndActor,
    Finish,
    JobSpec,
    KillTask,
    Release,
    StartTask,
    Submit,
    Supply,
    Want,
    Withdraw,
    unpack_calls,
)
from tasksprint.view.results import asked_variables, result_cache
from tasksprint.view.script_account import ScriptAccount
from tasksprint.view.state.cluster_state import ClusterState
from tasksprint.view.state.job_state import JobState
from tasksprint.view.state.records import AGAIN, DONE, OPEN, CallerSession, Task
from tasksprint.view.tasks import attempts, declines, dependencies, tasks, vote_tally
from tasksprint.view.vocabulary import CALLER_GONE

# The maximum number of deferred Release actions, with which an Executor gives up results, that are applied per log
# entry.
RELEASED_PER_ENTRY = 1_000


def find(state: ClusterState, job_id: str, spec: JobSpec) -> JobState | None:
    """Return the job that a caller refers to. A detached job is found by name while a job of that name is running.

    Legacy: a detached job without an owner was started under an earlier release, and any user may adopt it.
    """
    if spec.caller == "detached":
        for job in state.jobs.values():
            is_named_so = job.spec.caller == "detached" and job.spec.name == spec.name
            is_theirs = not state.rules.names_have_owners or job.spec.owner in ("", spec.owner)
            if job.state == "running" and is_named_so and is_theirs:
                return job
    return state.jobs.get(state.registry.numbers.get(job_id, 0))


def adopt(state: ClusterState, operation: Adopt) -> None:
    """Attach a caller (such as an Executor) to the job that it drives. Submit the job first if it does not exist."""
    job = find(state, operation.job_id, operation.spec)
    if operation.again:
        # The caller is only reconnecting. If its job is gone or was taken over, it must not create or adopt one.
        return
    if job is None:
        jobs.submit(state, Submit(operation.job_id, operation.spec))
        job = state.jobs[state.registry.numbers[operation.job_id]]
    state.current_job = job.number
    if job.state == "running" and job.spec.caller and job.calls.caller.session != operation.session:
        job.calls.caller, job.calls.account = CallerSession(operation.session, 0), ScriptAccount()
        if attempts.may_wait(state, job):
            declines.make_void(state, job)
        if state.rules.has_companions and job.spec.privileged != operation.spec.privileged:
            # A job is privileged only if the process that currently drives it holds the cluster's secret.
            job.spec = replace(job.spec, privileged=operation.spec.privileged)
        if state.rules.awaits_holders:
            job.spec = replace(job.spec, grace_ms=operation.spec.grace_ms)
        state.note("caller", job.number, operation.session)
        state.touch(job)


def is_next(job: JobState, operation: Calls) -> bool:
    """Return whether the operation is the caller's next batch, or only an acknowledgement (batch number 0)."""
    return operation.number in (0, job.calls.caller.last_batch + 1)


def decide(state: ClusterState, operation: Calls) -> None:
    """Apply a batch of a caller's actions, and its acknowledgement of events."""
    job = state.try_work_on(operation.job)
    if (
        job is None
        or job.state != "running"
        or job.calls.caller.session != operation.session
        or not is_next(job, operation)
    ):
        state.refuse("not the next calls", job)
        return
    if job.calls.recalls:
        withdrawals.forget_expired(state, job)
    if operation.number:
        job.calls.caller = CallerSession(operation.session, operation.number)
        for action in unpack_calls(operation.actions, in_slices=state.rules.defers_work):
            act(state, job, action)
            if job.state != "running":
                return
    acknowledge(job, operation.heard)
    state.touch(job)


def act(state: ClusterState, job: JobState, action: AnyCall) -> None:
    """Apply one of a caller's actions. An invalid StartTask fails that call; other invalid actions change nothing."""
    if isinstance(action, StartTask):
        start(state, job, action)
    elif isinstance(action, KillTask | Release | Want | Withdraw):
        task = job.tasks.get(action.task)
        if task is None:
            state.refuse("no such call", job)
        elif isinstance(action, Withdraw):
            withdrawals.withdraw(state, job, task)
        elif isinstance(action, KillTask):
            if task.state is OPEN:
                tasks.kill(state, job, task)
                events.emit(state, job, "task_killed", task.number, task.spec.name)
            # The task stands for data that an earlier Executor uploaded. Every copy is lost, and the data cannot be
            # recomputed, so fail the task.
            elif task.state is AGAIN and task.spec.name == GIVEN:
                tasks.fail(state, job, task, "lost: the data is gone, and so is the caller that had it")
        elif isinstance(action, Release):
            if state.rules.defers_work and dependencies.is_linking(state, job):
                state.backlog.releasing.setdefault(job.number, []).append(task.number)
            else:
                release(state, job, task)
        elif task.state in (DONE, AGAIN) and not task.released:
            jobs.pin(state, job, task)
    elif isinstance(action, DefineActor):
        steps.define(state, job, action)
    elif isinstance(action, EndActor):
        steps.end(state, job, action)
    elif isinstance(action, Supply):
        supply(state, job, action.text)
    elif isinstance(action, Finish):
        jobs.over(state, job, "done", "")


def supply(state: ClusterState, job: JobState, text: str) -> None:
    if not attempts.may_wait(state, job) or len(text) > SUPPLIED_CHARS:
        state.refuse("invalid supply", job)
        return
    job.calls.supplied = text
    attempts.send_job_info(state, job)
    declines.make_void(state, job)


def release(state: ClusterState, job: JobState, task: Task) -> None:
    """Release a call's result. Unless another task needs the result, delete it and stop recomputing it."""
    task.released, task.pinned, job.task_data.has_released = True, False, True
    if task.spec.actor in job.actors:
        job.actors[task.spec.actor].failed.discard(task.number)
    if task.wanted:
        return
    if task.state is AGAIN:
        tasks.stop(state, job, task)
        tasks.deactivate(state, job, task)
    tasks.drop(state, job, task)


def release_deferred(state: ClusterState) -> None:
    """Apply the Release actions that were deferred while a new task was being linked to its inputs.

    They had to wait because a released task might be one of those inputs.
    """
    for job_number, released in list(state.backlog.releasing.items()):
        job = state.work_on(job_number)
        if dependencies.is_linking(state, job):
            continue
        for task_number in released[:RELEASED_PER_ENTRY]:
            release(state, job, job.tasks[task_number])
        del released[:RELEASED_PER_ENTRY]
        if not released:
            del state.backlog.releasing[job_number]


def start(state: ClusterState, job: JobState, action: StartTask) -> None:
    """Start a call, and fail it at once if it is invalid.

    The seed is derived from the call's number, or from `cause` if that is set, so that a retried call can reuse its
    seed.
    """
    if action.task != job.next_task:
        state.refuse("not the next call", job)
        return
    problem = decisions.validate_task(state, job, action) or _why_barred(state, job, action)
    job.next_task += 1
    if state.rules.compares_variables:
        asked_variables.register(job, action)
    if problem:
        action = StartTask(action.task, action.name[:NAME_CHARS], b"null")
    elif action.cache and state.rules.migrates_cache_entries:
        action = result_cache.with_migrated_key(state, job, action)
    elif action.cache and action.former_cache and state.rules.finds_former_cache_keys:
        action = result_cache.with_former_key(state, job, action)
    tasks.start(state, job, action, ("call", action.task if action.cause == -1 else action.cause))
    if problem:
        tasks.fail(state, job, job.tasks[action.task], f"refused: {problem}")
    elif action.labels:
        errands.end_if_pointless(state, job, job.tasks[action.task])


def _why_barred(state: ClusterState, job: JobState, action: StartTask) -> str:
    """Return an error if the call is for one client, and that takes no guests. Its caller would wait forever."""
    for label in action.labels:
        if label in state.live_clients and guests.is_barred(job, state.clients[label]):
            return f"client {label} has no working sandbox, so it runs no programs of this user"
    return ""


def acknowledge(job: JobState, heard: int) -> None:
    """Record that the caller has received all events up to `heard`, and drop those that are no longer needed."""
    if job.feed.decided < heard <= job.feed.last_event:
        before = job.feed.decided
        events.answered(job, heard)
        if job.has_actors and job.spec.caller == "detached":
            events.drop_answered(job, before, lambda event: is_step(job.tasks.get(event.task)))
    droppable = last_droppable(job)
    if droppable > job.scheduler.saved.event:
        events.saved(job, droppable, b"")


def is_step(task: Task | None) -> bool:
    """Return whether the task is a step of an actor. A released task counts too, since its record may be gone."""
    return task is not None and (task.spec.actor > 0 or task.released)


def last_droppable(job: JobState) -> int:
    """Return the number of the last event that can be dropped, because no Executor will request it again."""
    if job.spec.caller == "attached":
        return job.feed.decided
    last = job.scheduler.saved.event
    for event in job.feed.events:
        task = job.tasks.get(event.task)
        if event.seq > job.feed.decided or (task is not None and not task.released):
            break
        last = event.seq
    return last


def assigned(state: ClusterState, job: JobState) -> list[int]:
    """Return the numbers of the unfinished calls that are running or queued on a client."""
    clients = (state.clients[client_id] for client_id in job.placement.clients if client_id in state.clients)
    return sorted({task for client in clients for task in client.attempts.get(job.number, ()) if task in job.open})


def clients_of(state: ClusterState, job: JobState) -> dict[str, list[str]]:
    clients = (state.clients[name] for name in job.placement.clients if name in state.live_clients)
    able = (each for each in clients if each.draining is None and not vote_tally.is_distrusted(each))
    return {each.id: list(each.labels) for each in able}


def caller_gone(state: ClusterState, operation: CallerGone) -> None:
    """Cancel a job whose caller (such as an Executor) has gone, unless another caller has taken the job over."""
    job = state.try_work_on(operation.job)
    if job is not None and job.state == "running" and job.calls.caller.session == operation.session:
        jobs.over(state, job, "cancelled", CALLER_GONE)
