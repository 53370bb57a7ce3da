"""`map` sends items in ranges, and each item must still behave like a call of its own.

Whether an item lands in a range depends on timing. So these tests fix the size of the batches, except where they test
how it is chosen.
"""

import asyncio
import collections
import concurrent.futures
import functools
import itertools
import os
import random
import subprocess
import sys
import time
from concurrent.futures.process import BrokenProcessPool

import numpy
import pytest
from tests.cluster.isolated import isolated_cluster
from tests.compat.releases import PREVIOUS, Installation, checkout
from tests.ranges import forced_ranges
from tests.waiting import TIMEOUT_S, wait_until

from tasksprint import Executor
from tasksprint.executor.map import map_iterator
from tasksprint.executor.outcomes import CallFailed

COUNT = 60


@pytest.fixture(scope="module")
def local():
    with Executor(2) as executor:
        yield executor


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with isolated_cluster(tmp_path_factory.mktemp("ranges")) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def remote(cluster):
    with cluster.executor() as executor:
        yield executor


@pytest.fixture(params=["local", "remote"])
def executor(request):
    return request.getfixturevalue(request.param)


@pytest.fixture
def folder(request, tmp_path):
    """Return an empty directory that the calls can see."""
    if request.node.callspec.params.get("executor") != "remote":
        return tmp_path
    (path := request.getfixturevalue("cluster").shared / tmp_path.name).mkdir()
    return path


@pytest.fixture
def ranges():
    """Make batches of up to 20 items, and return the list of their sizes. The test must send at least one."""
    with forced_ranges(20) as sizes:
        yield sizes
    assert sizes


def held_back(executor):
    """Return a context in which the session sends nothing, so that the first items wait for the others."""
    executor._session.directory.for_call()  # This waits for the session's thread, which may need the lock.
    return executor._session.thread.lock


def outcomes(executor, function, *iterables):
    """Return the value or the exception of every item, whereas `map` stops at the first exception."""
    submitter = executor._submission.submitter(function, None, None)
    with held_back(executor):
        items = [submitter.submit(each) for each in zip(*iterables, strict=True)]
    return list(map(outcome, items))


def outcome(item):
    try:
        return item.result(TIMEOUT_S)
    except BaseException as error:
        if error is not item.exception(0):
            raise
        return error


def logged(folder, function):
    """Return a function that records each call of `function`, and returns how often its argument has been seen."""

    def call(number):
        with open(folder / str(number), "a") as file:
            file.write("x")
            return function(number, file.flush() or file.tell())

    return call


def runs(folder):
    return collections.Counter({int(path.name): path.stat().st_size for path in folder.glob("[0-9]*")})


DRAWS = """
import random, sys, numpy
from tasksprint import Executor

def draw(number):
    with Executor() as inner:
        nested = inner.submit(lambda: random.random()).result() if number % 50 == 7 else None
    return random.random(), random.gauss(0, 1), numpy.random.rand(), numpy.random.default_rng().random(), nested

if sys.argv[1:]:
    from tasksprint.executor.ranges.pace import Pace
    Pace.batch_size = lambda *_: random.choice([1, 2, 9, 40])
with Executor(2, seed=2**63 + 5) as ex:
    print(list(ex.map(draw, range(150))), ex.submit(draw, 0).result(), list(ex.map(draw, iter(range(150)))))
    assert not sys.argv[1:] or ex._session.job.calls.next_task < 200
"""


@pytest.mark.slow
def test_random_numbers_are_those_of_the_previous_release(tmp_path):
    (tmp_path / "script.py").write_text(DRAWS)
    release = checkout(PREVIOUS, tmp_path / "release")
    expected = Installation(tmp_path, release, TASKSPRINT_NO_FALLBACK_WARNING="1").python("script.py").stdout
    assert expected.count("None") > 290
    assert Installation(tmp_path).python("script.py", "ranges").stdout == expected


def test_short_calls_need_few_tasks_without_a_chunksize(local):
    first = local._session.job.calls.next_task if local.submit(int).result() == 0 else None
    assert list(local.map(abs, range(20_000))) == list(range(20_000))
    assert local._session.job.calls.next_task - first < 2_000


@pytest.mark.slow
def test_each_item_has_its_own_value_or_exception(executor, ranges):
    def check(number):
        if number % 7 == 3:
            raise SystemExit(number) if number % 2 else KeyError(number)
        return (each for each in "") if number == 30 else (number,)

    for number, found in enumerate(outcomes(executor, check, range(COUNT))):
        if number % 7 == 3:
            assert (type(found), found.args) == (SystemExit if number % 2 else KeyError, (number,))
            assert "in check" in str(found.__cause__)
        elif number == 30:
            assert "cannot be pickled" in str(found)
        else:
            assert found == (number,)


def test_a_result_that_cannot_be_loaded_fails_only_its_item(local, ranges):
    class Unloadable:
        def __reduce__(self):
            return int, ("no number",)

    found = outcomes(local, lambda number: Unloadable() if number == 30 else number, range(COUNT))
    assert "cannot be loaded in this process: ValueError" in str(found.pop(30))
    assert found == [*range(30), *range(31, COUNT)]


def test_items_share_no_function_state_arguments_or_results(local, ranges):
    seen, argument = [], []

    def change(values, default=[]):  # noqa: B006
        for each in (seen, values, default):
            each.append(1)
        return len(seen), len(values), len(default)

    assert outcomes(local, change, [argument] * COUNT) == [(1, 1, 1)] * COUNT
    assert outcomes(local, functools.partial(next, iter(range(COUNT))), [None] * COUNT) == [0] * COUNT

    def reuse(number):
        array = vars(os).setdefault("reused_array", numpy.zeros(4_000))
        array[:] = number
        return array

    arrays = outcomes(local, reuse, range(COUNT))
    assert [array[-1] for array in arrays] == list(range(COUNT))
    assert all(array.flags.writeable for array in arrays)


def test_arguments_are_copied_when_they_are_read(local, ranges):
    def reusing():
        values = []
        for number in range(COUNT):
            values[:] = [number]
            yield values

    assert outcomes(local, sum, reusing()) == list(range(COUNT))


def test_futures_uploads_and_large_values_mix_with_small_items(executor, ranges):
    data, future = executor.put(b"abc"), executor.submit(bytes, 5)
    items = [b"x"] * 10 + [data] * 10 + [future, bytes(100_000), [1, 2], b""] * 3 + [b"yy"] * 10
    assert outcomes(executor, len, items) == [1] * 10 + [3] * 10 + [5, 100_000, 2, 0] * 3 + [2] * 10
    sizes = [1] * 5 + [3_000_000, 1, 700_000, 700_000, 1]
    assert list(map(len, outcomes(executor, bytes, sizes))) == sizes
    assert [each.sum() for each in outcomes(executor, lambda size: numpy.ones(size, "u1"), sizes)] == sizes


@pytest.mark.warns
def test_a_crashing_item_fails_alone_and_no_item_runs_twice(executor, ranges, folder):
    found = outcomes(executor, logged(folder, lambda n, _: os._exit(3) if n == 30 else n), range(COUNT))
    assert type(found.pop(30)) is CallFailed
    assert found == [*range(30), *range(31, COUNT)]
    assert runs(folder) == collections.Counter(range(COUNT))


@pytest.mark.parametrize("fault", ["raise", "crash"])
@pytest.mark.warns
def test_each_item_has_its_own_retries_and_keeps_its_seed(local, ranges, tmp_path, fault):
    def flaky(number, run):
        with open(tmp_path / f"drawn-{number}", "a") as file:
            print(random.random(), file=file)
        if run <= {10: 2, 30: 9}.get(number, 0):
            raise ValueError if fault == "raise" else os._exit(3)
        return number

    found = outcomes(local.options(retries=2), logged(tmp_path, flaky), range(COUNT))
    error = found.pop(30)
    assert type(error) is (ValueError if fault == "raise" else CallFailed)
    assert fault == "raise" or str(error).endswith("(the last of 3 tries)")
    assert found == [*range(30), *range(31, COUNT)]
    assert runs(tmp_path) == collections.Counter([*range(COUNT), 10, 10, 30, 30])
    assert len(set((tmp_path / "drawn-10").read_text().split())) == 1


def until(path):
    """Return a function that waits in a worker until the file exists."""
    limit_s = TIMEOUT_S

    def wait():
        end_s = time.monotonic() + limit_s
        while not path.exists() and time.monotonic() < end_s:
            time.sleep(0.01)
        return path.exists()

    return wait


def test_a_slow_item_holds_up_neither_earlier_results_nor_later_items(executor, ranges, folder):
    wait = until(folder / "go")
    with held_back(executor):
        results = executor.map(logged(folder, lambda n, _: wait() if n == 10 else n), range(20), timeout=TIMEOUT_S)
    assert list(itertools.islice(results, 10)) == list(range(10))
    wait_until(lambda: (folder / "11").exists(), "the item after the slow one has run")
    (folder / "go").touch()
    assert list(results) == [True, *range(11, 20)]
    assert runs(folder) == collections.Counter(range(20))


def test_tasks_that_are_queued_behind_a_slow_item_move_to_an_idle_worker(local, tmp_path):
    wait = until(tmp_path / "go")
    for slow in (3, 4):
        (folder := tmp_path / f"slow-{slow}").mkdir()
        (tmp_path / "go").unlink(missing_ok=True)
        list(local.options(timeout_s=1e6).map(abs, range(300)))  # The client queues tasks on a node if they are short.
        results = local.map(logged(folder, lambda n, _, slow=slow: n != slow or wait()), range(COUNT))
        wait_until(lambda folder=folder: len(runs(folder)) == COUNT, "all other items have run")
        (tmp_path / "go").touch()
        assert all(results)
        assert runs(folder) == collections.Counter(range(COUNT))


def test_a_timeout_cancels_the_items_that_have_not_started(ranges, tmp_path):
    wait = until(tmp_path / "go")
    with Executor(1) as executor:
        with held_back(executor):
            results = executor.map(logged(tmp_path, lambda n, _: n != 10 or wait()), range(COUNT), timeout=0)
        wait_until((tmp_path / "10").exists, "the slow item has started")
        with pytest.raises(TimeoutError):
            list(results)
        # The iterator raises without waiting for the cluster.
        wait_until(lambda: executor._session.queue.ranges.item_count == 1, "the range has given back the other items")
        (tmp_path / "go").touch()
    assert runs(tmp_path) == collections.Counter(range(11))


def test_shutdown_cancels_the_items_that_have_not_started(ranges, tmp_path):
    wait = until(tmp_path / "go")
    with Executor(1) as executor:
        with held_back(executor):
            results = executor.map(logged(tmp_path, lambda n, _: n != 10 or wait()), range(COUNT))
        wait_until((tmp_path / "10").exists, "the slow item has started")
        executor.shutdown(wait=False, cancel_futures=True)
        (tmp_path / "go").touch()
    assert list(itertools.islice(results, 11)) == [True] * 11
    with pytest.raises(concurrent.futures.CancelledError):
        next(results)
    assert runs(tmp_path) == collections.Counter(range(11))


@pytest.mark.warns
def test_one_worker_runs_and_prints_in_the_order_of_submission(tmp_path):
    script = """
import os, time
from tasksprint import Executor
from tasksprint.executor.ranges.pace import Pace
Pace.batch_size = lambda *_: 20

def show(number):
    print(number)
    time.sleep(0.15 * (number == 10))
    if number == 35:
        os._exit(1)

with Executor(1) as ex:
    ex.map(show, range(50))
    ex.submit(show, 50)
    ex.map(show, range(51, 80))
"""
    command = [sys.executable, "-u", "-c", script]
    printed = subprocess.run(command, capture_output=True, text=True, check=True, timeout=TIMEOUT_S).stdout
    assert printed.split() == list(map(str, range(80)))


@pytest.mark.slow
def test_nested_calls_of_an_item_move_to_the_cluster_and_run_once(executor, ranges, folder):
    inner_call = logged(folder, lambda n, _: time.sleep(0.25) or n)

    def outer(number):
        with Executor() as inner:
            return sum(inner.map(inner_call, range(4))) if number == 10 else number

    assert outcomes(executor, outer, range(20)) == [*range(10), 6, *range(11, 20)]
    assert runs(folder) == collections.Counter(range(4))


@pytest.mark.warns
def test_an_item_moves_away_from_a_machine_that_lacks_a_module(cluster, ranges):
    def needs_module(number):
        if number % 10 == 5 and "client-1" in os.environ["HOME"]:
            raise ImportError
        return number

    with cluster.executor() as executor:
        assert outcomes(executor, needs_module, range(2 * COUNT)) == list(range(2 * COUNT))


@pytest.mark.warns
def test_a_failed_initializer_fails_every_item(ranges):
    with Executor(2, initializer=int, initargs=("no number",)) as executor:
        assert {type(each) for each in outcomes(executor, abs, range(500))} == {BrokenProcessPool}


def test_an_iterator_is_read_before_map_returns(local):
    maps = [local.map(abs, (rate for _ in range(1_500))) for rate in (1, 10)]
    assert list(map(sum, maps)) == [1_500, 15_000]


@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 20_000, 300_000])
def test_an_endless_iterator_raises_and_names_buffersize(monkeypatch, size):
    monkeypatch.setattr(map_iterator, "UNSTARTED_BYTES", 1_000_000)
    read = itertools.count()
    with Executor(1) as executor, pytest.raises(RuntimeError, match="buffersize=1000"):
        executor.map(lambda _: time.sleep(0.05), (bytes(size) for _ in read))
    assert 1_000_000 // (size + 3_000) < next(read) < 2_000_000 // (size + 100) + 40


def test_input_that_has_started_does_not_count_against_that_limit(local, monkeypatch):
    def slowly():
        for _ in range(8):
            wait_until(lambda: not local._session.unfinished)
            yield bytes(300_000)

    monkeypatch.setattr(map_iterator, "UNSTARTED_BYTES", 1_000_000)
    assert list(local.map(len, slowly())) == [300_000] * 8


def test_an_endless_iterator_is_read_only_as_far_as_its_buffersize(local, ranges):
    numbers = itertools.count()
    results = local.map(abs, numbers, buffersize=30)
    assert list(itertools.islice(results, 1_500)) == list(range(1_500))
    results.close()
    assert next(numbers) == 1_499 + 30
    wait_until(lambda: not local._session.unfinished, "the remaining items are cancelled")


def test_an_error_of_the_input_comes_after_the_results_of_earlier_items(local):
    def numbers():
        yield from range(1_500)
        raise KeyError("input")

    async def collect():
        async for each in local.amap(abs, numbers()):
            unordered.append(each)  # noqa: PERF401

    ordered, unordered = [], []
    with pytest.raises(KeyError, match="input"):
        ordered.extend(local.map(abs, numbers(), buffersize=100))
    with pytest.raises(KeyError, match="input"):
        asyncio.run(collect())
    assert ordered == sorted(unordered) == list(range(1_500))


def test_amap_yields_every_result(local, ranges):
    async def collect():
        return [each async for each in local.amap(abs, range(2_500))]

    assert sorted(asyncio.run(collect())) == list(range(2_500))


@pytest.mark.parametrize("chunksize", [1, 7])
def test_progress_counts_items(local, ranges, monkeypatch, chunksize):
    class Bar:
        done = 0

        def advance(self, count):
            self.done += count

        around = iter

    bar, totals = Bar(), []
    monkeypatch.setattr(
        "tasksprint.executor.map.progress.bar_for", lambda _name, total, _wanted: totals.append(total) or bar
    )
    assert list(local.map(abs, range(500), chunksize=chunksize)) == list(range(500))
    wait_until(lambda: bar.done >= 500, "the bar is full")
    assert (bar.done, totals) == (500, [500])


@pytest.mark.faults
def test_a_map_is_complete_when_a_machine_dies_during_a_slow_item(tmp_path, ranges):
    with isolated_cluster(tmp_path) as cluster, cluster.executor(max_workers=2) as executor:
        folder, wait = cluster.shared, until(cluster.shared / "go")

        def slow_once(number, run):
            if (number, run) == (10, 1):
                (folder / "machine").write_text(os.path.basename(os.path.dirname(os.environ["HOME"])))
                wait()
            return number

        with held_back(executor):
            results = executor.map(logged(folder, slow_once), range(COUNT), timeout=TIMEOUT_S)
        assert list(itertools.islice(results, 10)) == list(range(10))
        machine = folder / "machine"
        cluster.clients[
            wait_until(lambda: machine.exists() and machine.read_text(), "the slow item has started")
        ].kill()
        assert list(results) == list(range(10, COUNT))
