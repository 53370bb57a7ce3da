"""What must outlive a process, and what does not fit into memory.

Other packages open files, too, of which less is promised after a crash: logs, traces, what was fetched, a picture.

- `Journal`: a replica's durable records and snapshots.  `on_durable(write)` means: on the disk, whatever happens next.
- `Disk`: the files and threads that a journal uses; the simulator passes one in memory.
- `shelf.Shelf`: a client's results, with spill; `publish.publish`: a folder of results, all of it or nothing.
- `programs`: a job's files as bytes, checked on the way in and out.
- `unreadable`: sets aside data that cannot be read.  docs/compatibility.md lists the formats and their versions.

Every error is a StorageError: one line that says what was wrong, where, and what to do.
"""

from tasksprint.storage.disk import Disk
from tasksprint.storage.errors import Corrupt, InUse, JournalFailed, NotOurs, StorageError
from tasksprint.storage.journal import Journal
from tasksprint.storage.recovery import check_place

__all__ = [
    "Corrupt",
    "Disk",
    "InUse",
    "Journal",
    "JournalFailed",
    "NotOurs",
    "StorageError",
    "check_place",
]
