"""Nested calls give the same results whether they run in the outer call's process or on the cluster."""

from __future__ import annotations

import pickle
import random
from collections.abc import Callable, Iterator
from concurrent.futures import Future, as_completed
from contextlib import contextmanager
from typing import Any

import cloudpickle
import pytest

from tasksprint.executor.executor import NestedExecutor
from tasksprint.worker import inner
from tasksprint.worker.pickling import blobs, given


class FakeWork:
    """A stand-in for a node's `Work` that provides only the random seed."""

    def __init__(self, seed: int) -> None:
        self.seed = seed
        random.seed(seed)

    @contextmanager
    def seeded(self, seed: int) -> Iterator[None]:
        before, state = self.seed, random.getstate()
        self.seed = seed
        random.seed(seed)
        yield
        self.seed = before
        random.setstate(state)


def blob(value: Any) -> str:
    return blobs.text(blobs.VALUE, cloudpickle.dumps(value))


def called(function: Callable[[], Any], spreads: int) -> tuple[Any, int]:
    """Run an outer call to completion. Return its result and how many times it was started."""
    rounds: list[inner.Round] = []
    inputs: dict[int, str] = {}
    while True:
        given.take(inputs)
        given.begin(FakeWork(7), spreads, rounds)
        try:
            value = function()
            inner.current_calls().complete()
            return value, len(rounds) + 1
        except inner.MoveToCluster:
            pickled, buffers, count = given.handover
            handover = len(inputs)
            inputs[handover] = blob(pickle.loads(pickled, buffers=buffers))
            results = []
            for group in range(count):
                given.take(inputs)
                given.begin(FakeWork(1_000 + group), 0, ())
                results.append((len(inputs) + group, blob(inner.run_group(handover, group))))
            inputs |= dict(results)
            rounds.append((handover, [number for number, _ in results]))


def draw(number: int) -> tuple[int, float]:
    return number, random.random()


def test_random_numbers_do_not_depend_on_where_a_nested_call_runs() -> None:
    def outer() -> list[Any]:
        before = random.random()
        with NestedExecutor() as executor:
            first = list(executor.map(draw, range(4)))
            second = [future.result() for future in [executor.submit(draw, number) for number, _ in first]]
        return [before, *first, *second, random.random()]

    here, begun = called(outer, 0)
    assert begun == 1
    inner._means_s.clear()
    elsewhere, begun = called(outer, 4)
    assert begun > 1
    assert here == elsewhere
    assert len({number for _, number in here[1:-1]}) == 8


@pytest.mark.parametrize("spreads", [0, 4])
def test_nested_futures_behave_like_ordinary_futures(spreads: int) -> None:
    def fails() -> None:
        raise KeyError("no")

    def outer() -> Any:
        made: list[int] = []
        executor = NestedExecutor()
        futures: list[Future[Any]] = [executor.submit(pow, 2, number) for number in range(3)]
        forgotten = executor.submit(pow, 2, 9)
        assert forgotten.cancel()
        with pytest.raises(KeyError, match="no"):
            executor.submit(fails).result()
        futures.append(executor.submit(sum, futures[1:]))  # Futures can be arguments.
        executor.submit(made.append, 5)  # The call gets a copy, so `made` stays empty.
        return sorted(future.result() for future in as_completed(futures)), made

    inner._means_s.clear()
    assert called(outer, spreads)[0] == ([1, 2, 4, 6], [])
