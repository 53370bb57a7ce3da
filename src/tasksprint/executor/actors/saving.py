"""Decides when an actor is saved. This module does no I/O.

Saving bounds both the time of a replay and the number of steps that the cluster must remember. An actor is saved
INTERVAL_S after a change, or less often if saving would otherwise take more than a tenth of its time.
"""

from __future__ import annotations

import math

INTERVAL_S = 1.0
INTERVAL_MAX_S = 3_600.0
COST_FACTOR = 10
STORED_BYTES_PER_S = 200e6  # The assumed rate at which a saved state is hashed and copied.


class SaveSchedule:
    """The changes since the last save was sent, and the interval between saves."""

    def __init__(self) -> None:
        self.interval_s = INTERVAL_S
        self.in_flight = 0  # The number of saves that were sent and have not ended.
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
