"""Asks Slurm how the autoscaler's allocations have ended, so that scripts can say why their calls restart."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from itertools import islice

from tasksprint.deploy.errors import DeployError
from tasksprint.deploy.slurm.commands import Element
from tasksprint.deploy.slurm.scaling_status import Queue
from tasksprint.wire.scaling import ALLOCATIONS_LISTED

KEPT_S = 30.0  # How long an ending is reported. A later allocation may get the same client id.


class Endings:
    """Follows the allocations from one round to the next."""

    def __init__(self) -> None:
        self._clients: dict[str, set[str]] = {}  # The clients that each allocation in the queue has had.
        self._recent: dict[str, tuple[str, str, float]] = {}  # By client: its job, that job's state, and the time.
        self.states: dict[int, str] = {}  # By number, the final states of the allocations that the last round missed.

    async def update(self, before: Queue, after: Queue, list_all: Callable[[], Awaitable[list[Element]]]) -> None:
        """Compare two rounds. `list_all` returns the jobs in any state. Slurm keeps ended ones for some minutes."""
        for _, one in (*before, *after):
            self._clients.setdefault(one.id, set()).update(one.clients)
        present, states, now_s = {one.id for _, one in after}, {}, time.monotonic()
        if gone := [one for _, one in before if one.id not in present]:
            with suppress(DeployError):
                states = {element.id: element.state for element in await list_all()}
        self.states = {one.number: states.get(one.id, "") for one in gone}
        ended = {one.id: self.states[one.number] for one in gone}
        for id, state in (ended | {one.id: element.state for element, one in after if one.is_suspended}).items():
            self._recent |= dict.fromkeys(self._clients[id], (id, state, now_s))
        self._clients = {id: self._clients[id] for id in present}

    def by_client(self) -> dict[str, tuple[str, str]]:
        """Return the job and its state for each client whose allocation has recently ended, or is suspended."""
        self._recent = {client: row for client, row in self._recent.items() if time.monotonic() - row[2] < KEPT_S}
        return {client: row[:2] for client, row in islice(self._recent.items(), ALLOCATIONS_LISTED)}
