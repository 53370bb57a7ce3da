"""The attempts that the coordinators have asked back, but that were already queued at a node behind another run.

A client queues tasks at a node while the job's tasks have been short, so a long one can get behind another long one,
while other machines are idle. The coordinators ask only once. Taking a run back is a race with the node that can make
the task run twice, so the client does it only when the node has been busy with one and the same run for HELD_UP_MS.
"""

from __future__ import annotations

from collections.abc import Callable

from tasksprint.client.core.records import AttemptId

HELD_UP_MS = 1_000


class HeldUpAttempts:
    def __init__(self, running_before: Callable[[AttemptId], AttemptId | None]) -> None:
        """`running_before` returns what the attempt's node is running, or None unless the attempt is queued there."""
        self._running_before = running_before
        self._watched: dict[AttemptId, tuple[int, AttemptId]] = {}  # When to look again, and what ran before. In order.

    def watch(self, attempt_id: AttemptId, now_ms: int) -> None:
        if attempt_id not in self._watched and (running := self._running_before(attempt_id)) is not None:
            self._watched[attempt_id] = now_ms + HELD_UP_MS, running

    def next_wake(self) -> int | None:
        return next(iter(self._watched.values()))[0] if self._watched else None

    def take_due(self, now_ms: int) -> list[AttemptId]:
        """Return the attempts to take back now."""
        found = []
        while (due_ms := self.next_wake()) is not None and due_ms <= now_ms:
            attempt_id = next(iter(self._watched))
            if self._watched.pop(attempt_id)[1] == self._running_before(attempt_id):
                found.append(attempt_id)
            else:
                self.watch(attempt_id, now_ms)
        return found
