"""Outgoing connections: `Dialer` maintains one and reconnects, and `connect_once` makes a single attempt."""

from __future__ import annotations

import asyncio
import dataclasses
import socket
from collections.abc import Callable
from typing import NamedTuple

from tasksprint.limits import CONNECT_MS, DIAL_AGAIN_MS, RECONNECT_MAX_MS, RECONNECT_MIN_MS, REFUSED_RETRY_MS
from tasksprint.transport import unix_sockets
from tasksprint.transport.link import (
    AccessEnded,
    Handlers,
    Identity,
    Link,
    LinkAbsent,
    LinkDropped,
    LinkError,
    LinkFull,
    LinkRefused,
    describe_error,
    dialing,
)
from tasksprint.transport.server import parse_address


async def connect_once(
    address: str,
    kind: str,
    identity: Identity,
    handlers: Handlers,
    *,
    timeout_ms: int | None = None,
) -> Link:
    """Connect to `address` and return the link once the handshake has succeeded.

    By default, the timeout is CONNECT_MS, scaled with the cluster's timing options.

    Raises:
        LinkRefused: The secret, version, cluster or kind of connection does not match.
        AccessEnded: This process's credential is revoked or has expired. This is a kind of LinkRefused.
        LinkAbsent: No process is listening at the address.
        LinkDropped: The peer closed the connection during the handshake.
        LinkFull: The peer has reached its limit on connections.
        LinkError: The connection failed for another reason.
    """
    loop = asyncio.get_running_loop()
    host, port = parse_address(address)
    timeouts = identity.timeouts
    if timeout_ms is None:
        timeout_ms = (timeouts.to_client if kind == "fetch" else timeouts.to_coordinator)(CONNECT_MS)
    # The reason for the failure, or None on success. Storing an exception here would create a reference cycle with this
    # frame.
    outcome: asyncio.Future[str | None] = loop.create_future()

    def on_up(link: Link) -> None:
        handlers.on_up(link)
        if not outcome.done():
            outcome.set_result(None)

    def ended(link: Link, reason: str) -> None:
        if not outcome.done():
            outcome.set_result(reason)

    wrapped = dataclasses.replace(handlers, on_up=on_up)
    link = Link(dialing(identity, kind), lambda _, __: wrapped, ended, timeouts=timeouts)
    try:
        async with asyncio.timeout(timeout_ms / 1_000):
            await _connect(link, host, port)
            reason = await outcome
    except TimeoutError:
        link.abort("the connection attempt timed out")
        timeouts.timed_out()
        raise LinkError(f"{address}: no answer within {timeout_ms / 1_000:g} s") from None
    except OSError as error:
        absent = isinstance(error, ConnectionRefusedError)
        raise (LinkAbsent if absent else LinkError)(f"{address}: {describe_error(error)}") from error
    except BaseException:
        link.abort("the connection attempt was cancelled")
        raise
    if reason is not None:
        raise _error_type(link)(f"{address}: {reason}")
    return link


def _error_type(link: Link) -> type[LinkError]:
    """Return the type of error that describes why the link's handshake failed."""
    if link.refused:
        return AccessEnded if link.access_ended else LinkRefused
    if link.is_server_full:
        return LinkFull
    return LinkDropped if link.hung_up else LinkError


async def _connect(link: Link, host: str, port: int) -> None:
    """Connect `link` to the first of the host's addresses that accepts the connection.

    The host name is resolved here, and not by `create_connection`. A lookup inside `create_connection` would continue
    after cancellation, and uvloop would then log a failure of that lookup as an unhandled error.
    """
    loop = asyncio.get_running_loop()
    found = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    first_error: OSError | None = None
    for family, address in dict.fromkeys((family, str(ip)) for family, _, _, _, (ip, *_) in found):
        try:
            unix_socket = unix_sockets.connected(family, address, port)
            if unix_socket is not None:
                await loop.create_unix_connection(lambda: link, sock=unix_socket)
            else:
                await loop.create_connection(lambda: link, address, port)
            return
        except OSError as error:
            first_error = first_error or error
    try:
        raise first_error or OSError(f"the name {host} does not resolve to any address")
    finally:
        first_error = None  # Break the reference cycle between the exception and this frame.


class _AttemptOutcome(NamedTuple):
    """How a connection attempt ended. `error_type` is None if it succeeded."""

    reason: str
    error_type: type[LinkError] | None


class Dialer:
    """Maintains one connection to an address, and reconnects with exponential backoff.

    `on_down(reason, final)` is called for each failed attempt and each lost connection. `final` means that the peer
    refused permanently, because the secret, version, cluster or kind does not match. The dialer still retries in that
    case, since the peer may be reconfigured, but only every REFUSED_RETRY_MS.
    """

    def __init__(
        self,
        address: str,
        kind: str,
        identity: Identity,
        handlers: Handlers,
        on_down: Callable[[str, bool], None],
    ) -> None:
        self.address = address
        self.link: Link | None = None
        self.absent = False  # True if the last attempt found no process listening.
        self._kind = kind
        self._identity = identity
        self._on_down = on_down
        self._user = handlers
        self._handlers = dataclasses.replace(handlers, on_up=self._up, on_closed=self._closed)
        self._task: asyncio.Task[None] | None = None
        self._broken = asyncio.Event()
        self._hurry = asyncio.Event()

    def start(self) -> None:
        # Raise an error for an invalid address here, rather than later in the background task.
        parse_address(self.address)
        self._task = asyncio.get_running_loop().create_task(self._maintain())
        self._task.add_done_callback(_report_failure)

    def hurry(self) -> None:
        """Reconnect without waiting for the current backoff. Call this when the peer is probably reachable again."""
        self._hurry.set()

    def close(self, reason: str = "closed by this side") -> None:
        """Stop reconnecting and close the connection. Only the link's `on_closed` is called after this."""
        if self._task is not None:
            self._task.cancel()
            self._task = None
        if self.link is not None:
            self.link.close(reason)

    async def _maintain(self) -> None:
        wait_ms = RECONNECT_MIN_MS
        while True:
            self._broken.clear()
            reason, kind = await self._connect_with_parallel_attempts()
            final = kind in (LinkRefused, AccessEnded)
            if kind is None:
                wait_ms = RECONNECT_MIN_MS
                await self._broken.wait()
            else:
                self.absent = kind is LinkAbsent
                self._on_down(reason, final)
            await self._back_off(REFUSED_RETRY_MS if final else wait_ms)
            wait_ms = min(wait_ms * 2, RECONNECT_MAX_MS)

    async def _connect_with_parallel_attempts(self) -> _AttemptOutcome:
        """Start connection attempts until one of them finishes, and return its outcome.

        The kernel retransmits a lost SYN only after 1, 3 and 7 seconds. An attempt that hangs is not cancelled, because
        the peer may just be far away. But another attempt starts in parallel, in case the network has recovered.
        """
        # This is a list because the order of a set would not be deterministic.
        tries: list[asyncio.Task[_AttemptOutcome]] = []
        try:
            while True:
                tries.append(asyncio.get_running_loop().create_task(self._try()))
                done, _ = await asyncio.wait(tries, timeout=DIAL_AGAIN_MS / 1_000, return_when=asyncio.FIRST_COMPLETED)
                if done:
                    ends = [one.result() for one in tries if one in done]
                    return next((end for end in ends if end.error_type is None), ends[0])
        finally:
            for one in tries:
                one.cancel()

    async def _try(self) -> _AttemptOutcome:
        """Make one connection attempt, and return the text and type of its error.

        The exception itself is not returned, because keeping it would create a reference cycle.
        """
        try:
            await connect_once(self.address, self._kind, self._identity, self._handlers)
        except LinkError as error:
            return _AttemptOutcome(str(error), type(error))
        return _AttemptOutcome("", None)

    async def _back_off(self, wait_ms: int) -> None:
        self._hurry.clear()
        try:
            async with asyncio.timeout(wait_ms / 1_000):
                await self._hurry.wait()
        except TimeoutError:
            pass

    def _up(self, link: Link) -> None:
        if self.link is not None:
            link.close("another connection attempt succeeded first")
            return
        self.link = link
        self.absent = False
        self._user.on_up(link)

    def _closed(self, link: Link, reason: str) -> None:
        if link is not self.link:
            return
        self.link = None
        self._user.on_closed(link, reason)
        self._broken.set()
        if self._task is not None:
            self._on_down(f"{self.address}: {reason}", False)


def _report_failure(task: asyncio.Task[None]) -> None:
    """Pass the dialer task's exception to the event loop's exception handler, because nothing awaits the task."""
    if not task.cancelled() and (error := task.exception()) is not None:
        task.get_loop().call_exception_handler({"message": "the reconnect task failed", "exception": error})
