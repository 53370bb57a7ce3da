"""Keeps a second script out of the directory of `resume=`."""

import fcntl
import os
from contextlib import suppress
from pathlib import Path

from tasksprint.executor.outcomes import RecordFailed
from tasksprint.trees.sharing import mount_of

# With these options, NFS and Lustre lock a file only against the same machine. See nfs(5) and mount.lustre(8).
LOCAL_LOCKS = frozenset(["nolock", "local_lock=all", "local_lock=flock", "localflock"])
IN_USE = "another script is using the record in {}: wait for it to end, or give resume= another directory"
MAY_BE_IN_USE = (
    "a script on {} has opened the record in {}, and its file system cannot tell whether that still runs, because it "
    "is mounted with {}: if that script has ended, delete {}"
)
_held: set[Lock] = set()


class Lock:
    """Unlike a lock of `lockf`, it lasts if the script opens and closes its file, as when it archives its directory."""

    def __init__(self, path: Path) -> None:
        """Raises RecordFailed or OSError."""
        self._descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        try:
            self._take(path)
        except BaseException:
            os.close(self._descriptor)
            raise
        _held.add(self)

    def _take(self, path: Path) -> None:
        try:
            fcntl.flock(self._descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError, PermissionError:
            raise RecordFailed(IN_USE.format(path.parent)) from None
        if options := LOCAL_LOCKS.intersection(mount_of(str(path))[1]):
            holder, host = os.fsdecode(os.read(self._descriptor, 256)), os.uname().nodename
            if holder not in ("", host):
                raise RecordFailed(MAY_BE_IN_USE.format(holder, path.parent, min(options), path))
            os.pwrite(self._descriptor, os.fsencode(host), 0)
            os.fsync(self._descriptor)

    def release(self) -> None:
        if self in _held:
            _held.remove(self)
            with suppress(OSError):
                os.ftruncate(self._descriptor, 0)
            os.close(self._descriptor)


def _leave_to_parent() -> None:
    """A fork would keep the lock after the script has ended."""
    while _held:
        os.close(_held.pop()._descriptor)


os.register_at_fork(after_in_child=_leave_to_parent)
