"""Tasks on clients that a batch system ends at a time limit.

A client names its remaining time when it registers, and the autoscaler does when it drains the client. A client that
leaves at about that time has *expired*, and lists the runs that it interrupts.

A task that takes longer than an allocation would restart in each new one for ever. So it fails once TIME_LIMIT_CHANCES
allocations have each given it much of their time, unless it saved a checkpoint meanwhile. Nothing else counts: not a
preemption or a restart of the client, and not a run that began late in an allocation.

Placement prefers a client that lasts as long as the task's timeout. For a task that was interrupted, it prefers the
client that lasts longest. A task never waits for such a client.
"""

from __future__ import annotations

from collections.abc import Collection
from itertools import chain, islice

from tasksprint.limits import TIME_LIMIT_CHANCES
from tasksprint.names import INTERNAL_TASKS
from tasksprint.view.placement.capacity import is_in_pool, load
from tasksprint.view.results.checkpoint_ids import attempt_of
from tasksprint.view.rules import UNLIMITED
from tasksprint.view.state.cluster_state import ClusterState
from tasksprint.view.state.records import READY, Client, ClientPool, CutOff, JobState, Task

# A client that leaves this early has expired, because batch systems warn in advance. Short allocations get less.
EARLY_MIN_MS, EARLY_MAX_MS = 5_000, 150_000
CANDIDATES = 16  # This many of the newest and of the oldest clients are considered for a task that needs time.
REMEDY = "request a longer time limit, or let it save checkpoints"


def set_limit(state: ClusterState, client: Client, left_ms: int) -> None:
    if left_ms and state.rules.knows_time_limits:
        client.ends_ms = state.time_ms + left_ms


def has_expired(state: ClusterState, client: Client) -> bool:
    """Return whether a client that leaves now does so because of its time limit."""
    life_ms = client.ends_ms - client.joined_ms
    # Cluster time stands still while there is no leader, so it falls somewhat behind the batch system's clock.
    early_ms = min(max(life_ms // 2, EARLY_MIN_MS), EARLY_MAX_MS) + life_ms // 20
    return bool(client.ends_ms) and state.time_ms >= client.ends_ms - early_ms


def interrupt(state: ClusterState, job: JobState, task: Task, client: Client, ran_ms: int) -> str:
    """Record that the client has expired while it ran the task. Return the error if the task must fail, or ""."""
    attempt = client.attempts.get(job.number, {}).get(task.number)
    if attempt is None or not task.active or task.spec.name in INTERNAL_TASKS:
        return ""
    checkpoint = job.checkpoints.get(task.number)
    if checkpoint is not None and attempt_of(checkpoint.name)[0] == attempt.number:
        job.cut_off.pop(task.number, None)
        return ""
    before = job.cut_off.get(task.number, CutOff(0, 0))
    # Of two allocations that alternate, the one to which the task moves has half of its time left.
    had_chance = 5 * ran_ms >= 2 * (state.time_ms - client.joined_ms)
    record = job.cut_off[task.number] = CutOff(max(before.longest_ms, ran_ms), before.chances + had_chance)
    if record.chances < TIME_LIMIT_CHANCES or len(task.attempts) > 1:
        return ""
    return (
        f"time_limit: {record.chances} allocations reached their time limit while it ran, for up to "
        f"{record.longest_ms // 1_000} s: {REMEDY}"
    )


def preferred(
    state: ClusterState, job: JobState, task: Task, chosen: Client, pool: ClientPool, avoided: Collection[str] = ()
) -> Client:
    """Return a client of the pool that gives the task more time than `chosen` and starts it as soon, or `chosen`."""
    needed_ms = UNLIMITED if task.number in job.cut_off else state.time_ms + task.spec.timeout_ms
    if not (task.spec.timeout_ms or task.number in job.cut_off) or _end_ms(chosen) >= needed_ms:
        return chosen
    names = chain(islice(reversed(state.live_clients), CANDIDATES), islice(state.live_clients, CANDIDATES))
    others = [
        client
        for client in (state.clients[name] for name in names if name not in avoided)
        if is_in_pool(state, client, pool) and (client.ready < client.slots or chosen.ready >= chosen.slots)
    ]
    if task.number in job.cut_off:
        return max([chosen, *others], key=_end_ms)
    lasting = [client for client in others if _end_ms(client) >= needed_ms]
    return min(lasting, key=lambda client: (load(client, READY), client.id), default=chosen)


def _end_ms(client: Client) -> int:
    return client.ends_ms or UNLIMITED


def restart_text(job: JobState, number: int) -> str:
    """Return a phrase about the task's interruptions by time limits, or "" if there were none."""
    record = job.cut_off.get(number)
    if record is None:
        return ""
    left = max(TIME_LIMIT_CHANCES - record.chances, 1)
    return (
        f"was restarted after up to {record.longest_ms // 1_000} s, because its allocation reached its time "
        f"limit. It fails if {left} more {'are' if left > 1 else 'is'} too short for it: {REMEDY}"
    )
