"""Reads the log and the snapshots of release 0.1.

Tasks are placed inside `apply`, and a report is accepted only for an attempt that exists in the state. So a log must be
replayed with the placement algorithm of the release that wrote it. Otherwise reports are refused, and the decisions
that followed them no longer fit the job. Release 0.1 had no versioned rules, so this package holds what it did
differently.

The release 0.1 section of a log starts with a `Begin` that has one field, or with a snapshot of version 1. It ends with
the first `Begin` of a later release. There, `upgrade` gives every coordinator the same state, whether it started from a
snapshot or replayed the log.

- `replay` applies the operations, and `placement` assigns the tasks.
- `snapshots` reads a snapshot of version 1.
- `conversion` builds the current form of the state from the fields that release 0.1 had.

The behaviour of this package must never change. tests/compat checks it against logs that the release wrote.
"""

from tasksprint.legacy.view.release_0_1.conversion import upgrade
from tasksprint.legacy.view.release_0_1.replay import apply, begins_later_release, begins_release
from tasksprint.legacy.view.release_0_1.snapshots import is_snapshot, read_snapshot

__all__ = ["apply", "begins_later_release", "begins_release", "is_snapshot", "read_snapshot", "upgrade"]
