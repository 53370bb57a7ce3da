"""The invariants of autoscaling. They are checked against the batch system's true state, not the autoscaler's view."""

from __future__ import annotations

from tasksprint.deploy.autoscaling_policy import Phase, Rules
from tasksprint.selftest.batch_system.model import BatchModel

# The time in seconds that is allowed for draining an allocation. It covers one iteration of the autoscaler's loop and
# the longest task.
DRAIN_S = 120
RETRY_MIN_S = 20  # The shortest acceptable pause after a failed submission.


def check_queue(model: BatchModel, rules: Rules) -> None:
    """Check that there are at most `rules.maximum` allocations, and that no two have the same number, because the
    number selects the allocation's data directory.
    """
    numbers = [job.number for job in model.jobs.values()]
    if len(numbers) > rules.maximum:
        model.world.violate("maximum", f"{len(numbers)} allocations are queued, but the maximum is {rules.maximum}")
    if len(set(numbers)) < len(numbers):
        model.world.violate("numbers", f"two allocations have the same number: {', '.join(model.jobs)}")


def check_backoff(model: BatchModel, failed_s: float) -> None:
    """Check that a submission does not closely follow one that failed at `failed_s`."""
    if model.now_s - failed_s < RETRY_MIN_S:
        model.world.violate("backoff", f"a submission follows a failed one after {model.now_s - failed_s:g} s")


def check_time_limits(model: BatchModel, up_since_s: float) -> None:
    """Check that allocations were drained in time, unless the autoscaler was down shortly before their time limit."""
    while model.expired:
        job = model.expired.pop()
        if model.now_s - up_since_s > DRAIN_S:
            model.world.violate("time limit", f"allocation {job.id} reached its time limit while it ran tasks")


def check_end(model: BatchModel, rules: Rules) -> None:
    """Check that every task that fits an allocation has run, and that the cluster has shrunk to its minimum size."""
    left = [task for task in model.tasks() if model.fits(task.need, [])]
    if left:
        model.world.violate("tasks run", f"{len(left)} tasks have not run, long after the last fault")
    # An allocation near its time limit runs alongside its replacement, so up to twice the minimum may exist.
    live = [job for job in model.jobs.values() if job.phase is not Phase.ENDING]
    young = [job for job in live if job.ends_s - model.now_s > model.limit_s / 2 or job.ends_s == float("inf")]
    if len(young) > rules.minimum or len(live) > 2 * rules.minimum:
        model.world.violate("released", f"{len(live)} allocations remain, but the minimum is {rules.minimum}")
