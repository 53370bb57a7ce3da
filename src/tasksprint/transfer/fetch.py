"""Fetches pieces of results from other clients (the *suppliers*), with many requests on one connection per supplier.

A request may wait for as long as the supplier's task runs, so silence alone is not a failure. If a supplier leaves
FETCH_STALL_MS worth of consecutive pings unanswered, the connection is closed and its pending requests are retried.
After FETCH_TRIES tries, a fetch fails as "unreachable". The code counts pings rather than seconds, so that a suspended
local process or a long-idle connection is not mistaken for a dead supplier.

Damaged data is retried in the same way, and the supplier then verifies its own copy. If one piece from one supplier has
been damaged MISMATCHES_MAX times, over any number of fetches, trying again is pointless, and it fails as "mismatch".
The task then moves to another machine if it can. Otherwise it fails, as does a script or a command.

A client on the same machine as its supplier hard-links files instead of copying them. From another machine, large files
arrive in blocks (see `LargeFetch` and the module `large`).
"""

import asyncio
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import batched
from pathlib import Path
from typing import Any

from msgspec import Struct, field
from msgspec.structs import replace

from tasksprint import limits
from tasksprint.sdk.machine_faults import is_disk_error
from tasksprint.transfer import files
from tasksprint.transfer.large import ChunkWriter, FileBlock, FileChanged, LargeFile, PendingWrite
from tasksprint.transfer.pace import ReceivePacer
from tasksprint.transfer.plan import Damaged, Incoming, retry_delay_ms, unpack
from tasksprint.transport import Handlers, Identity, Link, LinkError, connect_once
from tasksprint.wire import messages as wire
from tasksprint.wire.results import Piece

PING_MS = 500
STREAMS = 4  # The number of connections for a large file from a distant supplier. Each has its own TCP window.
# The number of block requests that are pending on each connection. With two, one block is in transit while the next is
# being requested.
BLOCKS_PER_STREAM = 2
MISMATCHES_MAX = 3 * limits.FETCH_TRIES
MISMATCHES_KEPT = 10_000  # The number of pieces whose damaged transfers are counted.
NOTHING = Piece(0, b"", True)

_NO_WARRANTS: Mapping[str, bytes] = {}

Request = wire.Fetch | wire.GetLog


class FetchRequest(Struct):
    """One fetch: the request, its supplier, the callbacks for the outcome, and the progress so far."""

    make: Callable[[int], Request]
    address: str
    on_piece: Callable[[bytes, Piece], None]  # Called with the digest of the whole result and the piece.
    on_failed: Callable[[str, str], None]  # Called with the kind of failure and the reason.
    file: Path | None  # Where to write the piece if it is a file.
    place: Callable[[], Path] | None = None  # If `file` is None, this is called for a path when a file arrives.
    # A file below this size that arrives in one message is kept in memory instead of being written to disk.
    memory_bytes: int = 0
    proves_digest: bool = False  # Whether to verify a file by its digest instead of by the faster checksum.
    # The (task, attempt, key) of the piece, if the fetcher follows a job. It is compared with announcements.
    subject: tuple[int, int, str] | None = None
    tries: int = 0
    damaged: bool = False  # Whether the previous try delivered corrupt data.
    request: int = 0
    header: wire.PieceData | None = None
    incoming: Incoming | None = None
    stopped: bool = False
    large: LargeFile | None = None  # The part of a large file received so far, possibly from an earlier supplier.
    fetch: LargeFetch | None = None  # The running download of the large file.
    stream: int = 0  # The index of the connection to the supplier that this fetch uses.
    block: FileBlock | None = None  # Set if this fetch is for one block of a large file.
    began_s: float = 0.0  # The event loop's time at which the first of several messages arrived.
    took_s: float = 0.0  # The time from the first message to the last, or 0 if the piece arrived in one message.

    @property
    def supplier(self) -> str:
        """The key that identifies this fetch's connection."""
        return f"{self.address} {self.stream}" if self.stream else self.address

    def target(self) -> Path:
        """Return the path for a file that has arrived. Raises Damaged if no file was expected."""
        if self.file is None and self.place is not None:
            self.file = self.place()
        if self.file is None:
            raise Damaged("received a file where a value was expected")
        return self.file

    def ask(self, announcements: int) -> Request:
        asked = self.make(self.request)
        if isinstance(asked, wire.Fetch) and (self.damaged or self.subject):
            return replace(asked, damaged=self.damaged, announcements=announcements if self.subject else -1)
        return asked

    def part(self, **fields: Any) -> FetchRequest:
        """Return a fetch for one block of this file, from the same supplier."""
        return FetchRequest(address=self.address, file=None, **fields)


class FetchFailed(Exception):
    """`Fetcher.get` has failed. `kind` is the code that `FetchRequest.on_failed` receives."""

    def __init__(self, kind: str, reason: str) -> None:
        super().__init__(reason)
        self.kind = kind


class SupplierConnection(Struct):
    """One connection to a supplier, and the requests that are pending on it."""

    name: str
    address: str
    link: Link | None = None
    connecting: bool = False
    wanted: dict[int, FetchRequest] = {}  # The pending fetches, by request number.
    # The callbacks to call when the peer responds, one for each unanswered `Fetches` message (a batch of requests).
    batches: deque[Callable[[], None]] = field(default_factory=deque)
    is_inbound: bool = False  # Whether the peer opened the connection, as a caller does to upload its own data.
    unanswered: int = 0  # The number of consecutive unanswered pings.
    announcements: int = 0  # The number of announcements that have arrived.


class Fetcher:
    """Fetches pieces from any number of suppliers, with retries and verification."""

    def __init__(
        self, identity: Identity, *, shares_files: bool = False, warrants: Mapping[str, bytes] = _NO_WARRANTS
    ) -> None:
        """Create a fetcher.

        Parameters:
            identity: The credentials for connecting to suppliers.
            shares_files: Whether a local supplier's files may be hard-linked. Set this only if fetched files are never
                modified.
            warrants: The signatures to present to suppliers in a `wire.Warrant`, by job id.
        """
        self._identity, self._warrants = identity, warrants
        self._shares_files = shares_files
        self._suppliers: dict[str, SupplierConnection] = {}
        self._next = 0
        self._over = False
        self._loop = asyncio.get_running_loop()
        self._watch: asyncio.TimerHandle | None = None
        self._tasks: dict[asyncio.Task[None], None] = {}
        self.large: dict[LargeFetch, None] = {}  # The downloads of large files that are in progress.
        self._writer = writer = ChunkWriter()
        self._pacer = ReceivePacer(lambda link: link in writer.paused_links)
        self.bytes_received = 0
        self._mismatches: dict[tuple[str, str, int, str], int] = {}  # By supplier, job, task and key.
        # If set, a fetch with a `subject` makes its supplier send later results unasked. This function is called with
        # the supplier's address for each, and returns the fetch that receives it.
        self.on_announced: Callable[[str, wire.Announcement], FetchRequest] | None = None

    def fetch(self, wanted: FetchRequest) -> None:
        """Start a fetch. One of its two callbacks is called later, unless `stop` or `close` is called first."""
        self.fetch_all([wanted])

    async def get(self, address: str, make: Callable[[int], Request], file: Path | None = None, **fields: Any) -> Piece:
        """Fetch one piece and return it. `fields` are further fields of `FetchRequest`. Raises FetchFailed."""
        found: asyncio.Future[Piece] = self._loop.create_future()
        wanted = FetchRequest(
            make,
            address,
            lambda digest, piece: None if found.cancelled() else found.set_result(piece),
            lambda kind, reason: None if found.cancelled() else found.set_exception(FetchFailed(kind, reason)),
            file,
            **fields,
        )
        self.fetch(wanted)
        try:
            return await found
        except asyncio.CancelledError:
            self.stop(wanted)
            raise

    def fetch_all(self, wanted: Sequence[FetchRequest], answered: Callable[[], None] = lambda: None) -> None:
        """Request at most FETCHES_MAX pieces from one supplier in one message.

        `answered` is called when the supplier has processed the message. By then, all small pieces that the supplier
        already had have arrived.
        """
        for each in [each for each in wanted if each.large is not None]:
            self._resume_large(each)
        wanted = [each for each in wanted if each.large is None]
        if not wanted:
            self._loop.call_soon(answered)
            return
        name = wanted[0].supplier
        supplier = self._suppliers.get(name)
        if supplier is None:
            supplier = self._suppliers[name] = SupplierConnection(name, wanted[0].address)
        if not supplier.wanted:
            # Restart the count of unanswered pings. No request was pending until now, so the other client had no reason
            # to send anything.
            supplier.unanswered = 0
        for each in wanted:
            self._next += 1
            each.request = self._next
            supplier.wanted[each.request] = each
        if supplier.link is None:
            supplier.batches.append(answered)
            if not supplier.connecting:
                self._connect(supplier)
        elif self._send(supplier, supplier.link, wanted):
            supplier.batches.append(answered)
        else:
            self._loop.call_soon(answered)
        self._keep_watching()

    def _keep_watching(self) -> None:
        if self._watch is None:
            self._watch = self._loop.call_later(PING_MS / 1_000, self._check_suppliers)

    def stop(self, wanted: FetchRequest) -> None:
        """Cancel a fetch and discard the data received so far."""
        wanted.stopped = True
        supplier = self._suppliers.get(wanted.supplier)
        if supplier is not None and supplier.wanted.pop(wanted.request, None) is not None and supplier.link is not None:
            supplier.link.send(wire.encode(wire.StopFetch(wanted.request)))
        _discard(wanted)

    # --- Suppliers that connected to us ---

    def adopt(self, name: str, link: Link) -> None:
        """Register an incoming connection as a supplier. Fetches use `name` in place of an address."""
        supplier = self._suppliers.setdefault(name, SupplierConnection(name, name))
        supplier.link, supplier.is_inbound = link, True

    def handle_message(self, name: str, message: wire.FromSupplier) -> None:
        """Handle a message that arrived on an incoming connection that was registered with `adopt`."""
        if name in self._suppliers:
            self._handle(self._suppliers[name], message)

    def lost(self, name: str, reason: str) -> None:
        """Handle the loss of a connection registered with `adopt`. Its pending fetches fail after the usual retries."""
        if name in self._suppliers:
            self._failed_link(self._suppliers[name], reason)

    def close(self) -> None:
        self._over = True
        if self._watch is not None:
            self._watch.cancel()
        for task in list(self._tasks):
            task.cancel()
        for fetch in list(self.large):
            _discard(fetch.whole)
        self._writer.close()
        suppliers, self._suppliers = self._suppliers, {}
        for supplier in suppliers.values():
            for wanted in supplier.wanted.values():
                _discard(wanted)
            supplier.wanted.clear()
            if supplier.link is not None:
                supplier.link.close()

    # --- Connections ---

    def _connect(self, supplier: SupplierConnection) -> None:
        supplier.connecting = True
        task = self._loop.create_task(self._connecting(supplier))
        self._tasks[task] = None
        task.add_done_callback(lambda task: self._tasks.pop(task, None))

    async def _connecting(self, supplier: SupplierConnection) -> None:
        handlers = Handlers(
            on_messages=partial(self._pacer.messages, partial(self._message, supplier)),
            on_closed=lambda link, reason: self._closed(supplier, link, reason),
        )
        try:
            link = await connect_once(supplier.address, "fetch", self._identity, handlers)
        except LinkError as error:
            supplier.connecting = False
            self._failed_link(supplier, str(error).removeprefix(f"{supplier.address}: "))
            return
        supplier.connecting = False
        if not link.up:
            self._failed_link(supplier, link.reason)
            return
        supplier.link, supplier.unanswered = link, 0
        self._ask_all(supplier, link)

    def _ask_all(self, supplier: SupplierConnection, link: Link) -> None:
        """Send the requests that were queued before the connection was established."""
        if self._shares_files and link.near:
            link.send(wire.encode(wire.ShareFiles(True)))
        batches, supplier.batches = supplier.batches, deque()
        for some in _slices(list(supplier.wanted.values()), limits.FETCHES_MAX):
            if self._send(supplier, link, some):
                supplier.batches.append(lambda: None)
        _call(batches)

    def _send(self, supplier: SupplierConnection, link: Link, wanted: Sequence[FetchRequest]) -> bool:
        """Send the requests. Return whether they went in a `Fetches` message, which gets its own response."""
        seen = supplier.announcements if self.on_announced is not None else -1
        asked = [each.ask(seen) for each in wanted]
        fetches = [each for each in asked if isinstance(each, wire.Fetch)]
        for job_id in {} if supplier.is_inbound else {each.job_id: None for each in fetches}:
            if job_id in self._warrants:
                link.send(wire.encode(wire.Warrant(job_id, self._warrants[job_id])))
        if len(fetches) > 1:
            link.send(wire.encode(wire.Fetches(fetches)))
        for each in asked:
            if len(fetches) <= 1 or not isinstance(each, wire.Fetch):
                link.send(wire.encode(each))
        return len(fetches) > 1

    def _closed(self, supplier: SupplierConnection, link: Link, reason: str) -> None:
        if supplier.link is link:
            supplier.link = None
            self._failed_link(supplier, reason)

    def _failed_link(self, supplier: SupplierConnection, reason: str) -> None:
        pending, supplier.wanted = supplier.wanted, {}
        batches, supplier.batches = supplier.batches, deque()
        if self._suppliers.get(supplier.name) is supplier:
            del self._suppliers[supplier.name]
        self._try_again(pending.values(), "unreachable", f"{supplier.address}: {reason}")
        _call(batches)

    def _try_again(self, failed: Iterable[FetchRequest], kind: str, reason: str) -> None:
        again: dict[int, list[FetchRequest]] = {}  # The fetches to retry, by delay in milliseconds.
        for wanted in failed:
            _discard(wanted)
            wanted.tries += 1
            delay_ms = retry_delay_ms(wanted.tries)
            if delay_ms is None:
                wanted.on_failed(kind, reason)
            else:
                again.setdefault(delay_ms, []).append(wanted)
        for delay_ms, some in again.items():
            self._loop.call_later(delay_ms / 1000, self._retry, some)

    def _retry(self, failed: list[FetchRequest]) -> None:
        """Retry these fetches, which all have the same supplier."""
        if not self._over:
            for some in _slices([wanted for wanted in failed if not wanted.stopped], limits.FETCHES_MAX):
                self.fetch_all(some)

    def _check_suppliers(self) -> None:
        """Periodically ping the silent suppliers that have pending requests."""
        self._watch = None
        for supplier in list(self._suppliers.values()):
            if not supplier.wanted:
                continue
            self._keep_watching()
            if supplier.link is not None:
                self._check_supplier(supplier, supplier.link)

    def _check_supplier(self, supplier: SupplierConnection, link: Link) -> None:
        # Any received byte counts as activity, because one chunk can take longer than FETCH_STALL_MS on a slow network.
        if link.heard or link in self._writer.paused_links or self._pacer.holds(link):
            link.heard, supplier.unanswered = False, 0
        elif supplier.unanswered * PING_MS >= self._identity.timeouts.to_client(limits.FETCH_STALL_MS):
            link.abort(f"{supplier.unanswered} pings in {supplier.unanswered * PING_MS / 1_000:g} s were not answered")
        else:
            supplier.unanswered += 1
            link.send(wire.encode(wire.Ping()))

    # --- Receiving ---

    def _message(self, supplier: SupplierConnection, payload: bytes) -> int:
        """Decode and handle one message, and return the number of pieces in it."""
        message = wire.decode_from_supplier(payload)
        self._handle(supplier, message)
        return len(message.pieces) if isinstance(message, wire.PieceBatch) else 1

    def _handle(self, supplier: SupplierConnection, message: wire.FromSupplier) -> None:
        if isinstance(message, wire.Pong):
            return
        if isinstance(message, wire.Announcement):
            self._announced(supplier, message)
            return
        if isinstance(message, wire.PieceBatch):
            for piece in message.pieces:
                self._handle(supplier, piece)
            if message.answers and supplier.batches:
                supplier.batches.popleft()()
            return
        wanted = supplier.wanted.get(message.request)
        if wanted is None:
            return
        if isinstance(message, wire.Gone):
            del supplier.wanted[message.request]
            self._gone(wanted, message)
            return
        try:
            if message.packed:
                message = replace(message, data=unpack(message.data), packed=False)
            self.bytes_received += len(message.data)
            self._take(supplier, wanted, message)
        # The exception is normally `Damaged` or `OSError`. Any other exception also fails only this piece.
        except Exception as error:
            supplier.wanted.pop(message.request, None)
            if supplier.link is not None:
                supplier.link.send(wire.encode(wire.StopFetch(message.request)))
            self.failed(wanted, error)

    def _announced(self, supplier: SupplierConnection, message: wire.Announcement) -> None:
        """Expect a piece that the supplier sends unasked. It answers a fetch that has crossed the announcement."""
        if self.on_announced is None:
            return
        supplier.announcements += 1
        subject = message.task, message.attempt, message.key
        crossed = [each for each in supplier.wanted.values() if each.subject == subject and each.header is None]
        wanted = supplier.wanted.pop(crossed[0].request) if crossed else self.on_announced(supplier.address, message)
        wanted.request = message.request
        supplier.wanted[wanted.request] = wanted
        self._keep_watching()

    def failed(self, wanted: FetchRequest, error: Exception) -> None:
        """Retry or fail a fetch whose data is corrupt or cannot be written."""
        if is_disk_error(error):
            _discard(wanted)
            wanted.on_failed("disk", f"cannot write the fetched data: {error}")
        elif isinstance(error, FileChanged):
            wanted.on_failed("changed", str(error))
        elif isinstance(error, Damaged) and (count := self._count_mismatch(wanted)) >= MISMATCHES_MAX:
            _discard(wanted)
            wanted.on_failed(
                "mismatch",
                f"{count} transfers from {wanted.address} have arrived damaged, although it finds no fault in its copy "
                f"({error}): check the memory and the installed packages of both machines",
            )
        else:
            wanted.damaged = isinstance(error, Damaged)
            self._try_again([wanted], "unreachable", f"{wanted.address}: {error}")

    def _count_mismatch(self, wanted: FetchRequest) -> int:
        if not isinstance(asked := wanted.make(wanted.request), wire.Fetch):
            return 0
        name = wanted.address, asked.job_id, asked.task, asked.key
        count = self._mismatches[name] = self._mismatches.pop(name, 0) + 1
        if len(self._mismatches) > MISMATCHES_KEPT:
            del self._mismatches[next(iter(self._mismatches))]
        return count

    def _gone(self, wanted: FetchRequest, message: wire.Gone) -> None:
        if message.kind == "unknown":
            self._try_again([wanted], message.kind, message.reason)
        else:
            _discard(wanted)
            wanted.on_failed(message.kind, message.reason)

    def _take(
        self, supplier: SupplierConnection, wanted: FetchRequest, message: wire.PieceData | wire.PieceChunk
    ) -> None:
        if wanted.block is not None:
            if supplier.link is not None:
                supplier.link.expect_large()
            block, output = wanted.block, wanted.block.large.output
            assert output is not None, "the output file is open while its blocks are being fetched"
            at = block.take(message)
            if block.at == block.end:
                del supplier.wanted[wanted.request]
                wanted.on_piece(b"", NOTHING)
            if message.data:
                self._writer.put(PendingWrite(block, output, at, message.data), supplier.link)
            return
        if isinstance(message, wire.PieceData):
            if wanted.header is not None:
                raise Damaged("received two headers for one piece")
            if not message.is_file and message.size > limits.LINE_BYTES:
                raise Damaged(f"the announced value has {message.size} bytes, but the limit is {limits.LINE_BYTES}")
            wanted.header = message
            if message.is_file:
                self._take_file(supplier, wanted, replace(message, checksum=b"") if wanted.proves_digest else message)
                return
            wanted.incoming = Incoming(message.size, message.digest)
        if wanted.header is None or wanted.incoming is None:
            raise Damaged("received a chunk before its header")
        value = wanted.incoming.take(message.data)
        if value is None:
            wanted.began_s = wanted.began_s or self._loop.time()
            return
        if wanted.began_s:
            wanted.took_s = self._loop.time() - wanted.began_s
        self._whole(supplier, wanted, wanted.header, Piece(len(value), wanted.header.digest, False, value))

    def _take_file(self, supplier: SupplierConnection, wanted: FetchRequest, message: wire.PieceData) -> None:
        """Handle the first message of a file, which may contain the whole file."""
        if message.path:
            self._share(supplier, wanted, message)
        elif len(message.data) < message.size:
            self._begin_large(supplier, wanted, wanted.target(), message)
        else:
            if message.size >= limits.LEAF_BYTES // 2 and supplier.link is not None:
                supplier.link.expect_large()
            if message.size < wanted.memory_bytes:
                self._whole(supplier, wanted, message, files.in_memory(message, message.data))
            else:
                self._whole(supplier, wanted, message, files.written(message, wanted.target()))

    def _whole(self, supplier: SupplierConnection, wanted: FetchRequest, header: wire.PieceData, piece: Piece) -> None:
        wanted.incoming = None
        del supplier.wanted[wanted.request]
        wanted.on_piece(header.result_digest, piece)

    def _share(self, supplier: SupplierConnection, wanted: FetchRequest, message: wire.PieceData) -> None:
        """Read or hard-link the file whose path the supplier sent. If that fails, request its contents instead."""
        # Check whether this client accepts paths at all, not whether it currently asks for them. A path may already
        # have been in transit when this client told the other client to stop sending paths.
        if not (self._shares_files and supplier.link is not None and supplier.link.near) or supplier.is_inbound:
            raise Damaged("received a path where data was expected")
        if message.size < wanted.memory_bytes:
            piece = files.read(message)
        elif files.linked(message, file := wanted.target()):
            piece = files.piece_of(message, file)
        else:
            piece = None
            file.unlink(missing_ok=True)
        if piece is not None:
            self._whole(supplier, wanted, message, piece)
            return
        del supplier.wanted[wanted.request]
        _discard(wanted)
        supplier.link.send(wire.encode(wire.ShareFiles(False)))
        self.fetch(wanted)

    # --- Large files, which arrive in blocks ---

    def _begin_large(
        self, supplier: SupplierConnection, wanted: FetchRequest, file: Path, message: wire.PieceData
    ) -> None:
        """Start downloading a large file. The response to the original request is its first block."""
        file.parent.mkdir(parents=True, exist_ok=True)
        # We cannot open further connections to a peer that connected to us.
        link = None if supplier.is_inbound else supplier.link
        wanted.large = LargeFile(file, message, STREAMS if link is not None and link.is_distant else 1)
        self._resume_large(wanted, first=supplier)
        first = supplier.wanted[wanted.request]
        self._take(supplier, first, message)

    def _resume_large(self, wanted: FetchRequest, first: SupplierConnection | None = None) -> None:
        """Request the missing blocks of a large file.

        `first` is the connection on which the first block is already arriving, if there is one.
        """
        assert wanted.large is not None
        fetch = wanted.fetch = LargeFetch(self, wanted, wanted.large)
        if first is not None:
            block = fetch.next()
            assert block is not None
            block.request = wanted.request
            first.wanted[wanted.request] = block
        fetch.request_blocks()

    def large_finished(self, fetch: LargeFetch, kind: str = "", reason: str = "") -> None:
        """Finish the download of a large file. An empty `kind` means success; otherwise it is the kind of failure."""
        whole, large = fetch.whole, fetch.large
        if not kind:
            whole.large = None
            whole.on_piece(large.header.result_digest, files.piece_of(large.header, large.file))
        elif kind == "changed":
            self._try_again([whole], "unreachable", f"{whole.address}: {reason}")
        else:
            if kind != "unreachable":
                _discard(whole)
            whole.on_failed(kind, reason)


class LargeFetch:
    """Downloads the missing blocks of a large file from one supplier, a few at a time."""

    def __init__(self, fetcher: Fetcher, whole: FetchRequest, large: LargeFile) -> None:
        """Open the output file and register with the fetcher. Raises OSError if the file cannot be opened."""
        self.whole, self.large = whole, large
        self._fetcher = fetcher
        self._in_flight: dict[int, FetchRequest] = {}  # The pending block fetches, by offset.
        self._loop = asyncio.get_running_loop()
        self._began_s = self._loop.time()
        large.open()
        large.on_written = self._on_written
        fetcher.large[self] = None

    def request_blocks(self) -> None:
        """Request further blocks until BLOCKS_PER_STREAM requests per connection are pending."""
        while len(self._in_flight) < self.large.streams * BLOCKS_PER_STREAM:
            wanted = self.next()
            if wanted is None:
                break
            self._fetcher.fetch(wanted)

    def next(self) -> FetchRequest | None:
        """Return a fetch for the next missing block, without starting it, or None if no block is left."""
        start = self.large.next()
        if start is None:
            return None
        block = self.large.blocks.setdefault(start, FileBlock(self.large, start))
        busy = Counter(each.stream for each in self._in_flight.values())
        stream = min(range(self.large.streams), key=lambda stream: busy[stream])
        wanted = self._in_flight[start] = self.whole.part(
            make=lambda request: replace(self.whole.make(request), offset=block.at),
            stream=stream,
            # A request on any connection but the first gets only one try, since the download can continue on the first
            # connection alone.
            tries=limits.FETCH_TRIES - 1 if stream else 0,
            block=block,
            on_piece=lambda *_: self._block_received(start),
            on_failed=lambda kind, reason: self._failed(stream, kind, reason),
        )
        return wanted

    def _block_received(self, start: int) -> None:
        del self._in_flight[start]
        self.request_blocks()

    def _on_written(self) -> None:
        """Finish the download if the latest write completed the file, or report an error."""
        try:
            if not self.large.is_whole():
                return
        except (OSError, Damaged) as error:
            self._fetcher.failed(self.whole, error)
            return
        self.stop()
        self.whole.took_s = self._loop.time() - self._began_s
        self._fetcher.large_finished(self)

    def _failed(self, stream: int, kind: str, reason: str) -> None:
        """Handle a failed block: fall back to a single connection, or give up on this supplier.

        The received blocks are kept for the next supplier.
        """
        if self.whole.fetch is not self:
            return
        if stream and kind == "unreachable":
            self.large.streams = 1
            self._give_up([start for start, wanted in self._in_flight.items() if wanted.stream])
            self.request_blocks()
            return
        self.stop()
        self._fetcher.large_finished(self, kind, reason)

    def _give_up(self, blocks: list[int]) -> None:
        for start in blocks:
            self._fetcher.stop(self._in_flight.pop(start))
        self.large.give_up(blocks)

    def stop(self) -> None:
        self.whole.fetch = None
        self._fetcher.large.pop(self, None)
        self._give_up(list(self._in_flight))
        self.large.close()


def _slices(wanted: list[FetchRequest], size: int) -> Iterator[list[FetchRequest]]:
    return map(list, batched(wanted, size, strict=False))


def _call(callbacks: Iterable[Callable[[], None]]) -> None:
    for callback in callbacks:
        callback()


def _discard(wanted: FetchRequest) -> None:
    """Discard the data that a fetch has received so far.

    A fetch of a single block of a large file keeps its data, because the next try resumes that block.
    """
    if wanted.block is not None:
        wanted.block.has_begun = False
    if wanted.fetch is not None:
        wanted.fetch.stop()
    if wanted.large is not None:
        wanted.large.discard()
        wanted.large = None
    wanted.header = wanted.incoming = None
