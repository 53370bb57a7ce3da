"""Streams deliver each item once, as soon as it is made, and keep their generator close to the reader."""

import asyncio
import gc
import os
import time
from itertools import islice

import pytest
from tests.cluster.actors.classes import Counter, count, failing, notes
from tests.waiting import wait_until

from tasksprint import ActorFailed, CallFailed, Executor
from tasksprint.executor.actors import watcher


@pytest.mark.slow
def test_a_stream_yields_its_items_and_then_the_exception(ex):
    assert list(ex.stream(count, ex.submit(abs, -3_000))) == list(range(3_000))
    stream = ex.stream(failing)
    assert list(islice(stream, 2)) == ["a", "b"]
    with pytest.raises(KeyError, match="c"):
        next(stream)
    assert list(stream) == []
    with pytest.raises(TypeError, match="'int' object is not iterable"):
        next(ex.stream(int))


@pytest.mark.slow
@pytest.mark.warns
def test_a_generator_that_keeps_crashing_fails_its_stream(ex):
    with pytest.raises(CallFailed, match="the last of 4 tries"):
        next(ex.stream(os._exit, 1))


def made_at_rest(journal, at_least):
    """Return how many items the generator has made, once it has made `at_least` and then none for a while."""
    wait_until(lambda: len(notes(journal)) >= at_least, "the generator did not run ahead")
    made = 0
    while made < (made := len(notes(journal))):
        time.sleep(0.3)
    return made


@pytest.mark.slow
@pytest.mark.parametrize(
    ("read", "size", "least", "most"),
    [(0, 0, 4, 4), pytest.param(12_000, 0, 0, 10_000, marks=pytest.mark.slow), (24, 4 << 20, 0, 10)],
    ids=str,
)
def test_the_generator_pauses_ahead_of_its_reader(ex, journal, read, size, least, most):
    with ex.stream(count, 10**9, journal, size) as stream:
        assert sum(1 for _ in islice(stream, read)) == read
        assert made_at_rest(journal, read + least) <= read + most
    wait_until(lambda: notes(journal)[-1] == "closed", "the generator was not closed")
    assert list(stream) == []


def test_a_dropped_stream_closes_its_generator_and_frees_its_slot(ex, cluster, journal):
    assert next(ex.stream(count, 10**9, journal)) == 0
    gc.collect()
    wait_until(lambda: notes(journal)[-1] == "closed", "the generator was not closed")
    wait_until(lambda: not cluster.status()["actors"], "the stream is still listed")


def test_streams_and_actors_have_separate_slots(ex):
    here = ex.options(labels=["client-1"])
    counter, first = here.actor(Counter), here.stream(count, 100)
    assert counter.add(next(first) + 1).result() == 1
    second = here.stream(count, 100)
    assert next(here.options(cores=0).stream(count, 1)) == 0
    assert len(list(first)) == 99 and len(list(second)) == 100


def test_a_stream_that_is_read_after_the_shutdown_raises(cluster):
    with cluster.executor() as ex:
        stream = ex.stream(count, 10**9)
    with pytest.raises(RuntimeError, match="shut down before the end of the stream count"):
        list(stream)


def test_an_asynchronous_generator_is_a_stream_too(ex):
    async def count(end):
        for number in range(end):
            await asyncio.sleep(0)
            yield number

    assert list(ex.stream(count, 50)) == list(range(50))


def test_a_stream_that_waits_for_a_slot_forever_fails_on_a_local_cluster(monkeypatch):
    monkeypatch.setattr(watcher, "DEADLOCK_S", 1.0)
    with Executor(1) as executor:
        first, second = (executor.stream(range, 100_000) for _ in range(2))
        assert next(first) == 0
        with pytest.raises(ActorFailed, match=r"cannot get a slot.*close another stream"):
            next(second)
        executor.kill(first)
        assert list(first) == []
