"""Handles the reports of an actor's steps: starts a replay if the object is gone, and checks the replay's results.

A step's result may have these values, besides those for the caller:

- `check`, from a step that changes or saves the object: a JSON string of space-separated `method:fingerprint` items. If
  a call has raised, `!` and the name of the exception follow the fingerprint.
- `saved`, from a step that has saved the object (see `saved_states`).
- `stale`, if the node did not have the object in the state that the step's first input stands for. The step has then
  done nothing.

The digest of a step's result is not compared, because equal values may have different pickles.
"""

from __future__ import annotations

from itertools import zip_longest
from typing import Final

from msgspec.structs import replace

from tasksprint.limits import NAME_CHARS
from tasksprint.view.actors import saved_states
from tasksprint.view.client_changes import Drop
from tasksprint.view.operations import ACTOR_FAILED, Done
from tasksprint.view.placement.task_queues import place_again
from tasksprint.view.results import result_locations
from tasksprint.view.state.cluster_state import ClusterState
from tasksprint.view.state.records import AGAIN, DONE, Actor, Attempt, Client, JobState, Task
from tasksprint.view.tasks import attempts, tasks

CHECK, SAVED, STALE = "check", "saved", "stale"
# The maximum number of steps that one report invalidates. If there are more, the replay reports `stale` again.
INVALIDATED_PER_REPORT: Final = 500


def stale(state: ClusterState, job: JobState, task: Task, attempt: Attempt, client: Client) -> None:
    """Discard the results of the steps since the last saved state, so that they are replayed before this step."""
    attempts.detach(state, job, task, attempt, cancel=False)
    state.notify(client, Drop(job.number, task.number, attempt.number))
    state.note("stale actor", job.number, task.number)
    actor = job.actors.get(task.spec.actor)
    invalid = _held_predecessors(state, job, actor, task) if actor is not None else []
    for step in invalid:
        tasks.drop(state, job, step)
    for step in invalid:
        if tasks.must_rerun(state, job, step):
            tasks.recompute(state, job, step)
    place_again(state, job, task)


def _held_predecessors(state: ClusterState, job: JobState, actor: Actor, task: Task) -> list[Task]:
    """Return the steps before `task` whose results are stored, latest first, back to a saved state."""
    found: list[Task] = []
    while task.inputs and len(found) < INVALIDATED_PER_REPORT:
        task = job.tasks[task.inputs[0]]
        if task.spec.actor != actor.number or task.number in actor.saves:
            break
        if not result_locations.available(state, job, task):
            break
        found.append(task)
    return found


def done(state: ClusterState, job: JobState, task: Task, attempt: Attempt, client: Client, report: Done) -> None:
    """Accept the result of a step, unless the step was replayed and its calls gave other results."""
    actor, values = job.actors.get(task.spec.actor), dict(report.values)
    check, saved = values.pop(CHECK, b""), values.get(SAVED)
    if actor is not None and task.state is AGAIN and task.check and check != task.check:
        actor.error = actor.error or _difference(actor, task.check, check)
        tasks.fail(state, job, task, f"{ACTOR_FAILED}: {actor.error}")
        return
    if task.state is AGAIN:
        # Adopt the new digest, so that the job does not count as nondeterministic and later steps keep running.
        task.digest, task.size = report.digest, report.size
    task.check = check
    if saved is not None:
        values[SAVED] = b'"logged"' if saved_states.fits_log(task, saved) else b'"stored"'
    tasks.done(state, job, task, attempt, client, replace(report, values=values))
    if actor is not None and task.state is DONE:
        if check:
            actor.last = max(actor.last, task.number)
        saved_states.record(state, job, actor, task, saved)


def _difference(actor: Actor, before: bytes, after: bytes) -> str:
    """Return a phrase that names the first method whose fingerprints differ."""
    old, new = (each.decode("utf-8", "replace").strip('"').split(" ") for each in (before, after))
    first, second = next(((one, other) for one, other in zip_longest(old, new, fillvalue="") if one != other), ("", ""))
    method, raised = (first or second).rpartition(":")[0], second.partition("!")[2]
    how = f"raised {raised[:NAME_CHARS]}" if raised and not first.endswith(f"!{raised}") else "gave a different result"
    return f"its process was lost, and {actor.kind}.{method[:NAME_CHARS]} {how} when it was replayed"
