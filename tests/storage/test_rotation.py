"""Segment growth and rotation of a journal, with a power failure at each step."""

import threading
from pathlib import Path
from typing import Any

import pytest
from tests.storage.harness import JournalHarness, Power, recovered
from tests.waiting import TIMEOUT_S

from tasksprint.basics.snapshot_chunks import SnapshotChunks, as_chunks
from tasksprint.storage import Corrupt, Journal, snapshots
from tasksprint.storage.segments import Segments

pytestmark = pytest.mark.usefixtures("_small_segments", "_syncer")


def test_the_log_spans_segments_and_a_large_record_gets_a_larger_segment(tmp_path: Path) -> None:
    harness = JournalHarness(tmp_path)
    records = [b"%03d" % i * 5_000 for i in range(20)]
    records[10] = b"large" * 50_000
    for record in records:
        harness.put(record)
    harness.die()
    files = sorted(tmp_path.glob("journal-*"))
    assert len(files) > 5
    assert recovered(tmp_path)[0] == records
    middle = files[2].read_bytes()
    files[2].unlink()
    with pytest.raises(Corrupt, match="the segment before it is missing"):
        Journal.open(tmp_path, cluster="c", replica=1)
    files[2].write_bytes(middle[:5_000] + bytes(len(middle) - 5_000))
    with pytest.raises(Corrupt, match="blocks that were durable are missing"):
        Journal.open(tmp_path, cluster="c", replica=1)
    files[2].write_bytes(middle)
    files[0].unlink()
    with pytest.raises(Corrupt, match="the segments before it are missing"):
        Journal.open(tmp_path, cluster="c", replica=1)


def test_starting_a_segment_survives_a_power_failure_at_each_step(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    power = Power(monkeypatch)
    for step in range(100):
        folder = tmp_path / str(step)
        harness = JournalHarness(folder)
        harness.put(b"x" * 50_000)
        power.cut_after(step)
        harness.put(b"y" * 50_000)
        gone = power.gone
        power.restore()
        harness.die()
        records, _ = recovered(folder)
        assert records[0] == b"x" * 50_000
        assert records[1:] in ([], [b"y" * 50_000])
        if not gone:
            assert records[1:] == [b"y" * 50_000]
            return
    raise AssertionError("the operation never completed before the power failure")


def test_rotation_replaces_the_log(tmp_path: Path) -> None:
    harness = JournalHarness(tmp_path)
    for i in range(10):
        harness.put(b"old %d" % i * 5_000)
    harness.rotate(7, b"state" * 1_000, [b"base 1", b"base 2"])
    harness.put(b"new")
    names = sorted(path.name.partition("-")[0] for path in tmp_path.iterdir())
    assert names == ["journal", "lock", "original", "snapshot"]
    harness.rotate(9, b"state 9", [])
    harness.put(b"newer")
    harness.die()
    assert recovered(tmp_path) == ([b"newer"], (9, b"state 9"))


def test_appends_during_a_rotation_are_durable_immediately_and_carried_over(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    gate, real = threading.Event(), snapshots.write

    def slow(*arguments: Any) -> snapshots.Table:
        while not gate.wait(0.01):
            assert not harness.journal._closed, "simulated crash while the snapshot is being written"
        return real(*arguments)

    monkeypatch.setattr(snapshots, "write", slow)
    for finish in (False, True):
        folder = tmp_path / str(finish)
        gate.clear()
        harness = JournalHarness(folder)
        harness.put(b"before")
        harness.journal.rotate(5, as_chunks(b"state"), [b"base"])
        harness.put(b"meanwhile 1")
        harness.put(b"meanwhile 2")
        if not finish:
            harness.die()
            gate.set()
            assert recovered(folder) == ([b"before", b"meanwhile 1", b"meanwhile 2"], None)
            continue
        gate.set()
        harness.until(lambda: not harness.journal.rotating)  # noqa: B023
        harness.put(b"after")
        harness.die()
        assert recovered(folder) == ([b"base", b"meanwhile 1", b"meanwhile 2", b"after"], (5, b"state"))


@pytest.mark.integration
def test_a_rotation_survives_a_power_failure_at_each_step(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    power = Power(monkeypatch)
    seen = set()
    for step in range(200):
        folder = tmp_path / str(step)
        harness = JournalHarness(folder)
        harness.put(b"x" * 50_000)
        harness.put(b"y" * 50_000)
        harness.rotate(3, b"three", [b"base 3"])
        harness.put(b"tail 3")
        power.cut_after(step)
        harness.rotate(8, b"eight", [b"base 8"])
        gone = power.gone
        power.restore()
        harness.die()
        assert bool(harness.failures) == gone
        found = recovered(folder)
        assert found in (([b"base 3", b"tail 3"], (3, b"three")), ([b"base 8"], (8, b"eight")))
        assert len(list(folder.iterdir())) == 4, "recovery must remove the files that the crash left behind"
        harness = JournalHarness(folder)
        harness.put(b"goes on")
        harness.die()
        assert recovered(folder) == ([*found[0], b"goes on"], found[1])
        seen.add(found[1])
        if not gone:
            assert found[1] == (8, b"eight")
            assert len(seen) == 2
            return
    raise AssertionError("the operation never completed before the power failure")


def test_an_installed_snapshot_takes_effect_atomically_with_its_records(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    power = Power(monkeypatch)
    seen = set()
    for step in range(100):
        folder = tmp_path / str(step)
        harness = JournalHarness(folder)
        harness.put(b"old", snapshot=(4, b"four"))
        power.cut_after(step)
        harness.put(b"Snapshotted 9", snapshot=(9, b"nine"))
        gone = power.gone
        power.restore()
        harness.die()
        found = recovered(folder)
        assert found in (([b"old"], (4, b"four")), ([b"old", b"Snapshotted 9"], (9, b"nine")))
        seen.add(found[1])
        if not gone:
            assert len(seen) == 2
            return
    raise AssertionError("the operation never completed before the power failure")


def test_a_snapshot_installed_during_a_rotation_wins(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    gate, real = threading.Event(), snapshots.write

    def slow(*arguments: Any) -> snapshots.Table:
        assert arguments[4] != 5 or gate.wait(TIMEOUT_S)
        return real(*arguments)

    monkeypatch.setattr(snapshots, "write", slow)
    harness = JournalHarness(tmp_path)
    harness.journal.rotate(5, as_chunks(b"five"), [b"base 5"])
    harness.put(b"Snapshotted 9", snapshot=(9, b"nine"))
    gate.set()
    harness.until(lambda: not harness.journal.rotating)
    harness.die()
    assert recovered(tmp_path) == ([b"base 5", b"Snapshotted 9"], (9, b"nine"))


def test_a_rotation_with_a_write_number_blocks_later_appends(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    power = Power(monkeypatch)
    seen = set()
    for step in range(200):
        folder = tmp_path / str(step)
        harness = JournalHarness(folder)
        harness.put(b"old")
        power.cut_after(step)
        harness.write += 1
        harness.journal.rotate(9, as_chunks(b"nine"), [b"base"], write=harness.write)
        harness.append(b"behind")
        harness.settle()
        gone = power.gone
        power.restore()
        harness.die()
        found = recovered(folder)
        if found[1] is None:
            assert found == ([b"old"], None)
            assert harness.durable == [1]
        else:
            assert found in (([b"base"], (9, b"nine")), ([b"base", b"behind"], (9, b"nine")))
        seen.add(found[1])
        if not gone:
            assert harness.durable[-1] == 3
            assert len(seen) == 2
            return
    raise AssertionError("the operation never completed before the power failure")


def test_a_rotation_waits_for_the_previous_one(tmp_path: Path) -> None:
    harness = JournalHarness(tmp_path)
    for index in range(1, 6):
        harness.append(b"record %d" % index)
        harness.journal.rotate(index, as_chunks(b"state %d" % index), [b"base %d" % index])
        harness.append(b"tail %d" % index)
    harness.until(lambda: not harness.journal.rotating)
    harness.settle()
    harness.die()
    assert recovered(tmp_path) == ([b"base 5", b"tail 5"], (5, b"state 5"))


def test_a_damaged_or_missing_snapshot_is_reported(tmp_path: Path) -> None:
    harness = JournalHarness(tmp_path)
    harness.rotate(3, b"three", [])
    harness.die()
    (path,) = tmp_path.glob("snapshot-*")
    whole = path.read_bytes()
    for at in (0, 20, 40, len(whole) - 1):
        damaged = bytearray(whole)
        damaged[at] ^= 1
        path.write_bytes(damaged)
        with pytest.raises(Corrupt):
            Journal.open(tmp_path, cluster="c", replica=1)
    path.write_bytes(whole[:-1])
    with pytest.raises(Corrupt, match="wrong size or digest"):
        Journal.open(tmp_path, cluster="c", replica=1)
    path.unlink()
    with pytest.raises(Corrupt, match="the journal refers to this snapshot, but the file is missing"):
        Journal.open(tmp_path, cluster="c", replica=1)
    path.write_bytes(whole)
    assert recovered(tmp_path) == ([], (3, b"three"))


def test_a_corrupt_first_block_of_a_rotated_segment_is_not_mistaken_for_a_torn_tail(tmp_path: Path) -> None:
    harness = JournalHarness(tmp_path)
    harness.rotate(3, b"three", [b"promise"])
    harness.die()
    (path,) = tmp_path.glob("journal-*")
    data = bytearray(path.read_bytes())
    data[4096 + 40] ^= 1
    path.write_bytes(data)
    with pytest.raises(Corrupt, match="the segment's first block"):
        Journal.open(tmp_path, cluster="c", replica=1)


def test_close_waits_for_the_snapshot_thread(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    release = threading.Event()
    written: list[bool] = []

    def write_late(segments: Segments, index: int, pieces: SnapshotChunks, is_whole: bool) -> None:
        written.append(release.wait(0.2))

    monkeypatch.setattr(Segments, "write_snapshot", write_late)
    harness = JournalHarness(tmp_path)
    harness.journal.rotate(3, as_chunks(b"three"), [b"promise"])
    harness.journal._fail(OSError("the disk is full"))
    harness.die()
    release.set()  # From here on, another journal could open the directory.
    assert written == [False]
