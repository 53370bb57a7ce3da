"""What the workers of a process pool get from being the script's children: its locks and queues, and its interrupts."""

import multiprocessing
import os
import signal
import sys
import threading
import time
import traceback

import pytest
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
