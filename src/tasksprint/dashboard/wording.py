"""Describes tasks and ended jobs in the user's terms."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

from tasksprint.api.status import LIVE
from tasksprint.basics.names import TASK_TITLES, failure_of
from tasksprint.view.vocabulary import CALLER_GONE
from tasksprint.wire.job_progress import JobProgress

STEP_PREFIX = "actor "  # The steps of an actor have this before the name under which the script counts their calls.


class Outcome(NamedTuple):
    """How a job has ended. Only a job in which nothing went wrong is "done"."""

    word: str  # It is empty while the job runs.
    reason: str = ""


def task_title(name: str) -> str:
    """Return the name under which a task is shown."""
    return name.removeprefix(STEP_PREFIX) if "." in name else TASK_TITLES.get(name, name)


def outcome_of(job: Mapping[str, Any]) -> Outcome:
    """For the cluster, an Executor's job is done whenever its script has closed it, so the script's account decides."""
    if job["state"] in LIVE:
        return Outcome("")
    if job["error"] == CALLER_GONE:
        return Outcome("killed", "Its script was killed or lost its connection. These are its last counts.")
    progress, ended_by = JobProgress.of_job(job), job.get("calls", {}).get("ended_by")
    if ended_by == "KeyboardInterrupt":
        return Outcome("interrupted", "Its script was interrupted.")
    if ended_by:
        return Outcome("failed", f"Its script raised {ended_by}.")
    if job["state"] != "done" or "calls" not in job:
        return Outcome(job["state"], failure_of(job["error"]))
    if progress.failed:
        return Outcome("failed" if progress.cancelled else "ended with failures")
    return Outcome("stopped" if progress.unfinished else "done")
