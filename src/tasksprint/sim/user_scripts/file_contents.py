"""Reads the files that a run has written, in a form that leaves out what does not belong to their data.

A gzip file has the time in its header, and the bytes of an SQLite database depend on the order of its changes.
"""

from __future__ import annotations

import gzip
import hashlib
import sqlite3
import zlib
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, suppress
from io import BufferedIOBase
from pathlib import Path

from tasksprint.limits import MIB
from tasksprint.sim.user_scripts.outputs import Content, content_of

TEXT_BYTES = 16 * MIB  # Of a larger file, only a digest is compared.
GZIP_MAGIC, SQLITE_MAGIC = b"\x1f\x8b", b"SQLite format 3\0"
SQLITE_JOURNALS = ("-journal", "-wal", "-shm")  # The endings of the files that SQLite keeps beside a database.


def read_changes(
    folder: Path, changes: Mapping[str, Path | None], plain: Callable[[bytes], bytes]
) -> dict[str, Content]:
    """Return the content of each changed file. `plain` removes from it what differs between all runs."""
    paths: dict[str, Path | None] = {}
    for name, path in changes.items():
        base = name.rpartition("-")[0]
        if name.endswith(SQLITE_JOURNALS) and _starts_with(folder / base, SQLITE_MAGIC):
            paths[base] = folder / base
        else:
            paths[name] = path
    return {name: None if path is None else _read(path, plain) for name, path in paths.items()}


def _starts_with(path: Path, magic: bytes) -> bool:
    if not path.is_file():
        return False
    with path.open("rb") as file:
        return file.read(len(magic)) == magic


def _read(path: Path, plain: Callable[[bytes], bytes]) -> Content:
    """Return the data of a file, or its raw content if it is not what its first bytes suggest."""
    if _starts_with(path, SQLITE_MAGIC):
        with suppress(sqlite3.Error), closing(sqlite3.connect(path, timeout=0)) as database:
            return content_of(plain("\n".join(sorted(_rows(database))).encode()))
    if _starts_with(path, GZIP_MAGIC):
        with suppress(gzip.BadGzipFile, EOFError, zlib.error), gzip.open(path) as unpacked:
            return _content(unpacked, plain)
    with path.open("rb") as file:
        return _content(file, plain)


def _content(file: BufferedIOBase, plain: Callable[[bytes], bytes]) -> Content:
    data = file.read(TEXT_BYTES + 1)
    if len(data) <= TEXT_BYTES:
        return content_of(plain(data))
    digest = hashlib.sha256(data)
    while data := file.read(MIB):
        digest.update(data)
    return digest.digest()


def _rows(database: sqlite3.Connection) -> Iterator[str]:
    """Yield a line for each definition and for each row of each table."""
    for kind, name, definition in database.execute("SELECT type, name, sql FROM sqlite_master").fetchall():
        yield " ".join(str(definition or name).split())
        if kind == "table" and not name.startswith("sqlite_"):
            quoted = name.replace('"', '""')
            yield from (f"{name}: {row!r}" for row in database.execute(f'SELECT * FROM "{quoted}"'))
