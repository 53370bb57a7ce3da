"""Tests of how a client handles unauthorized or misbehaving peers."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest
from tests.loops import Play

from tasksprint.client.core.effects import ServeTogether
from tasksprint.client.data.fetch_server import FetchServer
from tasksprint.client.logs.recent_activity import Answer
from tasksprint.transport import Handlers, Identity, Server, connect_once
from tasksprint.wire import messages as wire
from tasksprint.wire.credentials import COORDINATOR, SUBMITTER, VIEWER, Credential

ME = Identity(b"s" * 32, "test", "client")
PIECE = wire.PieceData(1, b"r" * 16, b"d" * 16, False, 4_000, bytes(4_000))
ASKED = 20_000  # The responses to this many requests take 80 MB.


def server_with(core: Any = None, *, logs: Any = None, uploads: Any = None, outputs: Any = None) -> FetchServer:
    """Return a server that has only these parts."""
    runtime: Any = SimpleNamespace(identity=ME, core=core, now_ms=int, soon=lambda: None)
    stores: Any = SimpleNamespace(logs=logs)
    missing: Any = None
    return FetchServer(runtime, stores, missing, missing, uploads, missing, outputs)


def test_a_viewer_sees_when_tasks_ran_and_nothing_else() -> None:
    sent: list[bytes] = []
    aborted: list[str] = []
    vera = Credential("test", VIEWER, "vera", "t1", b"", 0)
    link: Any = SimpleNamespace(bearer=vera, address="10.0.0.1:1", up=True, paused=False)
    link.send, link.abort = sent.append, aborted.append
    asked: list[str] = []
    recent = Answer(0.0, {}, [])
    logs = SimpleNamespace(read=lambda job, what, offset: asked.append(what) or b"", recent=lambda *_: recent)
    fetch_server = server_with(SimpleNamespace(jobs={}), logs=logs, outputs=SimpleNamespace(damaged_outputs={}))
    fetch_server.handlers.on_up(link)
    job = "a" * 32
    fetch_server.handlers.on_messages(
        link, [wire.encode(wire.GetLog(1, job, 0, what)) for what in ("recent", "times", "")]
    )
    assert asked == ["times"]
    assert "vera is a viewer here" in wire.decode_from_supplier(sent[-1]).reason  # type: ignore[union-attr]
    assert not aborted
    fetch_server.handlers.on_messages(link, [wire.encode(wire.Fetch(1, job, 1, 1, "k"))])
    assert aborted == ["a viewer sent Fetch, which only submitters may send"]


@pytest.mark.parametrize(("role", "path"), [(COORDINATOR, "/data/file"), (SUBMITTER, "")])
def test_only_a_holder_of_the_secret_can_upload_a_file_by_its_path(role: str, path: str) -> None:
    offers: list[wire.Offer] = []
    link: Any = SimpleNamespace(bearer=Credential("test", role, "bob", "t1", b"", 0), address="", near=True)
    uploads = SimpleNamespace(offered=lambda link, offer, user: offers.append(offer))
    fetch_server = server_with(uploads=uploads)
    fetch_server.handlers.on_up(link)
    fetch_server.handlers.on_messages(link, [wire.encode(wire.Offer("a" * 32, 1, 1, "/data/file", 1, b"d" * 16))])
    assert [offer.path for offer in offers] == [path]


@pytest.mark.integration
def test_requests_are_not_read_from_a_peer_that_does_not_read_responses(play: Play) -> None:
    answered = 0

    async def scenario() -> None:
        def requested(link: int, *_: Any) -> None:
            nonlocal answered
            answered += 1
            fetch_server.serve_together(ServeTogether(link, [PIECE], False))

        core = SimpleNamespace(fetches_requested=requested, fetch_stopped=lambda *_: None)
        uploads = SimpleNamespace(closed=lambda *_: None)
        fetch_server = server_with(core, uploads=uploads)
        server = Server(ME, {"fetch": fetch_server.handlers})
        await server.listen()
        came = 0
        all_came = asyncio.Event()

        def count(_: object, payloads: list[bytes]) -> None:
            nonlocal came
            came += len(payloads)
            if came == ASKED:
                all_came.set()

        link = await connect_once(server.address, "fetch", ME, Handlers(on_messages=count))
        link.pause_reading()
        for number in range(ASKED):
            link.send(wire.encode(wire.Fetch(number, "job", 1, 1, "k")))
        while not server.links[0].paused:  # noqa: ASYNC110
            await asyncio.sleep(0)
        seen = answered
        for _ in range(100):
            await asyncio.sleep(0)
        assert answered == seen < ASKED, "the remaining requests stay unread"
        link.resume_reading()
        await all_came.wait()
        link.close()
        await server.close()

    play(scenario())


def test_a_submitter_does_not_get_the_output_of_the_job_of_another_user():
    message = wire.GetLog(1, "a" * 32, 0)
    sent, vera = [], Credential("test", SUBMITTER, "vera", "t1", b"", 0)
    link = SimpleNamespace(bearer=vera, address="10.0.0.1:1", up=True, paused=False, send=sent.append)
    core = SimpleNamespace(numbers={}, kept=SimpleNamespace(owners={message.job_id: "otto"}))
    fetch_server = server_with(core)
    fetch_server.handlers.on_up(link)
    fetch_server.handlers.on_messages(link, [wire.encode(message)])
    assert "belongs to otto" in wire.decode_from_supplier(sent[-1]).reason
