"""Tests the real journal on simulated disks. After any failure, every write reported as durable must be there, in
order.
"""

import asyncio
from collections import Counter
from functools import cache
from pathlib import Path

import pytest

from tasksprint.basics.snapshot_chunks import as_chunks
from tasksprint.sim.observers.watched_journal import WatchedJournal
from tasksprint.sim.runtime.loop import LoopClock, VirtualLoop
from tasksprint.sim.runtime.virtual_disk import VirtualDisk
from tasksprint.sim.runtime.virtual_threads import PowerCut
from tasksprint.sim.runtime.world import MS_US, SECOND_US, World
from tasksprint.storage import Journal, StorageError, recovery, snapshots
from tasksprint.storage.segments import Segments

FOLDER = Path("/data")
SEEDS = 60


@pytest.fixture(autouse=True)
def _snapshots_share_files(monkeypatch):
    monkeypatch.setattr(snapshots, "SMALL_BYTES", 0)


@pytest.fixture(autouse=True)
def _no_loop_of_pytest():
    yield
    asyncio._set_running_loop(None)


@cache
def entry(number):
    return b"%d " % number + b"%d." % (number * number) * (number * 7919 % (9 if number % 20 else 5_000))


def cut(index):
    """Return the record that marks all entries up to `index` as covered by a snapshot."""
    return b"cut %d" % index


def length_of(records, length=0):
    """Return the last entry's number after these records, and check that there are no gaps."""
    for record in records:
        if record.startswith(b"cut "):
            length = int(record[4:])
        else:
            length += 1
            assert record == entry(length)
    return length


def state(index):
    """Return a snapshot in which some chunks rarely change, so that successive snapshots share them."""
    return as_chunks(b"always" * 1_000, b"for some %d" % (index // 8) * 99, b"state %d " % index * (index * 31 % 500))


class Machine:
    """A process with a journal that starts, dies and restarts on one disk."""

    def __init__(self, seed):
        self.world = World(seed)
        self.disk = VirtualDisk(self.world, "disk")
        self.disk.sync_us = self.world.between(100, 5_000)
        self.disk.stall_per_mille, self.disk.stall_us = self.world.between(0, 50), 300 * MS_US
        self.watched = WatchedJournal(self.disk, FOLDER, self._stored)
        self.journal = None
        self.length = 0  # The last entry that was appended.
        self.stored = 0  # The last entry that is on the disk.
        self.reported = 0  # The last entry that the journal reported as durable, across restarts.
        self.lengths = {0: 0}  # write number → last entry after that write
        self.compacted = 0
        self.failed = False

    def start(self):
        """Open the journal and check its contents. This may raise PowerCut or StorageError."""
        self.loop = VirtualLoop(self.world, LoopClock())
        self.disk.start(self.loop)
        self.failed = False
        journal = Journal.open(FOLDER, cluster="c", replica=1, disk=self.disk)
        self.watched.check(journal.records, journal.snapshot)
        length = length_of(journal.records)
        index, content = journal.snapshot or (0, state(0))
        assert index <= length and content == state(index)
        assert self.reported <= length, "a write that was reported as durable is missing"
        assert length in self.lengths.values(), "the journal has a partial write, or one that was never made"
        self.length = self.reported = length
        self.compacted = journal.snapshot[0] if journal.snapshot else 0
        self.write, self.lengths = 0, {0: length}
        self.journal = journal
        journal.start(self.loop, self._durable, self._fail)

    def _durable(self, write):
        self.reported = self.lengths[write]
        assert self.reported <= self.stored, "a write was reported as durable before it was on the disk"

    def _stored(self, write):
        self.stored = length_of(write.records, 0 if write.fresh else self.stored)

    def _fail(self, error):
        self.failed = True

    def act(self):
        """Perform one random journal operation, as a coordinator would."""
        world = self.world
        if world.chance(30) and not self.journal.rotating:
            self.rotate()
            return
        self.write += 1
        if world.chance(15):
            self.length += world.between(1, 50)
            self.compacted = self.length
            records, snapshot = [cut(self.length)], (self.length, state(self.length))
        else:
            first = self.length + 1
            self.length += world.between(1, 20)
            records, snapshot = [entry(number) for number in range(first, self.length + 1)], None
        self.lengths[self.write] = self.length
        self.journal.append(self.write, records, snapshot=snapshot, quiet=world.chance(200))

    def rotate(self):
        """Compact all but a random number of the last entries into a snapshot."""
        self.compacted = self.world.between(self.compacted, self.length)
        tail = [entry(number) for number in range(self.compacted + 1, self.length + 1)]
        self.journal.rotate(self.compacted, state(self.compacted), [cut(self.compacted), *tail])

    def fault(self):
        world, disk = self.world, self.disk
        kind = world.between(0, 9)
        if kind == 0:
            disk.fail_sync()
        elif kind == 1:
            disk.fill()
        elif kind == 2:
            disk.hang(world.between(0, 800) * MS_US)
        elif kind < 6:
            disk.free()

    def later(self, us):
        self.world.run(self.world.now_us + us)

    def end(self):
        """Kill the process or cut the power, at random."""
        self.loop.kill()
        if self.world.chance(500):
            self.disk.kill()
        else:
            self.disk.crash()


def run_until_crash(machine, faults):
    world = machine.world
    if world.chance(200):
        machine.disk.cut_after(world.between(0, 12))
    try:
        machine.start()
    except PowerCut:
        world.counters.hit("cut in recovery")
        machine.end()
        return
    except StorageError:
        world.counters.hit("cannot start")
        machine.end()
        machine.disk.free()
        return
    machine.disk.cut_after(-1)
    for _ in range(world.between(0, 60)):
        machine.loop.run(machine.act)
        if faults and world.chance(100):
            machine.fault()
        machine.later(world.between(0, 2 * machine.disk.sync_us))
        if machine.failed:
            world.counters.hit("failed")
            break
    if world.chance(200):
        machine.loop.run(machine.journal.close)
        if not faults:
            machine.reported = machine.length
    machine.end()


def run(seed, faults=True):
    machine = Machine(seed)
    for _ in range(8):
        run_until_crash(machine, faults)
    machine.disk.heal()
    machine.start()
    machine.loop.run(machine.act)
    machine.loop.run(machine.journal.close)
    machine.reported = machine.stored
    assert machine.reported == machine.length
    return machine.world.counters


def run_all():
    return sum((run(seed, faults=seed % 2 == 0) for seed in range(SEEDS)), Counter())


@pytest.mark.integration
def test_writes_reported_as_durable_survive_every_crash():
    seen = run_all()
    rare = {"thread interrupted", "directory change lost", "cut in recovery", "disk full", "sync failed", "failed"}
    assert rare <= seen.keys(), seen


def write_without_sync(patch):
    def store(self, descriptor, data, offset):
        self._open[descriptor].write(data, offset)
        return 0

    patch.setattr(VirtualDisk, "store", store)


def name_before_content(patch):
    patch.setattr(VirtualDisk, "sync", lambda self, descriptor: None)


def names_never_synced(patch):
    patch.setattr(VirtualDisk, "sync_folder", lambda self, folder: None)


def old_files_removed_too_early(patch):
    old = Segments.rotate

    def rotate(self, index):
        for name in self._disk.names(FOLDER):
            if name.startswith("snapshot-") and int(name[9:]) != index:
                self._disk.remove(FOLDER / name)
        old(self, index)

    patch.setattr(Segments, "rotate", rotate)


def shared_files_removed(patch):
    old = snapshots.remove_others
    patch.setattr(snapshots, "remove_others", lambda disk, folder, index, table: old(disk, folder, index, None))


def last_block_taken_for_durable(patch):
    """Plant a bug: recovery trusts a last block that is in the page cache, although its sync failed."""

    def repair(disk, path, last):
        size = max(disk.size(path), disk.segment_bytes)
        disk.allocate(path, size, last.end if last.torn else None)
        return size

    patch.setattr(recovery, "_repair_tail", repair)


@pytest.mark.parametrize(
    "plant",
    [
        write_without_sync,
        name_before_content,
        names_never_synced,
        old_files_removed_too_early,
        shared_files_removed,
        last_block_taken_for_durable,
    ],
)
def test_a_planted_bug_is_found(plant, monkeypatch):
    plant(monkeypatch)
    with pytest.raises((AssertionError, StorageError)):
        run_all()


# --- lost and corrupted disks -------------------------------------------------------------------------------


def written():
    """Return a machine whose journal has a snapshot and many blocks, and was closed cleanly."""
    machine = Machine(1)
    machine.start()
    for number in range(40):
        machine.loop.run(machine.act)
        if number == 20:
            machine.loop.run(machine.rotate)
        machine.later(SECOND_US)
    machine.loop.run(machine.journal.close)
    machine.end()
    assert machine.watched.snapshot
    return machine


def test_a_lost_or_emptied_disk_has_an_empty_journal():
    for hit in (VirtualDisk.lose, VirtualDisk.empty):
        machine = written()
        assert hit(machine.disk)
        assert not hit(machine.disk)
        machine.watched.replaced()
        assert (machine.watched.records, machine.watched.snapshot) == ([], 0)
        machine.reported, machine.lengths = 0, {0: 0}
        machine.start()


def test_an_old_copy_replaces_all_files():
    machine = written()
    assert not machine.disk.put_copy_back()
    assert machine.disk.keep_copy()
    assert not machine.disk.put_copy_back()
    records, snapshot = list(machine.watched.records), machine.watched.snapshot
    machine.start()
    length = machine.length
    for _ in range(10):
        machine.loop.run(machine.act)
        machine.later(SECOND_US)
    machine.end()
    assert machine.disk.put_copy_back()
    machine.watched.replaced()
    assert (machine.watched.records, machine.watched.snapshot) == (records, snapshot)
    machine.reported, machine.lengths = length, {0: length}
    machine.start()


def test_corrupting_a_journal_destroys_more_than_its_last_block():
    for hit in (VirtualDisk.flip_bit, VirtualDisk.cut_short):
        machine = written()
        before = list(machine.watched.records)
        assert not hit(machine.disk, "nothing-")
        assert hit(machine.disk, "journal-")
        machine.watched.replaced()
        assert len(machine.watched.records) < len(before)
        assert machine.watched.records == before[: len(machine.watched.records)]


@pytest.mark.integration
def test_a_flipped_bit_is_never_mistaken_for_a_torn_write():
    noticed = 0
    for seed in range(SEEDS):
        machine = Machine(seed)
        machine.start()
        for _ in range(30):
            machine.loop.run(machine.act)
            machine.later(machine.world.between(0, 2 * machine.disk.sync_us))
        machine.end()
        if not machine.disk.flip_bit("journal-"):
            continue  # The chosen file had only just been created.
        try:
            machine.start()  # If this succeeds, the bit was in an obsolete file and no durable write is missing.
        except StorageError:
            noticed += 1
    assert noticed > SEEDS // 2


def test_a_damaged_snapshot_is_noticed(monkeypatch):
    monkeypatch.setattr(snapshots, "SMALL_BYTES", 1 << 20)  # all of it is in the newest file
    for hit in (VirtualDisk.flip_bit, VirtualDisk.cut_short):
        machine = written()
        assert hit(machine.disk, "snapshot-")
        with pytest.raises(StorageError):
            snapshots.read(machine.disk, FOLDER, "c", 1, machine.watched.snapshot)


def test_a_quiet_write_during_a_rotation_is_reported_once_requested():
    world = World(1)
    disk, loop, reported = VirtualDisk(world, "disk"), VirtualLoop(world, LoopClock()), []
    disk.start(loop)
    journals = []

    def begin():
        journal = Journal.open(FOLDER, cluster="c", replica=1, disk=disk)
        journal.start(loop, reported.append, pytest.fail)
        journal.rotate(1, as_chunks(b"state"), [b"record"])
        journals.append(journal)

    def ask():
        journals[0].append(1, [b"record"], quiet=True)
        journals[0].request_notification()

    loop.run(begin)
    while journals[0]._in_flight is None:  # Wait until a thread has finished the rotation.
        world.run(world.now_us + 100)
    loop.run(ask)
    world.run(SECOND_US)
    assert reported == [1]


def test_a_hanging_write_completes_soon_after_the_disk_is_healed():
    world = World(1)
    disk, loop = VirtualDisk(world, "disk"), VirtualLoop(world, LoopClock())
    disk.start(loop)
    disk.make_folder(Path("folder"))
    syncer = disk.syncer()
    disk.hang(60 * SECOND_US)
    syncer.begin(disk.open(Path("folder", "file"), new=True), 0, b"data")
    world.run(SECOND_US)
    assert syncer.result() is None
    disk.heal()
    world.run(2 * SECOND_US)
    assert syncer.result() is not None
