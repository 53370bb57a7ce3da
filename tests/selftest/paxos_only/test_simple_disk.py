"""Tests of the simple simulated disk, on which a crash keeps the synced writes and a random prefix of the others."""

from tasksprint.basics.snapshot_chunks import as_chunks
from tasksprint.sim.runtime.simple_disk import DiskWrite, SimpleDisk
from tasksprint.sim.runtime.world import MS_US, SECOND_US, World


def disk(seed: int = 1) -> tuple[World, SimpleDisk, list[int], list[DiskWrite]]:
    world = World(seed)
    durable, stored = list[int](), list[DiskWrite]()
    made = SimpleDisk(world, "disk", stored.append)
    made.start(durable.append)
    return world, made, durable, stored


def test_one_sync_covers_all_pending_writes() -> None:
    world, made, durable, stored = disk()
    for number in range(1, 6):
        made.append(number, [b"%d" % number])
    world.run(SECOND_US)
    assert durable == [1, 5]  # The first write is synced alone, and the others queue up behind it.
    assert made.contents.records == [b"1", b"2", b"3", b"4", b"5"]
    assert len(stored) == 5


def test_a_crash_keeps_what_was_synced_and_a_prefix_of_the_rest() -> None:
    kept = set()
    for seed in range(60):
        world, made, durable, _ = disk(seed)
        made.append(1, [b"synced"])
        world.run(SECOND_US)
        for number in range(2, 5):
            made.append(number, [b"%d-%d" % (number, part) for part in range(3)])
        made.crash()
        world.run(2 * SECOND_US)
        assert durable == [1]
        wanted = [b"synced", *(b"%d-%d" % (number, part) for number in range(2, 5) for part in range(3))]
        found = made.contents.records
        assert found == wanted[: len(found)]
        kept.add(len(found))
    assert 1 in kept  # Some crash lost all unsynced writes.
    assert len(wanted) in kept  # Some crash kept all of them.
    assert any((length - 1) % 3 for length in kept), "a write was never torn"


def test_an_interrupted_rotation_leaves_the_old_or_the_new_journal() -> None:
    seen = set()
    for seed in range(60):
        _, made, _, _ = disk(seed)
        made.contents.records = [b"old"]
        made.rotate(7, as_chunks(b"state"), [b"new"])
        made.crash()
        seen.add((tuple(made.contents.records), made.contents.snapshot))
    assert seen == {((b"old",), None), ((b"new",), (7, as_chunks(b"state"))), ((b"old",), (7, as_chunks(b"state")))}


def test_an_older_snapshot_never_replaces_a_newer_one() -> None:
    world, made, _, _ = disk()
    made.install(9, as_chunks(b"nine"))
    made.install(4, as_chunks(b"four"))
    world.run(SECOND_US)
    assert made.contents.snapshot == (9, as_chunks(b"nine"))


def test_a_stalled_sync_increases_the_age_of_the_oldest_unsynced_write() -> None:
    world, made, durable, _ = disk()
    made.stall_per_mille, made.stall_us = 1_000, 4 * SECOND_US
    made.append(1, [b"x"])
    world.run(50 * MS_US)
    assert durable == []
    assert made.oldest_unsynced_us() == 50 * MS_US
    world.run(5 * SECOND_US)
    assert durable == [1]
    assert made.oldest_unsynced_us() == 0
