"""Thousands of small files that come at once are taken some at a time."""

import asyncio
from typing import Any

import msgspec
import pytest

from tasksprint.transfer import pace
from tasksprint.transfer.pace import Pace


class FakeLink:
    def __init__(self) -> None:
        self.said: list[str] = []

    def pause_reading(self) -> None:
        self.said.append("pause")

    def resume_reading(self) -> None:
        self.said.append("resume")

    def abort(self, reason: str) -> None:
        self.said.append(reason)


@pytest.mark.parametrize("rests", [False, True])
def test_messages_are_taken_in_order_some_in_each_turn(monkeypatch: pytest.MonkeyPatch, rests: bool) -> None:
    monkeypatch.setattr(pace, "PIECES_AT_ONCE", 3)
    link: Any = FakeLink()

    def hear(payload: bytes) -> int:
        link.said.append(payload.decode())
        return 2 if payload == b"b" else 1

    async def run() -> None:
        taken = Pace(lambda link: rests)
        taken.messages(hear, link, [b"a", b"b", b"c"])
        taken.messages(hear, link, [b"d", b"e", b"f"])
        for _ in range(3):
            link.said.append("-")
            await asyncio.sleep(0)

    asyncio.run(run())
    end = [] if rests else ["resume"]
    assert link.said == ["a", "b", "pause", "-", "c", "d", "e", "-", "f", *end, "-"]


def test_links_share_a_turn_and_nonsense_in_a_later_one_ends_its_link_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pace, "PIECES_AT_ONCE", 2)
    links: list[Any] = [FakeLink() for _ in range(3)]
    heard: list[int] = []

    def hear(payload: bytes) -> int:
        heard.append(msgspec.json.decode(payload))
        return 1

    async def run() -> None:
        taken = Pace(lambda link: False)
        for link, payloads in zip(links, ([b"1", b"2"], [b"?", b"3"], [b"4"]), strict=True):
            taken.messages(hear, link, payloads)
        assert heard == [1, 2]
        await asyncio.sleep(0)

    asyncio.run(run())
    assert heard == [1, 2, 4]
    assert links[1].said[1].startswith("a message that cannot be understood")
    assert links[2].said == ["pause", "resume"]
