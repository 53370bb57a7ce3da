"""Writing the journal's files: appending blocks, starting new segments and rotating.

Only one thread uses a `Segments` at a time: the event loop's, or a background thread that it has started (see
journal.py). Only `write_snapshot` may be called concurrently.
"""

from collections.abc import Iterable
from pathlib import Path

from tasksprint.basics.snapshot_chunks import SnapshotChunks
from tasksprint.limits import JOURNAL_SEGMENT_BYTES
from tasksprint.storage import recovery, snapshots
from tasksprint.storage.blocks import BLOCK_HEADER_BYTES, HEADER_BYTES, SegmentHeader
from tasksprint.storage.disk import Disk

RECORD_OVERHEAD = 4


class Segments:
    """The segment and snapshot files of an open journal."""

    def __init__(self, disk: Disk, folder: Path, cluster: str, replica: int, found: recovery.Recovered) -> None:
        self.end = found.end  # The offset of the next block.
        # The file descriptor of the current segment.
        self.descriptor = disk.open(recovery.path_of(folder, found.number))
        self._disk = disk
        self._folder = folder
        self._cluster = cluster
        self._replica = replica
        self._chain = found.chain
        self._number = found.number
        self._size = found.size
        self._snapshot = found.snapshot[0] if found.snapshot else 0  # The index of the current snapshot.
        self._table = found.table  # The locations of the current snapshot's chunks.
        # The chunk locations of the snapshots that are written but not yet current, by log index.
        self._written: dict[int, snapshots.Table] = {}
        # While the switch to a new journal (a rotation) is in progress, the records that the new journal's first
        # segment must contain. Otherwise None.
        self._carried: list[bytes] | None = None

    # --- Appending a block: call `has_room` and `block`, write the block at `end`, then call `wrote` ---

    def has_room(self, records: list[bytes]) -> bool:
        return self.end + _size(records) <= self._size

    def block(self, records: list[bytes], snapshot: int = 0) -> bytes:
        """Encode the next block. This advances the checksum chain, so it must be the next block written."""
        return self._chain.block(records, snapshot)

    def wrote(self, size: int, records: list[bytes]) -> None:
        """Record that a block of `size` bytes with these records is durable."""
        self.end += size
        if self._carried is not None:
            self._carried += records

    # --- Blocking operations ---

    def write(self, records: list[bytes], snapshot: tuple[int, SnapshotChunks] | None = None) -> None:
        """Durably write `snapshot`, if given, and then `records`, starting a new segment if necessary."""
        index = 0
        if snapshot is not None:
            index, state = snapshot
            self.write_snapshot(index, state)
        if not self.has_room(records):
            self._begin_segment([], 0, begins=False, needed=_size(records))
        block = self.block(records, index)
        self._disk.write(self.descriptor, block, self.end)
        self.wrote(len(block), records)
        if index:
            self._make_current(index)
            # Do not remove older snapshot files during a switch to a new journal, because the snapshot that is being
            # written for it may refer to them.
            if self._carried is None:
                snapshots.remove_others(self._disk, self._folder, index, self._table)

    def write_snapshot(self, index: int, state: SnapshotChunks, *, is_whole: bool = False) -> None:
        known = None if is_whole else self._table
        table = snapshots.write(self._disk, self._folder, self._cluster, self._replica, index, state, known)
        self._written[index] = table

    def _make_current(self, index: int) -> None:
        self._table = self._written.pop(index, self._table)
        self._snapshot = index

    def carry(self, records: list[bytes]) -> None:
        """Begin a rotation (the switch to a new journal): collect `records` and all later writes for the new journal's
        first segment.
        """
        self._carried = list(records)

    def rotate(self, index: int) -> None:
        """Finish the switch to a new journal, once its snapshot at `index` is durable. Create the new journal's first
        segment, and remove the files that it replaces.
        """
        assert self._carried is not None
        old = self._number
        index = max(index, self._snapshot)  # A newer snapshot may have been installed in the meantime.
        self._begin_segment([self._carried], index, begins=True, needed=0)
        self._carried = None
        self._make_current(index)
        self._written.clear()
        for name in self._disk.names(self._folder):
            if name.startswith(recovery.PREFIX) and name < recovery.path_of(self._folder, old + 1).name:
                self._disk.remove(self._folder / name)
        snapshots.remove_others(self._disk, self._folder, index, self._table)
        self._disk.sync_folder(self._folder)

    def finish(self) -> None:
        """Append an empty block, so that corruption of the last records cannot be mistaken for a torn write."""
        self.write([])

    def close(self) -> None:
        self._disk.close(self.descriptor)

    def _begin_segment(self, blocks: Iterable[list[bytes]], snapshot: int, *, begins: bool, needed: int) -> None:
        chain = self._chain
        header = SegmentHeader(
            self._cluster, self._replica, chain.salt, self._number + 1, begins, chain.group, chain.previous
        )
        parts = [header.encode(), *(chain.block(records, snapshot) for records in blocks)]
        end = sum(map(len, parts))
        size = max(self._disk.segment_bytes, end + needed)
        path = recovery.path_of(self._folder, header.number)
        self._disk.create(path, parts, size)
        descriptor = self._disk.open(path)
        self._disk.close(self.descriptor)
        self.descriptor, self._number, self.end, self._size = descriptor, header.number, end, size


def _size(records: list[bytes]) -> int:
    """Return the size of a block that holds `records`."""
    return BLOCK_HEADER_BYTES + sum(map(len, records)) + RECORD_OVERHEAD * len(records)


assert HEADER_BYTES + BLOCK_HEADER_BYTES < JOURNAL_SEGMENT_BYTES
