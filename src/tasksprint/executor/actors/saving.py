"""Decides when an actor is saved, and what its saved states replace. This module does no I/O.

While its state is small and quick to pickle, an actor is saved after each step that changes it, and the step's answers
are held back until then. Nothing that was answered is ever replayed, so its methods need not be deterministic.

Otherwise it is saved INTERVAL_S after a change, or less often if saving would take more than a tenth of its time. That
bounds both the time of a replay and the number of steps that the cluster must remember.
"""

from __future__ import annotations

import math
from collections import deque

from tasksprint.executor.actors.method_call import MethodCall
from tasksprint.executor.actors.resident import SentStep
from tasksprint.executor.futures import CallRequest

INTERVAL_S = 1.0
INTERVAL_MAX_S = 3_600.0
COST_FACTOR = 10
# A state is not quick to save if SLOW_SAVES in a row exceed one of these times. A busy machine alone should not count.
QUICK_CPU_S, QUICK_S, SLOW_SAVES = 0.025, 0.25, 3
STORED_BYTES_PER_S = 200e6  # The assumed rate at which a saved state is hashed and copied.


class SaveSchedule:
    """The changes since the last save was sent, and the interval between saves."""

    def __init__(self, mode: str) -> None:
        self.mode = mode  # The option `saves`.
        self.holds_answers = mode != "periodic"
        self.was_called = False  # Whether a call has changed the object. Otherwise its constructor can rebuild it.
        self._slow_saves = 0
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
        # Calls that are sent far ahead need saves between them.
        if self._work_s >= self.interval_s or (self.holds_answers and self.has_changes):
            return -math.inf
        return math.inf if self.in_flight else self._changed_s + self.interval_s

    def sent(self) -> None:
        self.in_flight += 1
        self._changed_s, self._work_s = math.inf, 0.0

    def saved(self, took_s: float, size: int, *, is_logged: bool, cpu_s: float = 0.0) -> None:
        self.in_flight -= 1
        self._slow_saves = self._slow_saves + 1 if took_s > QUICK_S or cpu_s > QUICK_CPU_S else 0
        is_cheap = is_logged and self._slow_saves < SLOW_SAVES
        self.holds_answers = self.mode == "always" or (self.mode == "auto" and is_cheap)
        self.interval_s = max(INTERVAL_S, COST_FACTOR * (took_s + size / STORED_BYTES_PER_S))

    def failed(self, took_s: float) -> None:
        """Record that the object could not be pickled. It is tried again less and less often, once it has changed."""
        self.in_flight, self.holds_answers = self.in_flight - 1, False
        self.interval_s = min(max(2 * self.interval_s, COST_FACTOR * took_s), INTERVAL_MAX_S)

    def outgrown(self, now_s: float) -> None:
        """Record that a save was given up, because the state is not small. A whole save follows at the usual time."""
        self.in_flight, self.holds_answers = self.in_flight - 1, False
        if self.was_called:
            self.changed(now_s, 0.0)


class SavedStates:
    """The saved states of one actor. A state is *safe* once it survives the loss of a client."""

    def __init__(self) -> None:
        self.tasks: list[int] = []  # The steps with saved states that have not been released, oldest first.
        self.safe = 0  # The latest step whose state is safe.
        self.awaited: list[tuple[int, MethodCall]] = []  # The user's requests to save, whose states are not safe yet.
        self.history: deque[tuple[int, list[CallRequest]]] = deque()  # The steps that a replay may need.
        self.confirmed_s = 0.0  # When the latest step succeeded.
        self.held: deque[SentStep] = deque()  # The steps that have ended, and whose answers wait for a save.
        self.problem = ""  # Why the latest attempt to save has failed, unless it was only for the size.
        self.answered = 0  # The latest step that has changed the object, and whose answers the user may have seen.

    @property
    def is_safe(self) -> bool:
        """Whether the latest saved state is safe."""
        return not self.tasks or self.tasks[-1] <= self.safe

    def take_held(self, before: float) -> list[SentStep]:
        """Remove the steps that need not wait any longer, now that those before the task `before` need no save."""
        taken = []
        while self.held and (self.held[0].task < before or not self.held[0].is_held):
            taken.append(self.held.popleft())
        return taken

    def mark_safe(self, task: int) -> tuple[list[int], list[MethodCall]]:
        """Forget everything before a safe state. Return the states to release and the requests to resolve."""
        older, done = [each for each in self.tasks if each < task], [it for each, it in self.awaited if each <= task]
        self.safe, self.tasks, self.awaited = task, self.tasks[len(older) :], self.awaited[len(done) :]
        while self.history and self.history[0][0] <= task:
            self.history.popleft()
        return older, done
