"""Corrects the cluster's view of an Executor's job with what the script has reported."""

from collections.abc import Mapping
from typing import Any, NamedTuple

from tasksprint.api.status import LIVE, Row
from tasksprint.basics.names import failure_of
from tasksprint.basics.units import counted
from tasksprint.view.vocabulary import CALLER_GONE, ActorState
from tasksprint.wire.job_progress import JobProgress


class Outcome(NamedTuple):
    """How a job has ended. Only a job in which nothing went wrong is "done"."""

    word: str  # It is empty while the job runs.
    reason: str = ""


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
    if progress.unfinished:
        return Outcome("stopped")
    if progress.cancelled:
        total = f"{'at least ' * progress.has_more}{counted(progress.total, 'call')}"
        return Outcome("cancelled", f"{progress.cancelled:,} of {total} cancelled by its script.")
    return Outcome("done")


def waits_for_script(job: Mapping[str, Any]) -> bool:
    return bool(job.get("waits_for_caller")) and not job.get("calls", {}).get("busy_actors")


def mark_busy_actors(actors: list[Row], jobs: list[Row]) -> None:
    """The cluster does not hear of direct calls, so the scripts say which of their actors they are calling."""
    busy = {(job["job"], actor) for job in jobs for actor in job.get("calls", {}).get("busy_actors", ())}
    for row in actors:
        if row["state"] == ActorState.IDLE and (row["job"], row["actor"]) in busy:
            row["state"] = ActorState.BUSY.value
