"""A result as its holder keeps it and as its consumers get it.

A client holds a million of them.  So the records are none of the garbage collector's business (nothing in them can form
a cycle), and small results that are JSON values alone are kept as their packed bytes.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from hashlib import sha256
from typing import TYPE_CHECKING

import msgspec
from msgspec import Struct

from tasksprint import codec
from tasksprint.wire.content import piece_digest as piece_digest

if TYPE_CHECKING:
    from pathlib import Path

SMALL_BYTES = 1_024  # of all values of a result that is kept packed
SMALL_PIECES = 8  # ... and how many: each use of one unpacks all


class Piece(Struct, gc=False):
    """One named piece of a result.  Exactly one of `value` (the bytes) and `path` (a file of them) is set."""

    size: int
    digest: bytes
    is_file: bool  # a file to its user; a value that was spilled has a path and is none
    value: bytes | None = None
    path: Path | None = None
    changed_ns: int = 0  # when the file was changed last, as it was hashed; 0: not known
    packs: bool = True  # compressing it may pay
    hashed_ms: int = 0  # by its client's clock: when it was hashed last; 0: in an earlier life
    checksum: bytes = b""  # of a file (`wire.content`); one that has none is checked by its digest

    def read(self) -> bytes:
        """Its bytes.  Raises OSError when the file is gone."""
        if self.value is not None:
            return self.value
        assert self.path is not None
        return self.path.read_bytes()


class Result(Struct, gc=False):
    """What a node made: its pieces by key, and the digest of the whole."""

    digest: bytes
    pieces: dict[str, Piece]
    size: int
    read: int = 0  # bytes of input that the task worked through
    run_us: int = 0


def result_digest(pieces: Mapping[str, Piece]) -> bytes:
    """Depends on every key, on what stands under it, and on whether that is a file; not on their order."""
    parts = [_before_digest(key, pieces[key].is_file) + pieces[key].digest for key in sorted(pieces)]
    return sha256(b"".join(parts)).digest()[: codec.DIGEST_BYTES]


@lru_cache(1_000)
def _before_digest(key: str, is_file: bool) -> bytes:
    """What stands before the digest of a piece in what is hashed: nearly all tasks of a job have the same keys."""
    kind = b"file" if is_file else b"value"
    return codec.framed(key.encode(), kind) + codec.DIGEST_BYTES.to_bytes(8, "little")


class _Packed(Struct, array_like=True, gc=False):
    digest: bytes
    values: dict[str, bytes]


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(_Packed).decode


def pack_small(result: Result) -> bytes | None:
    """None for a result that is too large for it, or has files."""
    if result.size > SMALL_BYTES or len(result.pieces) > SMALL_PIECES:
        return None
    values = {key: piece.value for key, piece in result.pieces.items() if piece.value is not None}
    if len(values) < len(result.pieces):
        return None
    return _encode((result.digest, values))


def unpack_small(packed: bytes) -> Result:
    found = _decode(packed)
    pieces = {key: Piece(len(value), piece_digest(value), False, value) for key, value in found.values.items()}
    return Result(found.digest, pieces, sum(map(len, found.values.values())))


def check_small(packed: bytes) -> None:
    """Raises msgspec.DecodeError for bytes that are no packed result."""
    _decode(packed)


def packed_digest(packed: bytes) -> bytes:
    """The digest of the result."""
    return packed[3 : 3 + codec.DIGEST_BYTES]  # behind the heads of a list of two and of bytes


# --- a whole result, for another client -----------------------------------------------------------------------

WHOLE = "$whole"  # every result has a piece of this name, which says what the others are


class Contents(Struct, array_like=True, gc=False):
    values: dict[str, bytes]  # small ones, whole
    others: list[str]  # the keys of the rest


_contents = msgspec.msgpack.Decoder(Contents).decode


def contents(result: Result) -> Piece:
    """The piece named WHOLE."""
    values: dict[str, bytes] = {}
    room = SMALL_BYTES
    for key, piece in result.pieces.items():
        if piece.value is not None and not piece.is_file and piece.size <= room:
            values[key] = piece.value
            room -= piece.size
    data = _encode((values, [key for key in result.pieces if key not in values]))
    return Piece(len(data), piece_digest(data), False, data)


def read_contents(data: bytes) -> Contents:
    """Raises msgspec.DecodeError."""
    return _contents(data)


# --- the results of a job -----------------------------------------------------------------------------------

Kept = bytes | Result  # packed, where it is small


def name_of(task: int, attempt: int) -> int:
    """One number for both takes half the room of a pair.  (With the attempt in its low bits, a dict would be slow.)"""
    return (attempt << 32) | task


def task_of(name: int) -> tuple[int, int]:
    """(task, attempt)"""
    return name & 0xFFFF_FFFF, name >> 32


def digest_of(kept: Kept) -> bytes:
    return packed_digest(kept) if isinstance(kept, bytes) else kept.digest
