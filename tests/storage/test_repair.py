"""What a coordinator with others beside it finds in a folder that is damaged, or a copy."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest
from tests.storage.harness import JournalHarness, Power

from tasksprint.storage import Journal, StorageError, check_place, disk

pytestmark = pytest.mark.usefixtures("_small_segments")


def opened(folder: Path) -> Journal:
    check_place(folder)
    journal = Journal.open(folder, cluster="c", replica=1, has_peers=True)
    journal.close()
    return journal


def damaged_journal(folder: Path) -> dict[str, bytes]:
    """Of several segments and a snapshot; its files, as they are."""
    harness = JournalHarness(folder)
    harness.put(b"old promise")
    harness.rotate(3, b"three", [b"promise"])
    for _ in range(3):
        harness.put(b"x" * 50_000)
    harness.die()
    paths = sorted(folder.glob("journal-*"))
    assert len(paths) == 3
    data = bytearray(paths[1].read_bytes())
    data[5_000] ^= 1
    paths[1].write_bytes(data)
    return {path.name: path.read_bytes() for path in [*paths, *folder.glob("snapshot-*")]}


# --- damage ---------------------------------------------------------------------------------------------


def test_a_damaged_journal_is_put_aside_for_an_empty_one(tmp_path: Path) -> None:
    files = damaged_journal(tmp_path)
    journal = opened(tmp_path)
    assert (journal.records, journal.snapshot) == ([], None)
    aside = tmp_path / "damaged-1"
    assert journal.damage.endswith(f"the damaged files are now in {aside}")
    assert "journal-0000000003 is damaged at byte" in journal.damage
    assert {path.name: path.read_bytes() for path in aside.iterdir()} == files
    again = opened(tmp_path)
    assert again.damage == ""
    assert again.number == journal.number


def test_a_damaged_snapshot_is_no_other_case(tmp_path: Path) -> None:
    harness = JournalHarness(tmp_path)
    harness.rotate(3, b"three", [b"promise"])
    harness.die()
    (path,) = tmp_path.glob("snapshot-*")
    path.write_bytes(path.read_bytes()[:-1])
    assert opened(tmp_path).records == []
    assert (tmp_path / "damaged-1" / path.name).exists()


def test_a_journal_of_wrong_state_is_put_aside_as_well(tmp_path: Path) -> None:
    harness = JournalHarness(tmp_path)
    harness.put(b"promise")
    harness.journal.condemn()
    harness.die()
    journal = opened(tmp_path)
    assert journal.records == []
    assert "the state of this coordinator was not that of the others" in journal.damage
    assert opened(tmp_path).damage == ""


def test_damaged_files_do_not_fill_the_disk(tmp_path: Path) -> None:
    for _ in range(5):
        harness = JournalHarness(tmp_path)
        harness.journal.condemn()
        harness.die()
        opened(tmp_path)
    full = [number for number in range(1, 6) if any((tmp_path / f"damaged-{number}").iterdir())]
    assert full == [4, 5]


def test_the_power_may_go_at_each_step_of_putting_aside(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """What is left must never be taken for a whole journal that is only older."""
    power = Power(monkeypatch)
    for step in range(200):
        folder = tmp_path / str(step)
        damaged_journal(folder)
        power.cut_after(step)
        try:
            opened(folder)
        except (OSError, StorageError):
            assert power.gone
        gone = power.gone
        power.restore()
        assert opened(folder).records == []
        if not gone:
            return
    raise AssertionError("the power was cut for ever")


# --- copies ---------------------------------------------------------------------------------------------


def test_a_folder_is_known_again(tmp_path: Path) -> None:
    assert opened(tmp_path / "a").is_original
    assert opened(tmp_path / "a").is_original
    (tmp_path / "a").rename(tmp_path / "b")
    assert opened(tmp_path / "b").is_original


@pytest.mark.parametrize("copy", [["cp", "-r"], ["cp", "-a"]], ids=" ".join)
def test_a_copy_is_known_for_one(copy: list[str], tmp_path: Path) -> None:
    original, saved = tmp_path / "a", tmp_path / "saved"
    number = opened(original).number
    subprocess.run([*copy, original, saved], check=True)
    assert not opened(saved).is_original
    shutil.rmtree(original)
    subprocess.run([*copy, saved, original], check=True)
    journal = opened(original)
    assert (journal.number, journal.is_original) == (number, False)


def test_a_copy_with_the_same_inode_and_date_is_known_by_its_last_change(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    opened(tmp_path)
    stamp = tmp_path / "original"
    status = stamp.stat()
    os.utime(stamp, (status.st_mtime, status.st_mtime))
    assert opened(tmp_path).is_original
    monkeypatch.setattr(disk, "STAMPED_S", -1)  # as if the change had been made a minute later
    assert not opened(tmp_path).is_original


def test_a_journal_that_was_cut_short_is_not_trusted(tmp_path: Path) -> None:
    harness = JournalHarness(tmp_path)
    harness.put(b"one")
    end = harness.journal._segments.end
    harness.put(b"two")
    harness.die()
    (path,) = tmp_path.glob("journal-*")
    os.truncate(path, end)
    for _ in range(2):  # it has its size again, and that changes nothing
        journal = opened(tmp_path)
        assert (journal.records, journal.is_original) == ([b"one"], False)


def test_a_copy_that_has_caught_up_may_be_trusted(tmp_path: Path) -> None:
    opened(tmp_path)
    (tmp_path / "original").unlink()
    harness = JournalHarness(tmp_path)
    assert not harness.journal.is_original
    harness.journal.adopt().join()
    harness.die()
    assert opened(tmp_path).is_original
