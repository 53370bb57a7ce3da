"""The directory of `resume=`: a SQLite database, and a file for each large result.

One process has it open at a time. Entries are committed without waiting for the disk, so a killed script loses none,
and a power failure only the latest. All that a result depends on has a checksum, and counts as
absent if that is wrong.

Large means more than 64 KiB. Results always come to the script, whatever `fetch=` says. The directory is never sent to
the cluster.
"""

import os
import pickle
import shutil
import sqlite3
import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

from xxhash import xxh3_64_digest, xxh3_128

from tasksprint.executor.outcomes import RecordFailed
from tasksprint.executor.resume.lock import Lock

VERSION = 2
DATABASE, LOCK, LARGE, TAG = "calls.db", "lock", "large", "CACHEDIR.TAG"
# The tag keeps the directory from being sent to the cluster. See https://bford.info/cachedir.
TAG_TEXT = b"Signature: 8a477f597d28d172789f06886806bc55\n# TaskSprint records the results of calls here.\n"
INLINE_BYTES = 64 << 10
SCHEMA = """
BEGIN;
CREATE TABLE results (key BLOB PRIMARY KEY, id BLOB, inputs BLOB, is_large INTEGER, value BLOB) WITHOUT ROWID;
CREATE TABLE pending (key BLOB PRIMARY KEY, details BLOB, is_large INTEGER, change BLOB);
CREATE TABLE sent (key BLOB PRIMARY KEY, job TEXT, task INTEGER, details BLOB) WITHOUT ROWID;
PRAGMA user_version = 1;
COMMIT;
"""
ANY_PYTHON, UNKNOWN_PYTHON = "", "?"  # Legacy: the second is in the entries of release 0.7.
# `python` is the version for which a key holds. `is_told` is set once the user has heard that it was not matched.
# `memories` has what each worker has read, `made` the latest call that has written each file, and `functions` what the
# latest run knew of each function. `outputs` explains `members`, and `listings` has its own module.
TO_VERSION_2 = f"""
BEGIN;
ALTER TABLE results ADD COLUMN python TEXT DEFAULT '{UNKNOWN_PYTHON}';
ALTER TABLE results ADD COLUMN is_told INTEGER DEFAULT 0;
ALTER TABLE results ADD COLUMN worker INTEGER;
ALTER TABLE results ADD COLUMN uses BLOB;
ALTER TABLE results ADD COLUMN checksum BLOB;
CREATE TABLE memories (worker INTEGER, position INTEGER, facts BLOB, PRIMARY KEY (worker, position)) WITHOUT ROWID;
CREATE TABLE listings (digest BLOB PRIMARY KEY, names BLOB);
CREATE TABLE made (name BLOB PRIMARY KEY, details BLOB) WITHOUT ROWID;
CREATE TABLE members (name BLOB, id BLOB, PRIMARY KEY (name, id)) WITHOUT ROWID;
CREATE TABLE functions (name BLOB PRIMARY KEY, parts BLOB);
ALTER TABLE sent ADD COLUMN python TEXT DEFAULT '{UNKNOWN_PYTHON}';
CREATE INDEX bound ON results (python, is_told) WHERE python != '';
PRAGMA user_version = 2;
COMMIT;
"""
Parts = Sequence[bytes | memoryview]
_ENTRY = "id, inputs, is_large, value, worker, uses"
_INSERT = f"INSERT INTO results (key, {_ENTRY}, python, checksum) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)"


class Entry(NamedTuple):
    id: bytes  # It is new each time that the call runs.
    inputs: bytes  # It is empty unless the entry is pending. Legacy: see `record_inputs` for those of release 0.7.
    is_large: bool
    value: bytes  # The result as the contents of a blob's file, or the checksum of that file.
    worker: int | None  # Legacy: None in an entry of release 0.7.
    uses: bytes  # A pickle of `dependencies.Uses`. Legacy: in an entry of release 0.7, a digest of the script's seeds.


class Made(NamedTuple):
    """The latest call that has written a file, and its fact."""

    function: str
    run: int
    kind: int
    state: Any


class Damaged(Exception):
    """An entry has a wrong checksum."""


class Record:
    """Any thread may use it. All methods raise RecordFailed."""

    def __init__(self, folder: Path) -> None:
        self.folder, self._lock, self._replaced = folder, threading.RLock(), list[bytes]()
        with self._explaining():
            self._holder = _locked(folder)
            try:
                self._db = _opened(folder)
            except BaseException:
                self._holder.release()
                raise

    def close(self) -> None:
        with self._lock, suppress(sqlite3.Error):
            try:
                self._db.commit()
            finally:
                self._db.close()
        self._holder.release()

    # --- Results ---

    def is_empty(self) -> bool:
        return not any(self._run(f"SELECT 1 FROM {table} LIMIT 1") for table in ("results", "sent"))

    def find(self, key: bytes) -> Entry | None:
        """Raises Damaged too."""
        if not (rows := self._run(f"SELECT {_ENTRY}, checksum FROM results WHERE key = ?", key)):
            return None
        if _checksum(key, entry := Entry(*rows[0][:-1])) != rows[0][-1]:
            raise Damaged
        return entry

    def read(self, entry: Entry) -> bytearray | None:
        """Return the result, or None if its file is missing or damaged."""
        if not entry.is_large:
            return bytearray(entry.value)
        with suppress(OSError), open(self.path_of(entry.id), "rb") as file:
            data = bytearray(os.fstat(file.fileno()).st_size)
            file.readinto(data)
            return data if xxh3_128(data).digest() == entry.value else None
        return None

    def add(self, key: bytes, python: str, entry_id: bytes, inputs: bytes, parts: Parts, uses: Any) -> None:
        """Add a result with its worker and uses. It counts after `commit`. Legacy: `uses` may be None."""
        if is_large := sum(map(len, parts)) > INLINE_BYTES:
            with self._explaining():
                value = _write(self.path_of(entry_id), parts)
        else:
            value = b"".join(parts)
        entry = Entry(entry_id, inputs, is_large, value, *uses or (None, b""))
        row = key, *entry, python, _checksum(key, entry)
        with self._lock:
            try:
                self._db.execute(_INSERT, row)
            except sqlite3.IntegrityError:
                self._remove(key)
                self._run(_INSERT, *row)
            except sqlite3.Error as error:
                raise self._failure(error) from None

    def _remove(self, key: bytes) -> None:
        removed = self._run("DELETE FROM results WHERE key = ? RETURNING id, is_large", key)
        self._replaced += [name for name, is_large in removed if is_large and type(name) is bytes]

    def _set_uses(self, key: bytes, uses: bytes) -> None:
        for row in self._run(f"SELECT {_ENTRY} FROM results WHERE key = ?", key):
            checksum = _checksum(key, Entry(*row)._replace(uses=uses))
            self._run("UPDATE results SET uses = ?, checksum = ? WHERE key = ?", uses, checksum, key)

    def commit(self) -> None:
        with self._lock, self._explaining():
            self._db.commit()
            while self._replaced:
                self.path_of(self._replaced.pop()).unlink(missing_ok=True)

    def path_of(self, name: bytes) -> Path:
        return self.folder / LARGE / name.hex()

    # --- What several calls share. Changes count after `commit`. ---

    def add_memory(self, worker: int, position: int, facts: list[Any]) -> None:
        self._run("INSERT OR IGNORE INTO memories VALUES (?, ?, ?)", worker, position, _sealed(facts))

    def memory(self, worker: int, start: int = 0) -> dict[int, list[Any]]:
        rows = self._run("SELECT position, facts FROM memories WHERE worker = ? AND position >= ?", worker, start)
        return {position: facts for position, data in rows if (facts := _unsealed(data)) is not None}

    def add_listing(self, digest: bytes, names: list[bytes]) -> None:
        self._run("INSERT OR REPLACE INTO listings VALUES (?, ?)", digest, _sealed(names))

    def listing(self, digest: bytes) -> set[bytes] | None:
        rows = self._run("SELECT names FROM listings WHERE digest = ?", digest)
        return set(found) if rows and (found := _unsealed(rows[0][0])) is not None else None

    def add_made(self, name: bytes, made: Made) -> None:
        self._run("INSERT OR REPLACE INTO made VALUES (?, ?)", name, _sealed(tuple(made)))

    def made(self, name: bytes) -> Made | None:
        rows = self._run("SELECT details FROM made WHERE name = ?", name)
        return Made(*found) if rows and (found := _unsealed(rows[0][0])) else None

    def add_members(self, name: bytes, entries: Iterable[bytes]) -> None:
        for each in entries:
            self._run("INSERT OR IGNORE INTO members VALUES (?, ?)", name, each)

    def remove_members(self, name: bytes) -> None:
        self._run("DELETE FROM members WHERE name = ?", name)

    def members(self, name: bytes) -> set[bytes]:
        return {each for (each,) in self._run("SELECT id FROM members WHERE name = ?", name)}

    def exchange_parts(self, function: str, parts: Mapping[str, object]) -> dict[str, object]:
        """Store the parts of a function, and return those that were stored."""
        name, data = function.encode(errors="backslashreplace"), _sealed(dict(parts))
        rows = self._run("SELECT parts FROM functions WHERE name = ?", name)
        if rows != [(data,)]:
            self._run("INSERT OR REPLACE INTO functions VALUES (?, ?)", name, data)
        return (_unsealed(rows[0][0]) if rows else None) or {}

    # --- Keys that hold for one version of Python ---

    def has_former_keys(self) -> bool:
        """Legacy: return whether release 0.7 has left a call that has not been matched since."""
        where = f"WHERE python != '' AND python = '{UNKNOWN_PYTHON}' LIMIT 1"
        return any(self._run(f"SELECT 1 FROM {table} {where}") for table in ("results", "sent"))

    def has_former_results(self) -> bool:
        """Legacy: return whether release 0.7 has recorded any of the results."""
        return bool(self._run("SELECT 1 FROM results WHERE worker IS NULL LIMIT 1"))

    def rename(self, former: bytes, key: bytes, python: str, seeds: bytes) -> bool:
        """Legacy: give an entry of release 0.7 today's key, and return whether there was one. This needs `commit`."""
        with self._lock:
            before, change = self._db.total_changes, "UPDATE OR IGNORE results SET key = ?, python = ?"
            self._run(f"{change} WHERE key = ? AND python = ?", key, python, former, UNKNOWN_PYTHON)
            if is_renamed := self._db.total_changes > before:
                self._set_uses(key, seeds)
            return is_renamed

    def take_unmatched(self, python: str) -> dict[str, int]:
        """Return how many entries have keys for each other Python. An entry is counted only once."""
        where = "WHERE python != '' AND python != ? AND NOT is_told"
        with self._lock:
            if counts := dict(self._run(f"SELECT python, count(*) FROM results {where} GROUP BY python", python)):
                self._run(f"UPDATE results SET is_told = 1 {where}", python)
                self.commit()
        return counts

    # --- A change that is being applied. Its result is added first, and counts once the change is finished. ---

    def keep_change(self, source: Any) -> bytes | Path:
        """Return a change's pack in a form that lasts until `begin_change`."""
        if not isinstance(source, str):
            return bytes(source)
        with self._explaining():
            path = self.path_of(os.urandom(12))
            try:
                os.link(source, path)
                os.chmod(path, 0o600)
            except OSError:
                with open(source, "rb") as file, open(path, "wb", opener=_private) as copy:
                    shutil.copyfileobj(file, copy)
            return path

    def begin_change(self, key: bytes, details: bytes, change: bytes | Path) -> None:
        is_large = isinstance(change, Path)
        value = bytes.fromhex(change.name) if isinstance(change, Path) else change
        self._run("INSERT OR REPLACE INTO pending VALUES (?, ?, ?, ?)", key, details, is_large, value)
        self.commit()

    def end_change(self, key: bytes, inputs: bytes | None, uses: bytes | None = None) -> None:
        """Give the result its inputs and perhaps new uses. If the inputs are None, remove it."""
        with self._lock:
            rows = self._run("SELECT change FROM pending WHERE key = ? AND is_large", key)
            self._replaced += [name for (name,) in rows]
            self._run("DELETE FROM pending WHERE key = ?", key)
            if inputs is None:
                self._remove(key)
            else:
                self._run("UPDATE results SET inputs = ? WHERE key = ?", inputs, key)
                if uses is not None:
                    self._set_uses(key, uses)
            self.commit()

    def pending(self) -> list[tuple[bytes, bytes, bytes | str]]:
        """Return the key, the details and the pack of each change that a killed script has left unfinished."""
        rows = self._run("SELECT key, details, is_large, change FROM pending ORDER BY rowid")
        return [(key, details, str(self.path_of(it)) if is_large else it) for key, details, is_large, it in rows]

    def sweep(self) -> None:
        """Remove the memories of replaced entries, and the files that a killed script has left without an entry."""
        self._run("DELETE FROM memories WHERE worker NOT IN (SELECT worker FROM results WHERE worker NOT NULL)")
        with self._explaining():
            if names := set(os.listdir(self.folder / LARGE)):
                for name in names - {row[0].hex() for row in self._run("SELECT id FROM results WHERE is_large")}:
                    os.unlink(self.folder / LARGE / name)

    # --- The calls of a named Executor, which continue without the script ---

    def add_sent(self, key: bytes, job: str, task: int, details: Any) -> None:
        """Add one of the rows that `sent_calls` describes. It counts after `commit`."""
        self._run("INSERT OR REPLACE INTO sent VALUES (?, ?, ?, ?, ?)", key, job, task, _sealed(details), ANY_PYTHON)

    def remove_sent(self, key: bytes) -> None:
        """Legacy: remove a row of release 0.7."""
        self._run("DELETE FROM sent WHERE key = ?", key)

    def sent(self, job: str, first_task: int) -> list[tuple[bytes, str, int, Any]]:
        """Return the key, Python, task and details of the job's rows, by task. Forget those that never reached it.

        Damaged details are None. Legacy: those of release 0.7 are a pickle.
        """
        self._run("DELETE FROM sent WHERE job = ? AND task >= ?", job, first_task)
        self.commit()
        rows = self._run("SELECT key, python, task, details FROM sent WHERE job = ? ORDER BY task", job)
        return [(*row[:3], row[3] if row[1] == UNKNOWN_PYTHON else _unsealed(row[3])) for row in rows]

    # --- Errors ---

    def _run(self, statement: str, *values: Any) -> list[Any]:
        with self._lock:
            try:
                return self._db.execute(statement, values).fetchall()
            except sqlite3.Error as error:
                raise self._failure(error) from None

    @contextmanager
    def _explaining(self) -> Iterator[None]:
        try:
            yield
        except RecordFailed:
            raise
        except (OSError, sqlite3.Error) as error:
            raise self._failure(error) from None

    def _failure(self, error: Exception) -> RecordFailed:
        if type(error) is sqlite3.DatabaseError:
            return RecordFailed(
                f"the record in {self.folder} is damaged ({error}), and has been left as it is: move the directory "
                "away to run all calls again, or repair it with the command .recover of sqlite3"
            )
        return RecordFailed(
            f"cannot write the record in {self.folder}: {error}. Its earlier results are intact, so correct that, and "
            "run the script again"
        )


def _checksum(key: bytes, entry: Entry) -> bytes:
    try:
        return xxh3_64_digest(
            b"%b%b%d %d %b%b" % (key, entry.id, entry.is_large, entry.worker or 0, entry.uses, entry.value)
        )
    except TypeError:  # The damage has changed the type of a column.
        return b""


def _sealed(value: Any) -> bytes:
    return xxh3_64_digest(data := pickle.dumps(value, 5)) + data


def _unsealed(data: Any) -> Any:
    """Return None if the data is damaged."""
    return pickle.loads(data[8:]) if type(data) is bytes and xxh3_64_digest(data[8:]) == data[:8] else None


def _private(path: str, flags: int) -> int:
    return os.open(path, flags, 0o600)


def _locked(folder: Path) -> Lock:
    """Create the directory if necessary, and lock it."""
    folder.mkdir(0o700, parents=True, exist_ok=True)
    if (names := os.listdir(folder)) and not {LOCK, DATABASE}.intersection(names):
        raise RecordFailed(f"resume= needs a directory of its own, but {folder} has other files, such as {min(names)}")
    if folder.stat().st_uid != os.getuid():  # Loading a result can run code.
        raise RecordFailed(f"the record in {folder} belongs to another user: give resume= a directory of your own")
    folder.chmod(0o700)
    return Lock(folder / LOCK)


def _opened(folder: Path) -> sqlite3.Connection:
    if not (folder / TAG).exists():
        _write(folder / TAG, [TAG_TEXT])
    (folder / LARGE).mkdir(0o700, exist_ok=True)
    os.close(_private(str(folder / DATABASE), os.O_WRONLY | os.O_CREAT))
    db = sqlite3.connect(folder / DATABASE, check_same_thread=False)
    try:
        db.execute("PRAGMA locking_mode = EXCLUSIVE")  # The log then needs no shared memory, which NFS lacks.
        if (version := db.execute("PRAGMA user_version").fetchone()[0]) > VERSION:
            raise RecordFailed(f"the record in {folder} has format {version}, which needs a later TaskSprint")
        db.executescript("PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;" + ("" if version else SCHEMA))
        if (verdict := db.execute("PRAGMA quick_check(1)").fetchone()[0]) != "ok":
            raise sqlite3.DatabaseError(" ".join(verdict.split()))
        if version < 2:
            db.executescript(TO_VERSION_2)
    except BaseException:
        db.close()
        raise
    return db


def _write(path: Path, parts: Parts) -> bytes:
    """Write a file, and return its checksum. If that fails, no file is left."""
    checksum = xxh3_128()
    try:
        with open(path, "wb", opener=_private) as file:
            for part in parts:
                file.write(part)
                checksum.update(part)
    except BaseException:
        path.unlink(missing_ok=True)
        raise
    return checksum.digest()
