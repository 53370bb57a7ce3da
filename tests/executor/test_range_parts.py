"""The sizes of ranges and their journals, without a cluster."""

import math
import os
import pickle

import pytest

from tasksprint.executor.map.range_sizes import FULL, RangeSizer, target_s
from tasksprint.worker.map import range_journal
from tasksprint.worker.map.range_journal import Journal

MANY = 10**7


def measured(item_s, result_bytes=10, workers=2):
    sizer = RangeSizer()
    for _ in range(3):
        count = sizer.size(MANY, workers)
        sizer.measure(count, count * item_s, count * result_bytes, workers)
    return sizer


def test_items_go_alone_until_they_have_been_measured():
    assert RangeSizer().size(MANY, 2) == 1


@pytest.mark.parametrize(("item_s", "workers"), [(1e-5, 2), (1e-3, 2), (0.1, 10_000)])
def test_a_range_takes_the_target_time(item_s, workers):
    assert measured(item_s, workers=workers).size(MANY, workers) * item_s == pytest.approx(target_s(workers), rel=0.03)


def test_ranges_shrink_towards_the_end():
    sizer = measured(1e-3)
    assert [sizer.size(waiting, 2) for waiting in (100, 60, 8)] == [25, 15, 10]


@pytest.mark.parametrize(("item_s", "result_bytes"), [(math.inf, 10), (1e-5, 10**6)])
def test_slow_or_large_items_go_alone_and_ever_more_at_a_time(item_s, result_bytes):
    sizer = measured(item_s, result_bytes)
    assert sizer.size(MANY, 2) == 1
    assert sizer.share(1, 2, is_cut_short=False) < FULL / 2


def test_a_journal_can_be_read_only_once_its_node_starts_no_more_items(tmp_path, monkeypatch):
    path, now_s = str(tmp_path / "journal"), [0.0]
    monkeypatch.setattr(range_journal, "monotonic", lambda: now_s[0])
    journal = Journal(path, 1.0)
    assert journal.add(pickle.dumps("first"))
    assert range_journal.read(path, has_crashed=False) is None
    now_s[0] = 1.0
    assert range_journal.read(path, has_crashed=False) == ["first"]
    assert not journal.add(pickle.dumps("second"))
    journal.close()
    assert not list(tmp_path.iterdir())


def test_a_partly_written_outcome_is_ignored(tmp_path):
    path, second = str(tmp_path / "journal"), pickle.dumps(("v", b"x" * 20, []), 5)
    for missing in range(1, len(second) + 12):
        journal = Journal(path, math.inf)
        journal.add(pickle.dumps(1))
        journal.add(second)
        os.truncate(path, os.path.getsize(path) - missing)
        assert range_journal.read(path, has_crashed=True) == [1]
        journal.close()


def test_a_journal_with_any_damaged_byte_counts_as_missing(tmp_path):
    path = tmp_path / "journal"
    journal = Journal(str(path), math.inf)
    journal.add(pickle.dumps(1))
    journal.add(pickle.dumps("second"))
    intact = path.read_bytes()
    journal.close()
    for at in range(len(intact)):
        path.write_bytes(intact[:at] + bytes([intact[at] ^ 2]) + intact[at + 1 :])
        assert range_journal.read(str(path), has_crashed=True) is None


def test_a_range_stops_if_its_journal_cannot_be_written(tmp_path):
    journal = Journal(str(tmp_path / "missing" / "journal"), math.inf)
    assert not journal.add(pickle.dumps(1))
    journal.close()
