"""Tasks that were made before, in this job or an earlier one, and need not be made again.

A task that names a version has an identity: the job's node, the task's name, its arguments and the version, and the
same of every task whose result it takes.  Its seed follows from these, so that it gives the same result in every
job.  What the scheduler was shown of the result is kept, the latest up to KNOWN_BYTES.  The result itself went with its
job: whoever needs more of it than its values has it made again.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct

from tasksprint import codec
from tasksprint.limits import KNOWN_BYTES
from tasksprint.view.operations import Done, StartTask, pack
from tasksprint.view.records import JobState, Task
from tasksprint.view.world import World

ENTRY_BYTES = 100  # what an entry takes beside its values


class Known(Struct, array_like=True, frozen=True, gc=False):
    digest: bytes
    size: int
    values: dict[str, bytes]


def identity(job: JobState, action: StartTask) -> bytes:
    """Of a task that names a version."""
    parts = [pack(job.spec.node), action.name.encode(), action.cache.encode()]
    if not job.spec.caller:  # a caller names its calls whole: their arguments hold the code of functions
        parts.append(action.args)
        for number, key in action.prerequisites:
            parts += (job.tasks[number].identity, key.encode())
    return codec.digest(*parts)


def wrong_inputs(job: JobState, action: StartTask) -> str:
    """Why the task cannot have an identity; empty when it can."""
    if action.cache and not job.spec.caller:
        for number, _ in action.prerequisites:
            if not job.tasks[number].identity:
                return f"it names a version for the cache, so its prerequisite {number} must do that, too"
    return ""


def find(world: World, task: Task) -> Known | None:
    """What is known of its result, if that is all that the scheduler wants to see."""
    known = world.known.pop(task.identity, None)
    if known is None:
        return None
    world.known[task.identity] = known  # the latest used stays longest
    world.known_changes += 1
    return known if all(key in known.values for key in task.spec.keys) else None


def keep(world: World, task: Task, report: Done) -> None:
    if any(key not in report.values for key in task.spec.keys):
        return  # what is too large for the log is not here
    before = world.known.pop(task.identity, None)
    world.known_bytes += size_of(report.values) - (size_of(before.values) if before is not None else 0)
    world.known[task.identity] = Known(report.digest, report.size, report.values)
    world.known_changes += 1
    if world.known_bytes > KNOWN_BYTES:
        # A dictionary is slow to find its first key behind many deleted ones.  So it is seldom asked.
        evict(world, KNOWN_BYTES - KNOWN_BYTES // 100 if world.rules.evicts_many else KNOWN_BYTES)


def evict(world: World, size: int) -> None:
    """Those go that were not used for the longest time, until the others take no more than this."""
    gone = []
    for name, known in world.known.items():
        if world.known_bytes <= size:
            break
        world.known_bytes -= size_of(known.values)
        gone.append(name)
    for name in gone:
        del world.known[name]


def size_of(values: Mapping[str, bytes]) -> int:
    return ENTRY_BYTES + sum(map(len, values)) + sum(map(len, values.values()))
