"""A server queues the handshakes of a crowd, and drops the newest connections if even the queue is full."""

import asyncio

import pytest
from tests.loops import Play
from tests.transport.user import User, identity

from tasksprint.transport import Link, LinkDropped, Server, connect_once
from tasksprint.transport import server as server_module


@pytest.mark.parametrize("local", ["tcp", "unix"])
@pytest.mark.warns
def test_queued_handshakes_succeed_and_the_surplus_is_dropped(
    play: Play, monkeypatch: pytest.MonkeyPatch, local: str
) -> None:
    monkeypatch.setenv("TASKSPRINT_LOCAL", local)
    monkeypatch.setattr(server_module, "HANDSHAKES_AT_ONCE", 0)
    monkeypatch.setattr(server_module, "HANDSHAKES_PER_STEP", 0)  # No handshake starts until all have connected.

    async def check() -> None:
        server = Server(identity("coordinator 1"), {"client": User().handlers}, half_open_max=4)
        await server.listen()
        dials = [
            asyncio.ensure_future(
                connect_once(server.address, "client", identity("c"), User().handlers, timeout_ms=30_000)
            )
            for _ in range(6)
        ]
        while sum(dial.done() for dial in dials) < 2:
            await asyncio.wait([dial for dial in dials if not dial.done()], return_when=asyncio.FIRST_COMPLETED)
        assert not server.links
        monkeypatch.setattr(server_module, "HANDSHAKES_PER_STEP", 1)
        outcomes = [type(outcome) for outcome in await asyncio.gather(*dials, return_exceptions=True)]
        assert (outcomes.count(Link), outcomes.count(LinkDropped)) == (4, 2)
        await server.close()

    play(check())
