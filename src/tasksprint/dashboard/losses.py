"""The tasks that were running on a machine when it died, and where they ran again.

Both come from the polls of the clients, because the cluster keeps no record of finished attempts. A task that began
after the machine's last answer is therefore missing. One that ended in that second is listed, but never runs again.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any, NamedTuple

KEPT_S = 600.0  # How long a dead machine is shown.
DEATHS_MAX = 100
SAME_START_S = 0.5  # Two polls may give starts that differ by this much for one run, because of the network's delay.


class RunningTask(NamedTuple):
    """A running task as the page gets it, in a JSON array."""

    row: int
    began_s: float
    name: str
    job: int
    task: int
    call: str


@dataclass(slots=True)
class _Death:
    client: str
    seen_s: float  # When the machine last answered.
    tasks: list[RunningTask]
    again: dict[RunningTask, tuple[str, float]] = field(default_factory=dict)  # The client and start of the next run.


class Losses:
    """The recent deaths of machines that the dashboard has seen."""

    def __init__(self) -> None:
        self._deaths: deque[_Death] = deque(maxlen=DEATHS_MAX)

    def add(self, client: str, seen_s: float, tasks: list[RunningTask]) -> None:
        if seen_s:
            self._deaths.append(_Death(client, seen_s, tasks))

    def forget(self, client: str) -> None:
        self._deaths = deque((death for death in self._deaths if death.client != client), DEATHS_MAX)

    def note_runs(self, client: str, runs: Iterable[tuple[int, int, float]]) -> None:
        """Record what a live client has run since its last poll, as (job, task, start)."""
        starts = {(job, task): began_s for job, task, began_s in runs} if self._deaths else {}
        for death in self._deaths:
            for task in [each for each in death.tasks if (each.job, each.task) in starts and each not in death.again]:
                began_s = starts[task.job, task.task]
                if client == death.client and abs(began_s - task.began_s) < SAME_START_S:
                    death.tasks.remove(task)  # The client was only cut off, and has kept the task running.
                else:
                    death.again[task] = client, round(began_s, 3)

    def rows(self) -> list[dict[str, Any]]:
        return [
            {
                "client": death.client,
                "seen_s": death.seen_s,
                "tasks": [{**task._asdict(), "again": death.again.get(task)} for task in death.tasks],
            }
            for death in self._deaths
            if death.seen_s > time.time() - KEPT_S
        ]
