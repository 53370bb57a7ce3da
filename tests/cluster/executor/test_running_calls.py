"""Tests of `tasksprint.report`, `checkpoint` and `restored` on real clusters.

The functions are local, so they are pickled by value and the nodes need not import this module.
"""

import asyncio
import os
import random
import signal
import threading
import time
from pickle import PicklingError

import numpy
import pytest
from tests.cluster.harness import running_cluster, shared_cluster
from tests.waiting import TIMEOUT_S, wait_until

import tasksprint
from tasksprint import CallKilled, Executor
from tasksprint.wire.call_reports import REPORTS_KEPT


@pytest.fixture(scope="module")
def executor():
    with Executor(2) as executor:
        yield executor


def waiter(path):
    """Return a function that blocks until `path` exists."""

    def wait():
        while not path.exists():
            time.sleep(0.01)

    return wait


def once(folder):
    """Return a function that returns True the first time that any process calls it with a given name."""

    def is_first(name="first"):
        try:
            (folder / str(name)).touch(exist_ok=False)
        except FileExistsError:
            return False
        return True

    return is_first


@pytest.mark.slow
def test_reports_are_readable_while_the_call_runs_and_after_it_is_killed(executor):
    def train():
        for epoch in range(3):
            tasksprint.report(epoch=epoch, loss=numpy.float32(epoch / 2))
        time.sleep(TIMEOUT_S)

    future = executor.submit(train)
    wait_until(lambda: future.reported.get("epoch") == 2, "the last report did not arrive")
    with pytest.raises(TimeoutError, match="1 of the calls are still unfinished"):
        list(executor.as_reported([future], timeout=0.05))
    executor.kill(future)
    assert isinstance(future.exception(), CallKilled)
    assert future.reports == [{"epoch": epoch, "loss": epoch / 2} for epoch in range(3)]


@pytest.mark.warns
def test_the_last_reports_survive_the_shutdown_even_if_nobody_has_asked():
    def work(end):
        tasksprint.report(step=1)
        tasksprint.report(step=2)
        end()

    with Executor(1) as executor:
        silent = executor.submit(int)
        futures = [executor.submit(work, end) for end in (int, lambda: 1 / 0)]
        futures[-1].exception()
        assert futures[0].reported == {"step": 2}
        futures.append(executor.submit(work, lambda: os._exit(1)))
    assert (silent.reported, silent.reports) == ({}, [])
    assert [future.reports for future in futures] == 3 * [[{"step": 1}, {"step": 2}]]
    assert len(list(executor.as_reported([silent, *futures], timeout=TIMEOUT_S))) == 6


@pytest.mark.slow
def test_the_first_calls_of_an_executor_lose_no_report_and_no_output(capsys):
    def train(count):
        print("started")
        for step in range(count):
            tasksprint.report(step=step)

    with Executor(1) as executor:
        trials = [executor.options(prints=count == 2).submit(train, count) for count in (20, 2, 3 * REPORTS_KEPT)]
        reported = list(executor.as_reported(trials, TIMEOUT_S))
    for trial, count in zip(trials, (20, 2, 3 * REPORTS_KEPT), strict=True):
        assert [values["step"] for future, values in reported if future is trial] == list(range(count))
    assert f"{trials[1]}: started" in capsys.readouterr().out


def test_a_cached_call_has_its_reports_and_is_still_cached(executor):
    def work():
        tasksprint.report(step=1)
        return time.monotonic_ns()

    first = executor.options(cache="v").submit(work)
    assert first.result() == executor.options(cache="v").submit(work).result()
    assert first.reports == [{"step": 1}]


@pytest.mark.warns
def test_threads_may_report_and_forked_children_are_outside_the_call(executor):
    def work():
        threads = [threading.Thread(target=tasksprint.report, kwargs={"thread": n}) for n in range(3)]
        for thread in threads:
            thread.start()
            thread.join()
        if not (child := os.fork()):
            tasksprint.report(thread="child")
            os._exit(0)
        os.waitpid(child, 0)

    assert [values["thread"] for _, values in executor.as_reported([executor.submit(work)])] == [0, 1, 2]


@pytest.mark.slow
@pytest.mark.parametrize("size", [10, 3_000, 10_000_000], ids=["in the log", "text", "file"])
@pytest.mark.parametrize("fault", ["killed worker", "exception"])
@pytest.mark.warns
def test_a_retry_resumes_from_the_last_checkpoint_and_repeats_no_report(executor, tmp_path, size, fault):
    is_first = once(tmp_path)

    def train():
        first, weights = tasksprint.restored((0, numpy.zeros(size)))
        for epoch in range(first, 5):
            weights += 1
            tasksprint.report(epoch=epoch)
            tasksprint.checkpoint((epoch + 1, weights))
            if epoch == 2 and is_first():
                os.kill(os.getpid(), signal.SIGKILL) if fault == "killed worker" else int("x")
        return first, set(weights[:: size // 10])

    future = executor.options(retries=1).submit(train)
    assert [values["epoch"] for _, values in executor.as_reported([future], TIMEOUT_S)] == [0, 1, 2, 3, 4]
    assert future.result() == (3, {5})
    assert future.reports == [{"epoch": epoch} for epoch in range(5)]


@pytest.mark.slow
def test_a_retry_without_a_checkpoint_starts_its_reports_again(executor, tmp_path):
    is_first = once(tmp_path)

    def work():
        fails = is_first()
        for step in range(3 if fails else 1):
            tasksprint.report(step=step, fails=fails)
        assert not fails

    future = executor.options(retries=1).submit(work)
    future.result()
    assert future.reports == [{"step": 0, "fails": False}]


def test_an_unpicklable_checkpoint_raises_in_the_call(executor):
    with pytest.raises(PicklingError, match="the checkpoint, of type dict, cannot be pickled"):
        executor.submit(lambda: tasksprint.checkpoint({"lock": threading.Lock()})).result()


def crashing_once(folder, crashing):
    """Return a function that saves its argument, crashes once for those in `crashing`, and returns what it restored."""
    is_first = once(folder)

    def work(number):
        found = tasksprint.restored()
        tasksprint.checkpoint(number)
        if number in crashing and is_first(number):
            os._exit(1)
        return found

    return work


@pytest.mark.slow
@pytest.mark.warns
@pytest.mark.parametrize(("fault", "size"), [("crash", 1), ("exception", 1), ("crash", 100_000)])
def test_the_rare_item_of_a_map_that_uses_checkpoints_gets_its_own(executor, tmp_path, fault, size):
    is_first = once(tmp_path)

    def work(number):
        if number not in (1499, 1500, 2500):
            return None
        with open(tmp_path / "starts", "a") as file:
            print(number, file=file)
        found, _ = tasksprint.restored((None, b""))
        tasksprint.checkpoint((number, bytes(size)))
        if number != 1500 and is_first(number):
            os._exit(1) if fault == "crash" else 1 / 0
        return found

    results = list(executor.options(retries=1).map(work, range(3000)))
    assert {number: found for number, found in enumerate(results) if found is not None} == {1499: 1499, 2500: 2500}
    assert sorted((tmp_path / "starts").read_text().split()) == ["1499", "1499", "1500", "2500", "2500"]


def stages(kind, step):
    """Return a function that counts to three twice, with checkpoints. `step` gets the stage and the count."""

    def stage(name):
        seen = tasksprint.restored([])
        while len(seen) < 3:
            seen.append(name)
            tasksprint.checkpoint(seen)
            step(name, len(seen))
        return seen

    def functions():
        return stage("a") + stage("b")

    def loop():
        found = []
        for name in "ab":
            seen = tasksprint.restored([])
            while len(seen) < 3:
                tasksprint.checkpoint(seen := [*seen, name])
                step(name, len(seen))
            found += seen
        return found

    def two_loops():
        first = tasksprint.restored([])
        while len(first) < 3:
            tasksprint.checkpoint(first := [*first, "a"])
            step("a", len(first))
        second = tasksprint.restored([])
        while len(second) < 3:
            tasksprint.checkpoint(second := [*second, "b"])
            step("b", len(second))
        return first + second

    def inside():
        found = tasksprint.restored([])
        for name in "ab"[len(found) // 3 :]:
            tasksprint.checkpoint(found := found + stage(name))
        return found

    return {each.__name__: each for each in (functions, loop, two_loops, inside)}[kind]


@pytest.mark.slow
@pytest.mark.warns
@pytest.mark.parametrize("kind", ["functions", "loop", "two_loops", "inside"])
@pytest.mark.parametrize("place", [("a", 3), ("b", 2)])
def test_each_part_of_a_call_gets_only_its_own_checkpoint(executor, tmp_path, kind, place):
    is_first = once(tmp_path)

    def step(*now):
        with open(tmp_path / "steps", "a") as file:
            file.write(now[0])
        assert now != place or not is_first()

    assert executor.options(retries=1).submit(stages(kind, step)).result() == list("aaabbb")
    repeated = {"a": "aaaaaabbb", "b": "aaabbbbb"} if kind == "inside" else {"a": "aaabbb", "b": "aaabbaaab"}
    assert (tmp_path / "steps").read_text() == repeated[place[0]]


@pytest.mark.slow
@pytest.mark.warns
def test_a_resumed_call_continues_with_its_own_random_numbers(tmp_path):
    def draws(is_first):
        found = tasksprint.restored([])
        while len(found) < 12:
            found += random.random(), numpy.random.random(), numpy.random.default_rng().random()
            tasksprint.checkpoint(found)
            assert len(found) != 6 or not is_first()
        return found

    results = []
    for is_first in (bool, once(tmp_path)):
        with Executor(1, seed=1) as executor:
            results.append(executor.options(retries=1).submit(draws, is_first).result())
    assert results[0] == results[1]
    assert len(set(results[0])) == 12


def test_items_that_all_use_checkpoints_start_only_once(executor, tmp_path):
    def work(number):
        (tmp_path / str(number)).touch(exist_ok=False)
        return tasksprint.restored(number)

    assert list(executor.map(work, range(100))) == list(range(100))


@pytest.mark.warns
def test_an_item_of_a_chunk_gets_only_its_own_checkpoint(executor, tmp_path):
    work = crashing_once(tmp_path, {2})
    assert list(executor.options(retries=1).map(work, range(4), chunksize=4)) == [None, None, 2, None]


@pytest.mark.warns
def test_a_task_of_a_joblib_batch_gets_only_its_own_checkpoint(executor, tmp_path):
    joblib = pytest.importorskip("joblib")
    from tasksprint.worker.integrations import joblib_batch

    work = crashing_once(tmp_path, {2})
    batch = joblib.parallel.BatchedCalls([(work, (n,), {}) for n in range(4)], (joblib.parallel.SequentialBackend(), 1))
    assert executor.options(retries=1).submit(joblib_batch.run, batch).result() == [None, None, 2, None]


def test_nested_calls_and_dask_tasks_refuse_checkpoints(executor, tmp_path):
    is_first = once(tmp_path)

    def outer():
        tasksprint.checkpoint("outer")
        assert not is_first()
        assert Executor().submit(tasksprint.restored).result() is None
        Executor().submit(tasksprint.report, lost=True).result()
        tasksprint.report(restored=tasksprint.restored())
        Executor().submit(tasksprint.checkpoint, 1).result()

    future = executor.options(retries=1).submit(outer)
    with pytest.raises(RuntimeError, match="cannot be used here: a nested call"):
        future.result()
    assert future.reports == [{"restored": "outer"}]
    dask = pytest.importorskip("dask")
    with pytest.raises(RuntimeError, match="cannot be used here: Dask merges tasks"):
        dask.delayed(tasksprint.checkpoint)(1).compute(scheduler=executor)


@pytest.mark.slow
def test_a_resumed_call_gives_its_nested_calls_the_same_seeds(tmp_path):
    def draws(is_first):
        found = tasksprint.restored([])
        while len(found) < 6:
            found += Executor().map(lambda _: numpy.random.random(), range(2))
            tasksprint.checkpoint(found)
            assert len(found) != 4 or not is_first()
        return found

    results = []
    for is_first in (bool, once(tmp_path)):
        with Executor(2, seed=1) as executor:
            results.append(executor.options(retries=1).submit(draws, is_first).result())
    assert results[0] == results[1]
    assert len(set(results[0])) == 6


@pytest.mark.faults
def test_reports_bypass_the_log_and_survive_a_change_of_leader(tmp_path):
    def work(wait):
        for step in range(20_000):
            tasksprint.report(step=step)
        wait()
        tasksprint.report(step="last")

    async def scenario(harness):
        cluster = harness.cluster
        options = {"cluster": cluster.identity.cluster, "secret_file": cluster.folder / "secret"}
        executor = await asyncio.to_thread(Executor, ",".join(cluster.coordinators), **options)
        try:
            future = await asyncio.to_thread(executor.submit, work, waiter(tmp_path / "continue"))
            await asyncio.to_thread(wait_until, lambda: future.reported.get("step") == 19_999, "no reports")
            journals = [path.read_bytes() for path in cluster.folder.glob("coordinator-*/journal-*")]
            assert journals
            assert not any(b'"step":' in journal for journal in journals)
            await harness.kill(f"coordinator-{(await harness.leader())['id']}")
            (tmp_path / "continue").touch()
            await asyncio.wrap_future(future)
            steps = [values["step"] for values in await asyncio.to_thread(lambda: future.reports)]
            assert steps == [*range(20_001 - REPORTS_KEPT, 20_000), "last"]
        finally:
            (tmp_path / "continue").touch()
            await asyncio.to_thread(executor.shutdown)

    with shared_cluster(lambda folder: running_cluster(folder, replicas=3, slots=1, supervise=False), tmp_path) as run:
        run(scenario)
