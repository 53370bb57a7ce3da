"""Packs the files of `Executor(files=...)` into a ZIP archive on disk, without holding their contents in memory.

The archive is written as the blob of a pickled `bytes` object, which the nodes of every release can read. Its digest
is part of cache keys, so up to COMPRESSED_BYTES it must stay exactly what release 0.5 wrote.
"""

from __future__ import annotations

import hashlib
import io
import os
import pickle
import struct
import zipfile
import zlib
from collections.abc import Iterable, Sequence
from contextlib import closing
from pathlib import Path
from typing import BinaryIO, NamedTuple, cast

from tasksprint.basics.permissions import withheld_by
from tasksprint.basics.progress_line import ProgressLine
from tasksprint.executor.files.entries import Entries, member_for, size_of, walk
from tasksprint.limits import MIB, part_bytes
from tasksprint.sdk import machine_faults
from tasksprint.worker.pickling import blobs

FILES_BYTES = 8 << 30  # The limit on the total size. It fits into a client's cache of the default size.
COMPRESSED_BYTES = 256 * MIB  # More is not compressed, which would take long. A slow link compresses what it carries.
READ_BYTES = 8 * MIB
# The head of a blob without buffers (see `blobs`), and the start of its pickle, up to the length of the bytes.
_HEAD = struct.Struct("<8sQQ3sQ")


class Packed(NamedTuple):
    """A blob's file with an archive in it."""

    path: Path
    digest: str  # That of the archive alone, and so is the size.
    size: int
    marks: list[int]  # The offsets in the file at which the parts of its upload must begin.

    def read(self) -> bytes:
        return self.path.read_bytes()[_HEAD.size : _HEAD.size + self.size]


def checked_paths(files: Iterable[str | os.PathLike[str]]) -> list[Path]:
    """Validate the `files=` argument and return its absolute paths."""
    if isinstance(files, str | os.PathLike):
        raise TypeError(f"files must be a list of paths: files=[{os.fspath(files)!r}]")
    paths = [Path(os.path.abspath(each)) for each in files]
    for path in paths:
        if not path.exists():
            raise FileNotFoundError(f"files= names {path}, which does not exist")
    return paths


def pack(paths: Sequence[Path], target: Path) -> Packed:
    """Write the archive to `target`.

    A path inside the working directory is stored relative to it. Any other path is stored under its last component.
    Raise ValueError, before any file is read, if the files exceed FILES_BYTES or two of them would get the same name.
    """
    entries = _listed(paths)
    try:
        with open(target, "w+b") as file:
            file.seek(_HEAD.size)
            members, end = _write_archive(entries, file)
            size = file.tell() - _HEAD.size
            file.seek(_HEAD.size)
            digest = hashlib.file_digest(file, "sha256").hexdigest()[:32]
            file.write(pickle.STOP)
            file.seek(0)
            start = pickle.PROTO + bytes([blobs.PROTOCOL]) + pickle.BINBYTES8
            file.write(_HEAD.pack(blobs.VALUE.encode(), 0, len(start) + 8 + size + len(pickle.STOP), start, size))
    except BaseException as error:
        target.unlink(missing_ok=True)
        with machine_faults.naming_directory(target):
            raise error
    return Packed(target, digest, size, [_HEAD.size + each for each in _marks(members, end)])


def _listed(paths: Sequence[Path]) -> Entries:
    entries: Entries = {}
    here, size = Path.cwd(), 0
    for path in paths:
        for inside, found in walk(str(path), str(path.relative_to(here)) if path.is_relative_to(here) else path.name):
            if inside not in entries:
                entries[inside] = found
                size += found[1]
            elif entries[inside] != found:
                raise ValueError(f"files= names {entries[inside][0]} and {found[0]}, which would both be {inside}")
            if size > FILES_BYTES:
                raise ValueError(
                    f"files= has more than {FILES_BYTES >> 30} GiB: "
                    "let the calls read such data from a shared file system or an object store"
                )
    return entries


def _write_archive(entries: Entries, file: BinaryIO) -> tuple[list[zipfile.ZipInfo], int]:
    """Write the archive at the file's position. Return its members, and the offset at which the last one ends."""
    size, stream = size_of(entries), _Rest(file)
    with closing(ProgressLine("packing files", size)) as bar, zipfile.ZipFile(cast(BinaryIO, stream), "w") as archive:
        for inside, (path, file_size) in sorted(entries.items()):
            member = member_for(inside, path)
            member.external_attr &= ~(withheld_by(path) << 16)  # A call may copy the mode to an output.
            member.file_size = file_size
            if size <= COMPRESSED_BYTES:
                member.compress_type = zipfile.ZIP_DEFLATED
                member._compresslevel = 1  # type: ignore[attr-defined]  # It has a public name only since Python 3.13.
            with io.BytesIO() if inside.endswith("/") else open(path, "rb") as source, archive.open(member, "w") as to:
                while data := source.read(READ_BYTES):
                    bar.advance(to.write(data))
        return archive.infolist(), stream.tell()


def _marks(members: Sequence[zipfile.ZipInfo], end: int) -> list[int]:
    """Return the offsets at which parts begin: around each large member, and before some of the small ones.

    A member's own name and size decide, so a file that changes, appears or disappears changes only its own part.
    """
    marks, wanted = {0, end}, part_bytes(end)
    for member, after in zip(members, [*(each.header_offset for each in members[1:]), end], strict=False):
        size = after - member.header_offset
        if size >= wanted:
            marks |= {member.header_offset, after}
        elif zlib.crc32(member.filename.encode()) * wanted < size << 32:
            marks.add(member.header_offset)
    return sorted(marks)


class _Rest:
    """The rest of a file as a stream of its own, so that the offsets in an archive do not count what precedes it."""

    def __init__(self, file: BinaryIO) -> None:
        self._file, self._start = file, file.tell()
        self.write, self.flush = file.write, file.flush

    def tell(self) -> int:
        return self._file.tell() - self._start

    def seek(self, offset: int) -> int:
        return self._file.seek(self._start + offset) - self._start
