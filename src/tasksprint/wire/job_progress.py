"""A job's progress in the user's units, as the fields of its status give it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple


class JobProgress(NamedTuple):
    """How far a job or one of its stages has come. The field names appear in the dashboard's JSON."""

    unit: str  # "calls" if an Executor has reported its counts, and otherwise "tasks".
    total: int
    done: int
    failed: int
    has_more: bool  # Whether an unknown number of calls is still to come, so that `total` is only a lower bound.
    stages: Mapping[str, Sequence[int]]  # For each name, the counts of all, done and failed.

    @classmethod
    def of_job(cls, job: Mapping[str, Any]) -> JobProgress:
        if calls := job.get("calls"):
            return cls.of_calls(calls["stages"], calls["has_more"])
        return cls("tasks", job["started"], job["done"], job["failed"], False, job.get("stages", {}))

    @classmethod
    def of_calls(cls, stages: Mapping[str, Sequence[int]], has_more: bool) -> JobProgress:
        total, done, failed = (sum(counts[column] for counts in stages.values()) for column in range(3))
        return cls("calls", total, done, failed, has_more, stages)

    def __str__(self) -> str:
        failed = f", {self.failed:,} failed" if self.failed else ""
        return f"{self.done:,} of {'at least ' * self.has_more}{self.total:,} {self.unit}{failed}"


def queued(job: Mapping[str, Any]) -> int:
    """Return how many of a live job's calls or tasks wait, once `add_task_counts` has been applied to its row."""
    if "calls" not in job:
        return int(job["tasks_queued"])
    progress = JobProgress.of_job(job)
    return int(max(0, progress.total - progress.done - progress.failed - job["tasks_running"]))
