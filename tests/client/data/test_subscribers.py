"""Tests that a result that a client sends unasked travels once, whichever message comes first."""

import asyncio
from types import SimpleNamespace

import pytest
from tests.client.harness import JOB_ID, assign

from tasksprint.client.data.subscribers import Subscriber
from tasksprint.limits import ANNOUNCED_BYTES
from tasksprint.submitter import caller_results
from tasksprint.submitter.caller_results import AnnouncedResults
from tasksprint.submitter.outputs import Destination, fetch_from
from tasksprint.transfer.fetch import Fetcher
from tasksprint.transport import Identity
from tasksprint.wire import messages as wire
from tasksprint.wire.results import Piece, Result, piece_digest


def made(size=4):
    return Result(b"", {"value": Piece(size, b"", True)}, size)


def data_of(announcement):
    return wire.PieceData(announcement.request, b"", piece_digest(b"data"), True, 4, b"data")


def caller():
    fetcher, results, sent = Fetcher(Identity(b"secret", "cluster", "command")), AnnouncedResults(), []
    fetcher.on_announced = lambda address, message: results.expect(JOB_ID, address, message)
    fetcher.adopt("client", SimpleNamespace(send=sent.append, close=lambda: None))
    return fetcher, results, sent


@pytest.mark.parametrize(("keys", "size"), [(("raised",), 4), (("value",), ANNOUNCED_BYTES + 1)])
def test_a_result_that_is_unwanted_or_large_is_not_announced(keys, size):
    assert Subscriber(JOB_ID, "value").announce(assign(1, keys=keys), made(size)) is None


def test_a_request_that_crosses_an_announcement_is_answered_by_it():
    async def story():
        (fetcher, results, sent), subscriber = caller(), Subscriber(JOB_ID, "value")
        announcement = subscriber.announce(assign(1, keys=("value",)), made())
        to = Destination(None, 100, follows=True)
        fetch = asyncio.create_task(fetch_from(fetcher, "client", JOB_ID, 1, 1, "value", to))
        await asyncio.sleep(0)
        assert not subscriber.has_crossed(wire.Fetch(9, JOB_ID, 1, 1, "value", announcements=1))
        assert subscriber.has_crossed(wire.decode_to_supplier(sent.pop()))
        for message in (announcement, data_of(announcement)):
            fetcher.handle_message("client", message)
        assert (await fetch).value == b"data"
        assert results.take(1, 1, "value") is None
        fetcher.close()

    asyncio.run(story())


def test_the_oldest_unclaimed_results_are_dropped(monkeypatch):
    async def story():
        (fetcher, results, _), subscriber = caller(), Subscriber(JOB_ID, "value")
        for task in (1, 2, 3):
            announcement = subscriber.announce(assign(task, keys=("value",)), made())
            for message in (announcement, data_of(announcement)):
                fetcher.handle_message("client", message)
        assert results.take(1, 1, "value") is None
        assert [(await results.take(task, 1, "value")).value for task in (2, 3)] == [b"data"] * 2
        fetcher.close()

    monkeypatch.setattr(caller_results, "HELD_BYTES", 8)
    asyncio.run(story())
