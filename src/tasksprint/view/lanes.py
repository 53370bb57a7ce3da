"""Where tasks wait for a place: one lane for each job and kind of room, lowest task first.

A lane is a heap of task numbers whose entries may be out of date: an entry counts only if the task's record still
says the same (`waits_here`), so nothing is ever removed from the middle.
"""

from __future__ import annotations

from heapq import heappop, heappush

from tasksprint.limits import EVENTS_BYTES, EVENTS_UNANSWERED
from tasksprint.view import ballots
from tasksprint.view.numbers import Numbers
from tasksprint.view.records import AGAIN, ASIDE, OPEN, READY, WAITING, JobState, Lane, Need, Task
from tasksprint.view.world import World

ANY: Need = (1, (), 0)
BESIDE: Need = (0, (), 0)  # the slots
FEW = 2_000  # tasks


def need_of(task: Task) -> Need:
    spec = task.spec
    if spec.labels or spec.cores > 1 or spec.memory:
        return spec.cores, tuple(sorted(set(spec.labels))), spec.memory
    return ANY if spec.cores else BESIDE


def held_back(job: JobState) -> bool:
    """Whether the scheduler is so far behind that no further task of the job is placed: our back-pressure.

    A caller may be away while its calls go on, so only what their results take counts.
    """
    events = 0 if job.spec.caller else job.last_event - job.decided + len(job.withheld)
    return events >= EVENTS_UNANSWERED or job.unanswered_bytes + job.withheld_bytes >= EVENTS_BYTES


def room_of(task: Task, counting: Task) -> int | None:
    """The kind of room that the task takes at a client now; None while it may not be assigned.

    `counting`: see JobState.counting.
    """
    if not counting.missing:
        return READY if task.spec.cores else ASIDE
    return None if counting.unsupplied or task.spec.side_effects else WAITING


def hurry(world: World, job: JobState, task: Task) -> None:
    """Place the task as soon as possible, whatever the windows say."""
    world.urgent[job.number, task.number] = None
    world.urgent_due = True


def place_again(world: World, job: JobState, task: Task) -> None:
    """Whatever attempts the task lacks are wanted."""
    if not task.active:
        return
    if not task.attempts:
        enqueue(world, job, task)
    elif len(task.attempts) < ballots.wanted(world, task) and (task.state is OPEN or task.spec.quorum > 1):
        hurry(world, job, task)


def enqueue(world: World, job: JobState, task: Task) -> None:
    """Put an active task without a live attempt where it belongs, if it may be placed now."""
    is_rerun = task.state is AGAIN
    if task.shunned or (is_rerun and not world.rules.reruns_wait):
        hurry(world, job, task)
        return
    kind = room_of(task, job.counting(task))
    if kind is None:
        return
    if is_rerun:
        world.reruns.setdefault((job.number, need_of(task)), Numbers()).add(task.number)
        return
    key = (kind, job.number, need_of(task))
    lane = world.lanes.get(key)
    if lane is None:
        lane = world.lanes[key] = []
    heappush(lane, task.number)


def drop_lanes(world: World, job: JobState) -> None:
    for key in [key for key in world.lanes if key[1] == job.number]:
        lane = world.lanes.pop(key)
        if len(lane) > FEW:
            world.rubbish.append(lane)


def renew_lanes(world: World, job: JobState) -> None:
    """Many tasks were killed.  Where few are left, it is quicker to enter these anew than to pass over the others."""
    if len(job.open) > FEW:
        return
    drop_lanes(world, job)
    for number in job.open:
        task = job.tasks[number]
        if not task.attempts and not task.shunned:
            enqueue(world, job, task)


def waits_here(job: JobState, task: Task, kind: int) -> bool:
    """Whether the lane's entry still counts."""
    if task.attempts or task.state is not OPEN or task.shunned:
        return False
    counting = job.counting(task)
    if kind == WAITING:
        return counting.missing > 0 and counting.unsupplied == 0
    return counting.missing == 0


def first_of(world: World, key: Lane) -> Task | None:
    """The lane's next task, or None when there is none (the lane is dropped) or the job may get no more."""
    kind, number, _ = key
    lane = world.lanes[key]
    job = world.jobs[number]
    is_stale = False  # then many more may be: no task is unpacked to find that it has ended
    while lane:
        task = None if is_stale and lane[0] not in job.open else job.tasks.get(lane[0])
        if task is not None and waits_here(job, task, kind):
            if job.stopping or (held_back(job) and not (job.ordered and task.number == job.next_end)):
                return None
            return task
        heappop(lane)
        is_stale = True
    del world.lanes[key]
    return None


def tasks_wait(world: World, kind: int) -> bool:
    """Whether any task waits for this kind of room."""
    return any(key[0] == kind and first_of(world, key) is not None for key in list(world.lanes))
