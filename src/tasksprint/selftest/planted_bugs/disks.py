"""Planted bugs in the handling of disk errors, corrupted files and corrupted memory."""

import errno
from collections.abc import Callable

from tasksprint.client.data.integrity import IntegrityChecker
from tasksprint.coordinator.core.compaction import Compaction
from tasksprint.coordinator.core.coordinator import Coordinator
from tasksprint.coordinator.core.divergence import Divergence
from tasksprint.coordinator.core.effects import Rotate
from tasksprint.coordinator.shell.server import CoordinatorServer
from tasksprint.selftest.plant_registry import plant
from tasksprint.sim.runtime.patch import Patch
from tasksprint.sim.runtime.virtual_disk import VirtualDisk
from tasksprint.storage import Journal, recovery, snapshots
from tasksprint.storage.blocks import Chain
from tasksprint.storage.segments import Segments


@plant("disks forget")
def damage_taken_for_torn(patch: Patch) -> None:
    """A corrupted record is mistaken for a torn write, and the journal is truncated there."""
    patch.set(Chain, "is_later_block_in", lambda self, data, offset: False)


@plant("snapshots")
def install_forgets_promise(patch: Patch) -> None:
    """After installing a peer's snapshot, the new journal has no record except that of the snapshot."""

    @patch.around(CoordinatorServer, "_do_rotate")
    def do_rotate(old: Callable[..., None], self: CoordinatorServer, effect: Rotate) -> None:
        if not effect.write or self.journal.rotating:
            old(self, effect)
            return
        self._append_writes()
        self.journal.rotate(effect.index, effect.snapshot, effect.records[:1], write=effect.write)


@plant()
def variables_not_erased(patch: Patch) -> None:
    """The end of a job starts no snapshot, so the journal keeps its variables."""
    patch.set(Compaction, "erase", lambda self, jobs, index: None)


@plant("snapshots")
def old_snapshot_reused(patch: Patch) -> None:
    """The snapshot after the end of a job reuses a file that has the job's variables."""
    patch.set(snapshots, "SMALL_BYTES", 0)

    @patch.around(Segments, "write_snapshot")
    def write_snapshot(old: Callable[..., None], self: Segments, *arguments: object, is_whole: bool = False) -> None:
        old(self, *arguments)


@plant()
def copied_folder_trusted(patch: Patch) -> None:
    """A coordinator does not notice that its data directory is an old copy."""
    patch.set(VirtualDisk, "is_stamped", lambda self, path: True)


@plant("wrong memory")
def leader_digest_counts(patch: Patch) -> None:
    """A coordinator halts whenever its digest differs from the leader's, even if the leader is wrong."""
    # With a quorum of 1, the first digest to arrive counts as correct, and that is the leader's.
    patch.set(Divergence, "quorum", 1)


@plant("disk full")
def full_disk_taken_for_success(patch: Patch) -> None:
    """The journal ignores a write that failed because the disk is full."""
    patch.wrap(Journal, "_fail", lambda old: _unless(old, errno.ENOSPC))


@plant()
def failed_sync_forgotten(patch: Patch) -> None:
    """The journal ignores a failed sync, and reports the next write as durable."""
    patch.wrap(Journal, "_fail", lambda old: _unless(old, errno.EIO))


def _unless(old: Callable[..., None], number: int) -> Callable[..., None]:
    def fail(self: Journal, error: Exception) -> None:
        if not isinstance(error, OSError) or error.errno != number:
            old(self, error)

    return fail


@plant("disks forget", "short journals")
def short_journal_trusted(patch: Patch) -> None:
    """Recovery does not notice that a journal was truncated."""
    patch.set(recovery, "_distrust_if_truncated", lambda disk, folder, path: None)


@plant("disks forget", "damaged snapshots", "snapshots")
def damaged_snapshot_used(patch: Patch) -> None:
    """A coordinator starts from a snapshot whose checksum is wrong."""
    patch.set(snapshots, "is_whole", lambda piece, size, digest: True)


@plant()
def shared_snapshot_removed(patch: Patch) -> None:
    """Older snapshot files are deleted although the newest snapshot still uses chunks in them."""

    def make(old: Callable[..., None]) -> Callable[..., None]:
        return lambda disk, folder, index, table: old(disk, folder, index, None)

    patch.wrap(snapshots, "remove_others", make)


@plant("disk hangs")
def hanging_leader_leads(patch: Patch) -> None:
    """A leader whose disk hangs does not resign."""
    patch.set(Coordinator, "slow_disk", lambda self, now_ms: None)


@plant("result damaged", "shuffle")
def damaged_input_used(patch: Patch) -> None:
    """A client does not verify the result files that it reads from its disk."""
    patch.set(IntegrityChecker, "check", lambda self, files, told, **how: told([]))
