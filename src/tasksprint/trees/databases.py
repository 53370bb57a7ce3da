"""Recognises a SQLite database that a call has only read, although its files have changed.

A connection rebuilds the index in the `-shm` file. The last one to close copies the pages of the write-ahead log into
the database, and deletes the log and the index. See https://sqlite.org/fileformat2.html#walformat.
"""

import os
import struct
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from itertools import chain, islice, repeat

from xxhash import xxh3_128_digest

from tasksprint.trees.comparison import Comparison
from tasksprint.trees.database_logs import LOG
from tasksprint.trees.entries import FILE, METADATA, blocks_of
from tasksprint.trees.packs import DamagedPack
from tasksprint.trees.private_copy import PrivateCopy, Tree, lstat

INDEX = "-shm"
LOG_MAGIC = b"\x37\x7f\x06"
_HEADER = struct.Struct(">8xI4x8s8x")  # The size of a page, and the salt.
_FRAME = struct.Struct(">II8s8x")  # The page's number, the number of pages if this is a commit, and the salt.

Read = Callable[[str], Iterable[bytes]]  # Yields the contents of a path, or nothing if it does not exist.


def with_changed_log(found: Comparison) -> set[str]:
    """Return the paths that may be databases whose log or index a call has changed."""
    return {path[: -len(LOG)] for path in found.found if path.endswith((LOG, INDEX))}


def only_read(names: Iterable[str], found: Comparison, copy: PrivateCopy, tree: Tree) -> set[str]:
    """Return the files of each database that came with a log, has the same pages as before, and is closed again.

    A connection that stays open would not notice that a later version replaces its log.
    """
    same = (each for each in names if _has_same_pages(each, found, copy, tree))
    return {each + ending for each in same for ending in ("", LOG, INDEX)}


def _has_same_pages(path: str, found: Comparison, copy: PrivateCopy, tree: Tree) -> bool:
    seen, about = [copy.entries.get(path + ending) for ending in ("", LOG)], lstat(copy.prefix + path)
    if (
        about is None
        or found.open_files.flags(about)
        or not all(it and it.kind == FILE and not it.unsent for it in seen)
    ):
        return False
    change = found.found.get(path)
    if change is not None and not (change.left and change.seen and change.left.mode == change.seen.mode):
        return False
    old, new = partial(_old_contents, copy, tree), partial(_new_contents, copy)
    with suppress(ValueError, OSError, DamagedPack):  # No pack has what an actor's own steps have written.
        old_log, new_log = _Log(old(path + LOG)), _Log(new(path + LOG))
        if (change is None or change.how == METADATA) and old_log.pages == new_log.pages:
            return True
        size = old_log.page_bytes
        return bool(old_log.pages) and old_log.applied_to(old(path), size) == new_log.applied_to(new(path), size)
    return False


class _Log:
    """The digests of the committed pages in a write-ahead log. Raises ValueError if the file is something else."""

    def __init__(self, blocks: Iterable[bytes]) -> None:
        self.pages: dict[int, bytes] = {}
        self.page_bytes = self._count = 0
        stream = _Stream(blocks)
        if not (header := stream.read(_HEADER.size)):
            return
        if len(header) < _HEADER.size or not header.startswith(LOG_MAGIC):
            raise ValueError("not a write-ahead log")
        (self.page_bytes, salt), pending = _HEADER.unpack(header), {}
        while len(frame := stream.read(size := _FRAME.size + self.page_bytes)) == size:
            number, count, frames_salt = _FRAME.unpack_from(frame)
            if frames_salt != salt:  # The rest is left from before the log was restarted.
                break
            pending[number] = xxh3_128_digest(frame[_FRAME.size :])
            if count:
                self.pages |= pending
                self._count, pending = count, {}

    def applied_to(self, blocks: Iterable[bytes], page_bytes: int) -> list[bytes]:
        """Return the digests of the pages that a reader of a database with this log sees."""
        digests: Iterator[bytes] = map(xxh3_128_digest, iter(partial(_Stream(blocks).read, page_bytes), b""))
        if self._count:  # SQLite never writes some free pages, which then read as zeros.
            digests = islice(chain(digests, repeat(xxh3_128_digest(bytes(page_bytes)))), self._count)
        return [self.pages.get(number, each) for number, each in enumerate(digests, 1)]


class _Stream:
    def __init__(self, blocks: Iterable[bytes]) -> None:
        self._blocks, self._buffer = iter(blocks), bytearray()

    def read(self, size: int) -> bytes:
        while len(self._buffer) < size and (block := next(self._blocks, None)) is not None:
            self._buffer += block
        data = bytes(self._buffer[:size])
        del self._buffer[:size]
        return data


def _old_contents(copy: PrivateCopy, tree: Tree, path: str) -> Iterator[bytes]:
    return chain.from_iterable(map(tree.blocks, copy.entries[path].blobs))


def _new_contents(copy: PrivateCopy, path: str) -> Iterator[bytes]:
    with suppress(FileNotFoundError), open(copy.prefix + path, "rb", 0) as file:
        yield from blocks_of(file.fileno(), 0, os.fstat(file.fileno()).st_size)
