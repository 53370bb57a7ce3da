"""Jobs that have ended, in one file: what may still be asked about each, and what its scheduler printed.

The oldest go when the file would hold more than its quota, or when they are too old.  Nothing here is promised after a
power failure: a coordinator that lacks a job's end gets it again from its log, or has to pass.

All methods are for one thread, which may wait for the disk.
"""

from __future__ import annotations

import json
import sqlite3
import time
import zlib
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from tasksprint.limits import ENDED_JOBS_BYTES, ENDED_JOBS_DAYS
from tasksprint.storage.unreadable import later_version, set_aside

_Value = TypeVar("_Value")

NAME = "ended.db"
VERSION = 1  # SQLite's `user_version`; release 0.2 left it at 0
ROW_BYTES = 100  # of a job, beside its content
_DAY_S = 86_400
_COLUMNS = "id TEXT PRIMARY KEY, number INTEGER, ended_s INTEGER, size INTEGER, record BLOB, log BLOB, row BLOB"
_TABLE = f"CREATE TABLE IF NOT EXISTS jobs ({_COLUMNS})"
_ADDED = "ALTER TABLE jobs ADD COLUMN row BLOB"  # in files of earlier releases
CACHE_KIB = 256  # of the file's pages in memory; the system has them, too
# The file keeps its own totals, so that it opens as quickly with a year of jobs.  Triggers count whoever writes to it.
_TOTALS = """
BEGIN IMMEDIATE;
CREATE INDEX IF NOT EXISTS by_age ON jobs (ended_s);
CREATE INDEX IF NOT EXISTS by_number ON jobs (number);
CREATE TABLE IF NOT EXISTS totals AS SELECT count(*) AS count, ifnull(sum(size), 0) AS size FROM jobs;
CREATE TRIGGER IF NOT EXISTS added AFTER INSERT ON jobs
    BEGIN UPDATE totals SET count = count + 1, size = size + new.size; END;
CREATE TRIGGER IF NOT EXISTS removed AFTER DELETE ON jobs
    BEGIN UPDATE totals SET count = count - 1, size = size - old.size; END;
COMMIT;
"""
_LAST = (1 << 63) - 1  # no job has a higher number


class EndedJobs:
    def __init__(
        self, folder: Path, quota_bytes: int = ENDED_JOBS_BYTES, clock: Callable[[], float] = time.time
    ) -> None:
        self._path = folder / NAME
        self._quota = quota_bytes
        self._clock = clock
        self._file: sqlite3.Connection | None = None

    def has(self, job_id: str, number: int) -> bool:
        question = "SELECT 1 FROM jobs WHERE id = ? AND number = ?"
        return self._do(lambda file: file.execute(question, (job_id, number)).fetchone(), None) is not None

    def put(self, job_id: str, number: int, record: bytes, log: bytes, row: bytes = b"") -> None:
        """It takes the place of an earlier job of the same id.  A disk that fails costs the record.

        `row`: what a list of jobs says of it, as JSON text.
        """
        packed = zlib.compress(log, 1) if log else b""
        size = len(record) + len(packed) + len(row) + ROW_BYTES
        values = (job_id, number, int(self._clock()), size, record, packed, row)

        def work(file: sqlite3.Connection) -> None:
            file.execute("DELETE FROM jobs WHERE id = ?", (job_id,))
            file.execute("INSERT INTO jobs VALUES (?, ?, ?, ?, ?, ?, ?)", values)
            self._remove_old(file)

        self._do(work, None)

    def expire(self) -> None:
        """Remove what has become too old while no job ended."""
        if self._path.exists():
            self._do(self._remove_old, None)

    def _remove_old(self, file: sqlite3.Connection) -> None:
        old_s = self._clock() - ENDED_JOBS_DAYS * _DAY_S
        question = "SELECT rowid, ended_s, (SELECT size FROM totals) FROM jobs ORDER BY ended_s, rowid LIMIT 1"
        while (row := file.execute(question).fetchone()) is not None and (row[2] > self._quota or row[1] < old_s):
            file.execute("DELETE FROM jobs WHERE rowid = ?", row[:1])

    def rows(self, before: int, limit: int) -> list[tuple[int, int, bytes, bytes]]:
        """(number, when it ended, row, record) of the latest jobs with a lower number, or of all; the latest first.

        The record is left out where there is a row.
        """
        question = (
            "SELECT number, ended_s, ifnull(row, ''), CASE WHEN length(row) THEN '' ELSE record END FROM jobs"
            " WHERE number < ? ORDER BY number DESC LIMIT ?"
        )
        found: list[tuple[int, int, bytes, bytes]]
        found = self._do(lambda file: file.execute(question, (min(before or _LAST, _LAST), limit)).fetchall(), [])
        return [(number, ended_s, bytes(row or b""), bytes(record or b"")) for number, ended_s, row, record in found]

    def remove(self, job_id: str, owner: str = "") -> None:
        """`owner`: only if the job is theirs."""

        def work(file: sqlite3.Connection) -> None:
            row = file.execute("SELECT row FROM jobs WHERE id = ?", (job_id,)).fetchone()
            if owner and row is not None and json.loads(row[0] or b"{}").get("owner") != owner:
                return
            file.execute("DELETE FROM jobs WHERE id = ?", (job_id,))

        self._do(work, None)

    def record(self, job_id: str) -> bytes | None:
        return self._value("record", job_id)

    def log(self, job_id: str) -> bytes:
        packed = self._value("log", job_id)
        try:
            return zlib.decompress(packed) if packed else b""
        except zlib.error:
            return f"tasksprint: the scheduler's output in {self._path} is damaged\n".encode()

    def _value(self, column: str, job_id: str) -> bytes | None:
        question = f"SELECT {column} FROM jobs WHERE id = ?"
        row = self._do(lambda file: file.execute(question, (job_id,)).fetchone(), None)
        return None if row is None else bytes(row[0])

    def usage(self) -> dict[str, int]:
        """For `status`."""
        question = "SELECT count, size, (SELECT ifnull(min(ended_s), 0) FROM jobs) FROM totals"
        count, size, since_s = self._do(lambda file: file.execute(question).fetchone(), (0, 0, 0))
        quota = {"quota_bytes": self._quota, "quota_days": ENDED_JOBS_DAYS}
        return {"jobs": count, "bytes": size, "since_s": since_s, **quota}

    def close(self) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None

    def _do(self, work: Callable[[sqlite3.Connection], _Value], otherwise: _Value) -> _Value:
        """Run one transaction.  A file that cannot be read is set aside; any other error costs only this answer."""
        try:
            file = self._file or self._open()
            with file:
                return work(file)
        except sqlite3.OperationalError:
            self.close()
        except sqlite3.DatabaseError as error:
            self.close()  # SQLite moves its write-ahead log into the file
            set_aside(self._path, str(error))
        except OSError:
            pass
        return otherwise

    def _open(self) -> sqlite3.Connection:
        self._path.parent.mkdir(exist_ok=True)  # if the coordinator's own folder is gone, it stays so
        file = self._file = sqlite3.connect(self._path, check_same_thread=False)
        (version,) = file.execute("PRAGMA user_version").fetchone()
        if version > VERSION:
            raise sqlite3.DatabaseError(later_version(version, VERSION))
        file.execute("PRAGMA journal_mode = WAL")  # a write needs no sync
        file.execute("PRAGMA synchronous = NORMAL")
        file.execute(f"PRAGMA cache_size = -{CACHE_KIB}")
        file.execute(_TABLE)
        if "row" not in [column[1] for column in file.execute("PRAGMA table_info(jobs)")]:
            file.execute(_ADDED)
        if file.execute("SELECT 1 FROM sqlite_master WHERE name = 'removed'").fetchone() is None:
            file.executescript(_TOTALS)
        if version < VERSION:
            file.execute(f"PRAGMA user_version = {VERSION}")
        return file
