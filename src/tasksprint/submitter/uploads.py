"""Uploads data from this process to the clients that need it.

This process offers the data to the client that waits for it, and sends the data over the same connection. It opens the
connections itself, so it need not be reachable. If a connection breaks, the offer is repeated until the client has the
data.
"""

from __future__ import annotations

import asyncio
import logging
from dataclasses import dataclass, field

from tasksprint.limits import RECONNECT_MAX_MS
from tasksprint.storage.result_store import is_whole
from tasksprint.transfer.serve import Outgoing
from tasksprint.transport import Handlers, Identity, Link, LinkError, connect_once
from tasksprint.wire import messages as wire
from tasksprint.wire.results import Piece

_logger = logging.getLogger(__name__)


@dataclass(slots=True, eq=False)
class _Client:
    """A client that waits for uploads from this process."""

    address: str
    # The attempt number of each upload task that the client waits for.
    wanted: dict[int, int] = field(default_factory=dict)
    link: Link | None = None
    outgoing: Outgoing | None = None
    connecting: asyncio.Task[None] | None = None


class Uploads:
    """The data that this process has made available for upload, and its connections to the clients that need it."""

    def __init__(self, identity: Identity) -> None:
        self.pieces: dict[int, Piece] = {}  # The data of each upload task.
        self.names_files = True  # Whether offers include the file's path, so that a local client can hard-link it.
        self._identity = identity
        self._job_id = ""
        self._clients: dict[str, _Client] = {}

    @property
    def bytes_sent(self) -> int:
        return sum(client.outgoing.bytes_sent for client in self._clients.values() if client.outgoing is not None)

    @property
    def busy(self) -> bool:
        """Whether any client is waiting for data."""
        return any(client.wanted for client in self._clients.values())

    def ask(self, job_id: str, wanted: wire.UploadRequest) -> bool:
        """Offer a task's data to the client that waits for it. Return False if this process has no intact copy."""
        piece = self.pieces.get(wanted.task)
        if piece is None:
            return False
        # A client on this machine links the file without hashing it, and may have just found its link damaged.
        if wanted.attempt > 1 and piece.path is not None and not is_whole(piece):
            _logger.error("%(path)s is missing or damaged, so the calls that need it fail", {"path": piece.path})
            self.forget(wanted.task)
            return False
        self._job_id = job_id
        self._withdraw(wanted.task)
        client = self._clients.setdefault(wanted.address, _Client(wanted.address))
        client.wanted[wanted.task] = wanted.attempt
        if client.link is not None:
            self._offer(client, wanted.task)
        elif client.connecting is None:
            client.connecting = asyncio.get_running_loop().create_task(self._connect(client))
        return True

    def ended(self, task: int) -> None:
        """Stop offering the data of an upload task that has ended, if the offer is for the task's first attempt.

        An offer for a later attempt is kept. The client may have lost the data after the task ended, and the cluster
        then started the later attempt to upload the data again.
        """
        for client in self._clients.values():
            if client.wanted.get(task) == 1:
                del client.wanted[task]

    def _withdraw(self, task: int) -> None:
        for client in self._clients.values():
            client.wanted.pop(task, None)

    def forget(self, task: int) -> None:
        """Delete a task's data, which will not be requested again."""
        self._withdraw(task)
        piece = self.pieces.pop(task, None)
        if piece is not None and piece.path is not None:
            piece.path.unlink(missing_ok=True)

    def close(self) -> None:
        for client in self._clients.values():
            client.wanted.clear()
            if client.connecting is not None:
                client.connecting.cancel()
            if client.link is not None:
                client.link.close()

    # --- connections --------------------------------------------------------------------------------------

    async def _connect(self, client: _Client) -> None:
        handlers = Handlers(
            on_messages=lambda link, payloads: self._messages(client, payloads),
            on_closed=lambda link, reason: self._closed(client),
            on_drain=lambda link: client.outgoing.pump() if client.outgoing is not None else None,
        )
        while client.wanted:
            try:
                link = await connect_once(client.address, "fetch", self._identity, handlers)
            except LinkError:
                await asyncio.sleep(RECONNECT_MAX_MS / 1_000)
                continue
            client.link, client.outgoing = link, Outgoing(link)
            for task in client.wanted:
                self._offer(client, task)
            break
        client.connecting = None

    def _offer(self, client: _Client, task: int) -> None:
        assert client.link is not None
        piece = self.pieces[task]
        path = str(piece.path) if self.names_files else ""
        offer = wire.Offer(self._job_id, task, client.wanted[task], path, piece.size, piece.digest)
        client.link.send(wire.encode(offer))

    def _closed(self, client: _Client) -> None:
        if client.outgoing is not None:
            client.outgoing.close()
        client.link = client.outgoing = None
        if client.wanted and client.connecting is None:
            client.connecting = asyncio.get_running_loop().create_task(self._connect(client))

    def _messages(self, client: _Client, payloads: list[bytes]) -> None:
        for payload in payloads:
            message = wire.decode_to_caller(payload)
            if client.link is None or client.outgoing is None:
                return
            if isinstance(message, wire.Ping):
                client.link.send(wire.encode(wire.Pong()))
            elif isinstance(message, wire.StopFetch):
                client.outgoing.stop(message.request)
            elif message.task in self.pieces:
                piece = self.pieces[message.task]
                client.outgoing.send(message.request, piece.digest, piece, offset=message.offset)
            else:
                client.outgoing.gone(message.request, "lost", "the caller does not have it any more")
