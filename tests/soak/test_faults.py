"""Tests that the soak test's faults are what they claim to be. They need no virtual hosts."""

import os
from itertools import islice
from random import Random

import pytest
from tests.soak import disks, faults
from tests.soak.faults import storage

from tasksprint.storage.disk import Disk
from tasksprint.storage.recovery import STAMP


def contents(folder):
    return {path.relative_to(folder): path.is_file() and path.read_bytes() for path in folder.rglob("*")}


@pytest.mark.parametrize(("restore", "looks_intact"), [(disks.restore_in_place, True), (disks.restore_as_copy, False)])
def test_only_a_rollback_in_place_looks_like_the_original(tmp_path, restore, looks_intact):
    folder, snapshot = tmp_path / "data", tmp_path / "snapshot"
    (folder / "jobs").mkdir(parents=True)
    (folder / "journal").write_text("old")
    (folder / "deleted").write_text("old")
    Disk().stamp(folder / STAMP)
    before = contents(folder)
    disks.copy_files(folder, snapshot)
    (folder / "journal").write_text("new")
    (folder / "deleted").unlink()
    (folder / "jobs" / "later").mkdir()
    (folder / "jobs" / "later" / "file").touch()
    with open(folder / STAMP):  # An open file keeps its inode number from being reused, as a tmpfs always does.
        restore(snapshot, folder)
    assert contents(folder) == before
    assert Disk().is_stamped(folder / STAMP) == looks_intact


def test_damage_changes_each_settled_result_once(tmp_path):
    job = tmp_path / "jobs" / "1"
    for name in ("tasks/1.1/value", "tasks/2.1/value", "program/job.py"):
        (job / name).parent.mkdir(parents=True)
        (job / name).write_bytes(b"abc")
        if name != "tasks/2.1/value":
            os.utime(job / name, (0, 0))
    (job / "tasks/1.1/link").hardlink_to(job / "tasks/1.1/value")
    for file in disks.open_files(tmp_path, storage.RESULTS, 3_600, set()):
        with file:
            disks.flip_byte(file)
    damaged = {str(path) for path, data in contents(job).items() if data not in (False, b"abc")}
    assert damaged == {"tasks/1.1/value", "tasks/1.1/link"}


@pytest.mark.parametrize("seed", range(3))
def test_every_fault_has_its_turn_and_no_round_exceeds_the_guarantees(seed):
    rounds = list(islice(faults.schedule(Random(seed), faults.FAULTS), 500))
    deck = sum(faults.WEIGHTS.get(fault, 1) for fault in faults.FAULTS.values())
    assert {fault for chosen in rounds[:deck] for fault in chosen} == set(faults.FAULTS.values())
    pairs = [chosen for chosen in rounds if len(chosen) == 2]
    assert pairs
    for first, second in pairs:
        assert first in faults.COMBINABLE and second not in faults.SOLITARY
        assert second not in faults.LOSSES or first in faults.DELAYS
