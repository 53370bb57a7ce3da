"""The behaviour of `apply` under earlier versions of the rules. Only old logs and clusters in mid-upgrade use it.

This behaviour must never change. This module holds the algorithms that were replaced. Where an old version merely
lacked a step, the main code takes that step only under a rule such as `rules.since_6`. (Release 0.1 had no versions
of the rules; the package `release_0_1` reads its logs.)

Version 1 is in force for the first entries of every log. Compared with version 5:

- An entry defers no work to later entries, however much it causes (`Rules.per_entry`).
- Placement visits every task queue in turn, without fair shares between users (`fill_each_queue`). Lost results are
  recomputed as urgent tasks, slow tasks get no speculative attempts, and a client is not paused for tasks that fail
  only there.
- Released tasks are not retired, outputs and ids of ended jobs are not kept, and names of detached jobs are global.
- A new checkpoint aborts the copying of the previous one, a task waits only for the holders of its last checkpoint, and
  a copy may go to a draining client.
- Schedulers get no events before they are logged, and a decision that repeats applied answers fails its job.

Version 5 is that of release 0.2. Compared with version 6:

- A machine fault counts as a try unless there is an unpaused client that has not failed the task (`client_failed`).
- Cache entries have no owner, and a node cannot mark a result as uncacheable or as computed on an unfit machine.
- A task's identity in the result cache does not cover its quorum.
- Tasks that are queued behind long ones are not moved. Jobs have no companions, calls cannot be withdrawn, there are
  no actors, and the log does not hold what schedulers print.
- Heartbeats and client timeouts do not grow with the number of clients.
- The first copy of its retained outputs ends a job, and outdated checks of retained outputs count towards the limit of
  a tick. A forgotten client's copies stay on record until their next check.
- If one of two attempts of an upload ends, the caller is not asked to upload to the other.
- The `limit` of a task is ignored. Leaders and callers therefore do not log such a task.

Version 6 is that of release 0.3. Compared with version 7:

- A client on which a task met a machine fault stays ruled out for that task, even after a restart.
- A fault of the disk counts as a try of a task with side effects.
- An actor whose saved state is unavailable fails after RETURN_MS even if no client could host it.
- A call that a client has had cannot be withdrawn, and a cached call is not looked up under its key of release 0.2.
"""

from __future__ import annotations

from bisect import bisect_right

from msgspec.structs import replace

from tasksprint.view.operations import Done, Failed, JobSpec
from tasksprint.view.placement import backoff, placement
from tasksprint.view.placement.task_queues import first_of
from tasksprint.view.rules import Rules
from tasksprint.view.state.cluster_state import ClusterState
from tasksprint.view.state.records import Attempt, Client, JobState, QueueKey, Task
from tasksprint.view.tasks import tasks, tombstones


def convert(state: ClusterState, before: Rules) -> None:
    """Convert the state after the rules have changed from `before` to a newer version."""
    if not before.since_5 and state.rules.since_5:
        tombstones.begin(state)
    if state.rules.since_5:
        # Under the new rules, an urgent task is no longer placed from its queue, so place the urgent tasks again.
        state.urgent_due = True


# --- version 1 --------------------------------------------------------------------------------------


def fill_each_queue(state: ClusterState, kind: int) -> bool:
    """Take one task from each queue in turn. This is version 1 of `placement.fill`."""
    queues = sorted(key for key in state.queues if key.kind == kind)
    after = bisect_right(queues, state.served[kind])
    queues, placed = queues[after:] + queues[:after], False
    while queues := [key for key in queues if place_first(state, key)]:
        placed = True
    return placed


def place_first(state: ClusterState, key: QueueKey) -> bool:
    """Place the queue's first task, and return whether it left the queue.

    A task that must wait for its checkpoint leaves the queue even if no client has capacity.
    """
    job = state.work_on(key.job)
    task = first_of(state, key) if state.placement_budget > 0 else None
    if task is None:
        return False
    placed = placement.await_checkpoint(state, key, task) or placement.place_task(state, key, task)
    job.served.clear()  # Version 1 did not track a round-robin position per job.
    return placed


# --- version 5 --------------------------------------------------------------------------------------


def spec_of_version_5(spec: JobSpec) -> JobSpec:
    """Return the spec without the fields that release 0.2 ignores, since its snapshots do not contain them."""
    return replace(spec, grace_ms=0, privileged=False, serves="")


def done_of_version_5(report: Done) -> Done:
    """Return the report without the fields that release 0.2 ignores.

    A report that waits for its inputs to be recorded is stored in the replicated state, which must be the same on
    coordinators of both releases.
    """
    return replace(report, unfit="", cacheable=True)


def client_failed(
    state: ClusterState, job: JobState, task: Task, attempt: Attempt, client: Client, report: Failed
) -> bool:
    """Apply version 5 of `tasks.fail_over`, in which a second failure on the same client uses up a retry."""
    if report.kind not in backoff.BLOCKING:
        return False
    backoff.begin(state, job, client, report.kind, report.error)
    is_first = client.id not in task.shunned
    can_move = len(task.attempts) > 1 or (is_first and placement.may_go_elsewhere(state, job, task))
    if (report.kind == "disk" and task.spec.side_effects) or not (can_move or backoff.may_return(state, job)):
        return False
    tasks.move_away(state, job, task, attempt, client)
    return True
