"""Decides which items for the script's queues a call has already put in another run. This module does no I/O.

A *run* is one execution of a call. Its *history* is what it has put, including what the runs that led to its checkpoint
had put before that. An item is delivered unless the queues have got at least as many equal ones as that history now
has. Each item that was delivered since the checkpoint thus cancels at most one equal item, in whatever order they come,
and also if two runs overlap. Where the record is incomplete, an item is repeated and never lost.
"""

from array import array
from bisect import bisect_left
from collections import Counter, OrderedDict

from tasksprint.worker.current_call import Sender, Span

KEPT_BYTES = 64 << 20  # Beyond this, the calls that have put nothing for the longest time are forgotten.
ITEM_BYTES, SENDER_BYTES = 16, 800


class _Run:
    __slots__ = ("digests", "history", "positions", "spans")

    def __init__(self) -> None:
        self.positions, self.digests = array("Q"), array("Q")  # Its items, sorted by position.
        self.history: Counter[int] | None = None  # It is computed only if the call has had another run.
        self.spans = 0  # The number of spans from which `history` was computed.

    def has(self, position: int) -> bool:
        index = bisect_left(self.positions, position)
        return index < len(self.positions) and self.positions[index] == position

    def add(self, position: int, digest: int) -> None:
        self.positions.insert(index := bisect_left(self.positions, position), position)
        self.digests.insert(index, digest)
        if self.history is not None:
            self.history[digest] += 1

    def between(self, start: int, end: int) -> Counter[int]:
        return Counter(self.digests[bisect_left(self.positions, start) : bisect_left(self.positions, end)])


class _Call:
    __slots__ = ("delivered", "runs", "size_bytes")

    def __init__(self) -> None:
        self.runs: dict[int, _Run] = {}
        self.delivered: Counter[int] | None = None  # Until there is a second run, this equals the items of the first.
        self.size_bytes = 0

    def run_for(self, spans: tuple[Span, ...]) -> _Run:
        """Return the run that the last span belongs to, with its history if that is needed."""
        if (run := self.runs.get(spans[-1].run)) is None:
            if len(self.runs) == 1:
                self.delivered = Counter(next(iter(self.runs.values())).digests)
            run = self.runs[spans[-1].run] = _Run()
        if self.delivered is not None and run.spans < len(spans):
            run.history, run.spans = Counter(), len(spans)
            for number, restored_at, end in spans:
                each = self.runs.get(number) or _Run()
                # What a run puts before it restores a checkpoint, it may or may not have put in the runs before.
                run.history |= each.between(0, restored_at)
                run.history += each.between(restored_at, end)
        return run


class DeliveredItems:
    """An item is given by its sender, the spans of the history before it, and a digest of its queue and contents."""

    def __init__(self, kept_bytes: int = KEPT_BYTES) -> None:
        self._calls = OrderedDict[Sender, _Call]()
        self._room_bytes = kept_bytes

    def is_repeated(self, sender: Sender, spans: tuple[Span, ...], digest: int) -> bool:
        """Return whether the queue has got this item already."""
        if (call := self._calls.get(sender)) is None:
            return False
        if (run := call.run_for(spans)).has(spans[-1].end):  # A letter may arrive twice.
            return True
        return call.delivered is not None and run.history is not None and run.history[digest] < call.delivered[digest]

    def add(self, sender: Sender, spans: tuple[Span, ...], digest: int) -> None:
        """Record an item that is repeated, or that is certain to reach its queue."""
        call = self._calls.get(sender) or self._calls.setdefault(sender, _Call())
        if (run := call.run_for(spans)).has(position := spans[-1].end):
            return
        run.add(position, digest)
        if call.delivered is not None and run.history is not None:
            call.delivered[digest] = max(call.delivered[digest], run.history[digest])
        size_bytes = ITEM_BYTES if call.size_bytes else SENDER_BYTES
        call.size_bytes, self._room_bytes = call.size_bytes + size_bytes, self._room_bytes - size_bytes
        self._calls.move_to_end(sender)
        while self._room_bytes < 0:
            self._room_bytes += self._calls.popitem(last=False)[1].size_bytes
