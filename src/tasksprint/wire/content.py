"""The digest by which a piece of a result is known: the same for the same bytes, on every machine.

Bytes are hashed in leaves of LEAF_BYTES: two at a time take half the time (`native.leaves`), and a file can be hashed
as its parts come, in any order.  The digest of a piece that fits into one leaf is the beginning of its SHA-256; that of
a longer one is made of the list of its leaves' hashes.  This takes another function: else a short piece that holds such
a list would have the digest of the long one.

A file also has a checksum, which is made in the same way from XXH3 and takes a twentieth of the time.  It finds damage
on a disk or on the way.  It proves nothing against a liar, so it never enters the log.
"""

from __future__ import annotations

from collections.abc import Callable
from hashlib import blake2b, sha256
from typing import TYPE_CHECKING

from xxhash import xxh3_128, xxh3_128_digest

from tasksprint.codec import DIGEST_BYTES
from tasksprint.limits import LEAF_BYTES
from tasksprint.native.leaves import hashes

if TYPE_CHECKING:
    from typing_extensions import Buffer


def piece_digest(content: bytes) -> bytes:
    if len(content) <= LEAF_BYTES:
        return sha256(content).digest()[:DIGEST_BYTES]
    return blake2b(hashes(content, LEAF_BYTES), digest_size=DIGEST_BYTES).digest()


def checksums(data: Buffer, size: int) -> bytes:
    """What `hashes` is for a digest: 16 bytes for each `size` bytes of `data`."""
    view = memoryview(data)
    return b"".join([xxh3_128_digest(view[at : at + size]) for at in range(0, len(view), size)])


def piece_checksum(content: bytes) -> bytes:
    if 0 < len(content) <= LEAF_BYTES:
        return xxh3_128_digest(xxh3_128_digest(content))
    return xxh3_128_digest(checksums(content, LEAF_BYTES))


class Checksum:
    """`piece_checksum` of a long content: the checksums of its leaves come in their order."""

    __slots__ = ("add", "value")
    of_leaves = staticmethod(checksums)

    def __init__(self) -> None:
        state = xxh3_128()
        self.add, self.value = state.update, state.digest


class Digest:
    """`piece_digest` of a long content: the hashes of its leaves come in their order."""

    __slots__ = ("_first", "_list", "_size")
    of_leaves = staticmethod(hashes)

    def __init__(self) -> None:
        self._list = blake2b(digest_size=DIGEST_BYTES)
        self._first = b""
        self._size = 0  # of the list

    def add(self, leaves: bytes) -> None:
        self._first = self._first or leaves
        self._size += len(leaves)
        self._list.update(leaves)

    def value(self) -> bytes:
        if self._size == sha256().digest_size:
            return self._first[:DIGEST_BYTES]
        return self._list.digest() if self._size else piece_digest(b"")


class Leaves:
    """The hashes of the leaves of a content that comes bit by bit."""

    __slots__ = ("_hash", "_hashes", "_rest")

    def __init__(self, of_leaves: Callable[[Buffer, int], bytes] = hashes) -> None:
        self._hash = of_leaves
        self._hashes: list[bytes] = []
        self._rest = b""  # behind the last whole leaf

    def update(self, data: Buffer) -> None:
        content = memoryview(self._rest + data if self._rest else data)
        whole = len(content) - len(content) % LEAF_BYTES
        self._hashes.append(self._hash(content[:whole], LEAF_BYTES))
        self._rest = bytes(content[whole:])

    def end(self) -> bytes:
        """All of them."""
        return b"".join([*self._hashes, self._hash(self._rest, LEAF_BYTES)])
