"""Reading the log and the snapshots of release 0.1.

Tasks are placed in `apply`, and a report counts only for an attempt that the state knows.  So a log must be applied
with the placement of the release that wrote it.  Otherwise reports are refused, and the decisions that followed them no
longer fit the job.  Release 0.1 had no versions of its rules, so what it did differently is kept here.

Its part of a log starts with a `Begin` that has one field, or with a snapshot of version 1.  It ends with the first
`Begin` of a later release, where `upgrade` gives every coordinator the same state, however it got there.

- `replay` applies the operations, and `placement` assigns the tasks.
- `snapshots` reads a snapshot of version 1.
- `conversion` builds today's state from the fields that release 0.1 knew.

The behaviour of this package must never change; tests/compat holds it to logs that the release wrote.
"""

from tasksprint.view.release_0_1.conversion import upgrade
from tasksprint.view.release_0_1.replay import apply, begins_later_release, begins_release
from tasksprint.view.release_0_1.snapshots import is_snapshot, read_snapshot

__all__ = ["apply", "begins_later_release", "begins_release", "is_snapshot", "read_snapshot", "upgrade"]
