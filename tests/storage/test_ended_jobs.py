"""Ended jobs are kept within a quota by size and age, and a damaged file costs them, not the coordinator."""

from __future__ import annotations

import contextlib
import sqlite3
from pathlib import Path
from typing import Any

import pytest

from tasksprint.limits import ENDED_JOBS_DAYS
from tasksprint.storage.ended_jobs import NAME, EndedJobs


def test_a_record_and_a_log_outlive_the_process(tmp_path: Path) -> None:
    jobs = EndedJobs(tmp_path)
    jobs.put("a", 7, b"record", b"a line\n" * 1_000)
    jobs.close()
    again = EndedJobs(tmp_path)
    assert (again.record("a"), again.log("a")) == (b"record", b"a line\n" * 1_000)
    assert (again.record("b"), again.log("b")) == (None, b"")
    assert again.has("a", 7) and not again.has("a", 8)
    assert again.usage()["bytes"] < 1_000, "logs are compressed"


def test_the_oldest_go_when_there_is_no_room(tmp_path: Path) -> None:
    now_s = 1_000_000.0
    jobs = EndedJobs(tmp_path, quota_bytes=10_000, clock=lambda: now_s)
    for number in range(20):
        now_s += 1
        jobs.put(f"job-{number}", number, b"x" * 1_000, b"")
        assert jobs.usage()["bytes"] <= 10_000
    assert [number for number in range(20) if jobs.record(f"job-{number}")] == list(range(11, 20))
    now_s += ENDED_JOBS_DAYS * 86_400 - 5
    jobs.put("young", 21, b"x", b"")
    assert jobs.usage()["jobs"] == 7, "the others are too old"


def test_a_damaged_file_makes_way(tmp_path: Path) -> None:
    (tmp_path / NAME).write_bytes(b"no database" * 1_000)
    jobs = EndedJobs(tmp_path)
    assert jobs.record("a") is None
    jobs.put("a", 1, b"record", b"")
    assert jobs.record("a") == b"record"


def test_a_folder_that_cannot_be_written_costs_the_record(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    jobs = EndedJobs(tmp_path / "file")
    jobs.put("a", 1, b"record", b"")
    assert jobs.record("a") is None
    assert jobs.usage()["jobs"] == 0


def test_a_file_of_an_earlier_release_is_counted_once(tmp_path: Path) -> None:
    with contextlib.closing(sqlite3.connect(tmp_path / NAME)) as file, file:
        file.execute("CREATE TABLE jobs (id TEXT PRIMARY KEY, number, ended_s, size, record, log)")
        file.executemany("INSERT INTO jobs VALUES (?, ?, 5, 100, '', '')", [("a", 1), ("b", 2)])
    jobs = EndedJobs(tmp_path)
    jobs.remove("a")
    jobs.close()
    usage = jobs.usage()
    assert (usage["jobs"], usage["bytes"], usage["since_s"]) == (1, 100, 5)


def test_no_question_reads_all_jobs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """SQLite counts the steps that it takes."""
    steps: list[int] = []
    connect = sqlite3.connect

    def counting(*arguments: Any, **options: Any) -> sqlite3.Connection:
        file: sqlite3.Connection = connect(*arguments, **options)
        file.set_progress_handler(lambda: steps.append(1), 1)
        return file

    monkeypatch.setattr(sqlite3, "connect", counting)
    jobs, costs = EndedJobs(tmp_path), []
    for first, end in ((1, 20), (20, 500)):
        for number in range(first, end):
            jobs.put(f"job-{number}", number, b"x", b"")
        jobs.close()
        steps.clear()
        jobs.put("last", end, b"x", b"")
        assert (jobs.usage()["jobs"], len(jobs.rows(0, 10)), len(jobs.rows(15, 10))) == (end, 10, 10)
        costs.append(len(steps))
    assert costs[1] < 1.2 * costs[0]
