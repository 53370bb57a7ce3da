"""What the workers of a process pool get from being the script's children: its locks and queues, and its interrupts."""

import multiprocessing
import os
import signal
import sys
import threading
import time
import traceback
from concurrent.futures import Future, ProcessPoolExecutor
from pickle import PicklingError

import pytest
from tests.cluster.running import script
from tests.waiting import TIMEOUT_S, wait_until

from tasksprint import Executor, Pool

KEPT = {}


def keep(objects):
    KEPT.update(objects)


def use(method):
    lock, counter, array, queue, pipe, event, barrier = KEPT[method]
    barrier.wait(TIMEOUT_S)
    for _ in range(50):
        with lock, lock, counter.get_lock():
            counter.value += 1
            array[1] += 2
    with pytest.raises(AssertionError):
        lock.release()
    queue.put(method)
    with lock:
        pipe.send(event.wait(TIMEOUT_S))


def test_initargs_may_hold_the_objects_of_multiprocessing():
    objects, readers = {}, {}
    for method in ("fork", "spawn"):
        it = multiprocessing.get_context(method)
        readers[method], writer = it.Pipe(duplex=False)
        objects[method] = it.RLock(), it.Value("i"), it.RawArray("d", 2), it.Queue(), writer, it.Event(), it.Barrier(2)
    with Executor(2, initializer=keep, initargs=(objects,)) as ex:
        for method, (_, counter, array, queue, writer, event, _) in objects.items():
            writer.close()
            futures = [ex.submit(use, method) for _ in range(2)]
            event.set()
            assert [each.result() for each in futures] == [None, None]
            assert [(queue.get(), readers[method].recv()) for _ in futures] == [(method, True)] * 2
            assert (counter.value, array[:]) == (100, [0, 200])
    with pytest.raises(EOFError):
        readers["fork"].recv()


def test_libraries_can_count_the_workers_of_a_pool_and_use_its_context():
    with Pool(2) as pool, pool._ctx.Manager() as manager:
        workers, queue = {each.pid for each in pool._pool}, manager.Queue()
        pool.apply(queue.put, [7])
        assert (queue.get(), len(workers), {each.pid for each in pool._pool}) == (7, 2, workers)


def hang(marker):
    if marker:
        open(marker, "w").close()
        time.sleep(10 * TIMEOUT_S)


def interrupt(marker, waiting_in):
    def is_waiting():
        stack = traceback.walk_stack(sys._current_frames()[threading.main_thread().ident])
        return marker.exists() and any(frame.f_code.co_name == waiting_in for frame, _ in stack)

    wait_until(is_waiting, "the script waits for a call that has started")
    signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)


def test_an_interrupted_pool_frees_its_workers(tmp_path):
    with Pool(1) as pool:
        cases = [lambda path: pool.map(hang, [""] * 300 + [path] * 20, 1), lambda path: pool.apply(hang, [path])]
        for number, case in enumerate([*cases, lambda path: pool.starmap(hang, [[path]] * 20)]):
            threading.Thread(target=interrupt, args=(tmp_path / str(number), "wait")).start()
            with pytest.raises(KeyboardInterrupt):
                case(str(tmp_path / str(number)))
            assert pool.apply_async(os.getpid).get(TIMEOUT_S)
        pool.close()
        pool.join()


def test_an_interrupted_map_frees_its_workers(tmp_path):
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with Executor(1) as ex:
            for case, (executor, quick) in enumerate([(ex, 0), (ex, 300), (ex.options(timeout_s=9_999), 0)]):
                marker = tmp_path / str(case)
                results = executor.map(hang, [""] * quick + [str(marker)] * 20)
                threading.Thread(target=interrupt, args=(marker, "_take")).start()
                with pytest.raises(KeyboardInterrupt):
                    list(results)
                assert ex.submit(os.getpid).result(TIMEOUT_S)
    finally:
        signal.signal(signal.SIGINT, before)


def watched_map(base, chunksize, is_subclass, context=None):
    seen = []

    def submit(self, function, *arguments):
        seen.append(outer := Future())
        base.submit(self, function, *arguments).add_done_callback(lambda done: outer.set_result(done.result()))
        return outer

    with (type("Watched", (base,), {"submit": submit}) if is_subclass else base)(1, mp_context=context) as ex:
        if not is_subclass:  # tqdm's `process_map` counts the calls in this way.
            ex.submit = submit.__get__(ex)
        return list(ex.map(pow, range(7), [2] * 7, chunksize=chunksize)), len(seen)


@pytest.mark.parametrize(("chunksize", "is_subclass"), [(1, False), (3, True)])
def test_map_calls_a_submit_that_has_been_replaced(chunksize, is_subclass):
    expected = watched_map(ProcessPoolExecutor, chunksize, is_subclass, multiprocessing.get_context("spawn"))
    assert watched_map(Executor, chunksize, is_subclass) == expected


@pytest.mark.parametrize(("short_s", "count"), [(1_000, 1), (0, 0)], ids=["short calls", "long calls"])
def test_short_calls_through_a_replaced_submit_cause_one_warning(monkeypatch, caplog, short_s, count):
    class Watched(Executor):
        def submit(self, *arguments):
            return super().submit(*arguments)

    for name, value in {"TIMED_CALLS": 10, "SHORT_CALL_S": short_s, "_has_warned": False}.items():
        monkeypatch.setattr(f"tasksprint.executor.map.items.{name}", value)
    with Watched(1) as ex:
        assert [sum(ex.map(abs, range(20))) for _ in range(2)] == [190, 190]
    warned = [each.pathname for each in caplog.records if "`submit` is overridden" in each.getMessage()]
    assert warned == [__file__] * count
    assert caplog.text.count("pass a larger chunksize") == count


def test_map_does_not_call_the_submit_of_a_subclass_if_that_needs_other_arguments():
    class Ranked(Executor):
        def submit(self, priority, function, *arguments):
            return super().submit(function, *arguments)

    with Ranked(1) as ex:
        assert list(ex.map(abs, [-1, -2])) == [1, 2]


def test_a_map_ends_after_the_callbacks_of_a_replaced_submit():
    counted = []

    def submit(*arguments):
        (future := Executor.submit(ex, *arguments)).add_done_callback(lambda _: counted.append(time.sleep(0.05)))
        return future

    with Executor(1) as ex:
        ex.submit = submit
        assert len(list(ex.map(abs, range(5)))) == len(counted)


def test_leaving_a_map_cancels_the_futures_of_a_replaced_submit():
    with Executor(1) as ex:
        futures = [Future(), Future()]
        ex.submit = lambda function, number: futures[number]
        with pytest.raises(TimeoutError):
            next(ex.map(abs, range(2), timeout=0))
    assert [each.cancelled() for each in futures] == [True, True]


def test_the_standard_class_can_be_replaced_by_a_function_before_the_first_use(tmp_path):
    text = """
        import concurrent.futures as futures, tasksprint
        futures.ProcessPoolExecutor = lambda count: tasksprint.Executor(count)
        with futures.ProcessPoolExecutor(1) as ex:
            print(ex.submit(abs, -1).result())
    """
    assert script(tmp_path, text).stdout == "1\n"


def test_an_error_names_the_initializers_argument_that_cannot_be_pickled():
    with pytest.raises(PicklingError, match="argument 2 of the initializer print, of type generator, cannot"):
        Executor(1, initializer=print, initargs=[1, (each for each in "ab")])
