"""Queues of `multiprocessing` in calls on machines that share nothing with the script."""

import logging
import logging.handlers
import multiprocessing
import os
import pickle
import subprocess
import sys
import threading
from contextlib import ExitStack
from functools import partial
from queue import Empty, Full

import pytest
from tests.cluster.isolated import isolated_cluster
from tests.waiting import TIMEOUT_S, wait_until

import tasksprint
from tasksprint import Executor, Pool, replace_pools


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with isolated_cluster(tmp_path_factory.mktemp("queues")) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def keep(given):
    global queue
    queue = given
    queue.put("ready")


def count(name, length=3):
    for number in range(length):
        queue.put((name, number))


def drained(queue):
    found = []
    while not queue.empty():
        found.append(queue.get())
    return found


@pytest.mark.parametrize("kind", ["Queue", "SimpleQueue", "JoinableQueue"])
def test_items_arrive_in_order_and_before_the_result(cluster, kind):
    queue = getattr(multiprocessing.get_context("spawn"), kind)()
    with cluster.executor(initializer=keep, initargs=(queue,)) as ex:
        for name, view in enumerate([ex, ex.options(prints=False)]):
            view.submit(count, name, 200).result(TIMEOUT_S)
            assert [each for each in drained(queue) if each != "ready"] == [(name, number) for number in range(200)]
        list(ex.map(count, range(100), timeout=TIMEOUT_S))
        found = [each for each in drained(queue) if each != "ready"]
        assert sorted(found, key=lambda each: each[0]) == [(name, number) for name in range(100) for number in range(3)]


def test_a_listener_in_the_pool_fails_the_program_even_if_nobody_reads_its_result(cluster):
    with multiprocessing.get_context("spawn").Manager() as manager:
        pool = Pool(**cluster.options)
        pool.apply_async(lambda queue: queue.get(), [manager.Queue()])
        pool.close()
        with pytest.raises(RuntimeError, match="read the queue in a thread of the script"):
            pool.join()


def test_the_lock_that_tqdm_gives_its_workers_is_no_obstacle(cluster):
    process_map = pytest.importorskip("tqdm.contrib.concurrent").process_map
    with replace_pools(**cluster.options):
        assert process_map(abs, [-1, -2], disable=True) == [1, 2]


def test_a_local_executor_with_a_folder_takes_a_queue_too(tmp_path):
    queue = multiprocessing.get_context("spawn").Queue()
    with Executor(1, folder=tmp_path / "data", initializer=keep, initargs=(queue,)) as ex:
        ex.submit(count, "a", 1).result(TIMEOUT_S)
        assert drained(queue) == ["ready", ("a", 0)]


def test_more_than_a_pipe_holds_can_be_read_after_the_result(cluster):
    queue = multiprocessing.get_context("spawn").Queue()
    with cluster.executor(initializer=keep, initargs=(queue,)) as ex:
        ex.submit(count, large := bytes(3_000_000), 2).result(TIMEOUT_S)
    assert [queue.get(timeout=TIMEOUT_S) for _ in range(3)] == ["ready", (large, 0), (large, 1)]


def log_through(queue):
    logger = logging.Logger("worker")
    logger.addHandler(logging.handlers.QueueHandler(queue))
    logger.info("page %d", 5)


def test_a_managers_queue_can_be_an_argument_as_in_the_logging_cookbook(cluster):
    with multiprocessing.get_context("spawn").Manager() as manager, cluster.executor() as ex:
        ex.submit(log_through, queue := manager.Queue(-1)).result(TIMEOUT_S)
        assert queue.get_nowait().getMessage() == "page 5"
        with pytest.raises(Empty):
            queue.get_nowait()


def count_and_lose_machine(marker):
    from tasksprint.worker.current_call import current

    count("a", 2)
    queue.join_thread()
    if not os.path.exists(marker):
        os.mkdir(marker)
        current.task.unfit = "a fault of the machine"
        raise OSError("a fault of the machine")
    count("b", 1)


@pytest.mark.warns
def test_a_call_that_runs_again_after_a_machines_fault_repeats_no_item(cluster):
    queue = multiprocessing.get_context("spawn").Queue()
    with cluster.executor(initializer=keep, initargs=(queue,), files=[]) as ex:
        ex.submit(count_and_lose_machine, str(cluster.shared / "marker")).result(TIMEOUT_S)
    assert [each for each in drained(queue) if each != "ready"] == [("a", 0), ("a", 1), ("b", 0)]


def adopt(given):
    global queue
    queue = given


def overfill(given=None):
    target, outcomes = given or queue, []
    target.put("first")
    for put in (target.put_nowait, *(partial(target.put, **each) for each in ({"block": False}, {"timeout": 0.05}))):
        for item in ("second", "third"):
            try:
                outcomes.append(put(item))
            except Full:
                outcomes.append("full")
    return outcomes


@pytest.mark.parametrize("where", ["cluster", "local"])
@pytest.mark.parametrize("kind", ["Queue", "JoinableQueue", "Manager"])
def test_a_put_that_must_not_wait_raises_full(cluster, kind, where):
    context = multiprocessing.get_context("spawn")
    with ExitStack() as stack:
        queue = (stack.enter_context(context.Manager()).Queue if kind == "Manager" else getattr(context, kind))(2)
        expected = overfill(queue), queue.get(), queue.get()
        make = cluster.executor if where == "cluster" else partial(Executor, 1)
        ex = stack.enter_context(make(initializer=adopt, initargs=(queue,)))
        assert (ex.submit(overfill).result(TIMEOUT_S), queue.get(), queue.get()) == expected
        assert queue.empty() and expected[0].count("full") == 5


def test_only_the_first_put_into_a_managers_unbounded_queue_waits(cluster):
    def put(queue):
        from tasksprint.worker.queues import _feeder

        for number in range(100):
            queue.put_nowait(number)
        return queue._key in _feeder.unbounded

    with multiprocessing.get_context("spawn").Manager() as manager, cluster.executor() as ex:
        assert ex.submit(put, queue := manager.Queue()).result(TIMEOUT_S)
        assert drained(queue) == list(range(100))


def put_after_another_thread():
    (thread := threading.Thread(target=count, args=("thread", 2))).start()
    thread.join()
    try:
        while True:
            queue.put_nowait("own")
    except Full:
        tasksprint.report(is_full=True)
    queue.put("last", timeout=TIMEOUT_S)


def test_a_put_waits_for_room_only_as_long_as_it_has_asked(cluster):
    queue = multiprocessing.get_context("spawn").Queue(1)
    with cluster.executor(initializer=adopt, initargs=(queue,)) as ex:
        future = ex.submit(put_after_another_thread)
        wait_until(lambda: future.reported)
        found = [queue.get(timeout=TIMEOUT_S) for _ in range(3)]
        found += [queue.get(timeout=TIMEOUT_S)] if "own" in found else []
        future.result(TIMEOUT_S)
    assert set(found) - {"own"} == {("thread", 0), ("thread", 1), "last"}


def test_a_connected_script_of_0_8_gets_the_letter_that_it_knows(cluster, monkeypatch):
    from tasksprint.executor.runtime.queues import LentQueues
    from tasksprint.worker.queues import ScriptsQueue

    def receive(self, letter, answer):
        letters.extend(pickle.loads(letter.arguments))
        answer(b"done")

    letters = []
    monkeypatch.setattr(LentQueues, "receive", receive)
    with cluster.executor() as ex:
        ex._session.data.queues()
        ex.submit(lambda: [ScriptsQueue("key", False).put_nowait(each) for each in "ab"]).result(TIMEOUT_S)
    assert [(key, position) for key, _, position, _ in letters] == [("key", 0), ("key", 1)]


def take():
    return queue.get()


def serve(queue):
    while True:
        queue.get()


def test_getting_raises(cluster):
    queue = multiprocessing.get_context("spawn").Queue()
    with cluster.executor(initializer=keep, initargs=(queue,)) as ex:
        error = ex.submit(take).exception(TIMEOUT_S)
    assert isinstance(error, RuntimeError) and "can only put items" in str(error)


@pytest.mark.warns
def test_a_pool_whose_initializer_would_serve_the_queue_raises(cluster):
    queue = multiprocessing.get_context("spawn").Queue()
    with pytest.raises(Exception, match=r"cannot use get\(\)"):
        Pool(1, serve, (queue,), **cluster.options)


def test_a_script_ends_although_nobody_reads_its_global_queue(cluster, tmp_path):
    (tmp_path / "main.py").write_text("""
import multiprocessing, os
from tasksprint import Pool

progress = multiprocessing.Queue()

def work(size):
    progress.put(bytes(size))

with Pool(address=os.environ["TASKSPRINT_COORDINATORS"]) as pool:
    pool.map(work, [1, 500_000, 500_000], chunksize=3)
print(progress.get_nowait())
""")
    environment = os.environ | cluster.variables | {"TASKSPRINT_COORDINATORS": cluster.address}
    how = {"env": environment, "capture_output": True, "text": True, "timeout": TIMEOUT_S}
    done = subprocess.run([sys.executable, "main.py"], **how)
    assert (done.returncode, done.stdout, done.stderr) == (0, "b'\\x00'\n", "")
