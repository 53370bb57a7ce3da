"""The records of a script's *account*: what an Executor says about its own calls.

The cluster sees only tasks, and for it an Executor's job is done whenever the script has closed it. So the script
counts its calls, lists those that have failed, and says how it has ended. The account is only displayed, and no
decision depends on it. `view.jobs.accounts` stores it with the job. The field names appear in JSON output.
"""

from typing import Annotated, Literal

from msgspec import Meta, Struct

from tasksprint.limits import NAME_CHARS

CALL_STAGES_MAX = 32
BUSY_ACTORS_MAX = 1_000
SKIPPED_RUNS_MAX = 50
WAITS_MAX = 24
FAILURES_MAX = 1_100  # The number of a job's failed calls that are listed,
FAILURES_PER_MESSAGE = 100
FAILURE_CHARS = 1_500  # and the length of the error of each.

Text = Annotated[str, Meta(max_length=2 * NAME_CHARS)]
Count = Annotated[int, Meta(ge=0, le=1 << 53)]


class Wait(Struct, frozen=True, gc=False):
    """A period in which the script had no unfinished call, or in which its calls waited for a machine."""

    cause: Literal["script", "machine"]
    began_ms: Count  # In Unix time, by the script's clock.
    ended_ms: Count
    total_ms: Count  # This is less than the period if that stands for several waits.
    reason: Text = ""  # What the calls lacked.


class SkippedCalls(Struct, frozen=True, gc=False):
    """Consecutive calls of one function that `resume=` has skipped."""

    call: Text  # As in "calls 7 to 12".
    name: Text


class CallCounts(Struct, frozen=True):
    """All of an account but its list of failures. Each version replaces the previous one."""

    # For each function, the numbers of its calls and items that were not cancelled, are done, and have failed.
    stages: Annotated[dict[Text, tuple[Count, Count, Count]], Meta(max_length=CALL_STAGES_MAX)]
    has_more: bool  # Whether an unknown number of calls is still to come.
    # For each function, the calls that never ran: they were cancelled, or their `map` was abandoned.
    cancelled: Annotated[dict[Text, Count], Meta(max_length=CALL_STAGES_MAX)] = {}
    failures: Count = 0  # The length of a complete list of `FailedCall`s, in which a chunk is one call.
    # The actors that have been called in about the last second. The cluster does not hear of direct calls.
    busy_actors: Annotated[list[Count], Meta(max_length=BUSY_ACTORS_MAX)] = []
    ended_by: Text = ""  # The class of the exception that has ended the script or its `with` block.
    skipped: Count = 0  # How many of the calls that are done `resume=` has skipped,
    skipped_calls: Annotated[list[SkippedCalls], Meta(max_length=SKIPPED_RUNS_MAX)] = []  # and the first of them.
    waits: Annotated[list[Wait], Meta(max_length=WAITS_MAX)] = []
    slots: Count = 0  # The size of the cluster, if the Executor has started it on its own machine.

    @property
    def is_complete(self) -> bool:
        """Whether every call that has been submitted has ended."""
        return all(total <= done + failed for total, done, failed in self.stages.values())


class FailedCall(Struct, frozen=True, gc=False):
    """A call that has failed in the script. Its error may quote arguments, so viewers must not get it."""

    call: Text  # As in "call 7" or "chunk 2".
    name: Text
    error: Annotated[str, Meta(max_length=FAILURE_CHARS)]
    task: Count  # The task that ran it last, or 0 if that is unknown.
    item: Text = ""  # For a chunk or a Pool's map, the position in the input, as in "item 14" or "items 14 to 26".


class ScriptAccount(Struct, array_like=True):
    """A job's stored account. Its fields are replaced, and never changed, so that a snapshot can reuse them."""

    counts: CallCounts | None = None
    failures: list[FailedCall] = []

    @property
    def size(self) -> int:
        return sum(len(each.call) + len(each.name) + len(each.error) + len(each.item) for each in self.failures)
