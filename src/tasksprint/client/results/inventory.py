"""Reports the results that a client holds to the coordinators when a session begins.

The newest results are sent with the registration. The rest follow in batches, oldest first within each job. A batch is
resent on each new connection until it is acknowledged. The coordinators can decide which results to drop only after all
of them have been reported.
"""

from collections import deque
from typing import NamedTuple

from tasksprint.client.results.result_table import ResultTable
from tasksprint.client.results.segmented_dict import SegmentedDict
from tasksprint.view.operations import Held
from tasksprint.wire.results import digest_of, split_result_key

# The maximum number of results per batch. A coordinator needs up to 15 ms to apply a full batch.
PART_RESULTS = 1_500
BATCHES_IN_FLIGHT = 2


class InventoryBatch(NamedTuple):
    """The results that one `OfferResults` message lists."""

    number: int
    held: list[Held]


class Inventory:
    """The progress of reporting the stored results in the current session."""

    def __init__(self, results: ResultTable) -> None:
        self._results = results
        # The results sent with the registration. Every retry sends the same list.
        self._first: list[Held] | None = None
        # The (job id, results, result ids) that remain to be reported. The last entry is next.
        self._left: list[tuple[str, SegmentedDict, list[int]]] = []
        # The batches that were sent but not acknowledged, with their numbers.
        self._in_flight: deque[InventoryBatch] = deque()
        self._part = 0

    @property
    def is_complete(self) -> bool:
        """Whether the coordinators know about every result on this client."""
        return self._first is not None and not self._left and not self._in_flight

    def reset(self) -> None:
        """Start over, because the session has ended."""
        self._first = None
        self._left.clear()
        self._in_flight.clear()

    def first(self) -> list[Held]:
        """Return the results to send with the registration."""
        if self._first is None:
            held = [each for each in self._results.all() if each.results]
            self._left = [(each.job_id, each.results, list(each.results)) for each in held]
            self._first = self._next()
            for _, _, names in self._left:
                # Report the remaining results oldest first, because the cluster recomputes missing results in that
                # order.
                names.reverse()
        return self._first

    def parts(self) -> list[InventoryBatch]:
        """Return the next batches to send, with their numbers."""
        found = []
        while self._left and len(self._in_flight) < BATCHES_IN_FLIGHT:
            self._part += 1
            part = self._next()
            found.append(InventoryBatch(self._part, part))
            self._in_flight.append(found[-1])
        return found

    def unacknowledged(self) -> list[InventoryBatch]:
        """Return the unacknowledged batches, to be resent on a new connection."""
        return list(self._in_flight)

    def acknowledged(self, part: int) -> bool:
        """Record the leader's acknowledgement of a batch, and return whether all results have now been reported."""
        if not self._in_flight or self._in_flight[0].number != part:
            return False  # This is a duplicate acknowledgement.
        self._in_flight.popleft()
        return self.is_complete

    def _next(self) -> list[Held]:
        """Return the next batch of results, skipping those that have been dropped in the meantime."""
        found: list[Held] = []
        capacity = PART_RESULTS
        while capacity > 0 and self._left:
            job_id, results, names = self._left[-1]
            some = names[-capacity:]
            del names[-capacity:]
            capacity -= len(some)
            if not names:
                self._left.pop()
            rows = [
                (*split_result_key(name), digest_of(kept)) for name in some if (kept := results.get(name)) is not None
            ]
            found.append(Held(job_id, rows))
        return found
