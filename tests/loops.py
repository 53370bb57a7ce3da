"""The `play` fixture, which runs a test's coroutine once on asyncio's event loop and once on uvloop."""

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from typing import Any

import pytest
import uvloop
from tests.waiting import TIMEOUT_S

Play = Callable[[Coroutine[Any, Any, None]], None]


@pytest.fixture(params=["asyncio", "uvloop"])
def play(request: pytest.FixtureRequest) -> Iterator[Play]:
    """Yield a function that runs a coroutine to completion. An exception in a loop callback also fails the test."""
    factory = uvloop.new_event_loop if request.param == "uvloop" else asyncio.new_event_loop
    failures: list[dict[str, Any]] = []

    def play(coroutine: Coroutine[Any, Any, None]) -> None:
        async def guarded() -> None:
            asyncio.get_running_loop().set_exception_handler(lambda _, context: failures.append(context))
            async with asyncio.timeout(TIMEOUT_S):
                await coroutine

        with asyncio.Runner(loop_factory=factory) as runner:
            runner.run(guarded())

    yield play
    assert not failures, failures
