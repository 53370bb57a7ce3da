"""What outlives the process of a client's results: a log for each job, of what was kept and dropped.

What the loop tells is gathered for a moment, and written by a thread: no task waits for a disk.  So a process that is
killed loses the results of its last moment; they can be made again.  A job's end removes its log.

Each entry has a checksum.  Within one boot of the machine, what a process wrote is in the system's memory even when
the process was killed, so a file's size and time of change prove that it is whole.  After another boot they do not, and
every file is hashed again before its result is offered.

The first entry names the boot, and has the format's version in place of a task number.  Version 2 names files relative
to the client's folder.  Version 1 (release 0.2) has 0 there, and absolute paths.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import struct
import zlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO

import msgspec

from tasksprint import limits
from tasksprint.names import folder_name
from tasksprint.storage.disk import TEMPORARY
from tasksprint.storage.unreadable import later_version
from tasksprint.wire.results import check_small, name_of, task_of

GATHER_S = 0.05
WAITING_BYTES = 256 * limits.MIB  # on a disk that hangs; what is more than that does not outlive the process
ENTRY_BYTES = 64 * limits.MIB  # a longer entry is damage
DROPS_MIN = 1_000  # a log with fewer is left as it is
SUFFIX = ".log"
VERSION = 2

BOOT, SMALL, LARGE, DROP = range(4)  # kinds of entries

_frame = struct.Struct("<IIIQB")  # bytes, checksum, task, attempt, kind


class LoggedPiece(msgspec.Struct, array_like=True, frozen=True, gc=False):
    key: str
    is_file: bool
    size: int
    digest: bytes
    value: bytes  # of a value
    path: str  # of a file, relative to the client's folder
    changed_ns: int
    checksum: bytes = b""


class Large(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """A result that is not kept packed."""

    digest: bytes
    pieces: list[LoggedPiece]


Entry = tuple[int, int, bytes | Large]  # (kind, name, content)

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Large).decode


def boot_id() -> str:
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    except OSError:
        return ""


def framed(entry: Entry) -> bytes:
    kind, name, content = entry
    data = content if isinstance(content, bytes) else _encode(content)
    return _frame.pack(len(data), zlib.crc32(data), *task_of(name), kind) + data


@dataclass(slots=True)
class Found:
    results: dict[int, bytes | Large]
    same_boot: bool
    size: int  # of the part that is intact
    version: int = 1
    problem: str = ""  # why the rest cannot be read; empty also for an incomplete last entry, which a kill leaves


def read(path: Path) -> Found:
    """Return the results that a log lists, as far as it can be read."""
    try:
        with open(path, "rb") as file:
            return found_in(file)
    except OSError as error:
        return Found({}, False, 0, problem=error.strerror or str(error))


def found_in(file: BinaryIO) -> Found:
    """Return what was kept and not dropped.  Reading stops at damage: later results can be recomputed."""
    found = Found({}, False, 0)
    try:
        for kind, name, content in _entries(file, found):
            if kind == BOOT:
                found.same_boot = bool(content) and content == boot_id().encode()
                found.version = max(found.version, task_of(name)[0])
                if found.version > VERSION:
                    return Found({}, False, 0, found.version, later_version(found.version, VERSION))
            elif kind == DROP:
                found.results.pop(name, None)
            else:
                found.results[name] = content
    except ValueError:  # msgspec's errors are among them
        found.problem = f"the entry at byte {found.size} is damaged"
    return found


def _entries(file: BinaryIO, found: Found) -> Iterator[Entry]:
    while len(head := file.read(_frame.size)) == _frame.size:
        size, checksum, task, attempt, kind = _frame.unpack(head)
        if size > ENTRY_BYTES or kind > DROP:
            raise ValueError
        data = file.read(size)
        if len(data) < size:
            return
        if zlib.crc32(data) != checksum:
            raise ValueError
        if kind == SMALL:
            check_small(data)
        yield kind, name_of(task, attempt), _decode(data) if kind == LARGE else data
        found.size += _frame.size + size


def _joined(entries: list[Entry]) -> Iterator[bytes]:
    """Small ones together; large ones alone: to copy them all at once would hold up the loop's thread."""
    some: list[bytes] = []
    size = 0
    for entry in entries:
        some.append(framed(entry))
        size += len(some[-1])
        if size >= limits.MIB:
            yield b"".join(some)
            some, size = [], 0
    yield b"".join(some)


class Writer:
    """The logs' files.  After it was made, only one thread calls it."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._counts: dict[str, list[int]] = {}  # job id → [kept, dropped] since its log was written anew
        self._head: Entry = (BOOT, name_of(VERSION, 0), boot_id().encode())

    def path(self, job_id: str) -> Path:
        return self._folder / (folder_name(job_id) + SUFFIX)

    def write(self, gathered: dict[str, list[Entry]]) -> None:
        for job_id, entries in gathered.items():
            self.append(job_id, entries)

    def append(self, job_id: str, entries: list[Entry]) -> None:
        """A full disk costs only what a restart could have saved."""
        counts = self._counts.get(job_id)
        drops = sum(1 for kind, _, _ in entries if kind == DROP)
        with contextlib.suppress(OSError):
            if counts is None:
                counts = self._counts[job_id] = [0, 0]
                entries = [self._head, *entries]
            with open(self.path(job_id), "ab", buffering=0) as file:
                whole = file.tell()
                if any(file.write(data) < len(data) for data in _joined(entries)):
                    os.truncate(file.fileno(), whole)
            counts[0] += len(entries) - drops
            counts[1] += drops
            if counts[1] > DROPS_MIN and counts[1] * 2 > counts[0]:  # most of the log is about what is gone
                self.rewrite(job_id, read(self.path(job_id)).results)

    def rewrite(self, job_id: str, results: dict[int, bytes | Large]) -> None:
        path = self.path(job_id)
        temporary = path.with_name(path.name + TEMPORARY)
        with open(temporary, "wb") as file:
            file.write(framed(self._head))
            for name, content in results.items():
                file.write(framed((SMALL if isinstance(content, bytes) else LARGE, name, content)))
        os.rename(temporary, path)
        self._counts[job_id] = [len(results), 0]

    def go_on(self, job_id: str, found: Found) -> None:
        """At the start: what comes is written behind what was found."""
        os.truncate(self.path(job_id), found.size)
        self._counts[job_id] = [len(found.results), 0]

    def remove(self, job_id: str) -> None:
        self._counts.pop(job_id, None)
        with contextlib.suppress(OSError):
            self.path(job_id).unlink(missing_ok=True)


class ResultLog:
    """Made inside a running loop."""

    def __init__(self, writer: Writer) -> None:
        self._loop = asyncio.get_running_loop()
        self._thread = ThreadPoolExecutor(1, "results")
        self._writer = writer
        self._gathered: dict[str, list[Entry]] = {}
        self._size = 0  # of what is gathered
        self._waiting_bytes = 0  # ... and of what the thread has not written yet
        self._is_due = False

    def add(self, job_id: str, entry: Entry, size: int) -> None:
        if self._waiting_bytes + size > WAITING_BYTES:
            return
        self._waiting_bytes += size
        self._size += size
        self._gathered.setdefault(job_id, []).append(entry)
        if not self._is_due:
            self._is_due = True
            self._loop.call_later(GATHER_S, self.flush)

    def end_job(self, job_id: str) -> None:
        self._gathered.pop(job_id, None)
        self._loop.run_in_executor(self._thread, self._writer.remove, job_id)

    def flush(self) -> None:
        self._is_due = False
        gathered, self._gathered = self._gathered, {}
        size, self._size = self._size, 0
        if gathered:
            written = self._loop.run_in_executor(self._thread, self._writer.write, gathered)
            written.add_done_callback(lambda _: self._written(size))

    def _written(self, size: int) -> None:
        self._waiting_bytes -= size

    def settle(self) -> None:
        """Returns when all that was told is written."""
        self.flush()
        self._thread.submit(int).result()

    def close(self) -> None:
        self._thread.shutdown()
