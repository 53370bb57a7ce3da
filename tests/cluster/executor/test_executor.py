"""Tests of `Executor` on a real local cluster. Most tests share one cluster."""

import asyncio
import concurrent.futures
import dataclasses
import functools
import io
import os
import random
import signal
import threading
import time
import zipfile

import numpy
import pytest
from tests.cluster.remote_functions import Point, remember, remembered, shifted

from tasksprint import Executor
from tasksprint.executor.outcomes import CallFailed, CallKilled, CallTimeout
from tasksprint.executor.runtime import stored_data
from tasksprint.submitter.caller_job import CallerJob

SEED = 7


@pytest.fixture(scope="module")
def executor():
    with Executor(max_workers=2) as executor:
        yield executor


@pytest.fixture(scope="module")
def single_worker():
    """Return an Executor on a separate cluster, with one worker, a seed and an initializer."""
    with Executor(1, seed=SEED, initializer=remember, initargs=(5,)) as executor:
        yield executor


def test_calls_are_accepted_while_the_cluster_starts(executor):
    future = executor.submit(pow, 2, 8)
    assert isinstance(future, concurrent.futures.Future)
    assert future.result() == 256


def test_calls_run_in_the_callers_working_directory(executor):
    assert executor.submit(os.getcwd).result() == os.getcwd()


def test_functions_and_classes_from_the_callers_modules_are_sent(executor):
    moved = executor.submit(shifted, Point(3), by=4).result()
    assert type(moved) is Point
    assert moved.x == 7


def test_closures_and_lambdas_are_sent(executor):
    factor = 3
    assert list(executor.map(lambda value: value * factor, range(5))) == [0, 3, 6, 9, 12]


def test_map_takes_generators_and_chunks(executor):
    assert list(executor.map(pow, (n for n in range(5)), range(5))) == [1, 1, 4, 27, 256]
    assert list(executor.map(pow, range(10), range(10), chunksize=3)) == [n**n for n in range(10)]


def test_a_few_dropped_futures_with_large_arguments_trigger_a_release(executor, monkeypatch):
    released, release = [], CallerJob.release
    monkeypatch.setattr(CallerJob, "release", lambda calls, tasks: (released.extend(tasks), release(calls, tasks)))
    size, count = 1_500, 200  # Larger arguments would go through files instead of the log.
    monkeypatch.setattr(stored_data, "DROPPED_BYTES", size * count // 2)
    logged = executor.options(timeout_s=1e6)  # Calls in ranges leave nothing to release.
    assert sum(logged.submit(len, bytes(size)).result() for _ in range(count)) == size * count
    executor.submit(int).result()  # This call makes the event loop run after the last future was dropped.
    assert len(released) > count // 4


def test_an_exception_keeps_its_type_and_has_the_remote_traceback(executor):
    def raise_error():
        raise ValueError("not today", 5)

    with pytest.raises(ValueError, match="not today") as caught:
        executor.submit(raise_error).result()
    assert caught.value.args == ("not today", 5)
    assert 'raise ValueError("not today", 5)' in str(caught.value.__cause__)


def test_an_exception_that_mypyc_has_compiled_is_raised_like_any_other(executor):
    kind = pytest.importorskip("mypy.errors").CompileError

    def fail(_=None):
        raise kind(["text"])

    assert executor.submit(fail).exception().messages == ["text"]
    with pytest.raises(kind):
        list(executor.map(fail, range(3)))


def test_an_exception_with_a_custom_constructor_is_reconstructed(executor):
    class CustomError(Exception):
        def __init__(self, text, code):
            super().__init__(text)
            self.code = code

    def raise_custom_error():
        raise CustomError("so", 5)

    with pytest.raises(CustomError, match="so") as caught:
        executor.submit(raise_custom_error).result()
    assert caught.value.code == 5


@pytest.mark.parametrize(
    ("function", "reason"),
    [(lambda: os._exit(3), "exited with code 3"), (lambda: os.kill(os.getpid(), signal.SIGSEGV), "SIGSEGV")],
    ids=["exit", "segfault"],
)
@pytest.mark.warns
def test_a_call_that_kills_its_process_does_not_affect_other_calls(executor, function, reason):
    others = [executor.submit(pow, n, 2) for n in range(10)]
    with pytest.raises(CallFailed, match=reason):
        executor.submit(function).result()
    assert [future.result() for future in others] == [n * n for n in range(10)]


def test_a_forked_child_of_a_call_does_not_report_a_result(executor):
    def forks():
        return os.fork() == 0

    assert executor.submit(forks).result() is False
    assert executor.submit(pow, 2, 3).result() == 8


def test_a_call_times_out(executor):
    with pytest.raises(CallTimeout, match=r"timeout_s of 0.2 s"):
        executor.options(timeout_s=0.2).submit(time.sleep, 30).result()


def test_kill_stops_a_running_call(executor):
    future = executor.submit(time.sleep, 30)
    while not future.running():
        time.sleep(0.01)
    assert not future.cancel()
    executor.kill(future)
    with pytest.raises(CallKilled):
        future.result()


def test_a_pickling_error_names_the_argument_or_result(executor):
    with pytest.raises(Exception, match=r"argument 2 of pow, of type lock, cannot be pickled"):
        executor.submit(pow, 2, threading.Lock()).result()
    with pytest.raises(Exception, match=r"the result of .*lock.*, of type lock, cannot be pickled"):
        executor.submit(threading.Lock).result()


def test_cached_functions_and_classes_with_slots_are_sent(executor):
    """Both are local definitions, so they are pickled by value, like those of a script."""

    @functools.cache
    def fibonacci(number):
        return number if number < 2 else fibonacci(number - 1) + fibonacci(number - 2)

    @dataclasses.dataclass(slots=True)
    class Pair:
        left: int
        right: int

    assert executor.submit(fibonacci, 60).result() == 1548008755920
    assert executor.submit(lambda pair: Pair(pair.right, pair.left), Pair(1, 2)).result() == Pair(2, 1)


def refuse():
    raise ValueError("not here")


class FailsToUnpickle:
    """An object that can be pickled but not unpickled."""

    def __reduce__(self):
        return refuse, ()


def test_an_unpickling_error_fails_only_its_own_call(executor):
    for more in (0, 100_000):  # The small result goes through the log, and the large one through a file.
        with pytest.raises(CallFailed, match="its result cannot be loaded in this process: ValueError: not here"):
            executor.submit(lambda more: (FailsToUnpickle(), bytes(more)), more).result()
    with pytest.raises(CallFailed, match=r"function or arguments cannot be unpickled on .*: ValueError: not here"):
        executor.submit(id, FailsToUnpickle()).result()
    with pytest.raises(CallFailed, match="cannot be unpickled"):
        list(executor.map(id, [0] * 100 + [FailsToUnpickle()]))
    assert executor.submit(pow, 2, 3).result() == 8


@pytest.mark.parametrize("source", [random, numpy.random], ids=["random", "numpy"])
def test_a_method_of_a_global_generator_draws_the_numbers_of_its_call(executor, source):
    method = source.random

    def draws_the_same(_):
        state = random.getstate(), numpy.random.get_state()
        drawn = method()
        random.setstate(state[0])
        numpy.random.set_state(state[1])
        return drawn == source.random()

    assert all(executor.map(draws_the_same, range(50)))
    assert len({executor.submit(method).result() for _ in range(3)}) == 3
    assert len(set(executor.map(source.uniform, [0] * 50, [1] * 50))) == 50


def test_small_arrays_own_their_data(executor):
    def resized(array):
        array.resize(5, refcheck=False)
        return array

    results = [executor.submit(resized, numpy.ones(10)).result(), *executor.map(resized, [numpy.ones(10)] * 50)]
    assert all(each.flags.owndata and each.tolist() == [1] * 5 for each in results)
    beside_a_large_one = executor.submit(tuple, [numpy.ones(3), numpy.ones(100_000)]).result()
    assert beside_a_large_one[0].flags.owndata


def test_arrays_keep_their_layout_and_a_broadcast_array_arrives_in_c_order(executor):
    fortran = numpy.ones((3, 4), dtype=">f8", order="F")
    returned = executor.submit(lambda array: array, fortran).result()
    assert (returned.strides, returned.dtype.str) == (fortran.strides, ">f8")
    assert executor.submit(lambda array: array.flags.c_contiguous, numpy.broadcast_to(numpy.ones(4), (3, 4))).result()


def test_many_results_that_are_too_large_for_the_log_arrive(executor):
    assert [len(each) for each in executor.map(bytes, [30_000] * 600, timeout=120)] == [30_000] * 600


def test_large_array_results_are_writable(executor):
    array = executor.submit(numpy.arange, 100_000).result()
    array[0] = 5
    assert array[:2].tolist() == [5, 1]


@pytest.mark.slow
def test_random_numbers_depend_on_the_seed_and_the_call_number(single_worker):
    def draw(_):
        return random.random(), numpy.random.random(), numpy.random.default_rng().random()

    with Executor(2, seed=SEED) as two:
        drawn = [list(executor.map(draw, range(6))) for executor in (single_worker, two)]
    assert drawn[0] == drawn[1]
    assert len({number for three in drawn[0] for number in three}) == 18


def test_an_initializer_sets_globals_for_the_calls(single_worker):
    assert single_worker.submit(remembered).result() == 5


def test_a_worker_is_replaced_after_max_tasks_per_child():
    def count():
        os.environ["CALLS"] = os.environ.get("CALLS", "") + "x"
        return os.environ["CALLS"], remembered()

    with Executor(1, max_tasks_per_child=2, initializer=remember, initargs=(5,)) as executor:
        assert [executor.submit(count).result() for _ in range(3)] == [("x", 5), ("xx", 5), ("x", 5)]


def test_an_executor_inside_a_call_does_not_wait_for_a_free_slot(executor):
    def outer(number):
        with Executor() as inner:
            return sum(inner.map(pow, range(number), range(number))) + executor.submit(pow, 2, 3).result()

    assert list(executor.map(outer, range(6))) == [sum(n**n for n in range(number)) + 8 for number in range(6)]


def test_a_future_can_be_an_argument_and_its_value_stays_on_the_cluster(executor):
    first = executor.submit(numpy.arange, 50_000)
    assert executor.submit(lambda array, by: int(array.sum()) * by, first, by=executor.submit(pow, 2, 1)).result() == (
        50_000 * 49_999
    )
    with pytest.raises(ZeroDivisionError):
        executor.submit(pow, executor.submit(divmod, 1, 0), 2).result()


def test_exceptions_are_retried_on_request(executor, tmp_path):
    def third_time():
        with open(tmp_path / "tries", "a") as file:
            file.write("x")
        if (tmp_path / "tries").stat().st_size < 3:
            raise OSError("not yet")
        return random.random()

    once = executor.submit(random.random)
    assert executor.options(retries=2).submit(third_time).result() != once.result()
    (tmp_path / "tries").unlink()
    with pytest.raises(OSError, match="not yet"):
        executor.options(retries=1).submit(third_time).result()
    assert (tmp_path / "tries").stat().st_size == 2


def test_a_call_that_no_machine_can_run_fails_with_the_reason(executor):
    futures = [executor.options(cores=64).submit(pow, n, 2) for n in range(2)]
    for future in futures:
        with pytest.raises(CallFailed, match=r"\(pow\) is to run, but .* 64 slots; the largest has 2 slots"):
            future.result()
    assert executor.submit(pow, 2, 3).result() == 8


def test_memory_is_limited(executor):
    with pytest.raises(MemoryError, match="out of memory"):
        executor.options(memory="300M").submit(bytearray, 500 << 20).result()


def test_a_cached_call_does_not_run_again(executor, tmp_path):
    def count(number):
        with open(tmp_path / "calls", "a") as file:
            file.write("x")
        return number, random.random()

    once = list(executor.options(cache="v1").map(count, range(3)))
    assert list(executor.options(cache="v1").map(count, range(5)))[:3] == once
    assert (tmp_path / "calls").stat().st_size == 5
    assert executor.options(cache="v2").submit(count, 0).result() != once[0]
    with Executor(1, seed=3) as one, Executor(1, seed=3) as another:  # The numbers depend on the key, not the position.
        one.submit(int)
        assert len({each.options(cache="v1").submit(count, 0).result() for each in (one, another)}) == 1


def test_output_of_a_running_call_is_shown_with_the_call_number(executor, tmp_path, monkeypatch):
    shown = []

    class Screen(io.StringIO):
        def write(self, text):
            shown.append(text)
            (tmp_path / "seen").touch()
            return len(text)

    def talk():
        print("hello", 5)
        while not (tmp_path / "seen").exists():
            time.sleep(0.01)
        os.write(2, b"the end\n")  # Write to the descriptor directly, as a subprocess would.

    monkeypatch.setattr("sys.stdout", Screen())
    future = executor.options(prints=True, timeout_s=60).submit(talk)
    future.result()
    name = f"call {future.number} ({talk.__qualname__})"
    assert "".join(shown).splitlines() == [f"{name}: hello 5", f"{name}: the end"]


def test_results_can_be_awaited(executor):
    async def scenario():
        assert await executor.asubmit(pow, 2, 4) == 16
        assert sorted([result async for result in executor.amap(pow, range(5), range(5))]) == [1, 1, 4, 27, 256]

    asyncio.run(scenario())


def test_put_uploads_a_read_only_snapshot(executor):
    array = numpy.arange(300_000)
    table = executor.put({"array": array})
    array[0] = 7  # This change must not affect the uploaded data.

    def read_entry(table, number):
        return int(table["array"][number]), table["array"].flags.writeable

    assert list(executor.map(read_entry, [table] * 3, range(3))) == [(0, False), (1, False), (2, False)]


def test_each_call_gets_its_own_copy_of_large_arguments_and_functions(executor):
    array = numpy.arange(300_000)

    def change(values, by):
        values[0] += by
        return int(values[0]) + int(array[-1])

    assert list(executor.map(change, [array] * 4, range(4))) == [299_999 + number for number in range(4)]
    assert executor.submit(change, array, by=5).result() == 300_004


@pytest.mark.slow
def test_requirements_are_installed_once(tmp_path, monkeypatch):
    """The test builds a minimal wheel, with one module and the metadata that pip requires."""
    pytest.importorskip("pip")
    wheel = tmp_path / "answers-1.0-py3-none-any.whl"
    with zipfile.ZipFile(wheel, "w") as file:
        file.writestr("answers.py", "answer = 42\n")
        file.writestr("answers-1.0.dist-info/METADATA", "Metadata-Version: 2.1\nName: answers\nVersion: 1.0\n")
        file.writestr("answers-1.0.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        file.writestr("answers-1.0.dist-info/RECORD", "")
    monkeypatch.setenv("TASKSPRINT_HOME", str(tmp_path / "home"))

    def ask():
        import answers

        return answers.answer

    with Executor(1, requirements=[str(wheel)]) as executor:
        assert executor.submit(ask).result() == 42
    with Executor(1, requirements=["no such package"]) as executor:
        for _ in range(2):
            with pytest.raises(Exception, match=r"(pip|uv) cannot install"):
                executor.submit(ask).result()
