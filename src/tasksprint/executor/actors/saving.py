"""Decides when an actor is saved, and what its saved states replace. This module does no I/O.

Saving bounds both the time of a replay and the number of steps that the cluster must remember. An actor is saved
INTERVAL_S after a change, or less often if saving would otherwise take more than a tenth of its time.
"""

from __future__ import annotations

import math
from collections import deque

from tasksprint.executor.actors.method_call import MethodCall
from tasksprint.executor.futures import CallRequest

INTERVAL_S = 1.0
INTERVAL_MAX_S = 3_600.0
COST_FACTOR = 10
STORED_BYTES_PER_S = 200e6  # The assumed rate at which a saved state is hashed and copied.


class SaveSchedule:
    """The changes since the last save was sent, and the interval between saves."""

    def __init__(self) -> None:
        self.interval_s = INTERVAL_S
        self.in_flight = 0  # The number of saves that were sent and have not ended.
        self.timer_s = math.inf  # When the actor will next check whether a save is due.
        self._changed_s = math.inf  # When the first unsaved change was sent.
        self._work_s = 0.0  # The estimated duration of the unsaved calls.

    @property
    def has_changes(self) -> bool:
        return self._changed_s < math.inf

    def changed(self, now_s: float, work_s: float) -> None:
        self._changed_s = min(self._changed_s, now_s)
        self._work_s += work_s

    def due_s(self) -> float:
        """Return the time at which the next save is due, which may be in the past or infinite."""
        if self._work_s >= self.interval_s:  # Calls that are sent far ahead need saves between them.
            return -math.inf
        return math.inf if self.in_flight else self._changed_s + self.interval_s

    def sent(self) -> None:
        self.in_flight += 1
        self._changed_s, self._work_s = math.inf, 0.0

    def saved(self, took_s: float, size: int) -> None:
        self.in_flight -= 1
        self.interval_s = max(INTERVAL_S, COST_FACTOR * (took_s + size / STORED_BYTES_PER_S))

    def failed(self, took_s: float) -> None:
        """Record that the object could not be pickled. It is tried again less and less often, once it has changed."""
        self.in_flight -= 1
        self.interval_s = min(max(2 * self.interval_s, COST_FACTOR * took_s), INTERVAL_MAX_S)


class SavedStates:
    """The saved states of one actor. A state is *safe* once it survives the loss of a client."""

    def __init__(self) -> None:
        self.tasks: list[int] = []  # The steps with saved states that have not been released, oldest first.
        self.safe = 0  # The latest step whose state is safe.
        self.awaited: list[tuple[int, MethodCall]] = []  # The user's requests to save, whose states are not safe yet.
        self.history: deque[tuple[int, list[CallRequest]]] = deque()  # The steps that a replay may need.
        self.confirmed_s = 0.0  # When the latest step succeeded.

    def mark_safe(self, task: int) -> tuple[list[int], list[MethodCall]]:
        """Forget everything before a safe state. Return the states to release and the requests to resolve."""
        older, done = [each for each in self.tasks if each < task], [it for each, it in self.awaited if each <= task]
        self.safe, self.tasks, self.awaited = task, self.tasks[len(older) :], self.awaited[len(done) :]
        while self.history and self.history[0][0] <= task:
            self.history.popleft()
        return older, done
