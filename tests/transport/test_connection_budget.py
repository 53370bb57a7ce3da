"""A full coordinator refuses clients with a clear message, and still accepts commands and other coordinators."""

import asyncio
import resource

import pytest
from tests.loops import Play
from tests.transport.user import User, identity

from tasksprint.limits import FILES_MAX, HALF_OPEN_MAX
from tasksprint.transport import Link, LinkFull, Server, connect_once
from tasksprint.transport.connection_budget import ConnectionBudget, connection_limits


async def coordinator(user: User) -> Server:
    """Start a server with room for 6 clients, 1 command and 1 coordinator."""
    kinds = dict.fromkeys(("client", "submit", "peer"), user.handlers)
    server = Server(identity("coordinator 1"), kinds, links_max=8)
    await server.listen()
    return server


async def connect(server: Server, kind: str) -> Link:
    return await connect_once(server.address, kind, identity(kind), User().handlers, timeout_ms=30_000)


@pytest.mark.parametrize(
    ("files", "limits", "clients"),
    [
        (1_024, (512, 128), 416),
        (4_096, (2_048, HALF_OPEN_MAX), 1_760),
        (65_536, (32_768, HALF_OPEN_MAX), 28_640),
        (1_048_576, (524_288, HALF_OPEN_MAX), 458_720),
        (-1, (FILES_MAX // 2, HALF_OPEN_MAX), 28_640),
    ],
)
def test_the_limits_follow_the_limit_on_open_files(
    monkeypatch: pytest.MonkeyPatch, files: int, limits: tuple[int, int], clients: int
) -> None:
    monkeypatch.setattr(resource, "getrlimit", lambda _: (files, files))
    assert connection_limits() == limits
    assert ConnectionBudget(limits[0]).clients_max == clients


@pytest.mark.warns
def test_clients_leave_room_for_commands_and_both_leave_room_for_coordinators(play: Play) -> None:
    async def check() -> None:
        server = await coordinator(User())
        links = [await connect(server, "client") for _ in range(6)]
        with pytest.raises(LinkFull, match=r"limit of 6 clients is reached: .* limit on open files \(`ulimit -n`"):
            await connect(server, "client")
        links.append(await connect(server, "submit"))
        with pytest.raises(LinkFull, match="limit of 7 clients and commands is reached"):
            await connect(server, "submit")
        links.append(await connect(server, "peer"))
        with pytest.raises(LinkFull, match="limit of 8 connections is reached"):
            await connect(server, "peer")
        assert all(link.up for link in links)
        await server.close()

    play(check())


def test_a_client_that_leaves_makes_room_although_the_reserves_are_in_use(play: Play) -> None:
    async def check() -> None:
        there = User()
        server = await coordinator(there)
        links = [await connect(server, kind) for kind in ("submit", "peer", *["client"] * 6)]
        links[-1].close()
        await there.until(lambda: bool(there.closed))
        assert (await connect(server, "client")).up
        await server.close()

    play(check())


def test_simultaneous_handshakes_do_not_exceed_the_limit_and_cause_one_warning(
    play: Play, caplog: pytest.LogCaptureFixture
) -> None:
    async def check() -> None:
        server = await coordinator(User())
        outcomes = await asyncio.gather(*(connect(server, "client") for _ in range(10)), return_exceptions=True)
        assert sorted(type(outcome).__name__ for outcome in outcomes) == ["Link"] * 6 + ["LinkFull"] * 4
        await server.close()

    play(check())
    (warning,) = (record.getMessage() for record in caplog.records if record.levelname == "WARNING")
    assert warning.startswith("refuses new connections, because the coordinator's limit of 6 clients is reached")


def test_a_clients_own_server_has_no_reserves() -> None:
    budget = ConnectionBudget(8)
    for _ in range(8):
        assert not budget.why_full("fetch")
        budget.opened("fetch")
    assert "limit of 8 connections" in budget.why_full("fetch")
