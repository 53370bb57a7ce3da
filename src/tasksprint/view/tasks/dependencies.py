"""Tracks the dependencies between tasks.

An active task needs its inputs, which are the tasks named in its prerequisites. The result of an input is HERE (a live
client holds it), COMING (a live attempt is computing it) or NOBODY (neither). Each task counts its `missing` inputs
(not HERE) and its `unsupplied` inputs (NOBODY), so its inputs need not be scanned to see whether it can run:

    no input is missing                   the task can run
    every missing input is COMING         the task can be assigned ahead, and waits on the client
    some input is NOBODY                  the task cannot be assigned

Only this module writes these counts. Other modules call it in three cases:

- `need`: a task has become active.
- `need_no_more`: a task is no longer active.
- `settle`: a task's attempts, or the holders of its result, have changed.

Complications:

- In a shuffle, a thousand tasks have the same thousand inputs. The first task keeps the counts for the whole group
  (`Task.sharers`), and is the only consumer that the inputs list. So updating the counts takes one step per group.
- A task may have a hundred thousand inputs. Each log entry links it to a batch of them, and the rest count as NOBODY
  until then. They are later unlinked in batches too, the last ones first.
- A million tasks may need one result. Each log entry propagates a change to a batch of them, lowest number first. The
  counts of the others still reflect the earlier status (`supply_seen_by`).
"""

from bisect import bisect_right, insort
from collections.abc import Iterator, Sequence
from operator import lt

from tasksprint.limits import NAME_CHARS, PREREQUISITES_MAX, SAVING_INPUTS
from tasksprint.view.operations import cut_prerequisites, unpack_prerequisites
from tasksprint.view.placement import backoff, permits
from tasksprint.view.placement.task_queues import attempt_kind, enqueue, place_again, withdraw
from tasksprint.view.results import result_locations
from tasksprint.view.rules import UNLIMITED
from tasksprint.view.state.cluster_state import ClusterState
from tasksprint.view.state.job_state import JobState
from tasksprint.view.state.records import AGAIN, ASIDE, OPEN, READY, WAITING, Attempt, Client, Sharers, Supply, Task
from tasksprint.view.tasks import tombstones

NOBODY, COMING, HERE = Supply
# Tasks with at least this many inputs share their counts of missing inputs if they have the same inputs. A task with
# fewer inputs keeps its own counts.
SHARED_INPUTS = 64
# The maximum number of tasks that share one set of input counts. It is limited because all of them are updated within
# one log entry.
SHARERS_MAX = 1_000
# The maximum number of a task's inputs that are added to the dependency graph per log entry. Adding that many takes
# about 25 ms.
LINKED_PER_ENTRY = 4_000
# When a result becomes available or is lost, at most this many of the tasks that need it are updated per log entry,
# which takes about 20 ms.
TOLD_PER_ENTRY = 2_000


def validate_prerequisites(job: JobState, task: int, prerequisites: Sequence[tuple[int, str]], before: int = 0) -> str:
    """Return why a new task's prerequisites are invalid, or "" if they are valid.

    A long list is validated in batches. `before` is the number of prerequisites in the earlier batches.
    """
    if before + len(prerequisites) > PREREQUISITES_MAX:
        return f"more than {PREREQUISITES_MAX} prerequisites"
    first = job.next_task - job.counts.started  # Tasks are numbered without gaps.
    for number, _ in prerequisites:
        if not first <= number < task:
            return f"prerequisite {number} was not started before it"
    if job.task_data.has_released:  # Read the task records only if necessary, since there may be a hundred thousand.
        for number, _ in prerequisites:
            if job.tasks[number].released:
                return f"prerequisite {number} was released"
    if any(len(key) > NAME_CHARS for key in {key for _, key in prerequisites}):
        return f"a key of a prerequisite has more than {NAME_CHARS} characters"
    return ""


def read_later(state: ClusterState, job: JobState, task: Task) -> None:
    """Defer decoding a new task's prerequisites to later log entries.

    Until then, the task counts one input as unavailable, which keeps it from being placed.
    """
    task.sharers = Sharers([], active=1, unread=[task.prerequisites])
    task.missing = task.unsupplied = 1
    state.backlog.linking[job.number, task.number] = None


def read_more(state: ClusterState, job: JobState, task: Task, sharers: Sharers) -> str:
    """Decode and validate the next batch of the task's prerequisites. Return an error message, or "" on success."""
    if not sharers.read and len(sharers.unread) == 1:
        sharers.unread = cut_prerequisites(task.prerequisites)
        if len(sharers.unread) > 1:
            return ""  # Splitting the list was enough work for this log entry.
    some = unpack_prerequisites(sharers.unread[0])
    problem = validate_prerequisites(job, task.number, some, len(sharers.read))
    if problem:
        return problem
    sharers.read += [number for number, _ in some]
    tombstones.keep(state, job, task, list(dict(some)))
    del sharers.unread[0]
    if not sharers.unread:
        read = sharers.read
        # Ascending numbers have no duplicates. This common case avoids building a large dict, which is much slower.
        is_ascending = all(map(lt, read, read[1:]))
        task.inputs = tuple(read if is_ascending else dict.fromkeys(read))
        read_no_more(state, job, task)
    return ""


def read_no_more(state: ClusterState, job: JobState, task: Task) -> None:
    task.sharers = None
    task.missing = task.unsupplied = 0
    del state.backlog.linking[job.number, task.number]


def has_many_inputs(task: Task) -> bool:
    """A step that saves an actor never has, whatever SHARED_INPUTS is, because it loses its inputs later."""
    return len(task.inputs) >= SHARED_INPUTS and not (task.spec.actor and len(task.inputs) <= SAVING_INPUTS)


def begin(state: ClusterState, job: JobState, task: Task) -> None:
    """Set up shared input counts for a new task that has many inputs.

    If the previous task has the same inputs, the new task joins its group. Otherwise it starts a new group.
    """
    if not has_many_inputs(task):
        return
    before = job.tasks.get(task.number - 1)
    first = job.counting(before) if before is not None else None
    most = state.rules.per_entry(SHARERS_MAX)
    if (
        first is not None
        and first.sharers is not None
        and len(first.sharers.others) < most
        and first.inputs == task.inputs
    ):
        task.like, task.inputs = first.number, first.inputs
        first.sharers.others.append(task.number)
    else:
        task.sharers = Sharers([])
        task.missing = task.unsupplied = len(task.inputs)


def need(state: ClusterState, job: JobState, task: Task) -> list[Task]:
    """Link a newly active task to its inputs. Return the inputs that have ended and have no available result."""
    first = job.counting(task)
    if first.sharers is None:
        task.missing = task.unsupplied = len(task.inputs)
        return link(state, job, task, task.inputs)
    first.sharers.active += 1
    return link_more(state, job, first, first.sharers) if first.sharers.active == 1 else []


def need_no_more(state: ClusterState, job: JobState, task: Task) -> list[Task]:
    """Unlink a task that is no longer active from its inputs. Return the inputs that are no longer needed."""
    first = job.counting(task)
    if first.sharers is None:
        return unlink(state, job, task.inputs)
    if first.sharers.unread:
        read_no_more(state, job, task)
        return []
    first.sharers.active -= 1
    return [] if first.sharers.active else unlink_more(state, job, first, first.sharers)


def link(state: ClusterState, job: JobState, task: Task, inputs: Sequence[int]) -> list[Task]:
    """Add the task as a consumer of `inputs`. Return those that have ended and have no available result."""
    absent = []
    missing = unsupplied = 0
    for number in inputs:
        supplier = job.tasks[number]
        add_consumer(supplier, task.number)
        supplier.needed += 1
        # `supply` (the result's availability) is not updated while no task needs the result, so recompute it now.
        if supplier.needed == 1:
            supplier.supply = result_locations.availability(state, job, supplier)
            state.backlog.notifying.pop((job.number, number), None)
            if supplier.supply is HERE:
                result_locations.protect(state, job, supplier)
        known = supply_seen_by(state, job, supplier, task.number)
        missing += known is HERE
        unsupplied += known is not NOBODY
        if supplier.supply is NOBODY and supplier.state is not OPEN and supplier.state is not AGAIN:
            absent.append(supplier)
    task.missing -= missing
    task.unsupplied -= unsupplied
    return absent


def unlink(state: ClusterState, job: JobState, inputs: Sequence[int]) -> list[Task]:
    """Remove one consumer from each of `inputs`. Return those that are no longer needed."""
    spare = []
    for number in inputs:
        supplier = job.tasks[number]
        supplier.needed -= 1
        if not supplier.wanted:
            result_locations.unprotect(state, job, supplier)
            spare.append(supplier)
    return spare


# --- very many inputs ----------------------------------------------------------------------------------


def link_more(state: ClusterState, job: JobState, first: Task, sharers: Sharers) -> list[Task]:
    """Register the task `first`, and the tasks that share its inputs, as consumers of the next batch of those inputs.

    Return the inputs in the batch that have ended and have no available result.
    """
    # An input that is not linked to its consumer yet looks unused, but it cannot be released in the meantime: a
    # scheduler's decisions wait until linking ends (`Machine.is_linking`), and an Executor's Release actions are
    # deferred.
    most = UNLIMITED if job.spec.caller and not state.rules.defers_work else linked_at_once(state)
    some = first.inputs[sharers.linked : sharers.linked + most]
    sharers.linked += len(some)
    update_backlog(state, job, first, sharers)
    return link(state, job, first, some)


def linked_at_once(state: ClusterState) -> int:
    """Return the number of inputs to link or unlink in one batch.

    This is a quarter of LINKED_PER_ENTRY, because the same log entry may also start or end the task, which is costly
    too.
    """
    return -(-LINKED_PER_ENTRY // 4) if state.rules.defers_work else LINKED_PER_ENTRY


def unlink_more(state: ClusterState, job: JobState, first: Task, sharers: Sharers) -> list[Task]:
    """Unregister the task `first`, and the tasks that share its inputs, from the last batch of those inputs.

    Return the inputs that are no longer needed.
    """
    start = max(sharers.linked - linked_at_once(state), 0)
    some = first.inputs[start : sharers.linked]
    for number in some:
        supplier = job.tasks[number]
        known = supply_seen_by(state, job, supplier, first.number)
        first.missing += known is HERE
        first.unsupplied += known is not NOBODY
        assert supplier.consumers is not None
        supplier.consumers.remove(first.number)
    sharers.linked = start
    update_backlog(state, job, first, sharers)
    return unlink(state, job, some)


def is_linking(state: ClusterState, job: JobState) -> bool:
    """Return whether the job has an active task that is not yet linked to all of its inputs."""
    tasks_of = (job.tasks[task_number] for number, task_number in state.backlog.linking if number == job.number)
    return any(task.sharers is not None and task.sharers.active for task in tasks_of)


def update_backlog(state: ClusterState, job: JobState, first: Task, sharers: Sharers) -> None:
    """List the task `first` in `Backlog.linking` if it has inputs left to link or unlink, and otherwise remove it."""
    if sharers.linked == (len(first.inputs) if sharers.active else 0):
        state.backlog.linking.pop((job.number, first.number), None)
    else:
        state.backlog.linking[job.number, first.number] = None


# --- propagating changes to consumers ---------------------------------------------------------------


def settle(state: ClusterState, job: JobState, task: Task) -> None:
    """Update the availability of the task's result, and propagate any change to its consumers."""
    if not task.needed:
        return
    before, now = task.supply, result_locations.availability(state, job, task)
    if now is not before:
        task.supply = now
        notifying = state.backlog.notifying
        notify_consumers(
            state,
            job,
            task,
            [(0, before), *notifying.get((job.number, task.number), ())] if notifying else [(0, before)],
        )


def supply_seen_by(state: ClusterState, job: JobState, supplier: Task, consumer: int) -> Supply:
    """Return the availability of `supplier`'s result as the task `consumer` last saw it.

    This can be out of date, because a change is propagated to the consumers in batches.
    """
    found = supplier.supply
    if state.backlog.notifying:
        for reached, before in state.backlog.notifying.get((job.number, supplier.number), ()):
            if consumer > reached:
                found = before
    return found


def continue_notifying(state: ClusterState) -> None:
    """Propagate a pending change in a result's availability to the next batch of its consumers."""
    (job_number, task_number), steps = next(iter(state.backlog.notifying.items()))
    job = state.work_on(job_number)
    notify_consumers(state, job, job.tasks[task_number], steps)


def notified_at_once(state: ClusterState) -> int:
    # Return half of TOLD_PER_ENTRY, because updating a dependent task may also require removing it from a placement
    # queue.
    return state.rules.per_entry(-(-TOLD_PER_ENTRY // 2))


def notify_consumers(state: ClusterState, job: JobState, task: Task, steps: list[tuple[int, Supply]]) -> None:
    """Propagate the availability of the task's result to a batch of its consumers, and defer the rest.

    `steps` is an ascending list of (task number, availability). Consumers up to the first number are up to date. Those
    above each number, up to the next, still reflect the availability that is paired with it.
    """
    now, left = task.supply, notified_at_once(state)
    numbers = task.consumers if task.needed and task.consumers else []
    for place in range(bisect_right(numbers, steps[0][0]), len(numbers)):
        if left <= 0:
            state.backlog.notifying[job.number, task.number] = steps
            # Send the new location to the clients at once, without waiting for the remaining batches.
            state.entry.moved_results[job.number, task.number] = None
            return
        number = numbers[place]
        while len(steps) > 1 and number > steps[1][0]:
            del steps[0]
        before = steps[0][1]
        steps[0] = number, before
        left -= 1
        first = job.tasks[number]
        if now is not before and counts(first):
            left -= move(state, job, task, first, before)
    if state.backlog.notifying:
        state.backlog.notifying.pop((job.number, task.number), None)


def move(state: ClusterState, job: JobState, task: Task, first: Task, before: Supply) -> int:
    """Update the input counts of task `first`, because the availability of its input `task` has changed.

    Return the number of tasks that were visited, which includes those that share the counts of `first`.
    """
    now = task.supply
    missing = (before is HERE) - (now is HERE)
    unsupplied = (now is NOBODY) - (before is NOBODY)
    # The tasks that read this result must leave their placement queue if it is the first of their inputs to become
    # missing (not stored anywhere) or unsupplied (not being computed either).
    leaves = (missing > 0 and not first.missing) or (unsupplied > 0 and not first.unsupplied)
    withdrawn = sharing(job, first) if leaves and state.rules.shares_fairly else ()
    for consumer in withdrawn:
        withdraw(state, job, consumer, attempt_kind(consumer, first))
        if consumer.spec.limit:
            give_up_permit(state, job, consumer)
    first.missing += missing
    first.unsupplied += unsupplied
    # Tell the consumers' clients where the result now is. That is needless if the result has just been computed (COMING
    # to HERE), since it is then on the client that they already expect.
    if (before is not COMING or now is not HERE) and (first.attempts or first.sharers is not None):
        state.entry.moved_results[job.number, task.number] = None
    if missing < 0 and not first.missing:
        consumers = sharing(job, first)
        for consumer in consumers:
            all_here(state, job, consumer)
        return len(consumers)
    # Queue the consumers if each of their inputs exists or is being computed. `missing > 0` is the case of an input
    # that was lost and is already being recomputed.
    if (unsupplied < 0 or missing > 0) and not first.unsupplied:
        return supplied(state, job, first)
    return len(withdrawn)


def give_up_permit(state: ClusterState, job: JobState, task: Task) -> None:
    """Free the permit of a task that has lost an input, because recomputing that input may need the permit.

    An attempt that has started already has its inputs, so its client ignores the request to give it back.
    """
    for attempt in task.attempts:
        backoff.ask_one_back(state, state.clients[attempt.client], job, task.number, attempt)
    if not task.attempts:
        permits.release(state, job, task)


def supplied(state: ClusterState, job: JobState, first: Task) -> int:
    """Queue the active tasks that share the inputs of `first`, now that each input exists or is being computed.

    Return the number of those tasks.
    """
    consumers = sharing(job, first)
    for consumer in consumers:
        if not consumer.attempts:
            enqueue(state, job, consumer)
    return len(consumers)


def set_running_kind(state: ClusterState, job: JobState, task: Task, attempt: Attempt) -> None:
    """Count an attempt whose inputs exist, as one that takes a slot or as one that does not."""
    client = state.clients[attempt.client]
    state.count_attempt(client, job, attempt.kind, -1)
    attempt.kind = READY if task.spec.cores and not attempt.waits else ASIDE
    state.count_attempt(client, job, attempt.kind, 1)


def all_here(state: ClusterState, job: JobState, task: Task) -> None:
    """Make the task's WAITING attempts ready, or queue it as ready, because its last missing input has arrived."""
    for attempt in task.attempts:
        if attempt.kind == WAITING:
            set_running_kind(state, job, task, attempt)
    withdraw(state, job, task, WAITING)
    place_again(state, job, task)


# --- finding consumers ------------------------------------------------------------------------------


def counts(task: Task) -> bool:
    """Return whether the task's counts of missing inputs are in use: the task is active, or other tasks share them."""
    return task.sharers is not None or task.active


def sharing(job: JobState, first: Task) -> list[Task]:
    """Return the active tasks that use the input counts of `first`, including itself, lowest number first."""
    others = first.sharers.others if first.sharers is not None else ()
    return [one for one in (first, *(job.tasks[number] for number in others)) if one.active]


def consumers(job: JobState, task: Task, after: int = 0) -> Iterator[tuple[int, list[Task]]]:
    """Yield each task that needs this task's result, as (its number, the active tasks that share its inputs).

    The numbers ascend, and those up to `after` are skipped.
    """
    numbers = task.consumers if task.needed and task.consumers else []
    for number in numbers[bisect_right(numbers, after) :]:
        first = job.tasks[number]
        if counts(first):
            yield number, sharing(job, first)


def add_consumer(task: Task, number: int) -> None:
    numbers = task.consumers
    if not numbers:
        task.consumers = [number]
    elif numbers[-1] < number:
        numbers.append(number)
    elif number not in numbers:
        insort(numbers, number)


def send_moved_results(state: ClusterState) -> None:
    """Send the new locations of the results in `moved_results` to the clients whose attempts use them."""
    # Maps each job to (client, the job's results that the client's attempts read), for each client that reads any.
    users: dict[int, list[tuple[Client, dict[int, int]]]] = {}
    for job_number, task_number in state.entry.moved_results:
        job = state.try_work_on(job_number)
        task = job.tasks.get(task_number) if job is not None else None
        if job is None or task is None:
            continue
        if job_number not in users:
            known = (state.clients.get(client) for client in job.placement.clients)
            users[job_number] = [(client, uses) for client in known if client and (uses := client.uses.get(job_number))]
        for client, uses in users[job_number]:
            if task_number in uses:
                state.notify(client, result_locations.location(state, job, task, client))
    state.entry.moved_results.clear()
