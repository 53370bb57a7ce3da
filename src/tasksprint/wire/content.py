"""Digests and checksums of the pieces of results. The same bytes have the same digest on every machine.

Content is hashed in blocks of LEAF_BYTES, called *leaves*. Hashing several leaves at once is faster (see
`native.leaves`), and the leaves of a file can be hashed in any order as they arrive. The digest of a piece that fits in
one leaf is a prefix of its SHA-256. The digest of a longer piece is the BLAKE2b of its leaves' hashes. The two cases
need different functions. Otherwise a short piece that contained such a list of hashes would have the same digest as the
long piece.

A file also has a checksum, which is built in the same way from XXH3 and is much faster to compute. The checksum
detects corruption on disk or in transit. It is not cryptographic, so it serves as the digest only on a temporary local
cluster, where no other machine, user or run can rely on it.
"""

from collections.abc import Callable
from hashlib import blake2b, sha256
from typing import TYPE_CHECKING

from xxhash import xxh3_128, xxh3_128_digest

from tasksprint.basics.codec import DIGEST_BYTES
from tasksprint.limits import LEAF_BYTES
from tasksprint.native.leaves import hashes

if TYPE_CHECKING:
    from collections.abc import Buffer


def piece_digest(content: bytes | memoryview) -> bytes:
    if len(content) <= LEAF_BYTES:
        return sha256(content).digest()[:DIGEST_BYTES]
    return blake2b(hashes(content, LEAF_BYTES), digest_size=DIGEST_BYTES).digest()


def checksums(data: Buffer, size: int) -> bytes:
    """Split `data` into blocks of `size` bytes, and return the concatenated 16-byte checksums of the blocks."""
    view = memoryview(data)
    return b"".join([xxh3_128_digest(view[at : at + size]) for at in range(0, len(view), size)])


def piece_checksum(content: bytes | memoryview) -> bytes:
    if 0 < len(content) <= LEAF_BYTES:
        return xxh3_128_digest(xxh3_128_digest(content))
    return xxh3_128_digest(checksums(content, LEAF_BYTES))


class Checksum:
    """Computes `piece_checksum` incrementally, from the checksums of the piece's blocks (leaves) in order."""

    __slots__ = ("add", "value")
    of_leaves = staticmethod(checksums)

    def __init__(self) -> None:
        state = xxh3_128()
        self.add, self.value = state.update, state.digest


class Digest:
    """Computes `piece_digest` incrementally, from the hashes of the piece's fixed-size blocks (leaves) in order."""

    __slots__ = ("_first", "_list", "_size")
    of_leaves = staticmethod(hashes)

    def __init__(self) -> None:
        self._list = blake2b(digest_size=DIGEST_BYTES)
        self._first = b""
        self._size = 0  # The total length in bytes of the block hashes that were added so far.

    def add(self, leaves: bytes) -> None:
        self._first = self._first or leaves
        self._size += len(leaves)
        self._list.update(leaves)

    def value(self) -> bytes:
        if self._size == sha256().digest_size:
            return self._first[:DIGEST_BYTES]
        return self._list.digest() if self._size else piece_digest(b"")


class Leaves:
    """Splits content into fixed-size blocks (leaves) and hashes each. The content may arrive in chunks of any size."""

    __slots__ = ("_hash", "_hashes", "_rest")

    def __init__(self, of_leaves: Callable[[Buffer, int], bytes] = hashes) -> None:
        self._hash = of_leaves
        self._hashes: list[bytes] = []
        self._rest = b""  # The bytes after the last complete block, which are not hashed yet.

    def update(self, data: Buffer) -> None:
        content = memoryview(self._rest + data if self._rest else data)
        whole = len(content) - len(content) % LEAF_BYTES
        self._hashes.append(self._hash(content[:whole], LEAF_BYTES))
        self._rest = bytes(content[whole:])

    def end(self) -> bytes:
        """Return the concatenated hashes of all blocks, including an incomplete last block."""
        return b"".join([*self._hashes, self._hash(self._rest, LEAF_BYTES)])
