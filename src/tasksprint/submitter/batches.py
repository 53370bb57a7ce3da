"""What a caller has decided, on its way into the log: numbered batches, kept until they have taken effect.  Pure.

Idle: a batch at once.  While others are on their way: one after GATHER_MS, or when it is full.  What is not
acknowledged is sent again after a change of leader, under the same number, so that it takes effect once.
"""

from __future__ import annotations

from collections import deque

from tasksprint import codec, limits
from tasksprint.view.operations import AnyCall, pack

UNACKNOWLEDGED_BYTES = 4 * limits.MIB  # above it nothing more is sent


class Batches:
    def __init__(self) -> None:
        self.sent: deque[tuple[int, bytes]] = deque()  # (number, packed actions), not acknowledged
        self._sent_bytes = 0
        self._waiting: deque[bytes] = deque()  # packed actions
        self._waiting_bytes = 0
        self._since_ms = 0
        self._number = 0
        self._ends: deque[int] = deque()  # for each sent batch, how many actions were added up to its end
        self.added = 0  # actions so far ...
        self.applied = 0  # ... and how many of them have taken effect

    def add(self, action: AnyCall, now_ms: int) -> None:
        packed = pack(action)
        self.added += 1
        if not self._waiting:
            self._since_ms = now_ms
        self._waiting.append(packed)
        self._waiting_bytes += len(packed)

    @property
    def empty(self) -> bool:
        """All that was decided has taken effect."""
        return not self.sent and not self._waiting

    def due_ms(self) -> int | None:
        """When `take` gives the next batch; None: not before an acknowledgement, or another action."""
        if not self._waiting or self._sent_bytes >= UNACKNOWLEDGED_BYTES:
            return None
        full = self._waiting_bytes >= limits.SCHEDULER_PART_BYTES or len(self._waiting) >= limits.PART_ACTIONS
        return 0 if full or not self.sent else self._since_ms + limits.GATHER_MS

    def take(self, now_ms: int) -> tuple[int, bytes] | None:
        due_ms = self.due_ms()
        if due_ms is None or now_ms < due_ms:
            return None
        actions, size = [self._waiting.popleft()], 0
        while (
            self._waiting
            and len(actions) < limits.PART_ACTIONS
            and (size := size + len(actions[-1])) + len(self._waiting[0]) <= limits.SCHEDULER_PART_BYTES
        ):
            actions.append(self._waiting.popleft())
        packed = codec.array(actions)
        self._waiting_bytes -= sum(map(len, actions))
        self._sent_bytes += len(packed)
        self._number += 1
        self.sent.append((self._number, packed))
        self._ends.append(self.added - len(self._waiting))
        return self.sent[-1]

    def acknowledged(self, number: int) -> None:
        while self.sent and self.sent[0][0] <= number:
            self._sent_bytes -= len(self.sent.popleft()[1])
            self.applied = self._ends.popleft()
