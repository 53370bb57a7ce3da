"""Tests of Dask graphs on two clients that share no files.

The expected values come from Dask's own schedulers, pandas and NumPy. Tasks are local functions, which are pickled by
value, so that the nodes need not import this module.
"""

import io
import operator
import os
import random
import signal
import threading
import time
from collections import Counter

import numpy
import pytest
from tests.cluster.isolated import isolated_cluster
from tests.dask_graphs import SHAPES, generate
from tests.waiting import TIMEOUT_S, wait_until

import tasksprint.dask
from tasksprint.executor.outcomes import CallFailed

pandas = pytest.importorskip("pandas")
dask = pytest.importorskip("dask")
da = pytest.importorskip("dask.array")
db = pytest.importorskip("dask.bag")
dd = pytest.importorskip("dask.dataframe")

Delayed = pytest.importorskip("dask.delayed").Delayed


NUMBERS = numpy.arange(400.0).reshape(20, 20)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with isolated_cluster(tmp_path_factory.mktemp("dask")) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def executor(cluster):
    with cluster.executor() as executor:
        yield executor


@pytest.fixture(autouse=True)
def _scheduled(executor):
    with dask.config.set(scheduler=tasksprint.dask.scheduler(executor)):
        yield


@pytest.fixture
def shared(cluster, request):
    """Return a directory that the test and both clients can access."""
    path = cluster.shared / str(abs(hash(request.node.name)))
    path.mkdir()
    return path


def flaky(folder, failures, fail):
    """Return a function that calls `fail` in its first `failures` attempts.

    After that, the function returns its argument plus the number of earlier attempts.
    """

    def attempt(value=0):
        before = len(os.listdir(folder))
        (folder / str(before)).touch()
        if before < failures:
            fail()
        return value + before

    return attempt


# --- graphs -----------------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_keys_aliases_and_constants_of_a_plain_graph(executor):
    graph = {
        "a": 1,
        "b": (operator.neg, "a"),
        "c": "b",
        "d": "c",
        "e": "a",
        "f": (sum, ["a", "b", "d"]),
        "g": (int, "x"),
    }
    for keys in ("d", "e", ["f", ["a", "d"], []], []):
        assert tasksprint.dask.scheduler(executor)(graph, keys) == dask.get(graph, keys)


def test_the_callers_cache_holds_real_values_after_a_failure(executor):
    cache = {}
    with pytest.raises(TypeError):
        executor({"a": (abs, -1), "b": (abs, -2), "c": (len, "a", "b")}, "c", cache=cache)
    assert cache == {"a": 1, "b": 2}


@pytest.mark.slow
def test_a_constant_that_many_tasks_use_is_sent_once():
    class Counted:
        pickled = 0

        def __init__(self):
            self.table = [5, 6, 7]

        def __getstate__(self):
            Counted.pickled += 1
            return vars(self)

    model = dask.delayed(Counted(), name="model", traverse=False)
    assert (
        dask.compute(*(dask.delayed(lambda model, n: model.table[n % 3])(model, n) for n in range(30)))
        == (5, 6, 7) * 10
    )
    assert Counted.pickled <= 3  # The others are the search for locks, and the digest of data with a local class.


@pytest.mark.slow
def test_random_numbers_depend_on_the_seed_and_the_key(cluster):
    graph = {("draw", number): (lambda: random.random(),) for number in range(20)}

    def drawn(**options):
        with cluster.executor(**options) as executor:
            return [tasksprint.dask.scheduler(executor)(graph, list(graph)) for _ in range(2)]

    first, second = drawn(seed=1, max_workers=1)
    assert len({*first, *second}) == 40
    assert drawn(seed=1) == [first, second]


def test_a_graph_changes_neither_the_numbers_nor_the_seeds_of_later_calls(executor):
    before = executor.submit(int).number
    assert dask.delayed(sum)([dask.delayed(abs)(-1), dask.delayed(abs)(-2)]).compute() == 3
    assert executor.submit(int).number == before + 1


def test_a_chain_of_tasks_may_pass_what_cannot_be_pickled():
    chain = dask.delayed(sum)(dask.delayed(lambda: (n for n in range(4)))())
    for _ in range(300):
        chain += 1
    assert chain.compute() == 306


def test_an_executor_is_a_scheduler_and_its_cache_serves_later_graphs(executor):
    graph = {"now": (time.monotonic,), "later": (operator.add, "now", 1)}
    assert executor.options(cache="v1")(graph, "later") == executor.options(cache="v1")(graph, "later")
    assert dask.delayed(os.getpid)().compute(scheduler=executor) != os.getpid()


def test_an_input_that_cannot_be_pickled_raises_a_pickling_error():
    generator = dask.delayed(lambda numbers: numbers)(dask.delayed((n for n in ()), name="numbers", traverse=False))
    with pytest.raises(Exception, match="cannot pickle 'generator'"):
        (generator + 1).compute()


# --- bundles ----------------------------------------------------------------------------------------------------------


@pytest.fixture
def bundles(monkeypatch):
    """Return the list of the (bundle, future) pairs that are submitted."""
    from tasksprint.executor.dask.calls import GraphCalls

    sent, submit = [], GraphCalls.submit_bundle

    def recorded(calls, name, requirements, bundle):
        sent.append((bundle, submit(calls, name, requirements, bundle)))
        return sent[-1][1]

    monkeypatch.setattr(GraphCalls, "submit_bundle", recorded)
    return sent


def stop_early(monkeypatch, limit_s):
    """Give all bundles this deadline, and make them long however busy the machine is."""
    from tasksprint.executor.dask import bundles, results

    monkeypatch.setattr(bundles, "LEAST_S", 100)
    monkeypatch.setattr(bundles, "TARGET_S", 100)
    monkeypatch.setattr(results, "TARGET_S", 1e6)
    monkeypatch.setattr(results, "LIMIT", limit_s / 1e6)


def stopped_early(bundles):
    done = [(bundle, future) for bundle, future in bundles if future.done() and not future.exception()]
    return [future for bundle, future in done if len(future.result()[0]) < len(bundle.tasks)]


@pytest.mark.slow
@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize("limit", ["none", "deadline", "tasks", "pieces", "bytes"])
def test_generated_graphs_give_dasks_results(executor, bundles, monkeypatch, shape, limit):
    if limit == "deadline":
        stop_early(monkeypatch, 0)
    elif limit != "none":
        name = {"tasks": "TASKS_MAX", "pieces": "PIECES_MAX", "bytes": "BYTES"}[limit]
        monkeypatch.setattr(f"tasksprint.executor.dask.bundles.{name}", 200 if limit == "bytes" else 4)
    graph, keys = generate(limit + shape, shape, 300 if limit == "none" else 40)
    assert executor(graph, keys) == dask.get(graph, keys)
    if limit == "none":
        assert max(len(bundle.tasks) for bundle, _ in bundles) > 1
    elif limit == "deadline" and shape != "chains":
        assert stopped_early(bundles)


@pytest.mark.parametrize(
    "options", [{"retries": 1}, {"timeout_s": 600}, {"replicas": 2, "quorum": 2}, {"memory": "2G"}], ids=str
)
def test_options_that_apply_to_a_whole_call_keep_tasks_apart(executor, bundles, monkeypatch, options):
    stop_early(monkeypatch, 100)
    graph, keys = generate(0, "tangle", 25)
    assert executor.options(**options)(graph, keys) == dask.get(graph, keys)
    assert not any(bundle.stops for bundle, _ in bundles)


@pytest.mark.slow
def test_each_task_runs_once_with_its_own_seed_wherever_bundles_end(cluster, shared, monkeypatch):
    def draw(number, *inputs):
        with open(shared / "runs", "a") as file:
            print(number, file=file)
        return random.random() + numpy.random.default_rng().random() + sum(inputs) / 4

    graph, keys = generate(1, "tangle", 60, function=draw)
    outcomes, started = [], []
    for limit_s in (100, 0):
        stop_early(monkeypatch, limit_s)
        with cluster.executor(seed=1) as executor, dask.callbacks.Callback(pretask=lambda key, *_: started.append(key)):
            outcomes.append((executor(graph, keys), executor.submit(random.random).result()))
    assert outcomes[0] == outcomes[1]
    assert set(Counter((shared / "runs").read_text().split()).values()) == set(Counter(started).values()) == {2}


def test_an_error_inside_a_bundle_is_raised_instead_of_its_effects(executor):
    graph = {("x", 0, side): (int, 1) for side in (0, 1)}
    for level in range(1, 400):
        function = operator.floordiv if level != 200 else operator.mod  # Level 201 then divides by zero.
        graph |= {("x", level, side): (function, ("x", level - 1, 0), ("x", level - 1, 1)) for side in (0, 1)}
    with pytest.raises(ZeroDivisionError):
        executor(graph, ("x", 399, 0))


def test_many_small_values_leave_one_bundle(executor, monkeypatch):
    stop_early(monkeypatch, 100)
    monkeypatch.setattr("tasksprint.executor.dask.bundles.LARGE_BYTES", 1 << 30)
    graph = {("text", number): (bytes, 24_000) for number in range(700)}  # Together they exceed a node's longest line.
    with dask.annotate(priority=1):
        total = dask.delayed(lambda *texts: sum(map(len, texts)))(*(Delayed(key, graph) for key in graph))
    assert total.compute(optimize_graph=False) == 700 * 24_000


def test_an_iterator_reaches_a_task_in_the_caller_as_a_list(caplog):
    lock = threading.Lock()
    numbers = dask.delayed(lambda: (n for n in (1, 2)))()
    assert dask.delayed(lambda numbers: lock and sum(numbers))(numbers).compute() == 3
    assert {record.pathname for record in caplog.records} == {__file__}


@pytest.mark.warns
def test_killed_workers_do_not_change_the_results(executor, shared):
    def add(number, *inputs):
        if number in (40, 75) and not (shared / str(number)).exists():
            (shared / str(number)).touch()
            os.kill(os.getpid(), signal.SIGKILL)
        return hash((number, *inputs))

    graph, keys = generate(2, "layers", 100, function=add)
    assert executor(graph, keys) == dask.get(graph, keys)
    assert sorted(os.listdir(shared)) == ["40", "75"]


@pytest.mark.slow
@pytest.mark.warns
def test_crashes_of_different_tasks_do_not_add_up(executor, shared, monkeypatch):
    def crash_once(number):
        if 20 <= number < 25 and not (shared / str(number)).exists():
            (shared / str(number)).touch()
            os.kill(os.getpid(), signal.SIGKILL)
        return number

    stop_early(monkeypatch, 100)
    graph = {("x", number): (int,) for number in range(30)}
    graph = {key: (crash_once, rank) for key, rank in dask.order.order(graph).items()}
    assert sorted(executor(graph, list(graph))) == list(range(30))


@pytest.mark.parametrize("place", ["result", "constant", "argument", "closure", "default", "method", "iterator"])
def test_a_delayed_call_does_not_see_what_another_has_modified(executor, bundles, monkeypatch, place):
    class Log(list):
        def add(self, number):
            self.append(number)
            return len(self)

    log, add = Log(), dask.delayed(Log.add)
    made, constant = dask.delayed(Log)(), dask.delayed(log, name="log", traverse=False)
    ones = dask.delayed(iter)([1])
    call = {
        "result": made.add,
        "constant": lambda number: add(constant, number),
        "argument": lambda number: add(log, number),
        "closure": dask.delayed(lambda number: log.add(number)),
        "default": dask.delayed(lambda number, log=log: log.add(number)),
        "method": dask.delayed(log.add),
        "iterator": lambda _: dask.delayed(sum)(ones),
    }[place]
    stop_early(monkeypatch, 100)
    assert dask.compute(*map(call, range(30))) == (1,) * 30
    assert any(bundle.stops for bundle, _ in bundles)


@pytest.mark.slow
def test_a_function_that_modifies_a_chunk_changes_no_other_collection(monkeypatch):
    def increment(chunk, index=...):
        chunk[index] += 1
        return chunk

    stop_early(monkeypatch, 100)
    array = da.arange(120, chunks=4) * 2
    changed = [each.map_blocks(increment, dtype=int) for each in (array, array[::-1])]
    expected = numpy.arange(120) * 2
    numpy.testing.assert_equal(dask.compute(array, *changed), (expected, expected + 1, expected[::-1] + 1))
    records = db.range(60, npartitions=30).map(lambda number: [number])
    totals = records.map(increment, 0).pluck(0).sum(), records.pluck(0).sum(), records.map(list.pop).sum()
    assert dask.compute(*totals) == (1830, 1770, 1770)
    assert records.fold(operator.iadd, operator.add, initial=[]).compute() == list(range(60))


def test_dasks_own_operations_need_no_copies():
    from tasksprint.executor.dask.graph import materialize
    from tasksprint.worker.integrations.dask_copies import Inspector

    array, frame = da.random.default_rng(0).random((8, 8), chunks=4), dd.from_pandas(table(60), npartitions=3)
    means = frame.groupby("key").value.mean().optimize()
    for collection in ((array - array.mean(0)).rechunk(2).std(), array @ array.T, means):
        graph = materialize(collection.__dask_graph__())
        assert [key for key, task in graph.items() if Inspector().may_modify(key, task)] == []


def test_copies_keep_the_global_generators_sentinels_and_memory_maps(tmp_path):
    from tasksprint.worker.integrations.dask_copies import Original

    def countdown(number):
        return number and countdown(number - 1)

    mapped, sentinel = numpy.memmap(tmp_path / "mapped", "u1", "w+", shape=4), object()
    copied = Original([mapped, sentinel, random.random, numpy.random.rand, countdown], is_argument=True).copy()
    assert copied[0] is mapped and copied[1] is sentinel and copied[2] == random.random
    assert copied[3].__self__ is numpy.random.rand.__self__
    assert copied[4] is not countdown and copied[4](3) == 0


@pytest.mark.faults
def test_bundles_that_stopped_early_are_recomputed_when_their_client_dies(tmp_path, bundles, monkeypatch):
    stop_early(monkeypatch, 0)
    graph, keys = generate(3, "tangle", 40)
    with isolated_cluster(tmp_path) as cluster, cluster.executor() as executor:
        chunks = tasksprint.dask.scheduler(executor)(graph, keys, keeps=True)
        holder = stopped_early(bundles)[0].end.client
        on_holder = executor.options(labels=[holder]).submit(lambda: os.getenv("HOME").split("/")[-2])
        cluster.clients[on_holder.result()].kill()
        bundles.clear()
        assert executor(dict(zip(keys, chunks, strict=True)), keys) == dask.get(graph, keys)
        del chunks


# --- shuffles ---------------------------------------------------------------------------------------------------------


def table(rows):
    keys = numpy.random.default_rng(0).integers(0, rows // 3, rows)
    names = pandas.Categorical([f"n{key % 5}" for key in keys])
    return pandas.DataFrame({"key": keys, "value": range(rows), "name": names, "text": [str(key) for key in keys]})


SHUFFLES = {
    "set_index": lambda frame: frame.set_index("key").reset_index(),
    "sort_values": lambda frame: frame.sort_values("key"),
    "merge": lambda frame: frame.merge(frame[["key", "value"]].rename(columns={"value": "other"}), on="key"),
    "drop_duplicates": lambda frame: frame[["key", "text"]].drop_duplicates(),
    "median": lambda frame: frame.groupby("key").value.median().reset_index(),
}


def in_order(frame):
    return frame.sort_values(list(frame.columns)).reset_index(drop=True)


@pytest.mark.slow
@pytest.mark.parametrize("name", SHUFFLES)
def test_dataframe_shuffles_keep_all_rows(name):
    frame = table(600)
    result = SHUFFLES[name](dd.from_pandas(frame, npartitions=4)).compute()
    pandas.testing.assert_frame_equal(in_order(result), in_order(SHUFFLES[name](frame)), check_dtype=False)


@pytest.mark.slow
@pytest.mark.parametrize(("inputs", "outputs"), [(1, 1), (1, 9), (3, 2), (8, 8), (9, 9), (2, 65)])
def test_each_row_reaches_the_partition_that_dask_gives_it(inputs, outputs, monkeypatch):
    monkeypatch.setattr("tasksprint.executor.dask.shuffle.FAN_OUT", 8)
    shuffled = dd.from_pandas(table(200), npartitions=inputs).shuffle("key", npartitions=outputs, shuffle_method="disk")
    parts = shuffled.value.to_delayed()
    expected = [sorted(part) for part in dask.compute(*parts, scheduler="sync")]
    assert [list(part) for part in dask.compute(*parts)] == expected


@pytest.mark.slow
def test_shuffles_inside_other_collections():
    frame = table(90)
    indexed = dd.from_pandas(frame, npartitions=3).set_index("key")
    assert (indexed.value.to_dask_array() + 1).sum().compute() == (frame.value + 1).sum()
    assert sorted(indexed.partitions[1].value.compute()) == sorted(
        indexed.partitions[1].value.compute(scheduler="sync")
    )


@pytest.mark.parametrize(("inputs", "outputs"), [(1, 1), (4, 3), (9, 10)])
def test_bag_groupby_keeps_all_items(inputs, outputs, monkeypatch):
    monkeypatch.setattr("tasksprint.executor.dask.shuffle.FAN_OUT", 8)
    groups = db.range(100, npartitions=inputs).groupby(lambda n: n % 7, npartitions=outputs).map(tuple)
    assert dict(groups.compute()) == {key: list(range(key, 100, 7)) for key in range(7)}


@pytest.mark.slow
def test_a_shuffle_has_two_tasks_for_each_partition_and_moves_each_row_once(bundles, monkeypatch):
    monkeypatch.setattr("tasksprint.executor.dask.results.LIMIT", 1e6)  # A bundle that stops would be sent again.
    frame = pandas.DataFrame({"key": numpy.arange(400_000), "value": 1})
    assert dd.from_pandas(frame, npartitions=20).shuffle("key").map_partitions(len).compute().sum() == len(frame)
    names = Counter(dask.utils.key_split(key) for bundle, _ in bundles for key, _ in bundle.tasks)
    assert {name: count for name, count in names.items() if name.startswith("shuffle-")} == {
        "shuffle-split": 20,
        "shuffle-receive": 20,
    }
    inputs = (value for bundle, _ in bundles for value in bundle.inputs.values())
    parts = [each for value in inputs if type(value) is dict for each in value.values()]
    assert len({(each.task, each.key) for each in parts}) == len(parts) <= 20 * 20
    assert sum(future.end.size for _, future in bundles if future.end) < 3 * frame.memory_usage().sum()


@pytest.mark.slow
@pytest.mark.parametrize(
    "way", ["cache", "retries", "posttask", "deadline", pytest.param("lock", marks=pytest.mark.warns)]
)
def test_a_shuffle_works_however_its_tasks_are_sent(executor, monkeypatch, way):
    lock = threading.Lock()
    groups = db.range(60, npartitions=5).groupby((lambda n: lock and n % 7) if way == "lock" else (7).__rmod__)
    if way == "deadline":
        stop_early(monkeypatch, 0)
    scheduler = executor.options(**{way: "v1" if way == "cache" else 1}) if way in ("cache", "retries") else executor
    with dask.callbacks.Callback(posttask=(lambda *_: None) if way == "posttask" else None):
        assert dict(groups.compute(scheduler=scheduler)) == {key: list(range(key, 60, 7)) for key in range(7)}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("scheduler", "new_pool"),
    [
        ("threads", tasksprint.Executor),
        ("processes", tasksprint.Executor),
        ("processes", tasksprint.Pool),
        ("processes", tasksprint.replace_pools),
    ],
)
def test_dasks_own_scheduler_loses_no_row_of_a_shuffle_when_its_pool_is_on_a_cluster(cluster, scheduler, new_pool):
    groups = db.range(200, npartitions=20).groupby(lambda n: n % 3).map(lambda group: len(group[1]))
    sizes = dd.from_pandas(table(200), npartitions=20).shuffle("key").map_partitions(len)
    with new_pool(**cluster.options) as pool:
        assert sorted(groups.compute(scheduler=scheduler, pool=pool)) == [66, 67, 67]
        assert sizes.compute(scheduler=scheduler, pool=pool).sum() == 200


def test_a_shuffle_is_right_when_each_task_runs_twice():
    from tasksprint.executor.dask.graph import materialize
    from tasksprint.executor.dask.shuffle import replace_disk_shuffles

    frame = dd.from_pandas(table(60), npartitions=3).shuffle("key").value.optimize()
    for collection in (frame, db.range(60, npartitions=3).groupby(lambda n: n % 7).pluck(1).flatten()):
        graph = materialize(collection.__dask_graph__())
        replace_disk_shuffles(graph)
        graph, _ = dask.optimization.cull(graph, collection.__dask_keys__())
        values = {}
        for key in dask.core.toposort(graph):
            graph[key](values)
            values[key] = graph[key](values)
        assert sorted(item for key in collection.__dask_keys__() for item in values[key]) == list(range(60))


# --- locks and stores -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("make_lock", [dask.utils.get_scheduler_lock, threading.Lock, threading.RLock])
def test_a_lock_excludes_all_tasks_that_hold_it(shared, make_lock, caplog):
    lock, counter = make_lock(), shared / "counter"
    counter.write_text("0")

    def increment(_):
        with lock:
            before = int(counter.read_text())
            time.sleep(0.01)  # Give another task the chance to interfere.
            counter.write_text(str(before + 1))

    db.range(12, npartitions=6).map(operator.neg).map(increment).map(str).compute()
    assert counter.read_text() == "12"
    assert "holds a lock" in caplog.text


@pytest.mark.parametrize("lock", [True, False])
def test_store_fills_an_array_of_the_caller_and_computes_on_the_cluster(lock):
    target = numpy.zeros((2, 20, 20))
    source = da.from_array(NUMBERS, chunks=10).map_blocks(lambda block: block * 0 + os.getpid(), dtype=float)
    da.store([da.from_array(NUMBERS, chunks=20), source[::-1]], list(target), lock=lock)
    assert (target[0] == NUMBERS).all()
    assert target[1].all() and os.getpid() not in target[1]


@pytest.mark.parametrize("lock", [True, False])
def test_only_the_reads_of_an_open_file_run_in_the_caller(tmp_path, lock):
    h5py = pytest.importorskip("h5py")
    with h5py.File(tmp_path / "numbers.h5", "w") as file:
        source = da.from_array(file.create_dataset("numbers", data=NUMBERS), chunks=10, lock=lock)
        processes = source.map_blocks(lambda block: block * 0 + os.getpid(), dtype=float).compute()
        assert (source + 1).sum().compute() == (NUMBERS + 1).sum()
    assert processes.all() and os.getpid() not in processes


def test_locked_writes_into_one_zarr_chunk(shared):
    zarr = pytest.importorskip("zarr")
    target = zarr.create_array(shared / "z", shape=NUMBERS.shape, chunks=NUMBERS.shape, dtype="f8")
    da.store(da.from_array(NUMBERS, chunks=(1, 20)), target, lock=True)
    assert (target[:] == NUMBERS).all()


@pytest.mark.slow
@pytest.mark.parametrize("is_shared", [True, False])
def test_xarray_writes_and_reads_zarr(cluster, shared, tmp_path, is_shared, caplog):
    xarray = pytest.importorskip("xarray")
    pytest.importorskip("zarr")
    path = (shared if is_shared else tmp_path) / "z"
    dataset = xarray.Dataset({"a": (("t", "x"), NUMBERS)})
    (dataset.chunk(t=5) + 1).to_zarr(path, consolidated=False)
    xarray.testing.assert_equal(xarray.open_zarr(path, consolidated=False).compute(scheduler="sync"), dataset + 1)
    xarray.testing.assert_equal(xarray.open_zarr(path, consolidated=False).compute(), dataset + 1)
    assert ("Not all machines see" in caplog.text) == (cluster.isolation.hides_files and not is_shared)


@pytest.mark.parametrize("is_delayed", [False, True])
def test_xarray_writes_netcdf(tmp_path, is_delayed):
    xarray = pytest.importorskip("xarray")
    pytest.importorskip("h5netcdf")
    pytest.importorskip("h5py")
    dataset = xarray.Dataset({"a": (("t", "x"), NUMBERS), "b": ("t", NUMBERS[0])})
    dask.compute((dataset.chunk(t=5) + 1).to_netcdf(tmp_path / "a.nc", engine="h5netcdf", compute=not is_delayed))
    xarray.testing.assert_equal(xarray.load_dataset(tmp_path / "a.nc", engine="h5netcdf"), dataset + 1)


@pytest.mark.slow
@pytest.mark.warns
def test_files_are_written_where_the_caller_sees_them(tmp_path):
    frame = dd.from_pandas(table(30)[["value"]], npartitions=3)
    frame.to_csv(tmp_path / "csv", index=False)
    frame.to_parquet(tmp_path / "parquet")
    assert [n for path in sorted((tmp_path / "csv").iterdir()) for n in pandas.read_csv(path).value] == list(range(30))
    assert list(pandas.read_parquet(tmp_path / "parquet").value) == list(range(30))


def test_the_tasks_of_to_hdf_run_in_the_caller():
    from tasksprint.executor.dask.placement import search

    graphs = []
    dd.from_pandas(table(30), npartitions=3).to_hdf("unused", key="t", scheduler=lambda dsk, keys: graphs.append(dsk))
    assert search(dict(graphs[0])).is_bound


# --- callbacks --------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("last", [abs, len], ids=["success", "failure"])
def test_callbacks_see_what_they_see_with_dasks_scheduler(executor, last):
    graph = {"a": 1, "b": (operator.neg, "a"), "c": (operator.add, "a", "b"), "d": "c", "e": (last, "d")}

    def events(get):
        seen = []

        def sizes(state):
            return [len(state[name]) for name in ("ready", "waiting", "running", "finished", "released")]

        callback = dask.callbacks.Callback(
            start=lambda dsk: seen.append(sorted(dsk)),
            start_state=lambda dsk, state: seen.append(sizes(state)),
            pretask=lambda key, dsk, state: seen.append((key, sizes(state))),
            posttask=lambda key, result, dsk, state, worker: seen.append((key, result, sizes(state))),
            finish=lambda dsk, state, failed: seen.append(failed),
        )
        with callback:
            try:
                seen.append(get(graph, "e"))
            except TypeError as error:
                seen.append(str(error))
        return seen

    assert events(tasksprint.dask.scheduler(executor)) == events(dask.get)


def test_progress_bar_and_profiler():
    from dask.diagnostics import Profiler, ProgressBar

    total = dask.delayed(sum)([dask.delayed(abs)(number) for number in range(10)])
    with ProgressBar(out=(out := io.StringIO())):
        assert total.compute() == 45
    assert "100% Completed" in out.getvalue()
    with Profiler() as profiler:
        total.compute()
    assert len(profiler.results) == 11
    assert {each.worker_id for each in profiler.results} == {0, 1}


# --- annotations ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("kind", ["delayed", "array", "bag", "around compute", "keyword"])
def test_retries(shared, kind):
    attempt = flaky(shared, 2, lambda: 1 / 0)
    with dask.annotate(retries=2):
        annotated = {
            "delayed": dask.delayed(attempt)(),
            "array": da.zeros(1).map_blocks(attempt, meta=numpy.zeros(0)),
            "bag": db.from_sequence([0]).map(attempt),
        }
    if kind == "around compute":
        with dask.annotate(retries=2):
            assert dask.delayed(attempt)().compute() == 2
    elif kind == "keyword":
        assert dask.delayed(attempt)().compute(retries=2) == 2
    else:
        result = (
            annotated[kind]
            if kind == "delayed"
            else (annotated[kind] + 0 if kind == "array" else annotated[kind]).sum()
        )
        assert result.compute() == 2


def test_an_exception_is_not_retried_unless_asked(shared):
    with pytest.raises(ZeroDivisionError):
        dask.delayed(flaky(shared, 1, lambda: 1 / 0))().compute()
    assert len(os.listdir(shared)) == 1


@pytest.mark.warns
def test_a_killed_worker_is_retried_a_few_times(shared):
    def die():
        os.kill(os.getpid(), signal.SIGKILL)

    assert (dask.delayed(flaky(shared, 1, die))() + 1).compute() == 2
    with pytest.raises(CallFailed, match="die"):
        dask.delayed(max)(dask.delayed(die)(), dask.delayed(int)()).compute()


def test_an_unknown_resource_is_refused_and_a_label_chooses_the_machine(executor):
    def machine():
        return os.getenv("HOME").split("/")[-2]

    with dask.annotate(resources={"database": 1, "CPU": 1}):
        task = dask.delayed(machine)()
    with pytest.raises(ValueError, match=r"labels=\['database'\].*limit=\('database'"):
        task.compute()
    for name in ["client-1", "client-2"]:
        assert dask.delayed(machine)().compute(scheduler=executor.options(labels=[name], limit=("database", 1))) == name


def test_resources_become_options():
    from dask.task_spec import Task

    from tasksprint.executor.dask.annotations import Annotations

    resources = {"GPU": 0.5, "MEMORY": 2e9, "cores": 4, "unused": 0}
    _, requirements = Annotations({}, {"resources": resources}).of("key", Task("key", int))
    assert requirements.options == {"gpus": 1, "memory": 2_000_000_000, "cores": 4}


def test_higher_priorities_run_first(executor):
    priorities, tasks = random.Random(0).sample(range(12), 12), []
    for priority in priorities:
        with dask.annotate(priority=priority):
            tasks.append(dask.delayed(time.monotonic)())
    times = dask.compute(*tasks, scheduler=tasksprint.dask.scheduler(executor.options(labels=["client-1"])))
    assert [priority for _, priority in sorted(zip(times, priorities, strict=True))] == list(range(11, -1, -1))


# --- errors and interrupts --------------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("expected", [ZeroDivisionError, KeyboardInterrupt])
def test_an_error_or_an_interrupt_stops_the_graph(executor, shared, expected):
    """The failing task is an intermediate one. All other tasks would run for longer than the test's timeout."""

    def task(number):
        (shared / str(number)).touch()
        if number == 0 and expected is ZeroDivisionError:
            return 1 / 0
        time.sleep(2 * TIMEOUT_S)

    def interrupt():
        wait_until(lambda: os.listdir(shared), "no task has started")
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

    with dask.annotate(priority=1):
        first = dask.delayed(task)(0)
    if expected is KeyboardInterrupt:
        threading.Thread(target=interrupt).start()
    with pytest.raises(expected):
        dask.delayed(len)([first, *map(dask.delayed(task), range(1, 50))]).compute()
    for name in ("client-1", "client-2"):  # Both clients must have a free slot again.
        assert executor.options(labels=[name]).submit(abs, -1).result(TIMEOUT_S) == 1
    assert len(os.listdir(shared)) <= 4


# --- the local cluster ------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_get_follows_the_working_directory_and_the_environment(tmp_path, monkeypatch):
    def seen():
        where = dask.delayed(lambda: (os.getpid(), os.getcwd(), os.getenv("SET_LATER")))()
        return where.compute(scheduler=tasksprint.dask.get, num_workers=1)

    assert seen() == seen()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SET_LATER", "yes")
    assert seen()[1:] == (str(tmp_path), "yes")
