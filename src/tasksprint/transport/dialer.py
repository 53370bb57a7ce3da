"""Outgoing connections: `Dialer` maintains one and reconnects, and `connect_once` makes a single attempt."""

import asyncio
import contextlib
import dataclasses
import socket
from collections.abc import Awaitable, Callable
from functools import partial
from typing import NamedTuple

from tasksprint.limits import CONNECT_MS, DIAL_AGAIN_MS, RECONNECT_MAX_MS, RECONNECT_MIN_MS, REFUSED_RETRY_MS
from tasksprint.transport import tunnels, unix_sockets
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
from tasksprint.transport.relay import RELAY, Receiver, RelayTransport, relay_handlers
from tasksprint.transport.routes import HEAD_START_MS, RELAY_AGAIN_MS
from tasksprint.transport.server import Server, parse_address
from tasksprint.wire.messages import encode
from tasksprint.wire.relay_messages import CallBack, RelayRequest, decode_reply


async def connect_once(
    address: str,
    kind: str,
    identity: Identity,
    handlers: Handlers,
    *,
    timeout_ms: int | None = None,
) -> Link:
    """Connect to `address` and return the link once the handshake has succeeded.

    By default, the timeout is CONNECT_MS, scaled with the cluster's timing options. If the address cannot be reached
    directly, and `identity.routes` knows a coordinator that can relay, the connection goes through that coordinator.
    If the address has a tunnel, it goes through that.

    Raises:
        LinkRefused: The secret, version, cluster or kind of connection does not match.
        AccessEnded: This process's credential is revoked or has expired. This is a kind of LinkRefused.
        LinkAbsent: No process is listening at the address.
        LinkDropped: The peer closed the connection during the handshake.
        LinkFull: The peer has reached its limit on connections.
        LinkError: The connection failed for another reason.
    """
    host, port = parse_address(address)
    if timeout_ms is None:
        timeout_ms = (identity.timeouts.to_client if kind == "fetch" else identity.timeouts.to_coordinator)(CONNECT_MS)
    new_attempt = partial(_Attempt, address, kind, identity, handlers, timeout_ms)
    connect = partial(_connect, host=host, port=port)
    if (tunnel := tunnels.by_address.get(address)) is not None:
        return await _connect_or_tunnel(partial(new_attempt, is_direct=True), connect, tunnel, timeout_ms)
    direct, entry = new_attempt(is_direct=True), identity.routes.entry_to(address, kind)
    if not entry:
        return await direct.run(connect)
    has_failed = asyncio.Event()
    detour = asyncio.get_running_loop().create_task(_open_detour(entry, address, identity, direct, has_failed))
    try:
        return await direct.run(connect)
    except LinkError as error:
        # A peer that accepts TCP connections is reachable, however slow it is. But one that refuses this cluster may be
        # a stranger that has the same private address on this side of a tunnel.
        if direct.has_connected and type(error) is not LinkRefused:
            raise
        has_failed.set()
        outer = await detour
        if isinstance(outer, str):
            error.args = (f"{error} (and no relay: {outer})",) if kind == "fetch" else error.args
            raise
        identity.routes.relayed()
        return await new_attempt(is_direct=False).run(partial(_attach, outer))
    finally:
        if not detour.cancel() and not detour.cancelled():
            _close_unless_used(detour.result())


class _Attempt:
    """One attempt to connect a new link and complete its handshake."""

    def __init__(
        self, address: str, kind: str, identity: Identity, handlers: Handlers, timeout_ms: int, *, is_direct: bool
    ) -> None:
        self._address, self._timeout_ms, self._timeouts = address, timeout_ms, identity.timeouts
        self._deadline: asyncio.Timeout | None = None
        # The reason for the failure, or None on success. Storing an exception here would create a reference cycle.
        self._outcome: asyncio.Future[str | None] = asyncio.get_running_loop().create_future()
        outcome = self._outcome

        def on_up(link: Link) -> None:
            if is_direct:
                identity.routes.reached(address, kind)
            handlers.on_up(link)
            if not outcome.done():
                outcome.set_result(None)

        def ended(link: Link, reason: str) -> None:
            if not outcome.done():
                outcome.set_result(reason)

        wrapped = dataclasses.replace(handlers, on_up=on_up)
        self._link = Link(dialing(identity, kind), lambda _, __: wrapped, ended, timeouts=identity.timeouts)

    @property
    def has_connected(self) -> bool:
        """Whether the peer's machine has accepted the connection."""
        return bool(self._link.address)

    async def run(self, connect: Callable[[Link], Awaitable[None]]) -> Link:
        """Give the link its transport with `connect`, and return it once it is up. Raises LinkError."""
        link, address = self._link, self._address
        try:
            async with asyncio.timeout(self._timeout_ms / 1_000) as self._deadline:
                await connect(link)
                reason = await self._outcome
        except TimeoutError:
            link.abort("the connection attempt timed out")
            self._timeouts.timed_out()
            raise LinkError(f"{address}: no answer within {self._timeout_ms / 1_000:g} s") from None
        except OSError as error:
            absent = isinstance(error, ConnectionRefusedError)
            raise (LinkAbsent if absent else LinkError)(f"{address}: {describe_error(error)}") from error
        except BaseException:
            link.abort("the connection attempt was cancelled")
            raise
        finally:
            self._deadline = None
        if reason is not None:
            raise _error_type(link)(f"{address}: {reason}")
        return link

    def give_up(self) -> None:
        """Make a running attempt time out now."""
        if self._deadline is not None and not self._deadline.expired():
            self._deadline.reschedule(asyncio.get_running_loop().time())


async def _connect_or_tunnel(
    new_attempt: Callable[[], _Attempt], connect: Callable[[Link], Awaitable[None]], tunnel: tunnels.Tunnel,
    timeout_ms: int,
) -> Link:  # fmt: skip
    direct, has_failed = new_attempt(), asyncio.Event()
    opening = asyncio.get_running_loop().create_task(_open_tunnel(tunnel, direct, has_failed, timeout_ms))
    try:
        link, tunnel.is_needed = await direct.run(connect), False
        return link
    except LinkError as error:
        has_answered = isinstance(error, LinkAbsent) or (direct.has_connected and type(error) is not LinkRefused)
        if has_answered and tunnel.is_needed is False:  # The path is open, so the fault is the peer's.
            raise
        has_failed.set()
        if not (problem := await opening):
            try:
                link, tunnel.is_needed = await new_attempt().run(partial(tunnels.connect, tunnel)), True
                return link
            except LinkDropped:
                problem = "the coordinator has stopped, or the SSH server has `AllowTcpForwarding no`"
        error.args = (f"{error} (nor through SSH to {tunnel.host}: {problem})",)
        raise
    finally:
        opening.cancel()


async def _open_tunnel(tunnel: tunnels.Tunnel, direct: _Attempt, has_failed: asyncio.Event, timeout_ms: int) -> str:
    """Open the tunnel once the direct attempt hangs or has failed. Return why that is impossible, or ""."""
    if not tunnel.is_needed:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(has_failed.wait(), HEAD_START_MS / 1_000)
        if direct.has_connected:
            await has_failed.wait()
    try:
        await asyncio.wait_for(tunnels.opened(tunnel), timeout_ms / 1_000)
    except OSError as error:
        return str(error) or "no answer"
    if tunnel.is_needed or not direct.has_connected:
        direct.give_up()
    return ""


async def _open_detour(
    entry: str, address: str, identity: Identity, direct: _Attempt, has_failed: asyncio.Event
) -> Link | str:
    """Request a relay once the direct attempt hangs or has failed. Return its link, or why there is none."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(identity.routes.head_start_ms / 1_000):
            await has_failed.wait()
    if direct.has_connected:
        await has_failed.wait()
    while True:
        try:
            outer = await request_relay(entry, RelayRequest(address), identity)
        except LinkError as error:
            # The peer or the leader may be back long before an attempt that a firewall ignores has timed out.
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(has_failed.wait(), RELAY_AGAIN_MS / 1_000)
            if has_failed.is_set() or direct.has_connected:
                return str(error)
            entry = identity.routes.entry_to(address, "fetch") or entry
        else:
            if not direct.has_connected:
                direct.give_up()
            return outer


async def _attach(outer: Link, inner: Link) -> None:
    if not outer.up:
        raise OSError(f"its relay ended ({outer.reason})")
    RelayTransport.attach(outer, inner)


def _close_unless_used(outer: Link | str) -> None:
    if isinstance(outer, Link) and not isinstance(outer.data, RelayTransport):
        outer.close()


class _AwaitsReply(Receiver):
    """Resolves `error` with the error of the coordinator's reply to a RelayRequest, which is "" on success."""

    def __init__(self) -> None:
        self.error: asyncio.Future[str] = asyncio.get_running_loop().create_future()

    def received(self, link: Link, payloads: list[bytes]) -> None:
        if not self.error.done():
            self.error.set_result(decode_reply(payloads[0]).error)

    def closed(self, link: Link) -> None:
        if not self.error.done():
            self.error.set_result(link.reason)


async def request_relay(entry: str, request: RelayRequest, identity: Identity) -> Link:
    """Ask the coordinator at `entry` for a relay, and return the relay link once it is open. Raises LinkError."""
    reply = _AwaitsReply()
    try:
        link = await connect_once(entry, RELAY, identity, relay_handlers(lambda: reply))
    except LinkError:
        identity.routes.entry_failed(entry)
        raise
    link.send(encode(request))
    error, give_up = "no answer", partial(link.abort, "the connection to it broke")
    identity.routes.requests[give_up] = entry
    try:
        # The coordinator may have to connect to the leader, which then waits for a client to connect.
        await asyncio.wait([reply.error], timeout=2 * identity.timeouts.to_client(CONNECT_MS) / 1_000)
        error = reply.error.result() if reply.error.done() else error
    finally:
        del identity.routes.requests[give_up]
        if error:
            link.close()
    if error:
        raise LinkError(f"{entry}: {error}")
    return link


async def call_back(coordinator: str, request: CallBack, identity: Identity, server: Server) -> None:
    """Connect to a coordinator at its request, and let `server` accept the connection that it relays.

    A failure is ignored here. The process that has asked for the relay reports it.
    """
    with contextlib.suppress(LinkError):
        link = await connect_once(coordinator, RELAY, identity, relay_handlers())
        if link.up:
            link.send(encode(request))
            server.accept_relayed(link)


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
