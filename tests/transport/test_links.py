import asyncio
import contextlib
import gc
import socket
import time

import msgspec
import pytest
from tests.loops import Play
from tests.transport.user import User, identity

from tasksprint.limits import FRAME_BYTES, LINK_BUFFER_BYTES, REFUSAL_WARNINGS_PER_S
from tasksprint.transport import (
    CannotListen,
    Dialer,
    Handlers,
    Link,
    LinkError,
    LinkRefused,
    Server,
    connect_once,
    parse_address,
)
from tasksprint.transport import (
    link as link_module,
)
from tasksprint.transport.tls import own_keys
from tasksprint.wire.credentials import Credential, Holder, issue, public_key, write_pass


async def listening(user: User, *kinds: str, links_max: int = 10, port: int = 0) -> Server:
    handlers = dict.fromkeys(kinds or ("peer",), user.handlers)
    server = Server(identity("coordinator 1"), handlers, links_max=links_max)
    await server.listen(port=port)
    return server


def test_payloads_go_both_ways_in_order(play: Play) -> None:
    async def check() -> None:
        there, here = User(), User()
        server = await listening(there)
        link = await connect_once(server.address, "peer", identity("coordinator 2"), here.handlers)
        assert (link.kind, link.sender) == ("peer", "coordinator 1")
        await there.until(lambda: bool(there.links))
        assert (there.links[0].kind, there.links[0].sender) == ("peer", "coordinator 2")
        payloads = [b"%d" % i * (i % 50) for i in range(2_000)]
        for payload in payloads:
            link.send(payload)
            there.links[0].send(payload)
        await there.until(lambda: len(there.payloads) == 2_000)
        await here.until(lambda: len(here.payloads) == 2_000)
        assert there.payloads == here.payloads == payloads
        assert there.batches[0] > 1, "payloads sent in one event loop iteration must arrive together"
        link.close("enough")
        await here.until(lambda: bool(here.closed))
        await there.until(lambda: bool(there.closed))
        assert (here.closed, there.closed) == (["enough"], ["closed by the other side"])
        assert here.events[0] == there.events[0] == "up"
        assert here.events.count("up") == here.events.count("closed") == 1
        await server.close()

    play(check())


def test_one_write_per_event_loop_iteration(play: Play, monkeypatch: pytest.MonkeyPatch) -> None:
    async def check() -> None:
        there, here = User(), User()
        server = await listening(there)
        link = await connect_once(server.address, "peer", identity("c"), here.handlers)
        writes: list[int] = []
        monkeypatch.setattr(link_module.Link, "_write", lambda self, data: writes.append(len(data)))
        for _ in range(100):
            link.send(b"x" * 6)
        assert link.backlog == 1_000
        await asyncio.sleep(0)
        assert writes == [1_000]
        link.gather(b"x" * 6)
        await asyncio.sleep(0)
        assert writes == [1_000], "gather() must not schedule a flush"
        link.send(b"x" * 6)
        link.flush()
        link.flush()
        await asyncio.sleep(0)
        assert writes == [1_000, 20], "flush() must write gathered and sent payloads together, once"
        link.abort("")
        link.gather(b"too late")
        link.flush()
        assert link.backlog == 0
        await server.close()

    play(check())


def test_payloads_sent_before_close_still_arrive(play: Play) -> None:
    async def check() -> None:
        there, here = User(), User()
        server = await listening(there)
        link = await connect_once(server.address, "peer", identity("c"), here.handlers)
        link.send(b"x" * 3_000_000)
        link.send(b"last words")
        link.close()
        link.send(b"too late")
        await there.until(lambda: bool(there.closed))
        assert list(map(len, there.payloads)) == [3_000_000, 10]
        await server.close()

    play(check())


@pytest.mark.parametrize(
    ("secret", "cluster", "kind", "reason"),
    [
        (b"other", "test", "peer", "the secrets differ"),
        (b"s" * 32, "blue", "peer", "names 'test' and 'blue' differ"),
        (b"s" * 32, "test", "fetch", "does not accept 'fetch' connections, only client, peer"),
    ],
)
@pytest.mark.warns
def test_a_mismatched_peer_is_refused_with_the_reason(
    play: Play, secret: bytes, cluster: str, kind: str, reason: str
) -> None:
    async def check() -> None:
        there, here = User(), User()
        server = await listening(there, "peer", "client")
        with pytest.raises(LinkRefused) as refused:
            await connect_once(server.address, kind, identity("c", secret, cluster), here.handlers)
        text = str(refused.value)
        assert text.startswith(server.address)
        assert ("the cluster names" if cluster == "blue" else reason) in text
        assert not there.events
        assert not here.events
        await server.close()
        assert server.refused == 1

    play(check())


def test_a_port_in_use_is_reported(play: Play) -> None:
    async def check() -> None:
        first = await listening(User())
        with pytest.raises(CannotListen, match=f"127.0.0.1:{first.port} is in use: choose another port"):
            await listening(User(), port=first.port)
        await first.close()
        again = await listening(User(), port=first.port)
        await again.close()

    play(check())


def test_a_closed_port_and_an_unknown_host_are_reported(play: Play) -> None:
    async def check() -> None:
        server = await listening(User())
        await server.close()
        with pytest.raises(LinkError, match=r"127.0.0.1:\d+: connection refused") as error:
            await connect_once(server.address, "peer", identity("c"), User().handlers)
        assert not isinstance(error.value, LinkRefused)
        with pytest.raises(LinkError, match="no such host"):
            await connect_once("no-such-host.invalid:7", "peer", identity("c"), User().handlers)

    play(check())


@pytest.mark.slow
def test_an_abandoned_name_lookup_logs_no_error(play: Play) -> None:
    async def scenario() -> None:
        with pytest.raises(LinkError, match="no answer within 0 s"):
            await connect_once("nosuch.invalid:1", "peer", identity("c"), User().handlers, timeout_ms=0)
        with pytest.raises(OSError):  # Repeat the lookup. Once it has failed, the first one has too.
            await asyncio.get_running_loop().getaddrinfo("nosuch.invalid", 1)
        gc.collect()

    play(scenario())


def test_connecting_to_a_silent_server_times_out(play: Play) -> None:
    async def check() -> None:
        silent = socket.create_server(("127.0.0.1", 0))
        address = f"127.0.0.1:{silent.getsockname()[1]}"
        with pytest.raises(LinkError, match=r"no answer within 0\.05 s"):
            await connect_once(address, "peer", identity("c"), User().handlers, timeout_ms=50)
        silent.close()

    play(check())


@pytest.mark.warns
def test_connections_that_do_not_speak_the_protocol_are_closed(play: Play, monkeypatch: pytest.MonkeyPatch) -> None:
    async def raw_exchange(server: Server, data: bytes, encrypted: bool = False) -> bytes:
        tls = own_keys().dialing if encrypted else None
        reader, writer = await asyncio.open_connection(server.host, server.port, ssl=tls)
        writer.write(data)
        answer = await reader.read()
        writer.close()
        await writer.wait_closed()
        return answer

    async def check() -> None:
        there = User()
        server = await listening(there)
        assert await raw_exchange(server, b"GET / HTTP/1.1\r\n\r\n") == b""
        assert b"not a TaskSprint handshake" in await raw_exchange(server, b"\x05\0\0\0hello", encrypted=True)
        assert await raw_exchange(server, b"\x05\0\0\0hello") == b"", "the server must never reply in plain text"
        monkeypatch.setattr(link_module, "HANDSHAKE_MS", 20)
        assert await raw_exchange(server, b"") == b""
        await server.close()
        assert server.refused == 4
        assert not there.events

    play(check())


@pytest.mark.warns
def test_a_full_server_asks_to_try_again(play: Play) -> None:
    async def check() -> None:
        server = await listening(User(), links_max=1)
        first = await connect_once(server.address, "peer", identity("c"), User().handlers)
        with pytest.raises(LinkError, match="the limit of 1 connections is reached: try again later") as full:
            await connect_once(server.address, "peer", identity("c"), User().handlers)
        assert not isinstance(full.value, LinkRefused)
        first.close()
        await server.close()

    play(check())


@pytest.mark.warns
def test_the_oldest_half_open_connection_is_evicted(play: Play) -> None:
    """A flood of unauthenticated connections neither displaces authenticated ones nor exceeds its own limit."""

    async def check() -> None:
        there = User()
        server = Server(identity("coordinator 1"), {"peer": there.handlers}, links_max=2, half_open_max=3)
        await server.listen()
        first = await connect_once(server.address, "peer", identity("c"), User().handlers)
        unauthenticated = [await asyncio.open_connection(server.host, server.port) for _ in range(7)]
        for reader, _ in unauthenticated[:4]:
            with contextlib.suppress(ConnectionResetError):
                assert await reader.read() == b"", "the oldest connections must be closed first"
        assert len(server._half_open) == 3
        second = await connect_once(server.address, "peer", identity("c"), User().handlers)
        assert first.up and second.up, "half-open connections must not count towards links_max"
        assert len(server.links) == 2
        for _, writer in unauthenticated:
            writer.close()
        for link in (first, second):
            link.close()
        await server.close()
        assert not server._half_open

    play(check())


@pytest.mark.warns
def test_a_flood_from_one_machine_does_not_lock_out_others(play: Play, monkeypatch: pytest.MonkeyPatch) -> None:
    """A slow handshake from another address is not the one that gets evicted."""
    monkeypatch.setenv("TASKSPRINT_LOCAL", "tcp")

    async def check() -> None:
        server = Server(identity("coordinator 1"), {"peer": User().handlers}, half_open_max=3)
        await server.listen()
        slow = await asyncio.open_connection(server.host, server.port, local_addr=("127.0.0.2", 0))
        flood = [await asyncio.open_connection(server.host, server.port) for _ in range(7)]
        with contextlib.suppress(ConnectionResetError):
            assert await flood[4][0].read() == b""
        assert {link.address.partition(":")[0] for link in server._half_open} == {"127.0.0.1", "127.0.0.2"}
        for _, writer in (slow, *flood):
            writer.close()
        await server.close()

    play(check())


def test_warnings_about_refused_connections_are_rate_limited(play: Play, caplog: pytest.LogCaptureFixture) -> None:
    async def check() -> None:
        server = await listening(User())
        loop = asyncio.get_running_loop()
        began_s = int(loop.time())
        for _ in range(4 * REFUSAL_WARNINGS_PER_S):
            server._ended(server._accept(), "nonsense")
        seconds = int(loop.time()) - began_s + 1
        reported = [one for one in caplog.records if "refuses" in one.getMessage()]
        assert REFUSAL_WARNINGS_PER_S <= len(reported) <= REFUSAL_WARNINGS_PER_S * seconds
        assert server.refused == 4 * REFUSAL_WARNINGS_PER_S
        await server.close()

    with caplog.at_level("INFO"):
        play(check())


@pytest.mark.warns
def test_revoking_a_token_closes_its_connections_and_refuses_new_ones(play: Play) -> None:
    secret, key = b"s" * 32, b"k" * 32
    credential = issue(secret, Credential("test", "submitter", "anna", "t1", public_key(key), 0))
    anna = identity("command", write_pass(credential, key, Holder(secret).cluster_key))

    async def check() -> None:
        there, here = User(), User()
        server = await listening(there, "submit")
        await connect_once(server.address, "submit", anna, here.handlers)
        await there.until(lambda: bool(there.links))
        assert there.links[0].bearer.user == "anna"
        server.revoke(["t1"])
        await here.until(lambda: bool(here.closed))
        with pytest.raises(LinkRefused, match="the token t1 was revoked"):
            await connect_once(server.address, "submit", anna, here.handlers)
        await server.close()

    play(check())


def test_a_token_that_is_revoked_during_the_handshake_gets_no_access(
    play: Play, monkeypatch: pytest.MonkeyPatch
) -> None:
    secret, key = b"s" * 32, b"k" * 32
    credential = issue(secret, Credential("test", "submitter", "anna", "t1", public_key(key), 0))
    anna = identity("command", write_pass(credential, key, Holder(secret).cluster_key))

    async def check() -> None:
        there = User()
        server = await listening(there, "submit")
        # The server checks its budget after each handshake message.
        monkeypatch.setattr(server.budget, "why_full", lambda kind: "" if server.links else server.revoke(["t1"]) or "")
        with contextlib.suppress(LinkError):
            await connect_once(server.address, "submit", anna, User().handlers)
        await there.until(lambda: bool(there.links))
        still_open = len(server.links)
        await server.close()
        assert not still_open

    play(check())


def test_a_connection_is_closed_when_its_credential_expires(play: Play, monkeypatch: pytest.MonkeyPatch) -> None:
    secret, key, end_s = b"s" * 32, b"k" * 32, 2_000_000_000
    credential = issue(secret, Credential("test", "submitter", "anna", "t1", public_key(key), 0, end_s))
    anna = identity("command", write_pass(credential, key, Holder(secret).cluster_key))
    monkeypatch.setattr(time, "time", lambda: end_s - 0.02)

    async def check() -> None:
        there, here = User(), User()
        server = await listening(there, "submit")
        await connect_once(server.address, "submit", anna, here.handlers)
        await there.until(lambda: bool(there.closed))
        assert there.closed == ["its credential has expired: join again with a new token"]
        await server.close()
        assert not server._expiring

    play(check())


def test_a_handler_error_is_passed_to_the_loop_exception_handler(play: Play) -> None:
    """This holds on every event loop, even for an OSError: the process must not continue after losing messages."""

    async def check() -> None:
        reported: list[object] = []
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda _, context: reported.append((context["exception"], set(context))))
        error = OSError("no room")

        def fail(link: Link, payloads: list[bytes]) -> None:
            raise error

        there, here = User(), User()
        there.handlers = Handlers(on_messages=fail, on_closed=there._on_closed)
        server = await listening(there)
        link = await connect_once(server.address, "peer", identity("c"), here.handlers)
        link.send(b"hello")
        await there.until(lambda: bool(there.closed))
        assert reported == [(error, {"message", "exception"})]
        await server.close()

    play(check())


def test_an_oversized_frame_or_an_undecodable_message_closes_only_the_connection(play: Play) -> None:
    async def check() -> None:
        there = User()
        decode = msgspec.msgpack.Decoder(int).decode
        there.handlers = Handlers(on_messages=lambda _, ps: list(map(decode, ps)) and None, on_closed=there._on_closed)
        server = await listening(there)
        link = await connect_once(server.address, "peer", identity("c"), User().handlers)
        link._write((FRAME_BYTES + 1).to_bytes(4, "little"))
        await there.until(lambda: len(there.closed) == 1)
        link = await connect_once(server.address, "peer", identity("c"), User().handlers)
        link.send(msgspec.msgpack.encode("no int"))
        await there.until(lambda: len(there.closed) == 2)
        assert f"has {FRAME_BYTES + 1} bytes" in there.closed[0]
        assert "could not be decoded" in there.closed[1]
        assert "int" in there.closed[1]
        with pytest.raises(ValueError, match="the limit for a frame is"):
            link.send(bytes(FRAME_BYTES + 1))
        await server.close()

    play(check())


def test_a_bulk_sender_is_paused_and_resumed(play: Play) -> None:
    async def check() -> None:
        there, here = User(), User()
        server = await listening(there)
        link = await connect_once(server.address, "peer", identity("c"), here.handlers)
        await there.until(lambda: bool(there.links))
        there.links[0].pause_reading()
        sent = 0
        while not link.paused:
            link.send(bytes(100_000))
            sent += 1
        assert here.events[-1] == "pause"
        assert 0 < link.backlog < LINK_BUFFER_BYTES
        there.links[0].resume_reading()
        await here.until(lambda: "drain" in here.events)
        await there.until(lambda: len(there.payloads) == sent)
        link.close()
        await server.close()

    play(check())


def test_a_peer_that_does_not_read_is_disconnected_at_the_buffer_limit(play: Play) -> None:
    async def check() -> None:
        there, here = User(), User()
        server = await listening(there)
        link = await connect_once(server.address, "peer", identity("c"), here.handlers)
        await there.until(lambda: bool(there.links))
        there.links[0].pause_reading()
        while link.up:
            link.send(bytes(1_000_000))
            assert link.backlog < LINK_BUFFER_BYTES + 3_000_000
        await here.until(lambda: bool(here.closed))
        assert "the other side is not reading" in here.closed[0]
        there.links[0].abort("")
        await server.close()

    play(check())


def test_a_dialer_reconnects(play: Play) -> None:
    async def check() -> None:
        there, here = User(), User()
        server = await listening(there)
        port = server.port
        dialer = Dialer(server.address, "peer", identity("c"), here.handlers, here.on_down)
        dialer.start()
        await here.until(lambda: here.events == ["up"])
        assert dialer.link is here.links[0]
        await server.close("restart")
        await here.until(lambda: len(here.down) >= 3)
        assert dialer.link is None
        assert dialer.absent
        assert here.closed == ["closed by the other side"]
        assert not any(final for _, final in here.down)
        server = await listening(there, port=port)
        dialer.hurry()
        await here.until(lambda: len(here.links) == 2)
        assert not dialer.absent
        dialer.link.send(b"again")  # type: ignore[union-attr]
        await there.until(lambda: there.payloads == [b"again"])
        dialer.close()
        await here.until(lambda: len(here.closed) == 2)
        await server.close()

    play(check())


@pytest.mark.warns
def test_a_dialer_reports_a_permanent_refusal(play: Play) -> None:
    async def check() -> None:
        here = User()
        server = await listening(User())
        dialer = Dialer(server.address, "peer", identity("c", b"wrong"), here.handlers, here.on_down)
        dialer.start()
        await here.until(lambda: bool(here.down))
        reason, final = here.down[0]
        assert final
        assert "the secrets differ" in reason
        dialer.close()
        await server.close()
        assert here.events == ["down"]

    play(check())


@pytest.mark.parametrize("text", ["", "7001", "host:", ":7001", "host:port", "host:70000", "host:-1", "host:²"])
def test_an_invalid_address_is_rejected(text: str) -> None:
    with pytest.raises(LinkError, match="is not a valid address: write host:port"):
        parse_address(text)


def test_valid_addresses_are_parsed() -> None:
    assert parse_address("127.0.0.1:7101") == ("127.0.0.1", 7101)
    assert parse_address("[::1]:1") == ("::1", 1)


def test_the_oldest_handshakes_survive_when_many_hosts_connect_at_once(play: Play) -> None:
    async def check() -> None:
        server = Server(identity("coordinator 1"), {"peer": User().handlers}, half_open_max=4)
        links = []
        for number in range(10):
            links.append(server._accept())
            links[-1].address = f"10.0.0.{number}:1"
        assert list(server._half_open) == [*links[:2], *links[-2:]]

    play(check())


def test_a_peer_that_hangs_up_in_the_handshake_is_not_reported_as_refused(
    play: Play, caplog: pytest.LogCaptureFixture
) -> None:
    async def check() -> None:
        server = await listening(User())
        server._accept().connection_lost(BrokenPipeError())
        assert server.refused == 1
        assert not caplog.messages
        await server.close()

    with caplog.at_level("INFO"):
        play(check())
