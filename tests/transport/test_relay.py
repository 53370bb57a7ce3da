"""Tests for connections inside relay links, with a minimal relay in place of a coordinator."""

import asyncio
import contextlib
import socket
from types import SimpleNamespace

import pytest
from tests.transport.user import User, identity
from tests.waiting import wait_until_async

from tasksprint.limits import LINK_BUFFER_BYTES, MIB
from tasksprint.transport import LinkAbsent, LinkError, Server, connect_once, dialer
from tasksprint.transport.dialer import request_relay
from tasksprint.transport.relay import Receiver, Splice, relay_handlers
from tasksprint.wire.messages import encode
from tasksprint.wire.relay_messages import RelayReply, RelayRequest


@contextlib.asynccontextmanager
async def relayed():
    """Yield a relay to a server that listens nowhere, and the identity of a dialer that knows the relay."""
    far, requests = User(), []
    target = Server(identity("client"), {"fetch": far.handlers})

    async def open_relay(asking):
        callback = await connect_once(middle.address, "back", identity("client"), relay_handlers())
        await accepted.wait()
        target.accept_relayed(callback)
        Splice.join(asking, next(link for link in middle.links if link.kind == "back"))
        asking.send(encode(RelayReply()))

    class Opening(Receiver):
        def received(self, link, payloads):
            requests.append(asyncio.create_task(open_relay(link)))

    accepted = asyncio.Event()
    kinds = {"relay": relay_handlers(Opening), "back": relay_handlers(lambda: accepted.set() or Receiver())}
    middle, me = Server(identity("coordinator"), kinds), identity("command")
    await middle.listen()
    me.routes.reached(middle.address, "submit")
    me.timeouts.learn(10_000)  # A busy machine must not make a direct attempt time out.
    try:
        with socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            address = f"127.0.0.1:{closed.getsockname()[1]}"
            yield SimpleNamespace(far=far, middle=middle, me=me, address=address, requests=requests)
    finally:
        await middle.close()
        await target.close()


@pytest.mark.integration
def test_a_slow_reader_pauses_the_writer_and_loses_nothing():
    async def main():
        async with relayed() as site:
            near, sent = User(), []
            link = await connect_once(site.address, "fetch", site.me, near.handlers)

            async def is_writable_or_blocked():
                return not link.paused or any(each.paused for each in site.middle.links)

            site.far.links[0].pause_reading()
            while len(sent) < 4 * LINK_BUFFER_BYTES // MIB:
                sent.append(bytes([len(sent)]) * MIB)
                link.send(sent[-1])
                await asyncio.sleep(0)
                await wait_until_async(is_writable_or_blocked)
                if link.paused:
                    site.far.links[0].resume_reading()
                    await near.until(lambda: not link.paused or bool(near.closed))
            site.far.links[0].resume_reading()
            await site.far.until(lambda: len(site.far.payloads) == len(sent) or bool(site.far.closed))
            assert "pause" in near.events
            assert site.far.payloads == sent

    asyncio.run(main())


@pytest.mark.parametrize("who", ["dialer", "relay"])
def test_only_the_end_of_the_dialer_counts_as_hanging_up(who):
    async def main():
        async with relayed() as site:
            link = await connect_once(site.address, "fetch", site.me, User().handlers)
            if who == "dialer":
                link.close()
            else:
                await site.middle.close()
            await site.far.until(lambda: bool(site.far.closed))
            assert site.far.links[0].hung_up == (who == "dialer")

    asyncio.run(main())


def test_a_request_is_given_up_when_the_client_has_to_connect_to_its_coordinator_again():
    async def main():
        silent, me = User(), identity("client")
        coordinator = Server(identity("coordinator"), {"relay": silent.handlers})
        await coordinator.listen()
        asking = asyncio.create_task(request_relay(coordinator.address, RelayRequest("far:1"), me))
        await silent.until(lambda: bool(silent.payloads))
        me.routes.reached("another:1", "client")
        me.routes.reached(coordinator.address, "submit")
        assert not (await asyncio.wait([asking], timeout=0.05))[0]
        me.routes.reached(coordinator.address, "client")
        with pytest.raises(LinkError, match="the connection to it broke"):
            await asking
        assert not me.routes.requests
        await coordinator.close()

    asyncio.run(main())


def test_a_relay_is_requested_again_while_the_direct_attempt_hangs(monkeypatch):
    async def main():
        async with relayed() as site:
            errors, connect = [LinkError("the client is not connected")], dialer._connect

            async def behind_firewall(link, host, port):
                await (asyncio.Event().wait() if f"{host}:{port}" == site.address else connect(link, host, port))

            async def failing_once(*arguments):
                if errors:
                    raise errors.pop()
                return await request_relay(*arguments)

            monkeypatch.setattr(dialer, "_connect", behind_firewall)
            monkeypatch.setattr(dialer, "request_relay", failing_once)
            link = await connect_once(site.address, "fetch", site.me, User().handlers, timeout_ms=20_000)
            assert link.up and not errors
            link.close()

    asyncio.run(main())


def test_an_address_that_was_reached_directly_is_never_relayed():
    async def main():
        async with relayed() as site:
            direct = Server(identity("client"), {"fetch": User().handlers})
            await direct.listen()
            site.me.routes.head_start_ms = 600_000
            link = await connect_once(direct.address, "fetch", site.me, User().handlers)
            link.close()
            await direct.close()
            site.me.routes.reached(site.address, "fetch")
            with pytest.raises(LinkAbsent):
                await connect_once(site.address, "fetch", site.me, User().handlers)
            assert not site.me.routes.entry_to(direct.address, "fetch")
            assert not site.requests

    asyncio.run(main())
