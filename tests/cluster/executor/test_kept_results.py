"""Tests of `options(fetch=False)` and of `persist` for Dask, on clients that share no files.

The expected values of Dask collections come from Dask's own scheduler. Functions are local, so that they are pickled by
value.
"""

import gc
import os
import pickle
import threading
import time
from concurrent.futures import wait

import numpy
import pytest
from tests.cluster.isolated import isolated_cluster
from tests.waiting import TIMEOUT_S, wait_until

from tasksprint import CallFailed, Executor
from tasksprint.submitter.caller_job import CallerJob
from tasksprint.submitter.caller_results import CallerResults

NUMBERS = numpy.arange(40_000.0).reshape(200, 200)
LARGE_BYTES = 20 << 20


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with isolated_cluster(tmp_path_factory.mktemp("kept")) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def executor(cluster):
    with cluster.executor() as executor:
        yield executor


@pytest.fixture
def fetched(monkeypatch):
    """Return the list of the tasks whose results this process has fetched from a client."""
    tasks, fetch = [], CallerResults.read_only_piece
    monkeypatch.setattr(
        CallerResults, "read_only_piece", lambda job, end, *args: tasks.append(end.task) or fetch(job, end, *args)
    )
    return tasks


@pytest.fixture
def dask():
    pytest.importorskip("pandas")
    for name in ("array", "bag", "dataframe"):
        pytest.importorskip(f"dask.{name}")
    return pytest.importorskip("dask")


def stored_bytes(cluster):
    """Return the size of the clients' files, counting hard links once."""
    sizes = {}
    for folder, _, names in os.walk(cluster.shared.parent):
        for name in names if "/client-" in folder else ():
            try:
                status = os.stat(os.path.join(folder, name))
            except FileNotFoundError:
                continue
            sizes[status.st_ino] = status.st_size
    return sum(sizes.values())


@pytest.mark.slow
@pytest.mark.parametrize("size", [3, 100_000])
def test_a_kept_result_is_fetched_once_and_only_on_demand(executor, fetched, size):
    future = executor.options(fetch=False).submit(numpy.arange, size)
    assert executor.submit(len, future).result() == size
    assert wait([future], TIMEOUT_S).done
    assert future.exception() is None
    assert "bytes, kept on the cluster" in repr(future)
    assert fetched == []
    assert future.result() is future.result(0)
    assert (future.result() == numpy.arange(size)).all()
    assert fetched == [future.task]


@pytest.mark.slow
def test_exceptions_timeouts_maps_and_nested_calls_work_as_usual(executor):
    keeping = executor.options(fetch=False)
    with pytest.raises(ZeroDivisionError):
        keeping.submit(lambda: 1 / 0).result()
    sleeping = keeping.submit(time.sleep, TIMEOUT_S)
    with pytest.raises(TimeoutError):
        sleeping.result(0.01)
    executor.kill(sleeping)
    assert list(keeping.map(abs, range(-5, 0))) == [5, 4, 3, 2, 1]
    outer = keeping.submit(lambda: list(Executor().map(abs, [-1, -2])))
    assert (executor.submit(sum, outer).result(), outer.result()) == (3, [1, 2])


def test_dropping_the_future_releases_the_result_while_the_executor_is_idle(cluster, executor):
    future = executor.options(fetch=False).submit(bytes, LARGE_BYTES)
    future.exception()
    stored = stored_bytes(cluster)
    del future
    wait_until(lambda: stored_bytes(cluster) < stored - LARGE_BYTES / 2, "the result was not released")


def test_after_shutdown_only_fetched_results_remain():
    with Executor(1) as executor:
        early, late = (executor.options(fetch=False).submit(numpy.ones, 500_000) for _ in range(2))
        early.result()
    assert early.result().sum() == 500_000
    with pytest.raises(CallFailed, match=r"call 2 \(ones\) stayed on the cluster, .* has shut down"):
        late.result()


def collections(dask):
    """Return a collection of each kind, and a further computation on it, by name."""
    import pandas

    table = pandas.DataFrame({"key": numpy.arange(20_000) % 7, "value": numpy.arange(20_000.0)})
    return {
        "array": (dask.array.from_array(NUMBERS, chunks=100) + 1, lambda x: (x @ x.T)[::9, 3].sum()),
        "constants": (dask.array.from_array(NUMBERS, chunks=100), lambda x: (x * x).sum()),
        "bag": (dask.bag.range(20_000, npartitions=3).map(str), lambda x: x.map(len).frequencies()),
        "dataframe": (
            dask.dataframe.from_pandas(table, npartitions=3).assign(twice=lambda rows: rows.value * 2),
            lambda x: x.shuffle("key").groupby("key").twice.sum(),
        ),
        "delayed": (dask.delayed(numpy.cumsum)(dask.delayed(NUMBERS)), lambda x: x[-1] + x[0]),
    }


def same(first, second):
    if hasattr(first, "sort_index"):
        return first.sort_index().equals(second.sort_index())
    return numpy.array_equal(first, second)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["array", "constants", "bag", "dataframe", "delayed"])
def test_persisted_chunks_are_used_on_the_cluster_and_work_everywhere(dask, executor, fetched, monkeypatch, kind):
    collection, further = collections(dask)[kind]
    expected, further_expected = (each.compute(scheduler="sync") for each in (collection, further(collection)))
    persisted = collection.persist(scheduler=executor).persist(scheduler=executor)
    assert type(persisted) is type(collection)
    with monkeypatch.context() as patch:
        patch.delattr(CallerJob, "put")  # Nothing may be uploaded again.
        assert same(further(persisted).compute(scheduler=executor), further_expected)
    assert fetched == []
    assert same(persisted.compute(scheduler=executor), expected)
    assert same(further(persisted).compute(scheduler="threads"), further_expected)
    if kind != "dataframe":  # The expression of a dataframe is unpickled as the same object.
        assert same(pickle.loads(pickle.dumps(persisted)).compute(scheduler="sync"), expected)


@pytest.mark.slow
def test_persisted_chunks_are_computed_once_and_released_with_their_collection(dask, cluster, executor):
    import tasksprint.dask

    def draw(block):
        return numpy.full(LARGE_BYTES // 8, time.monotonic())

    drawn = dask.array.zeros(2, chunks=1).map_blocks(draw, chunks=(LARGE_BYTES // 8,), meta=numpy.zeros(0))
    # One output is an input of the other, and must not be merged into its task.
    first, later = dask.persist(drawn, drawn[:: LARGE_BYTES // 8] + 0, scheduler=tasksprint.dask.scheduler(executor))
    assert first.max().compute(scheduler=executor) == later.max().compute(scheduler="sync")
    stored = stored_bytes(cluster)
    del first, later
    gc.collect()
    wait_until(lambda: stored_bytes(cluster) < stored - 1.5 * LARGE_BYTES, "the chunks were not released")


def test_persist_raises_a_tasks_exception_and_keeps_tasks_with_locks_here(dask, executor):
    with pytest.raises(ZeroDivisionError):
        executor.persist(dask.delayed(divmod)(1, 0))
    locked = dask.array.from_array(NUMBERS, chunks=100, lock=threading.Lock(), asarray=True)
    dask.array.assert_eq(executor.persist([locked + 1])[0], NUMBERS + 1, scheduler=executor)


@pytest.mark.slow
def test_a_persisted_collection_outlives_its_executor(dask, executor, fetched):
    with Executor(1) as short_lived:
        dropped = short_lived.persist(dask.array.arange(10, chunks=5) * 2)
        persisted = short_lived.persist(dask.array.arange(30, chunks=10) * 2)
        del dropped
        gc.collect()
    assert len(fetched) == 3
    assert persisted.sum().compute(scheduler="sync") == persisted.sum().compute(scheduler=executor) == 870


@pytest.mark.faults
def test_kept_results_and_chunks_are_recomputed_when_their_client_dies(dask, tmp_path):
    with isolated_cluster(tmp_path) as cluster, cluster.executor() as executor:
        originals = collections(dask)
        del originals["constants"]
        persisted = {kind: executor.persist(collection) for kind, (collection, _) in originals.items()}
        # The arguments are large, so they are uploads, which an ordinary call releases when it ends.
        futures = [
            executor.options(fetch=False).submit(lambda x: time.sleep(0.2) or (os.environ["HOME"], x + 1), NUMBERS + n)
            for n in range(2)
        ]
        folder = executor.submit(lambda pair: pair[0], futures[0]).result()
        unused = executor.options(fetch=False).submit(lambda pair: pair[1], futures[1])
        wait([unused])
        gc.collect()
        (victim,) = (client for name, client in cluster.clients.items() if f"/{name}/" in folder)
        victim.kill()
        victim.wait()
        assert (futures[0].result(TIMEOUT_S)[1] == NUMBERS + 1).all()
        assert (unused.result(TIMEOUT_S) == NUMBERS + 2).all()
        for kind, (collection, further) in originals.items():
            expected = further(collection).compute(scheduler="sync")
            assert same(further(persisted[kind]).compute(scheduler=executor), expected), kind
