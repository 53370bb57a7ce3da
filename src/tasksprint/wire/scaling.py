"""The message with which an autoscaler tells the leader about its allocations."""

from typing import Annotated

from msgspec import Meta, Struct

from tasksprint.wire.membership import Count, Text, WireMessage

SENTENCE_CHARS = 2_000
ALLOCATIONS_LISTED = 1_000
Sentence = Annotated[str, Meta(max_length=SENTENCE_CHARS)]


class AllocationStatus(Struct, frozen=True):
    """One job in the batch system's queue. The field names appear in JSON output."""

    id: Text
    kind: Text  # The name of its kind, or "" for the default kind.
    state: Text  # The batch system's name for its state.
    reason: Text  # The batch system's reason for that state, or "".
    clients: Count  # The number of its live clients.
    left_s: Count | None  # The time until its limit, or None if it has none.


class ScalingStatus(Struct, frozen=True):
    """What an autoscaler knew in its latest round. The field names appear in JSON output."""

    maximum: Count  # The limit on the number of allocations.
    counts: dict[Text, Count] = {}  # The number of allocations that are "live", "pending" and "without_client".
    # The allocations, or the first ones if there are very many. Those without a live client come first.
    allocations: Annotated[list[AllocationStatus], Meta(max_length=ALLOCATIONS_LISTED)] = []
    why: Sentence = ""  # Why the cluster has fewer machines than its tasks need, including `error`, or "".
    error: Sentence = ""  # The latest error, until the action that failed has succeeded.
    spare_slots: Count = 0  # The slots that the autoscaler would request at once if there were tasks for them.
    queued: Sentence = ""  # Which allocation is on its way, as a neutral line for a user who waits, or "".
    problem: Sentence = ""  # The part of `why` that is not routine, or "".
    fatal: Sentence = ""  # Why none of the waiting tasks can be expected to get a new machine, or "".
    # For each client whose allocation has recently ended, the allocation's id and the batch system's state for it.
    ended: Annotated[dict[Text, tuple[Text, Text]], Meta(max_length=ALLOCATIONS_LISTED)] = {}


class ReportScaling(WireMessage, tag="scaling", frozen=True):
    """Replaces the leader's copy of the autoscaler's status. That is only displayed, so it bypasses the log."""

    request: int
    status: ScalingStatus
    replaceable: list[Text] = []  # The clients with a time limit for which a new allocation could be had soon.
