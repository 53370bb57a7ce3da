"""Tests of `Pool` for what CPython's tests and the generated programs do not cover: timing, lifetime and failures."""

import asyncio
import gc
import itertools
import multiprocessing
import pickle
import queue
import subprocess
import sys
import threading
from concurrent.futures.process import BrokenProcessPool
from functools import partial
from multiprocessing.pool import MaybeEncodingError
from types import SimpleNamespace

import psutil
import pytest
from tests.cluster.harness import running_cluster
from tests.cluster.pool_calls import count_calls, fail, hold, hold_at_150, make_pool, square, square_or_die
from tests.cluster.running import script
from tests.programs.witness import has_exited
from tests.waiting import TIMEOUT_S, wait_until

from tasksprint import CallFailed, CallKilled
from tasksprint.executor.pool.iterators import CALLS_PER_SLOT, PERIOD_S, ReadAhead
from tasksprint.executor.pool.pool import Pool
from tasksprint.worker import running
from tasksprint.worker.integrations.pool_functions import Chunk, StarChunk


@pytest.fixture(scope="module")
def pool():
    with Pool(2) as pool:
        yield pool


def wait_until_gone(process_id):
    wait_until(lambda: has_exited(process_id), "the worker is still running")


def holders(folder):
    """Wait until a call of `hold` has started, and return the process ids of those that have."""
    return wait_until(lambda: [int(path.stem) for path in folder.glob("*.pid")], "no call has started")


@pytest.mark.parametrize(
    ("arguments", "error", "text"),
    [
        ({"processes": 0}, ValueError, "at least 1"),
        ({"processes": 1.5}, TypeError, "integer"),
        ({"processes": "host:7101"}, TypeError, r"Pool\(address='host:7101'\)"),
        ({"address": 7101}, TypeError, "address must be a string"),
        ({"initializer": 1}, TypeError, "callable"),
        ({"name": "scan"}, TypeError, "unexpected keyword argument 'name'"),
    ],
)
def test_bad_arguments_are_refused(arguments, error, text):
    with pytest.raises(error, match=text):
        Pool(**arguments)


@pytest.mark.parametrize("method", ["map", "starmap", "imap", "imap_unordered"])
def test_a_chunksize_of_zero_is_refused(pool, method):
    with pytest.raises(ValueError, match="Chunksize must be 1"):
        getattr(pool, method)(square, [1], 0)


@pytest.mark.slow
def test_a_pool_cannot_be_pickled_or_created_in_a_worker(pool):
    with pytest.raises(NotImplementedError):
        pickle.dumps(pool)
    with pytest.raises(RuntimeError, match="a worker process cannot create a Pool"):
        pool.apply(make_pool)


def test_a_recipe_that_needs_the_standard_pools_private_parts_gets_a_clear_error(pool):
    with pytest.raises(AttributeError, match=r"tasksprint\.Pool has no attribute '_cache', which is private"):
        multiprocessing.pool.IMapIterator(pool)  # The popular recipe for `istarmap` starts like this.


def test_dask_takes_it_for_a_standard_pool(pool):
    dask = pytest.importorskip("dask")
    assert dask.delayed(abs)(-1).compute(scheduler="processes", pool=pool) == 1


def test_waiting_times_out_and_can_be_resumed(pool, tmp_path):
    result = pool.apply_async(hold, (tmp_path, 1))
    iterators = [pool.imap(partial(hold, tmp_path), [2, 3], chunksize) for chunksize in (1, 2)]
    for wait in (result.get, *(each.next for each in iterators)):
        with pytest.raises(multiprocessing.TimeoutError):
            wait(0.01)
    with pytest.raises(ValueError, match="not ready"):
        result.successful()
    (tmp_path / "go").touch()
    assert [result.get(), *map(list, iterators)] == [1, [2, 3], [2, 3]]


def test_imap_unordered_delivers_the_items_after_a_slow_one(pool, tmp_path):
    results = pool.imap_unordered(partial(hold_at_150, tmp_path), range(300))
    assert {results.next(TIMEOUT_S) for _ in range(299)} == set(range(300)) - {150}
    (tmp_path / "go").touch()
    assert list(results) == [150]


@pytest.mark.parametrize("method", ["imap", "imap_unordered"])
def test_an_input_can_wait_for_earlier_results(pool, method):
    inputs = queue.SimpleQueue()
    inputs.put(2)
    found = []
    for result in getattr(pool, method)(square, iter(inputs.get, None)):
        found.append(result)
        inputs.put(result if result < 200 else None)
    assert found == [4, 16, 256]


def test_the_read_ahead_follows_the_rate_of_results():
    ahead = ReadAhead()
    ahead.unfinished = 2 * CALLS_PER_SLOT
    assert (ahead.allows_more(2), ahead.allows_more(3)) == (False, True)
    ahead.unfinished = 1500
    ahead.record_ended(500, 10 * PERIOD_S)
    assert not ahead.allows_more(2)
    ahead.record_ended(300, 11 * PERIOD_S)
    assert ahead.allows_more(2)
    ahead.record_ended(1, 13 * PERIOD_S)
    assert not ahead.allows_more(2)


def test_callbacks_share_a_thread_and_run_before_the_result_is_ready(pool):
    seen, submitted = [], threading.Event()

    def note(index, _):
        submitted.wait(TIMEOUT_S)
        seen.append((threading.current_thread(), results[index].ready()))

    results = [
        pool.apply_async(square, (1,), callback=partial(note, 0)),
        pool.map_async(fail, [1, 2], error_callback=partial(note, 1)),
        pool.apply_async(square, (threading.Lock(),), error_callback=partial(note, 2)),
        pool.apply_async(square, 5, error_callback=partial(note, 3)),
    ]
    submitted.set()
    for result in results:
        result.wait(TIMEOUT_S)
    assert seen == [(seen[0][0], False)] * 4
    assert seen[0][0] is not threading.current_thread()


def test_a_callback_that_raises_is_logged_and_harms_nothing(pool, caplog):
    assert pool.apply_async(square, (3,), callback=fail).get(TIMEOUT_S) == 9
    assert pool.apply(square, (4,)) == 16
    assert "KeyError: 'planted'" in caplog.text


def test_only_results_that_cloudpickle_refuses_cannot_be_returned(pool):
    assert pool.apply(lambda: lambda: 42)() == 42
    with pytest.raises(MaybeEncodingError, match=r"result of (allocate_)?lock.*cannot pickle '_thread\.lock'"):
        pool.apply(threading.Lock)


@pytest.mark.warns
def test_a_killed_worker_fails_only_its_item(pool):
    results = pool.imap(square_or_die, range(300))
    assert list(itertools.islice(results, 150)) == [number**2 for number in range(150)]
    with pytest.raises(CallFailed, match="square_or_die"):
        next(results)
    assert list(results) == [number**2 for number in range(151, 300)]
    with pytest.raises(CallFailed):
        pool.map(square_or_die, range(300))


@pytest.mark.parametrize(("kind", "items"), [(Chunk, "abc"), (StarChunk, [["a"], ["b"], ["c"]])])
def test_a_repeated_chunk_restores_a_checkpoint_only_for_the_item_that_saved_it(kind, items):
    def attempt(function, restored):
        saved = []
        running.begin(SimpleNamespace(checkpoint=saved.append, restored=restored, seed=0))
        try:
            return kind(function, "name")(items), saved
        finally:
            running.end()

    _, saved = attempt(running.checkpoint, None)
    assert attempt(lambda _: running.restored(), saved[1])[0] == [None, "b", None]


@pytest.mark.slow
@pytest.mark.warns
def test_a_failed_initializer_fails_all_work():
    with Pool(1, fail) as pool:
        for work in (partial(pool.apply, int), partial(pool.map, int, [1]), lambda: list(pool.imap(int, [1]))):
            with pytest.raises(BrokenProcessPool, match=r"initializer has failed.*planted"):
                work()
        pool.close()
        pool.join()


def test_maxtasksperchild_counts_chunks():
    with Pool(1, maxtasksperchild=2) as pool:
        assert pool.map(count_calls, range(9), 3) == [1, 2, 3, 4, 5, 6, 1, 2, 3]


@pytest.mark.slow
def test_terminate_kills_calls_and_wakes_those_who_wait(tmp_path):
    called, read = [], itertools.count()
    with Pool(1) as pool:
        assert list(itertools.islice(pool.imap(square, itertools.count()), 3)) == [0, 1, 4]
        result = pool.apply_async(hold, (tmp_path, 1), callback=called.append, error_callback=called.append)
        [worker] = holders(tmp_path)
        endless = pool.imap(square, read)
    pool.join()
    wait_until_gone(worker)
    assert next(read) <= CALLS_PER_SLOT
    for wait in (result.get, endless.next):
        with pytest.raises(CallKilled, match="terminated"):
            wait()
        with pytest.raises(multiprocessing.TimeoutError):
            wait(0)
    assert (result.ready(), called) == (False, [])


@pytest.mark.slow
def test_a_callback_can_terminate_a_closed_pool(tmp_path):
    pool, closed = Pool(2), threading.Event()
    slow = pool.apply_async(hold, (tmp_path, 1))
    holders(tmp_path)
    quick = pool.apply_async(square, (3,), callback=lambda _: closed.wait(TIMEOUT_S) and pool.terminate())
    pool.close()
    closed.set()
    assert quick.get(TIMEOUT_S) == 9
    pool.join()
    assert not slow.ready()


@pytest.mark.slow
def test_a_garbage_collected_pool_finishes_its_work_and_releases_its_workers(tmp_path):
    pool = Pool(1)
    result, results = pool.apply_async(hold, (tmp_path, 1)), pool.imap(square, iter(range(100)))
    [worker] = holders(tmp_path)
    with pytest.warns(ResourceWarning, match="unclosed running"):  # noqa: PT031
        del pool
        gc.collect()
    (tmp_path / "go").touch()
    assert (result.get(TIMEOUT_S), list(results)) == (1, [number**2 for number in range(100)])
    wait_until_gone(worker)


def test_a_script_without_a_guard_runs_once_and_exits_quietly_with_unfinished_calls(tmp_path):
    script = tmp_path / "script.py"
    script.write_text(
        "import time\n"
        "from tasksprint.executor.pool.pool import Pool\n"
        "def double(number): return 2 * number\n"
        "pool = Pool(1)\n"
        "print(pool.map(double, [1, 2]))\n"
        "pool.apply_async(time.sleep, (1000,), error_callback=print)\n"
    )
    done = subprocess.run([sys.executable, script], capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (0, "[2, 4]\n", "")


@pytest.mark.faults
def test_work_survives_a_killed_client_and_terminate_ends_the_job(tmp_path):
    async def scenario():
        async with running_cluster(tmp_path / "cluster", replicas=1, clients=2, slots=1, supervise=False) as harness:
            cluster = harness.cluster
            connection = {"cluster": cluster.identity.cluster, "secret_file": cluster.folder / "secret"}
            pool = await asyncio.to_thread(Pool, address=cluster.coordinators[0], **connection)
            try:
                called = []
                function = partial(hold_at_150, tmp_path)
                results = pool.imap_unordered(function, iter(range(300)))
                [worker] = await asyncio.to_thread(holders, tmp_path)
                mapped = pool.map_async(function, range(300), callback=called.append)
                ancestors = {each.pid for each in psutil.Process(worker).parents()}
                await harness.kill(*(name for name in ("client-1", "client-2") if harness.pid(name) in ancestors))
                await asyncio.to_thread(wait_until_gone, worker)
                (tmp_path / "go").touch()
                assert await asyncio.to_thread(sorted, results) == list(range(300))
                assert [await asyncio.to_thread(mapped.get, TIMEOUT_S)] == called == [list(range(300))]

                (last := tmp_path / "last").mkdir()
                pool.apply_async(hold, (last, 1))
                [worker] = await asyncio.to_thread(holders, last)
            finally:
                await asyncio.to_thread(pool.terminate)
            await asyncio.to_thread(wait_until_gone, worker)

    asyncio.run(scenario())


@pytest.mark.slow
def test_a_module_may_keep_the_pool_among_its_settings(tmp_path):
    (tmp_path / "lab.py").write_text(
        "import types\nA, B = {}, types.SimpleNamespace()\ndef ask(): return A['rate'], B.rate"
    )
    text = """
        import lab, tasksprint
        with tasksprint.Pool(1) as pool, tasksprint.Executor(1) as ex:
            lab.A["pool"], lab.B.pool = pool, ex
            lab.A["rate"] = lab.B.rate = 2
            print(pool.apply(lab.ask))
            lab.A["rate"] = lab.B.rate = 3
            print(pool.apply(lab.ask))
    """
    done = script(tmp_path, text)
    assert (done.stdout, done.stderr) == ("(2, 2)\n(3, 3)\n", "")
