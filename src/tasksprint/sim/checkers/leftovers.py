"""What a client holds of a job goes when the job does, also where the client was away at that time."""

from __future__ import annotations

from typing import Any

from tasksprint.sim.checkers.base import Checker


def leftovers(cluster: Any) -> list[str]:
    """Results that the view was not told of, or of jobs that are over, or forgotten, at running clients."""
    found = []
    for client in cluster.clients:
        if not client.has_named_all:
            found.append(f"{client.name} has not told the cluster of all that it holds")
        if client.running and not client.jobs() and (shelf := client.agent.shelf).disk | shelf.memory:
            found.append(f"{client.name} holds nothing, and counts {shelf.disk} + {shelf.memory} bytes of its budgets")
        for job_id in client.jobs():
            number = cluster.shadow.job_number(job_id)
            job = None if number is None else cluster.shadow.job(number)
            if job is None or job.state not in ("running", "finishing"):
                found.append(f"{client.name} holds results of job {job_id}")
    return found


class Leftovers(Checker):
    name = "leftovers"
    promise = "no client keeps results of a job that is over: it is told, at the latest when it comes back"

    def finish(self, world: Any) -> None:
        """Every job has ended, and clients had time to hear of it."""
        found = leftovers(world)
        if found:
            self.fail("; ".join(found[:5]))
