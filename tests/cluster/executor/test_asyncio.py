"""asyncio gets from our futures what `result` gives, although Python 3.15 reads them through a private method."""

import asyncio
import gc

import pytest
from tests.waiting import TIMEOUT_S

from tasksprint import CallFailed, Executor
from tasksprint.basics import refusals
from tasksprint.executor.futures import for_asyncio


def awaited(future, wrap=asyncio.wrap_future):
    async def wait():
        return await asyncio.wait_for(asyncio.gather(wrap(future), return_exceptions=True), TIMEOUT_S)

    return asyncio.run(wait())[0]


def refuse():
    raise refusals.refusal("the machine lacks a file")


class Failing:
    def fail(self):
        raise KeyError("missing")


def test_run_in_executor_fetches_a_kept_result():
    async def run(ex):
        return await asyncio.get_running_loop().run_in_executor(ex.options(fetch=False), bytes, 1_000_000)

    with Executor(1) as ex:
        assert asyncio.run(run(ex)) == bytes(1_000_000)


@pytest.mark.parametrize("wrap", [asyncio.wrap_future, for_asyncio])
def test_a_kept_result_that_is_gone_raises(wrap):
    with Executor(1) as ex:
        kept = ex.options(fetch=False).submit(bytes, 1_000_000)
    error = awaited(kept, wrap)
    assert isinstance(error, CallFailed) and "call result() before that" in str(error)


def test_a_delivered_exception_counts_as_read(caplog):
    with Executor(1) as ex:
        assert "lacks a file" in str(awaited(ex.submit(refuse)))
        assert isinstance(awaited(ex.actor(Failing).fail()), KeyError)
    gc.collect()
    assert not caplog.records
