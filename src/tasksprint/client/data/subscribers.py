"""Sends new results to the caller of their job without waiting for its request, which saves it a round trip.

A caller *follows* a job on a connection from its first fetch on. This is only a shortcut: the caller uses a result once
the coordinators name its attempt, and fetches one that is too large or found the connection busy.
"""

from collections import OrderedDict

from msgspec import Struct, field

from tasksprint.limits import ANNOUNCED_BYTES
from tasksprint.view.client_changes import Assign
from tasksprint.wire import messages as wire
from tasksprint.wire.results import Result

REMEMBERED = 1_024  # The number of announcements per connection that are compared with later fetches.


class Subscriber(Struct):
    """A caller that follows a job, on one connection."""

    job_id: str
    key: str  # The key of the pieces that it wants.
    count: int = 0  # The number of announcements so far.
    # The number of each recent announcement, by (task, attempt, key).
    announced: OrderedDict[tuple[int, int, str], int] = field(default_factory=OrderedDict)

    def has_crossed(self, fetch: wire.Fetch) -> bool:
        """Return whether the piece is on its way, and was announced after the caller had sent this request."""
        name = fetch.task, fetch.attempt, fetch.key
        if fetch.job_id != self.job_id or not 0 <= fetch.announcements < self.announced.get(name, 0):
            return False
        del self.announced[name]  # An announced piece answers only one request.
        return True

    def announce(self, assign: Assign, result: Result) -> wire.Announcement | None:
        """Return an announcement if the caller has asked for the piece, and the log will not carry it."""
        piece = result.pieces.get(self.key) if self.key in assign.keys else None
        if piece is None or not piece.is_file or piece.size > ANNOUNCED_BYTES:
            return None
        self.count += 1
        self.announced[assign.task, assign.attempt, self.key] = self.count
        if len(self.announced) > REMEMBERED:
            self.announced.popitem(last=False)
        return wire.Announcement(-self.count, assign.task, assign.attempt, self.key)
