"""What the log means: the replicated state machine.  Pure and deterministic.

`Machine.apply(index, data)` applies one entry of the log; everything else reads.  Sessions, jobs, tasks, placement,
liveness and the schedulers' events all follow from the entries alone, so that every replica has the same view at the
same index, and `digest` proves it.  Nothing here walks what did not change.
"""

from tasksprint.view.decisions import is_idle, rolling
from tasksprint.view.events import event_digest
from tasksprint.view.machine import Machine
from tasksprint.view.mending import broken_sessions, mended
from tasksprint.view.records import Client as ClientState
from tasksprint.view.records import Event, JobState
from tasksprint.view.reports import expected_event
from tasksprint.view.rules import RULES, Rulebook, UnknownRules
from tasksprint.view.snapshot import Writer
from tasksprint.view.world import Changed, Corrupt, Raised

__all__ = [
    "RULES",
    "Changed",
    "ClientState",
    "Corrupt",
    "Event",
    "JobState",
    "Machine",
    "Raised",
    "Rulebook",
    "UnknownRules",
    "Writer",
    "broken_sessions",
    "event_digest",
    "expected_event",
    "is_idle",
    "mended",
    "rolling",
]  # fmt: skip
