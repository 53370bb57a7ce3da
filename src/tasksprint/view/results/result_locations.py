"""Tracks which clients hold, or are computing, the result of a task.

`Task.holders` is only a hint, and may name clients that have died. The authority is each client's own `holds` table. So
when a client with a million results dies, only the tasks whose results are needed have to be visited.
"""

from collections.abc import Sequence

from tasksprint.view.client_changes import AnyChange, Supplier, Suppliers
from tasksprint.view.state.bitsets import HeldResults, TaskSet
from tasksprint.view.state.cluster_state import ClusterState
from tasksprint.view.state.job_state import JobState
from tasksprint.view.state.records import DONE, Client, Supply, Task

# If a client needs the locations of at least this many inputs, they are sent grouped by holder (`Suppliers`) instead of
# one by one.
MANY = 64
# The maximum number of 64-bit bitset words in one `Suppliers` message, which is enough for 262,144 results.
HELD_WORDS = 4_096


def holders(state: ClusterState, job: JobState, task: Task) -> list[str]:
    """Return the ids of the live clients that hold the task's recorded result."""
    if task.state is not DONE:
        return []
    number, clients = job.number, state.clients
    found = []
    for client_id in task.holders:
        client = clients.get(client_id)
        if client is not None and client.alive:
            held = client.holds.get(number)
            if held is not None and task.number in held:
                found.append(client_id)
    return found


def available(state: ClusterState, job: JobState, task: Task) -> bool:
    return task.state is DONE and bool(holders(state, job, task))


def availability(state: ClusterState, job: JobState, task: Task) -> Supply:
    """Return whether the task's result is stored on a live client, is being computed, or neither."""
    if task.state is DONE and holders(state, job, task):
        return Supply.HERE
    return Supply.COMING if task.attempts else Supply.NOBODY


def writable_holds(state: ClusterState, job: JobState, client: Client) -> HeldResults | None:
    """Return the set of the job's results that the client holds, ready to be modified.

    If a snapshot in progress has yet to write that set, the snapshot is given a copy first.
    """
    held = client.holds.get(job.number)
    if state.sessions.unsaved and held is not None and state.sessions.unsaved.get((client.id, job.number)) is held:
        state.sessions.unsaved[client.id, job.number] = HeldResults(held.words.copy(), held.later.copy())
    return held


def hold(state: ClusterState, job: JobState, task: Task, client: Client, attempt: int) -> None:
    """Record that the client holds the task's result."""
    held = writable_holds(state, job, client)
    if held is None:
        held = client.holds[job.number] = HeldResults()
    held.hold(task.number, attempt)
    if job.calls.copies.kept.words:
        job.calls.copies.holders_changed(task.number)
    if not task.holders:
        task.holders = state.single_holder(client.id)
    elif client.id not in task.holders:
        task.holders = (*task.holders, client.id)
    if task.wanted:
        mark_needed(client, job, task)
    if client.draining is not None:
        client.draining.leave(job.number, task.number)


def unhold(state: ClusterState, job: JobState, task: Task, client: Client) -> None:
    """Record that the client no longer holds the task's result."""
    held = writable_holds(state, job, client)
    if held is not None:
        held.drop(task.number)
    unmark_needed(client, job, task)
    if job.calls.copies.kept.words:
        job.calls.copies.holders_changed(task.number)
    task.holders = tuple(name for name in task.holders if name != client.id)


def mark_needed(client: Client, job: JobState, task: Task) -> None:
    needed_results = client.needed_results.get(job.number)
    if needed_results is None:
        needed_results = client.needed_results[job.number] = TaskSet()
    needed_results.add(task.number)


def unmark_needed(client: Client, job: JobState, task: Task) -> None:
    needed_results = client.needed_results.get(job.number)
    if needed_results is not None:
        needed_results.discard(task.number)


def protect(state: ClusterState, job: JobState, task: Task) -> None:
    """Mark the result as needed on each of its holders, so that the death of a holder triggers a check for loss."""
    for client_id in holders(state, job, task):
        mark_needed(state.clients[client_id], job, task)


def unprotect(state: ClusterState, job: JobState, task: Task) -> None:
    """Remove the mark that `protect` put on each holder of a result, because the result is no longer needed."""
    for client_id in task.holders:
        client = state.clients.get(client_id)
        if client is not None:
            unmark_needed(client, job, task)


def locations(state: ClusterState, job: JobState, numbers: Sequence[int], client: Client) -> list[AnyChange]:
    """Return the changes that tell the client where to fetch these results. Many results are grouped by holder."""
    if len(numbers) < MANY:
        return [location(state, job, job.tasks[number], client) for number in numbers]
    left, found = TaskSet.of(numbers), list[AnyChange]()
    single = [number for number in client.avoids.get(job.number, ()) if number in left]
    for number in single:
        left.discard(number)
    for client_id in dict.fromkeys((client.id, *job.placement.clients)):
        holder = state.clients.get(client_id)
        if left and holder is not None and holder.alive and job.number in holder.holds:
            held = holder.holds[job.number].take_from(left)
            found += [Suppliers(job.number, client_id, holder.address, some) for some in held.slices(HELD_WORDS)]
    return found + [location(state, job, job.tasks[number], client) for number in (*single, *left)]


def location(state: ClusterState, job: JobState, task: Task, client: Client) -> Supplier:
    """Return where the client should get the task's result: locally, from a holder, or from a running attempt."""
    number = task.number
    names = holders(state, job, task)
    avoided = client.avoids.get(job.number, {}).get(number, ())
    if names:
        name = client.id if client.id in names else next((name for name in names if name not in avoided), names[0])
        holder = state.clients[name]
        theirs = holder.holds[job.number].attempt(number)
        return Supplier(job.number, number, theirs, name, holder.address, True, task.digest)
    if task.attempts:
        chosen = next((attempt for attempt in task.attempts if attempt.client not in avoided), task.attempts[0])
        for attempt in task.attempts:
            if attempt.client == client.id:
                chosen = attempt
        return Supplier(
            job.number, number, chosen.number, chosen.client, state.clients[chosen.client].address, False, b""
        )
    return Supplier(job.number, number, 0, "", "", False, b"")
