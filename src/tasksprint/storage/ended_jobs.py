"""An SQLite database of ended jobs, with each job's status record and its scheduler's output.

The oldest jobs are removed when the quota is exceeded or when they expire. Recent writes can be lost in a power
failure. The coordinator then restores the record by replaying its log, or cannot answer for that job.

All methods may block on the disk and must be called from a single thread.
"""

import contextlib
import json
import sqlite3
import time
import weakref
import zlib
from collections.abc import Callable
from pathlib import Path

from tasksprint.limits import ENDED_JOBS_BYTES, ENDED_JOBS_DAYS
from tasksprint.storage.unreadable import later_version, set_aside

NAME = "ended.db"
VERSION = 1  # The format version of the database, stored as SQLite's `user_version`. Release 0.2 left it at 0.
ROW_BYTES = 100  # The fixed number of bytes that each job counts against the quota, in addition to its data.
_DAY_S = 86_400
_COLUMNS = "id TEXT PRIMARY KEY, number INTEGER, ended_s INTEGER, size INTEGER, record BLOB, log BLOB, row BLOB"
_TABLE = f"CREATE TABLE IF NOT EXISTS jobs ({_COLUMNS})"
_ADDED = "ALTER TABLE jobs ADD COLUMN row BLOB"  # Legacy: databases from earlier releases lack this column.
CACHE_KIB = 256  # The size of SQLite's page cache. It can be small, because the operating system caches the file too.
# The database stores the number and total size of its jobs, so that opening it does not get slower as it grows.
# Triggers keep these totals correct whichever release writes to the file.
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
_LAST = (1 << 63) - 1  # An upper bound for job numbers.


class EndedJobs:
    """A coordinator's on-disk records of ended jobs."""

    def __init__(
        self, folder: Path, quota_bytes: int = ENDED_JOBS_BYTES, clock: Callable[[], float] = time.time
    ) -> None:
        self._path = folder / NAME
        self._quota = quota_bytes
        self._clock = clock
        self._file: sqlite3.Connection | None = None

    def has(self, job_id: str, number: int) -> bool:
        query = "SELECT 1 FROM jobs WHERE id = ? AND number = ?"
        return self._transact(lambda file: file.execute(query, (job_id, number)).fetchone(), None) is not None

    def put(self, job_id: str, number: int, record: bytes, log: bytes, row: bytes = b"") -> None:
        """Store an ended job, replacing any earlier job with the same id. After a disk error, the record is dropped.

        `row` is the job's summary for job listings, as JSON text.
        """
        packed = zlib.compress(log, 1) if log else b""
        size = len(record) + len(packed) + len(row) + ROW_BYTES
        values = (job_id, number, int(self._clock()), size, record, packed, row)

        def work(file: sqlite3.Connection) -> None:
            file.execute("DELETE FROM jobs WHERE id = ?", (job_id,))
            file.execute("INSERT INTO jobs VALUES (?, ?, ?, ?, ?, ?, ?)", values)
            self._remove_old(file)

        self._transact(work, None)

    def expire(self) -> None:
        """Remove expired jobs. `put` does this too, but it is only called when a job ends, which may not happen for a
        long time.
        """
        if self._path.exists():
            self._transact(self._remove_old, None)

    def _remove_old(self, file: sqlite3.Connection) -> None:
        old_s = self._clock() - ENDED_JOBS_DAYS * _DAY_S
        query = "SELECT rowid, ended_s, (SELECT size FROM totals) FROM jobs ORDER BY ended_s, rowid LIMIT 1"
        while (oldest := file.execute(query).fetchone()) is not None:
            rowid, ended_s, total_bytes = oldest
            if total_bytes <= self._quota and ended_s >= old_s:
                return
            file.execute("DELETE FROM jobs WHERE rowid = ?", (rowid,))

    def rows(self, before: int, limit: int) -> list[tuple[int, int, bytes, bytes]]:
        """Return up to `limit` jobs with a number below `before` (0 for no bound), newest first.

        Each item is (number, end time, summary row, record). The record is empty if the job has a summary row.
        """
        query = (
            "SELECT number, ended_s, ifnull(row, ''), CASE WHEN length(row) THEN '' ELSE record END FROM jobs"
            " WHERE number < ? ORDER BY number DESC LIMIT ?"
        )
        found: list[tuple[int, int, bytes, bytes]]
        found = self._transact(lambda file: file.execute(query, (min(before or _LAST, _LAST), limit)).fetchall(), [])
        return [(number, ended_s, bytes(row or b""), bytes(record or b"")) for number, ended_s, row, record in found]

    def remove(self, job_id: str, owner: str = "") -> None:
        """Remove a job. If `owner` is given, remove it only if it belongs to that user."""

        def work(file: sqlite3.Connection) -> None:
            row = file.execute("SELECT row FROM jobs WHERE id = ?", (job_id,)).fetchone()
            if owner and row is not None and json.loads(row[0] or b"{}").get("owner") != owner:
                return
            file.execute("DELETE FROM jobs WHERE id = ?", (job_id,))

        self._transact(work, None)

    def rewrite_once(self, name: str, rewrite: Callable[[bytes], bytes]) -> None:
        """Pass every record through `rewrite`, unless that has been done under this name, which an empty table gets."""

        def work(file: sqlite3.Connection) -> None:
            if file.execute("SELECT 1 FROM sqlite_master WHERE name = ?", (name,)).fetchone() is None:
                file.create_function("rewrite", 1, rewrite)
                file.execute("UPDATE jobs SET record = rewrite(record) WHERE record != rewrite(record)")
                file.execute(f"CREATE TABLE {name} (unused)")

        self._transact(work, None)
        self.flush_log()

    def flush_log(self) -> None:
        """Empty SQLite's write-ahead log, which still has the records of removed jobs."""
        self._transact(lambda file: file.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone(), None)

    def record(self, job_id: str) -> bytes | None:
        return self._value("record", job_id)

    def log(self, job_id: str) -> bytes:
        packed = self._value("log", job_id)
        try:
            return zlib.decompress(packed) if packed else b""
        except zlib.error:
            return f"tasksprint: the scheduler's output in {self._path} is damaged\n".encode()

    def _value(self, column: str, job_id: str) -> bytes | None:
        query = f"SELECT {column} FROM jobs WHERE id = ?"
        row = self._transact(lambda file: file.execute(query, (job_id,)).fetchone(), None)
        return None if row is None else bytes(row[0])

    def usage(self) -> dict[str, int]:
        """Return the current usage and the quotas, for `tasksprint status`."""
        query = "SELECT count, size, (SELECT ifnull(min(ended_s), 0) FROM jobs) FROM totals"
        count, size, since_s = self._transact(lambda file: file.execute(query).fetchone(), (0, 0, 0))
        quota = {"quota_bytes": self._quota, "quota_days": ENDED_JOBS_DAYS}
        return {"jobs": count, "bytes": size, "since_s": since_s, **quota}

    def move_aside(self) -> None:
        """Keep the database under another name, and continue with an empty one."""
        self.close()
        with contextlib.suppress(OSError):
            self._path.replace(self._path.with_name(f"outdated-{NAME}"))

    def close(self) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None

    def _transact[Value](self, work: Callable[[sqlite3.Connection], Value], default: Value) -> Value:
        """Run `work` in one transaction, and return its result or, after an error, `default`.

        A database that cannot be read is set aside. Any other error affects only this call.
        """
        try:
            file = self._file or self._open()
            with file:
                return work(file)
        except sqlite3.OperationalError:
            self.close()
        except sqlite3.DatabaseError as error:
            self.close()  # Closing makes SQLite checkpoint its write-ahead log into the file.
            set_aside(self._path, str(error))
        except OSError:
            pass
        return default

    def _open(self) -> sqlite3.Connection:
        self._path.parent.mkdir(exist_ok=True)  # Do not recreate the coordinator's data directory if it was removed.
        file = self._file = sqlite3.connect(self._path, check_same_thread=False)
        # A coordinator that crashes in the simulator is never closed, and Python warns about an unclosed database.
        weakref.finalize(self, file.close).atexit = False
        (version,) = file.execute("PRAGMA user_version").fetchone()
        if version > VERSION:
            raise sqlite3.DatabaseError(later_version(version, VERSION))
        file.execute("PRAGMA journal_mode = WAL")  # In WAL mode, a write does not need a sync.
        file.execute("PRAGMA synchronous = NORMAL")
        file.execute("PRAGMA secure_delete = ON")  # Nothing stays of a removed job.
        file.execute(f"PRAGMA cache_size = -{CACHE_KIB}")
        file.execute(_TABLE)
        if "row" not in [name for _, name, *_ in file.execute("PRAGMA table_info(jobs)")]:
            file.execute(_ADDED)
        if file.execute("SELECT 1 FROM sqlite_master WHERE name = 'removed'").fetchone() is None:
            file.executescript(_TOTALS)
        if version < VERSION:
            file.execute(f"PRAGMA user_version = {VERSION}")
        return file
