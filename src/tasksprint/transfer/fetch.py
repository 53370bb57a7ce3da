"""Asking other clients for pieces of results: one link a supplier, many requests on it.

A request may wait for as long as the supplier's task runs; so silence is no failure, but a supplier that lets so many
pings in a row go unanswered that they make FETCH_STALL_MS is taken for gone, the link is closed, and what it owed is
asked for again: FETCH_TRIES times, then the fetch fails as `unreachable`.  Pings are counted, not seconds: that this
process was stopped for a while, or that nothing was asked on the link for an hour, says nothing about the supplier.

A client on the machine of its supplier does not copy files: both have the same file under names of their own.
From another machine large ones come in blocks (`large`).
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from tasksprint import limits
from tasksprint.storage.errors import is_of_the_disk
from tasksprint.transfer import files
from tasksprint.transfer.large import Block, Changed, LargeFetch, LargeFile, Writer
from tasksprint.transfer.pace import Pace
from tasksprint.transfer.plan import Damaged, Incoming, retry_delay_ms, unpack
from tasksprint.transport import Handlers, Identity, Link, LinkError, connect_once
from tasksprint.wire import messages as wire
from tasksprint.wire.results import Piece

PING_MS = 500
STREAMS = 4  # links over which a large file comes from far away: each has a window of its own
NOTHING = Piece(0, b"", True)

_NO_PERMITS: Mapping[str, bytes] = {}

Request = wire.Fetch | wire.GetLog


@dataclass(slots=True)
class Wanted:
    """One fetch: what was asked, of whom, and where the answer goes."""

    make: Callable[[int], Request]
    address: str
    on_piece: Callable[[bytes, Piece], None]  # (digest of the whole result, the piece)
    on_failed: Callable[[str, str], None]  # (kind, reason)
    file: Path | None  # where a file piece is written
    place: Callable[[], Path] | None = None  # names that file when it comes, if `file` does not
    proves_digest: bool = False  # a file is checked by its digest, and not by its checksum, which is quicker
    tries: int = 0
    damaged: bool = False  # what came in the last try was
    request: int = 0
    header: wire.Piece | None = None
    incoming: Incoming | None = None
    stopped: bool = False
    large: LargeFile | None = None  # what is here of a large file, also from an earlier supplier
    fetch: LargeFetch | None = None  # ... that is under way
    stream: int = 0  # which of the links to the supplier
    block: Block | None = None  # it is one of a large file
    began_s: float = 0.0  # by the loop's clock: when the first of several messages was here
    took_s: float = 0.0  # from then on until all was here; 0: it came in one message

    @property
    def supplier(self) -> str:
        """The name of its link."""
        return f"{self.address} {self.stream}" if self.stream else self.address

    def ask(self) -> Request:
        asked = self.make(self.request)
        return replace(asked, damaged=True) if self.damaged and isinstance(asked, wire.Fetch) else asked

    def part(self, **fields: Any) -> Wanted:
        """A block of this file."""
        return Wanted(address=self.address, file=None, **fields)


@dataclass(slots=True)
class Supplier:
    """One other client, or a further link to it."""

    name: str
    address: str
    link: Link | None = None
    connecting: bool = False
    wanted: dict[int, Wanted] = field(default_factory=dict)  # by request
    batches: deque[Callable[[], None]] = field(default_factory=deque)  # what to call when each Fetches is answered
    has_dialled: bool = False  # a caller, who has opened the link, and gives what is his own
    unanswered: int = 0  # pings in a row


class Fetcher:
    def __init__(
        self, identity: Identity, *, shares_files: bool = False, permits: Mapping[str, bytes] = _NO_PERMITS
    ) -> None:
        """`shares_files`: what is fetched is only read, so it may be the supplier's own file.

        `permits`: to be shown to suppliers (`wire.Permit`), by job id.
        """
        self._identity, self._permits = identity, permits
        self._shares_files = shares_files
        self._suppliers: dict[str, Supplier] = {}
        self._next = 0
        self._over = False
        self._loop = asyncio.get_running_loop()
        self._watch: asyncio.TimerHandle | None = None
        self._tasks: dict[asyncio.Task[None], None] = {}
        self.large: dict[LargeFetch, None] = {}  # under way
        self._writer = writer = Writer()
        self._pace = Pace(lambda link: link in writer.resting)
        self.bytes_received = 0

    def fetch(self, wanted: Wanted) -> None:
        """Ask; one of the two callbacks follows, unless `stop` or `close` comes first."""
        self.fetch_all([wanted])

    def fetch_all(self, wanted: Sequence[Wanted], answered: Callable[[], None] = lambda: None) -> None:
        """Ask one supplier for up to FETCHES_MAX pieces, in one message.

        `answered` is called when it has looked at the message: small pieces that it has are here by then.
        """
        for each in [each for each in wanted if each.large is not None]:
            self._go_on(each)
        wanted = [each for each in wanted if each.large is None]
        if not wanted:
            self._loop.call_soon(answered)
            return
        name = wanted[0].supplier
        supplier = self._suppliers.get(name)
        if supplier is None:
            supplier = self._suppliers[name] = Supplier(name, wanted[0].address)
        if not supplier.wanted:
            supplier.unanswered = 0  # while it owed us nothing, it had nothing to say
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
        if self._watch is None:
            self._watch = self._loop.call_later(PING_MS / 1_000, self._look)

    def stop(self, wanted: Wanted) -> None:
        wanted.stopped = True
        supplier = self._suppliers.get(wanted.supplier)
        if supplier is not None and supplier.wanted.pop(wanted.request, None) is not None and supplier.link is not None:
            supplier.link.send(wire.encode(wire.StopFetch(wanted.request)))
        _discard(wanted)

    # --- a supplier that has dialled us ---------------------------------------------------------------

    def adopt(self, name: str, link: Link) -> None:
        """Under this name, which is no address, pieces can be fetched on a link that others have opened."""
        supplier = self._suppliers.setdefault(name, Supplier(name, name))
        supplier.link, supplier.has_dialled = link, True

    def heard(self, name: str, message: wire.FromSupplier) -> None:
        if name in self._suppliers:
            self._hear(self._suppliers[name], message)

    def lost(self, name: str, reason: str) -> None:
        """Its link is gone: what it owed is given up after the usual tries."""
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

    # --- the link ------------------------------------------------------------------------------------

    def _connect(self, supplier: Supplier) -> None:
        supplier.connecting = True
        task = self._loop.create_task(self._connecting(supplier))
        self._tasks[task] = None
        task.add_done_callback(lambda task: self._tasks.pop(task, None))

    async def _connecting(self, supplier: Supplier) -> None:
        handlers = Handlers(
            on_messages=partial(self._pace.messages, partial(self._message, supplier)),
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

    def _ask_all(self, supplier: Supplier, link: Link) -> None:
        """What was wanted before the link was there."""
        if self._shares_files and link.near:
            link.send(wire.encode(wire.ShareFiles(True)))
        batches, supplier.batches = supplier.batches, deque()
        for some in _slices(list(supplier.wanted.values()), limits.FETCHES_MAX):
            if self._send(supplier, link, some):
                supplier.batches.append(lambda: None)
        _call(batches)

    def _send(self, supplier: Supplier, link: Link, wanted: Sequence[Wanted]) -> bool:
        """Whether there will be an answer to the message itself."""
        asked = [each.ask() for each in wanted]
        fetches = [each for each in asked if isinstance(each, wire.Fetch)]
        for job_id in {} if supplier.has_dialled else {each.job_id: None for each in fetches}:
            if job_id in self._permits:
                link.send(wire.encode(wire.Permit(job_id, self._permits[job_id])))
        if len(fetches) > 1:
            link.send(wire.encode(wire.Fetches(fetches)))
        for each in asked:
            if len(fetches) <= 1 or not isinstance(each, wire.Fetch):
                link.send(wire.encode(each))
        return len(fetches) > 1

    def _closed(self, supplier: Supplier, link: Link, reason: str) -> None:
        if supplier.link is link:
            supplier.link = None
            self._failed_link(supplier, reason)

    def _failed_link(self, supplier: Supplier, reason: str) -> None:
        owed, supplier.wanted = supplier.wanted, {}
        batches, supplier.batches = supplier.batches, deque()
        if self._suppliers.get(supplier.name) is supplier:
            del self._suppliers[supplier.name]
        self._try_again(owed.values(), "unreachable", f"{supplier.address}: {reason}")
        _call(batches)

    def _try_again(self, failed: Iterable[Wanted], kind: str, reason: str) -> None:
        again: dict[int, list[Wanted]] = {}  # by when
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

    def _retry(self, failed: list[Wanted]) -> None:
        """They were all asked of one supplier."""
        if not self._over:
            for some in _slices([wanted for wanted in failed if not wanted.stopped], limits.FETCHES_MAX):
                self.fetch_all(some)

    def _look(self) -> None:
        """Now and then: a supplier that owes us something and is silent is asked whether it lives."""
        self._watch = None
        for supplier in list(self._suppliers.values()):
            if not supplier.wanted:
                continue
            if self._watch is None:
                self._watch = self._loop.call_later(PING_MS / 1_000, self._look)
            if supplier.link is not None:
                self._look_at(supplier, supplier.link)

    def _look_at(self, supplier: Supplier, link: Link) -> None:
        # Bytes count, not messages: on a slow network one chunk may take longer than FETCH_STALL_MS.
        if link.heard or link in self._writer.resting or self._pace.holds(link):
            link.heard, supplier.unanswered = False, 0
        elif supplier.unanswered * PING_MS >= limits.FETCH_STALL_MS:
            link.abort(f"{supplier.unanswered} pings in {supplier.unanswered * PING_MS / 1_000:g} s were not answered")
        else:
            supplier.unanswered += 1
            link.send(wire.encode(wire.Ping()))

    # --- what comes ----------------------------------------------------------------------------------

    def _message(self, supplier: Supplier, payload: bytes) -> int:
        """Returns how many pieces came with it."""
        message = wire.decode_from_supplier(payload)
        self._hear(supplier, message)
        return len(message.pieces) if isinstance(message, wire.Pieces) else 1

    def _hear(self, supplier: Supplier, message: wire.FromSupplier) -> None:
        if isinstance(message, wire.Pong):
            return
        if isinstance(message, wire.Pieces):
            for piece in message.pieces:
                self._hear(supplier, piece)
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
        except Exception as error:  # Damaged or OSError; anything else costs this piece alone, too
            supplier.wanted.pop(message.request, None)
            if supplier.link is not None:
                supplier.link.send(wire.encode(wire.StopFetch(message.request)))
            self.failed(wanted, error)

    def failed(self, wanted: Wanted, error: Exception) -> None:
        """What came is wrong, or cannot be written."""
        if is_of_the_disk(error):
            _discard(wanted)
            wanted.on_failed("disk", f"cannot write what was fetched: {error}")
        elif isinstance(error, Changed):
            wanted.on_failed("changed", str(error))
        else:
            wanted.damaged = isinstance(error, Damaged)
            self._try_again([wanted], "unreachable", f"{wanted.address}: {error}")

    def _gone(self, wanted: Wanted, message: wire.Gone) -> None:
        if message.kind == "unknown":
            self._try_again([wanted], message.kind, message.reason)
        else:
            _discard(wanted)
            wanted.on_failed(message.kind, message.reason)

    def _take(self, supplier: Supplier, wanted: Wanted, message: wire.Piece | wire.Chunk) -> None:
        if wanted.block is not None:
            if supplier.link is not None:
                supplier.link.expect_large()
            block, output = wanted.block, wanted.block.large.output
            assert output is not None, "its fetch is under way"
            at = block.take(message)
            if block.at == block.end:
                del supplier.wanted[wanted.request]
                wanted.on_piece(b"", NOTHING)
            if message.data:
                self._writer.put((block, output, at, message.data), supplier.link)
            return
        if isinstance(message, wire.Piece):
            if wanted.header is not None:
                raise Damaged("the piece began twice")
            if not message.is_file and message.size > limits.LINE_BYTES:
                raise Damaged(f"a value of {message.size} bytes, the limit is {limits.LINE_BYTES}")
            wanted.header = message
            if message.is_file:
                self._take_file(supplier, wanted, replace(message, checksum=b"") if wanted.proves_digest else message)
                return
            wanted.incoming = Incoming(message.size, message.digest)
        if wanted.header is None or wanted.incoming is None:
            raise Damaged("a chunk came before its header")
        value = wanted.incoming.take(message.data)
        if value is None:
            wanted.began_s = wanted.began_s or self._loop.time()
            return
        if wanted.began_s:
            wanted.took_s = self._loop.time() - wanted.began_s
        self._whole(supplier, wanted, wanted.header, Piece(len(value), wanted.header.digest, False, value))

    def _take_file(self, supplier: Supplier, wanted: Wanted, message: wire.Piece) -> None:
        """What it begins with, which may be all."""
        if wanted.file is None and wanted.place is not None:
            wanted.file = wanted.place()
        if wanted.file is None:
            raise Damaged("a file came where a value was expected")
        if message.path:
            self._share(supplier, wanted, wanted.file, message)
        elif len(message.data) < message.size:
            self._begin_large(supplier, wanted, wanted.file, message)
        else:
            if message.size >= limits.LEAF_BYTES // 2 and supplier.link is not None:
                supplier.link.expect_large()
            self._whole(supplier, wanted, message, files.written(message, wanted.file))

    def _whole(self, supplier: Supplier, wanted: Wanted, header: wire.Piece, piece: Piece) -> None:
        wanted.incoming = None
        del supplier.wanted[wanted.request]
        wanted.on_piece(header.result_digest, piece)

    def _share(self, supplier: Supplier, wanted: Wanted, file: Path, message: wire.Piece) -> None:
        """The supplier has named its file.  Where it cannot be linked, it is asked for the bytes."""
        # Paths may still come after the offer to share was taken back: they were on their way.
        if not (self._shares_files and supplier.link is not None and supplier.link.near) or supplier.has_dialled:
            raise Damaged("a path came where bytes were expected")
        del supplier.wanted[wanted.request]
        if files.linked(message, file):
            wanted.on_piece(message.result_digest, files.piece_of(message, file))
            return
        file.unlink(missing_ok=True)
        _discard(wanted)
        supplier.link.send(wire.encode(wire.ShareFiles(False)))
        self.fetch(wanted)

    # --- files of many blocks (`large`) --------------------------------------------------------------

    def _begin_large(self, supplier: Supplier, wanted: Wanted, file: Path, message: wire.Piece) -> None:
        """The answer to the request is the first block."""
        file.parent.mkdir(parents=True, exist_ok=True)
        link = None if supplier.has_dialled else supplier.link  # whom we cannot dial has one link
        wanted.large = LargeFile(file, message, STREAMS if link is not None and link.is_distant else 1)
        self._go_on(wanted, first=supplier)
        first = supplier.wanted[wanted.request]
        self._take(supplier, first, message)

    def _go_on(self, wanted: Wanted, first: Supplier | None = None) -> None:
        """Ask for what is missing; `first` sends the first block already."""
        assert wanted.large is not None
        fetch = wanted.fetch = LargeFetch(self, wanted, wanted.large)
        if first is not None:
            block = fetch.next()
            assert block is not None
            block.request = wanted.request
            first.wanted[wanted.request] = block
        fetch.go_on()

    def large_over(self, fetch: LargeFetch, kind: str = "", reason: str = "") -> None:
        """It is here; or its supplier is given up, for this reason."""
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


def _slices(wanted: list[Wanted], size: int) -> Iterator[list[Wanted]]:
    return (wanted[at : at + size] for at in range(0, len(wanted), size))


def _call(callbacks: Iterable[Callable[[], None]]) -> None:
    for callback in callbacks:
        callback()


def _discard(wanted: Wanted) -> None:
    """Forget what came so far; but a block goes on where it stopped."""
    if wanted.block is not None:
        wanted.block.has_begun = False
    if wanted.fetch is not None:
        wanted.fetch.stop()
    if wanted.large is not None:
        wanted.large.discard()
        wanted.large = None
    wanted.header = wanted.incoming = None
