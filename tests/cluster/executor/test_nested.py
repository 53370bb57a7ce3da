"""An Executor inside a call: the outer call runs once, and waits without its slot."""

import os
import random
import threading
import time
from concurrent.futures import as_completed
from pickle import PicklingError

import psutil
import pytest
from tests.waiting import wait_until

from tasksprint import CallFailed, CallKilled, Executor
from tasksprint.client.core.slots import WAITING_PER_SLOT


@pytest.fixture(scope="module")
def executor():
    with Executor(2, seed=1) as executor:
        yield executor


def meet(folder, name, count=2):
    """Return only when this many calls run at the same time."""
    (folder / str(name)).touch()
    wait_until(lambda: len(os.listdir(folder)) >= count, "the other calls have started")
    return os.getpid()


@pytest.mark.slow
def test_the_outer_call_starts_once_and_its_nested_calls_use_all_slots(executor, tmp_path):
    def outer():
        (tmp_path / "started").touch(exist_ok=False)
        (folder := tmp_path / str(os.urandom(4).hex())).mkdir()
        with Executor() as inner:
            return os.getpid(), set(inner.map(meet, [folder] * 2, range(2)))

    own, others = executor.submit(outer).result()
    assert len(others - {own}) == 2


def draw(number):
    time.sleep(0.05)
    return number, random.random(), os.getpid()


def draws(workers):
    before = random.random()
    with Executor(workers) as inner:
        found = [*inner.map(draw, range(4)), *(it.result() for it in [inner.submit(draw, n) for n in range(4)])]
    return [before, *(each[1] for each in found), random.random()], {each[2] for each in found} != {os.getpid()}


@pytest.mark.slow
def test_random_numbers_do_not_depend_on_where_a_nested_call_runs():
    found = []
    for workers in (1, 2):
        with Executor(2, seed=5) as executor:
            found.append(executor.submit(draws, workers).result())
    assert (found[0][0], found[0][1], found[1][1]) == (found[1][0], False, True)
    assert len(set(found[0][0])) == 10


@pytest.mark.parametrize("workers", [1, 2])
def test_nested_futures_behave_like_ordinary_futures(executor, workers):
    def fails():
        raise KeyError("no")

    def outer():
        made, inner, values = [], Executor(workers), [1]
        futures = [inner.submit(pow, 2, number) for number in range(3)]
        assert inner.submit(pow, 2, 9).cancel()
        failed = inner.submit(fails)
        futures.append(inner.submit(sum, values))
        values.append(50)  # The call has the arguments that it was submitted with.
        inner.submit(made.append, 5)
        futures.append(inner.submit(sum, futures[1:3]))
        for each in (failed, inner.submit(abs, failed)):
            with pytest.raises(KeyError, match="no"):
                each.result()
        return sorted(future.result() for future in as_completed(futures)), made

    assert executor.submit(outer).result() == ([1, 1, 2, 4, 6], [])


def test_large_arguments_and_results_travel(executor):
    def doubled(data):
        return data * 2, os.getpid()

    def outer():
        found = list(Executor().map(doubled, [bytes([it]) * 3_000_000 for it in range(3)]))
        return [(len(data), data[-1], process != os.getpid()) for data, process in found]

    assert executor.submit(outer).result() == [(6_000_000, it, True) for it in range(3)]


@pytest.mark.warns
def test_a_nested_call_that_crashes_or_cannot_return_its_result_fails_alone(executor):
    def work(kind):
        return os._exit(3) if kind == "crash" else threading.Lock() if kind == "lock" else kind

    def outer():
        futures = [Executor().submit(work, kind) for kind in ("crash", "lock", "fine")]
        return [each.exception() for each in futures]

    assert all(map(isinstance, executor.submit(outer).result(), [CallFailed, PicklingError, type(None)]))


def test_killing_the_outer_call_kills_its_nested_calls(executor, tmp_path):
    def forever(number):
        (tmp_path / str(os.getpid())).touch()
        time.sleep(600)

    outer = executor.submit(lambda: list(Executor().map(forever, range(5))))
    wait_until(lambda: len(os.listdir(tmp_path)) == 2, "two nested calls run")
    executor.kill(outer)
    assert isinstance(outer.exception(), CallKilled)
    wait_until(lambda: not any(psutil.pid_exists(int(each)) for each in os.listdir(tmp_path)), "they have ended")
    assert executor.submit(abs, -1).result() == 1


def test_max_workers_limits_the_nested_calls(tmp_path):
    def count_others(number):
        (tmp_path / str(number)).touch()
        time.sleep(0.2)
        count = len(os.listdir(tmp_path))
        (tmp_path / str(number)).unlink()
        return count

    with Executor(4) as executor:
        assert executor.submit(lambda: max(Executor(2).map(count_others, range(8)))).result() <= 2


@pytest.mark.slow
def test_beyond_a_number_of_waiting_processes_nested_calls_run_in_the_outer_one():
    def chain(depth):
        if not depth:
            return {os.getpid()}
        step = lambda it: chain(it) if it else time.sleep(0.06) or set()  # noqa: E731
        step.__qualname__ = f"step {depth}"  # No earlier call has shown this one to be short.
        return {os.getpid()}.union(*Executor().map(step, [depth - 1, 0]))

    with Executor(2) as executor:
        assert 1 < len(executor.submit(chain, 14).result()) <= 2 * WAITING_PER_SLOT + 2


def test_retries_are_honoured(executor, tmp_path):
    def second_time():
        if not (tmp_path / "tried").exists():
            (tmp_path / "tried").touch()
            raise OSError
        return 2

    assert executor.submit(lambda: Executor().options(retries=1).submit(second_time).result()).result() == 2


@pytest.mark.parametrize(
    ("create", "name"),
    [
        (lambda: Executor(initializer=print), "initializer="),
        (lambda: Executor("login"), "address="),
        (lambda: Executor(2, seed=0), "seed="),
        (lambda: Executor(environment={"A": "1"}), "environment="),
        (lambda: Executor(initializer=None, initargs=()).options(timeout_s=1), r"options\(timeout_s="),
    ],
)
def test_other_arguments_are_refused(executor, create, name):
    with pytest.raises(ValueError, match=f"inside a call cannot take {name}"):
        executor.submit(create).result()
