"""The messages of a *channel*: the connection between an Executor's script and a client, for all but large transfers.

The script opens it with `Follow`. The client then pushes whatever the job's calls have for the script:

- Their output and the news of their ranges, in numbered chunks (`wire.call_output`). The client keeps a chunk until it
  is acknowledged, and a new connection continues after the last one received. So nothing is lost or repeated.
- Their reports, which the client may drop (`wire.call_reports`).
- Their letters (`wire.letters`).

The script also sends calls (`wire.ranges`, `wire.direct_calls`) and answers to letters. Those are lost if the
connection breaks.
"""

from tasksprint.limits import UNACKNOWLEDGED_BYTES
from tasksprint.wire.call_output import Entry
from tasksprint.wire.call_reports import CallReport
from tasksprint.wire.membership import Count, Text, WireMessage

CHUNK_WEIGHT, ENTRY_WEIGHT = 4_000, 100
UNACKNOWLEDGED_MAX = UNACKNOWLEDGED_BYTES // CHUNK_WEIGHT + 1  # The most chunks that a client may repeat.


class Follow(WireMessage, tag="follow", frozen=True, gc=False):
    """Opens a channel, or says what has arrived over it."""

    job_id: Text
    received: Count  # The number of the latest chunk that the script has.
    report_offset: Count = 0  # The `next_offset` of the latest reports that it has.
    wants_reports: bool = False  # Otherwise they come only before a `Marked`.
    mark: Count = 0  # If set, the client sends all that it has now, and then `Marked`.


class Pushed(WireMessage, tag="pushed", frozen=True, gc=False):
    number: int
    entries: list[Entry]


class Reported(WireMessage, tag="reported", frozen=True, gc=False):
    next_offset: int
    reports: list[CallReport]


class Marked(WireMessage, tag="marked", frozen=True, gc=False):
    mark: int
    has_failed: bool = False  # Whether the files of a `WriteMail` could not be written.


def weight_of(chunk: Pushed) -> int:
    """Return how much a chunk counts towards `limits.UNACKNOWLEDGED_BYTES`."""
    return CHUNK_WEIGHT + sum([ENTRY_WEIGHT + len(entry.data) for entry in chunk.entries])
