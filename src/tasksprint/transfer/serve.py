"""Sending pieces to whoever asked: in chunks, as fast as the link takes them, the requests of a link in turn.

A file for another client of this machine is not sent: its path is named, and the other client links it.  Where
the link is slow, chunks are compressed if the first one of a piece shows that it is quicker.

A consumer may ask for thousands of pieces at once.  Nothing is read before the link has room for it, so that what waits
in memory is what the link may hold; and only a few large pieces are under way at a time, since each is an open file
here and there.  A piece of one chunk is over at its first turn and never waits for a large one to end.

What the system has in memory of a file is read at once.  For the rest a thread waits: a busy disk may take a second for
one chunk, and the whole process would seem to be dead.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections import deque
from collections.abc import Callable
from weakref import WeakValueDictionary

from tasksprint import limits
from tasksprint.names import host_of
from tasksprint.storage.disk import read_cached
from tasksprint.transfer.plan import Way, pack
from tasksprint.transport import Link
from tasksprint.wire import messages as wire
from tasksprint.wire.results import Piece

LARGE_AT_ONCE = 8  # pieces of more than one chunk that are under way on one link
PACKED_FROM_BYTES = 16 * limits.KIB  # a smaller chunk is not compressed
clock = time.perf_counter  # a simulation has its own
_ways: WeakValueDictionary[str, Way] = WeakValueDictionary()  # by host: several links share what leads there


class Sending:
    """One request's share of a piece on its way: a value, or a block of a file."""

    __slots__ = ("_at", "_begun", "_data", "_piece", "_result_digest", "_source", "large", "left", "lost", "request")

    def __init__(
        self, request: int, result_digest: bytes, piece: Piece, lost: Callable[[], None], offset: int = 0
    ) -> None:
        self.request = request
        self.lost = lost
        self.left = max(0, piece.size - offset)
        if piece.is_file:
            self.left = min(self.left, limits.BLOCK_BYTES)
        self.large = self.left > limits.CHUNK_BYTES
        self._result_digest = result_digest
        self._piece = piece
        self._at = offset
        self._begun = False
        self._source = -1  # the open file
        self._data: bytes | None = None  # what comes next, when it was read

    def load(self, *, waits: bool, shares: bool = False) -> bool:
        """Whether the next message can be made; `waits`: for the disk, in a thread.

        Raises OSError when the file is gone, or is not what it was.
        """
        piece, size = self._piece, min(self.left, limits.CHUNK_BYTES)
        if self._data is not None or self._is_named(shares):
            return True
        if piece.value is not None and self._source < 0:
            self._data = piece.value[self._at : self._at + size]
            return True
        if self._source < 0:
            assert piece.path is not None
            self._source = os.open(piece.path, os.O_RDONLY)
        data = os.pread(self._source, size, self._at) if waits else read_cached(self._source, size, self._at)
        if data is None:
            return False
        if len(data) < size:
            raise OSError("the file has become shorter")
        if not self._begun or size == self.left:
            self._check(os.fstat(self._source))
        self._data = data
        return True

    def _is_named(self, shares: bool) -> bool:
        return shares and not self._begun and not self._at and self._piece.is_file

    def next(self, way: Way, *, shares: bool = False) -> wire.Piece | wire.Chunk:
        """The next message, which is loaded.  Raises OSError as `load` does."""
        piece, at = self._piece, self._at
        if self._is_named(shares):
            return self._named()
        assert self._data is not None
        if self.large and not self._begun:
            data = b""  # both sides would copy the bytes of a header, and they do not copy those of a chunk
        else:
            data, self._data = self._data, None
        self._at += len(data)
        self.left -= len(data)
        data, packed = self._packed(data, way)
        if self._begun:
            return wire.Chunk(self.request, memoryview(data), packed)
        self._begun = True
        about = (piece.digest, piece.is_file, piece.size)
        return wire.Piece(
            self.request, self._result_digest, *about, data, offset=at, packed=packed, checksum=piece.checksum
        )

    def _packed(self, data: bytes, way: Way) -> tuple[bytes, bool]:
        """The first chunk shows whether it pays for this piece, whoever asks for it."""
        if not self._piece.packs or len(data) < PACKED_FROM_BYTES or not way.may_gain(began_s := clock()):
            return data, False
        packed = pack(data)
        self._piece.packs = way.gains(len(data), len(packed), began_s, clock())
        return (packed, True) if self._piece.packs else (data, False)

    def _named(self) -> wire.Piece:
        piece, path = self._piece, self._piece.path
        assert path is not None
        status = path.stat()
        self._check(status)
        self.left = 0
        about = (piece.digest, True, piece.size, b"", str(path.absolute()), status.st_ino)
        return wire.Piece(self.request, self._result_digest, *about, checksum=piece.checksum)

    def _check(self, status: os.stat_result) -> None:
        """What is sent must be what was hashed; a node may still write to what it has handed over."""
        piece = self._piece
        if piece.changed_ns and (status.st_size, status.st_mtime_ns) != (piece.size, piece.changed_ns):
            raise OSError("the file has changed since it was made")

    def close(self) -> None:
        if self._source >= 0:
            os.close(self._source)
            self._source = -1


class Together:
    """Small pieces, in one message."""

    __slots__ = ("_message", "large", "left", "lost", "request")

    def __init__(self, message: wire.Pieces) -> None:
        self.request = -1  # of none: they cannot be stopped any more
        self.large = False
        self.left = 0
        self.lost = lambda: None
        self._message = message

    def load(self, *, waits: bool, shares: bool = False) -> bool:
        return True

    def next(self, way: Way, *, shares: bool = False) -> wire.Pieces:
        return self._message

    def close(self) -> None:
        pass


class Outgoing:
    """What one link still has to be sent."""

    def __init__(self, link: Link) -> None:
        self._link = link
        self._turns: deque[Sending | Together] = deque()
        self._waiting: deque[Sending] = deque()  # large ones, until another large one has ended
        self._loading: dict[Sending | Together, None] = {}  # a thread waits for the disk
        self._is_closed = False
        self._large = 0  # of those in `_turns`, and loading
        self._stopped: set[int] = set()  # requests, until nothing waits
        self.shares_files = False  # the other side can link our files
        self.bytes_sent = 0
        self._way = _ways.setdefault(host_of(link.address), Way())
        self._is_full = False
        self._since: tuple[float, int] | None = None  # the link is busy from then on, when `bytes_sent` was this

    def send(
        self, request: int, result_digest: bytes, piece: Piece, lost: Callable[[], None] = lambda: None, offset: int = 0
    ) -> None:
        """Answered in its turn, with the piece; or, when it cannot be read, as lost, which `lost` is told, too."""
        sending = Sending(request, result_digest, piece, lost, offset)
        (self._waiting if sending.large else self._turns).append(sending)
        self.pump()

    def send_together(self, message: wire.Pieces) -> None:
        self._turns.append(Together(message))
        self.pump()

    def gone(self, request: int, kind: str, reason: str) -> None:
        self._link.send(wire.encode(wire.Gone(request, kind, reason)))

    def stop(self, request: int) -> None:
        """It is left out when its turn comes: to look for one among thousands costs more."""
        if self._turns or self._waiting:
            self._stopped.add(request)
            self.pump()

    def pump(self) -> None:
        """Send while the link takes it; to be called again when it drains."""
        self._admit()
        if self._is_full and not self._link.paused:
            now_s = clock()
            if self._since is not None:
                self._way.took(self.bytes_sent - self._since[1], now_s - self._since[0])
            self._since = (now_s, self.bytes_sent)
        while self._turns and self._link.up and not self._link.paused:
            sending: Sending | Together = self._turns.popleft()
            if sending.request in self._stopped:
                self._end(sending)
                continue
            try:
                if not sending.load(waits=False, shares=self.shares_files):
                    self._load(sending)
                    continue
                message = sending.next(self._way, shares=self.shares_files)
            except OSError as error:
                self._fail(sending, error)
                continue
            self._send(message)
            if sending.left:
                self._turns.append(sending)
            else:
                self._end(sending)
        self._note_full(self._link.paused)
        if not (self._turns or self._waiting or self._loading):
            self._stopped.clear()

    def _send(self, message: wire.Piece | wire.Chunk | wire.Pieces) -> None:
        if isinstance(message, wire.Chunk) and not message.packed:
            self._link.send_large(wire.chunk_head(message.request, len(message.data)), message.data)
        else:
            self._link.send(wire.encode(message))
        if not isinstance(message, wire.Pieces):
            self.bytes_sent += len(message.data)

    def _load(self, sending: Sending | Together) -> None:
        self._loading[sending] = None
        work = asyncio.get_running_loop().run_in_executor(None, lambda: sending.load(waits=True))
        work.add_done_callback(lambda done: self._loaded(sending, done))

    def _loaded(self, sending: Sending | Together, done: asyncio.Future[bool]) -> None:
        del self._loading[sending]
        error = None if done.cancelled() else done.exception()  # asked for always, or the loop complains
        if self._is_closed or done.cancelled():
            sending.close()
            return
        if isinstance(error, OSError):
            self._fail(sending, error)
        else:
            done.result()  # raises what is an error of ours
            self._turns.appendleft(sending)
        self.pump()

    def _fail(self, sending: Sending | Together, error: OSError) -> None:
        self._end(sending)
        self.gone(sending.request, "lost", f"cannot read the piece: {error.strerror or error}")
        sending.lost()

    def _note_full(self, is_full: bool) -> None:
        self._way.busy += is_full - self._is_full
        self._is_full = is_full
        if not is_full:
            self._since = None

    def _admit(self) -> None:
        while self._waiting and self._large < LARGE_AT_ONCE:
            sending = self._waiting.popleft()
            if sending.request not in self._stopped:
                self._turns.append(sending)
                self._large += 1

    def _end(self, sending: Sending | Together) -> None:
        sending.close()
        if sending.large:
            self._large -= 1
            self._admit()

    def close(self) -> None:
        self._is_closed = True
        self._note_full(False)
        for sending in self._turns:
            sending.close()
        self._turns.clear()
        self._waiting.clear()
