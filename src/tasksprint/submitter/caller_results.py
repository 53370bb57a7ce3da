"""Fetches the results of a caller's tasks from the clients, into a temporary directory if they are large."""

import asyncio
import secrets
import shutil
import tempfile
from collections import OrderedDict
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from tasksprint import limits
from tasksprint.limits import ANNOUNCED_BYTES, MIB
from tasksprint.programs.temporary_files import temporary_folder
from tasksprint.sdk import machine_faults
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.errors import ClusterError, ClusterUnavailable, NoSuchPiece, NotHeld, NotReached
from tasksprint.wire import messages as wire
from tasksprint.wire.messages import CallEnd as End
from tasksprint.wire.results import Piece

if TYPE_CHECKING:
    from tasksprint.submitter.outputs import Destination
    from tasksprint.transfer.fetch import Fetcher, FetchRequest

POLL_MIN_MS = 50  # The initial backoff when polling for a result that is being recomputed.
POLL_MAX_MS = 1_000  # The maximum of that backoff.
TRIES_MIN = 4  # The holders of a result count as unreachable only after this many tries in a row.
AVOIDED_S = 60.0  # After a fetch from a client has failed, its address in task outcomes is ignored for this long.


class CallerResults:
    """The results of one job."""

    def __init__(
        self, connection: ClusterConnection, job_id: str, want: Callable[[int], None], is_over: Callable[[], bool]
    ) -> None:
        """`want` asks the cluster to recompute the result of a task if it is lost."""
        self._connection, self.job_id, self._want, self._is_over = connection, job_id, want, is_over
        self._clock = asyncio.get_running_loop().time
        self._fetchers: list[Fetcher] = []  # Those that have been needed.
        self._announced = AnnouncedResults()
        # For each client address at which a fetch has failed, the time until which to ask the leader for a result's
        # holders instead of trying that address.
        self._avoided_until_s: dict[str, float] = {}
        self._folder: Path | None = None  # A temporary directory for uploads and large results.
        # The directory in which to create `_folder`. Files can be hard-linked only if the client uses the same file
        # system.
        self.parent_folder: Path | None = None

    @cached_property
    def _fetcher(self) -> Fetcher:
        return self._new_fetcher(shares_files=False)

    @cached_property
    def _linker(self) -> Fetcher:
        linker = self._new_fetcher(shares_files=self._connection.may_link_results)
        linker.on_announced = lambda address, message: self._announced.expect(self.job_id, address, message)
        return linker

    def _new_fetcher(self, *, shares_files: bool) -> Fetcher:
        from tasksprint.transfer.fetch import Fetcher

        self._fetchers.append(new := Fetcher(self._connection.identity, shares_files=shares_files))
        return new

    @property
    def bytes_received(self) -> int:
        return sum(each.bytes_received for each in self._fetchers)

    def close(self) -> None:
        for each in self._fetchers:
            each.close()
        if self._folder is not None:
            shutil.rmtree(self._folder, ignore_errors=True)

    def new_file(self) -> Path:
        if self._folder is None:
            if self.parent_folder:
                self._folder = Path(tempfile.mkdtemp(prefix="tasksprint-calls-", dir=self.parent_folder))
            else:
                self._folder = temporary_folder()
        return self._folder / secrets.token_hex(16)

    async def piece(self, task: int, key: str) -> Path | bytes:
        """Fetch one piece of a result from a client, as a file or as JSON text. Raises ClusterError.

        If the result was lost with its client, wait until it has been recomputed, and likewise wait through an outage
        of the coordinators. If its holders are alive but unreachable from here, give up after the connection's timeout.
        """
        from tasksprint.submitter.outputs import Destination

        piece = await self._fetch(self._fetcher, task, key, Destination(self.new_file))
        return piece.path if piece.value is None else piece.value  # type: ignore[return-value]

    async def read_only_piece(self, end: End, key: str, memory_bytes: int = 0) -> Piece:
        """Like `piece`, but faster, for a task that has just ended and whose files the caller will not modify.

        The file of a client on this machine is hard-linked, if the connection allows it. A file smaller than
        `memory_bytes` may be returned as a value. The holder that `end` names is tried first, which saves a request.
        If `memory_bytes` exceeds ANNOUNCED_BYTES, that holder sends later values of up to that size unasked.
        """
        from tasksprint.submitter.outputs import Destination

        arrival = self._announced.take(end.task, end.attempt, key)
        if arrival is not None and (piece := await arrival) is not None:
            return piece
        to = Destination(self.new_file, memory_bytes, follows=key == "value" and memory_bytes > limits.ANNOUNCED_BYTES)
        return await self._from_holder(self._linker, end, key, to)

    async def of_one_attempt(self, end: End, keys: Sequence[str]) -> dict[str, Piece]:
        """Return pieces that all come from one attempt, even if the result is lost and recomputed meanwhile."""
        from tasksprint.submitter.outputs import Destination

        while True:
            attempts, found = set[int](), dict[str, Piece]()
            for key in keys:
                if (text := end.values.get(key)) is not None:
                    found[key] = Piece(len(text), b"", False, text)
                    attempts.add(end.attempt)
                else:
                    to = Destination(self.new_file, ANNOUNCED_BYTES, attempts=attempts)
                    found[key] = await self._from_holder(self._fetcher, end, key, to)
            if len(attempts) <= 1:
                return found
            for path in filter(None, (piece.path for piece in found.values())):
                path.unlink()
            end = replace(end, values={}, address="")

    async def drop(self, end: End, keys: Sequence[str]) -> None:
        """Ask the holder to delete the files of these pieces. If one is needed after all, the result counts as lost."""
        from tasksprint.transfer.fetch import FetchFailed

        for key in keys if end.address else ():
            make = partial(wire.Fetch, job_id=self.job_id, task=end.task, attempt=end.attempt, key=key, drops=True)
            with suppress(FetchFailed):
                await self._fetcher.get(end.address, make)

    async def _from_holder(self, fetcher: Fetcher, end: End, key: str, to: Destination) -> Piece:
        from tasksprint.submitter.outputs import CannotWrite, fetch_from

        if end.address and self._clock() >= self._avoided_until_s.get(end.address, 0):
            try:
                return await fetch_from(fetcher, end.address, self.job_id, end.task, end.attempt, key, to)
            except CannotWrite:
                pass  # The client is not at fault. The second try explains the error if it recurs.
            except NoSuchPiece:
                raise
            except ClusterError:
                # The client may have died, and many more outcomes may name it. Avoid it, so that they do not each wait
                # for it.
                self._avoided_until_s[end.address] = self._clock() + AVOIDED_S
        return await self._fetch(fetcher, end.task, key, to)

    async def intact_piece(self, end: End, key: str) -> Piece:
        """Fetch a piece whose file has turned out to be damaged. Its holder verifies it, and may recompute it."""
        from tasksprint.submitter.outputs import Destination

        return await self._fetch(self._linker, end.task, key, Destination(self.new_file, was_damaged=True))

    async def _fetch(self, fetcher: Fetcher, task: int, key: str, to: Destination) -> Piece:
        from tasksprint.submitter.outputs import CannotWrite, fetch_piece

        pause_ms, tries = POLL_MIN_MS, 0
        # A holder that has died looks unreachable until the client timeout ends. Its result is then recomputed.
        patience_s = self._connection.identity.timeouts.to_client(self._connection.patience_ms) / 1000
        spent_s, since_s = 0.0, self._clock()
        while True:
            try:
                return await fetch_piece(self._connection, fetcher, self.job_id, task, key, to, tries)
            except CannotWrite as error:
                folder = self.parent_folder or tempfile.gettempdir()
                raise CannotWrite(f"{error}; {machine_faults.advice(folder, machine_faults.SCRIPT_SETTING)}") from None
            except (NotHeld, ClusterUnavailable) as error:
                if self._is_over():
                    raise
                # One try may take long for another reason, such as a large transfer or an outage of the coordinators.
                took_s, since_s = min(self._clock() - since_s, patience_s / TRIES_MIN), self._clock()
                spent_s = spent_s + took_s if isinstance(error, NotReached) else 0.0
                if spent_s >= patience_s:
                    raise
                if not tries:
                    self._want(task)
            tries += 1
            await asyncio.sleep(pause_ms / 1000)
            pause_ms = min(2 * pause_ms, POLL_MAX_MS)


# --- Results that clients send unasked ---
#
# `client.data.subscribers` is the clients' side. A result may belong to an attempt that the cluster never accepts, so
# the oldest results are dropped at a limit. Whatever is missing here is fetched as usual.

HELD_BYTES = 64 * MIB
HELD_MAX = 4_096


class AnnouncedResults:
    """The announced pieces that the caller has not taken yet."""

    def __init__(self) -> None:
        self._pieces: OrderedDict[tuple[int, int, str], asyncio.Future[Piece | None]] = OrderedDict()
        self._bytes = 0  # The size of those in `_pieces` that have arrived.

    def expect(self, job_id: str, address: str, message: wire.Announcement) -> FetchRequest:
        """Return the fetch that receives an announced piece."""
        from tasksprint.transfer.fetch import FetchRequest

        name = message.task, message.attempt, message.key
        self.take(*name)
        arrival = self._pieces[name] = asyncio.get_running_loop().create_future()

        def arrived(piece: Piece | None) -> None:
            if arrival.cancelled():
                return
            arrival.set_result(piece)
            if piece is not None and self._pieces.get(name) is arrival:
                self._bytes += piece.size
            while self._bytes > HELD_BYTES or len(self._pieces) > HELD_MAX:
                self.take(*next(iter(self._pieces)))

        return FetchRequest(
            make=lambda request: wire.Fetch(request, job_id, *name),
            address=address,
            on_piece=lambda digest, piece: arrived(piece),
            on_failed=lambda kind, reason: arrived(None),
            file=None,
            memory_bytes=ANNOUNCED_BYTES + 1,
        )

    def take(self, task: int, attempt: int, key: str) -> asyncio.Future[Piece | None] | None:
        """Return the future of a piece if it was announced. Its result is None if the transfer fails."""
        arrival = self._pieces.pop((task, attempt, key), None)
        if arrival is not None and arrival.done() and (piece := arrival.result()) is not None:
            self._bytes -= piece.size
        return arrival
