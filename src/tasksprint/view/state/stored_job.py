"""The flat record in which a snapshot stores a job, so that its format does not depend on the parts of `JobState`."""

from operator import attrgetter
from typing import Any

import msgspec

from tasksprint.view.state.job_state import JobState

# The attribute of `JobState` at each position of the record. Never change this order, and add a new field at the end.
LAYOUT = (
    "number", "job_id", "spec", "state", "error", "counts.started", "counts.done", "counts.failed", "counts.read",
    "counts.run_us", "result.values", "scheduler.generation", "feed.decided", "scheduler.next_part", "changed",
    "scheduler.nondeterministic", "feed.ordered", "scheduler.saved", "scheduler.saving", "scheduler.trusted",
    "scheduler.trusted_digest", "counts.reruns", "counts.refused", "scheduler.restarts", "scheduler.restarted_at",
    "times.started_ms", "times.ended_ms", "counts.second_attempts", "feed.last_event", "feed.events",
    "feed.unanswered_bytes", "scheduler.answers", "scheduler.answering", "scheduler.caused", "feed.early",
    "feed.withheld", "feed.withheld_bytes", "feed.next_end", "next_task", "tasks", "open", "task_data.parked",
    "task_data.parked_count", "scheduler.timers", "result.outputs", "result.pinned", "result.output_names",
    "placement.clients", "placement.has_paused", "scheduler.handovers", "calls.caller", "scheduler.messages",
    "result.published", "result.published_count", "calls.awaited", "task_data.checkpoints", "counts.stages",
    "times.began_s", "times.ended_s", "task_data.has_released", "result.stopping", "result.ending", "placement.served",
    "task_data.lineage", "placement.proven", "placement.recovery_ms", "placement.companion", "task_data.old_digests",
    "actors", "has_actors", "calls.recalls", "counts.raised", "placement.cut_off", "calls.has_waited", "calls.copies",
    "calls.declined", "calls.supplied", "calls.homes", "calls.account", "calls.variables",
    "placement.machines",
)  # fmt: skip


def _declaration(path: str) -> tuple[str, Any, Any]:
    """Return the name, the type and the default of a field, as its part declares them."""
    part, _, name = path.rpartition(".")
    field = _PARTS[part][name]
    has_factory = field.default_factory is not msgspec.NODEFAULT
    return name, field.type, msgspec.field(default_factory=field.default_factory) if has_factory else field.default


def _fields(record: Any) -> dict[str, msgspec.structs.FieldInfo]:
    return {field.name: field for field in msgspec.structs.fields(record)}


_OWN = _fields(JobState)
_PARTS = {"": _OWN} | {part: _fields(_OWN[part].type) for part in {it.rpartition(".")[0] for it in LAYOUT} if part}
_values = attrgetter(*LAYOUT)
StoredJob: Any = msgspec.defstruct("StoredJob", map(_declaration, LAYOUT), array_like=True)


def flattened(job: JobState) -> Any:
    """Return the `StoredJob` of a job. They share their containers."""
    return StoredJob(*_values(job))


def restored(stored: Any) -> JobState:
    """Return the job for a `StoredJob`."""
    job = JobState(stored.number, stored.job_id, stored.spec)
    for path, value in zip(LAYOUT, msgspec.structs.astuple(stored), strict=True):
        part, _, name = path.rpartition(".")
        setattr(getattr(job, part) if part else job, name, value)
    return job
