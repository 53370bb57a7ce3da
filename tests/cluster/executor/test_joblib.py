"""Tests of joblib loops on a local cluster. They cover what joblib's own tests (see tests/peers) do not."""

import builtins
import os
import random
import signal
import threading
import time
from concurrent.futures import BrokenExecutor
from unittest.mock import Mock

import numpy
import pytest
from tests.cluster.running import script
from tests.waiting import TIMEOUT_S

import tasksprint.joblib
from tasksprint.executor import libraries
from tasksprint.executor.integrations import shared_executors

joblib = pytest.importorskip("joblib")
Parallel, delayed, parallel_config = joblib.Parallel, joblib.delayed, joblib.parallel_config


@pytest.fixture(scope="module", autouse=True)
def _registered():
    tasksprint.joblib.register()


def drawn(n_jobs=2, batch_size="auto"):
    def draw():
        return random.random(), numpy.random.random(), numpy.random.default_rng().random()

    return Parallel(n_jobs=n_jobs, batch_size=batch_size)(delayed(draw)() for _ in range(60))


@pytest.mark.slow
def test_random_numbers_depend_only_on_the_seed_and_the_position():
    runs = []
    for n_jobs, batch_size in [(2, 1), (2, 7), (3, "auto")]:
        with parallel_config("tasksprint", seed=0):
            runs.append([drawn(n_jobs, batch_size) for _ in range(2)])
    assert runs[0] == runs[1] == runs[2]
    assert len(numpy.unique(runs[0])) == 2 * 60 * 3


@pytest.mark.slow
def test_loops_without_a_seed_do_not_repeat_their_numbers():
    runs = []
    for _ in range(2):
        with parallel_config("tasksprint"):
            runs.append(drawn())
    assert len(numpy.unique(runs)) == 2 * 60 * 3


def test_a_loop_inside_a_loop_can_use_the_backend_too():
    def inner(count):
        tasksprint.joblib.register()  # As a module does that the worker imports.
        return Parallel(n_jobs=2, backend="tasksprint")(delayed(abs)(-number) for number in range(count))

    assert Parallel(n_jobs=2, backend="tasksprint")(delayed(inner)(count) for count in (2, 3)) == [[0, 1], [0, 1, 2]]


@pytest.mark.slow
@pytest.mark.parametrize("leaks", [False, True])
def test_a_worker_is_replaced_if_it_leaks_but_not_for_its_garbage(leaks):
    def grow():
        cycle = [b"x" * 160_000_000]
        cycle.append(cycle)
        if leaks:
            vars(builtins).setdefault("leaked", []).append(cycle)
        time.sleep(1.1)
        return os.getpid()

    pids = Parallel(n_jobs=2, backend="tasksprint", batch_size=1)(delayed(grow)() for _ in range(8))
    assert (len(set(pids)) > 2) == leaks


def flaky(folder, failures, fail):
    """Return a function that generates `count` flaky tasks.

    Each task calls `fail` in its first `failures` attempts, and then returns the number of earlier attempts.
    """

    def attempt(number):
        with open(folder / str(number), "a") as marks:
            before = marks.tell()
            marks.write("x")
        if before < failures:
            fail()
        return before

    return lambda count: (delayed(attempt)(number) for number in range(count))


def test_each_task_has_its_own_retries(tmp_path):
    with parallel_config("tasksprint", retries=2):
        assert Parallel(n_jobs=2)(flaky(tmp_path, 2, lambda: 1 / 0)(40)) == [2] * 40


def test_an_exception_is_not_retried_unless_asked(tmp_path):
    with parallel_config("tasksprint"), pytest.raises(ZeroDivisionError):
        Parallel(n_jobs=2)(flaky(tmp_path, 1, lambda: 1 / 0)(1))


@pytest.mark.warns
def test_a_killed_worker_raises_as_in_loky_unless_there_are_retries(tmp_path):
    from joblib.externals.loky.process_executor import TerminatedWorkerError

    def die():
        os.kill(os.getpid(), signal.SIGKILL)

    with parallel_config("tasksprint"), pytest.raises(TerminatedWorkerError, match="SIGKILL"):
        Parallel(n_jobs=2)(flaky(tmp_path, 1, die)(1))
    assert (tmp_path / "0").read_text() == "x"
    with parallel_config("tasksprint", retries=1):
        assert Parallel(n_jobs=2)(flaky(tmp_path, 2, die)(1)) == [2]


@pytest.mark.slow
def test_cached_tasks_are_found_at_any_position(tmp_path):
    def record(number):
        with open(tmp_path / "ran", "a") as file:
            file.write(str(number))
        return number

    with parallel_config("tasksprint", cache="v1"):
        for numbers in ([1, 2, 3], [4, 3, 1]):
            assert Parallel(n_jobs=2)(map(delayed(record), numbers)) == numbers
    assert sorted((tmp_path / "ran").read_text()) == list("1234")


@pytest.mark.parametrize(("keywords", "text"), [({"retrys": 1}, "retrys"), ({"retries": "2"}, "retries")])
def test_the_error_for_an_invalid_keyword_names_it(keywords, text):
    with parallel_config("tasksprint", **keywords), pytest.raises(TypeError, match=text):
        Parallel(n_jobs=2)([delayed(abs)(1)])


@pytest.mark.slow
def test_arrays_are_writable_in_the_same_cases_as_with_loky():
    arrays = [numpy.zeros(size, "u1") for size in (99_999, 100_000, 100_001)]

    def writable(backend, mode):
        loop = Parallel(n_jobs=2, backend=backend, max_nbytes=100_000, mmap_mode=mode)
        return loop(delayed(lambda array: array.flags.writeable)(array) for array in arrays)

    try:
        for mode in ("r", "c", "r+", "w+"):
            assert writable("tasksprint", mode) == writable("loky", mode)
    finally:
        joblib.externals.loky.get_reusable_executor(reuse=True).shutdown()


def test_tasks_share_their_writes_to_a_large_array_on_this_machine_and_cannot_write_elsewhere(tmp_path):
    def mark(array, place):
        array[place, 1] = 1
        return int(array.sum())

    def marks(**keywords):
        first, second = numpy.zeros((200, 3), order="F"), numpy.zeros((200, 3))
        with parallel_config("tasksprint", **keywords):
            loop = Parallel(n_jobs=2, max_nbytes=100, mmap_mode="r+", batch_size=1, pre_dispatch=1)
            return loop(delayed(mark)(array, place) for place in range(3) for array in (first, second))

    assert marks() == [1, 1, 2, 2, 3, 3]
    with pytest.raises(ValueError, match="read-only"):
        marks(cache="v1")


GLOBALS = """
import dataclasses, joblib, tasksprint.joblib
tasksprint.joblib.register()
SEEN, COUNT = [], 0

@dataclasses.dataclass
class Counted:
    count: int
    def add(self):
        SEEN.append(0)
        return Counted(len(SEEN))

def count():
    global COUNT
    COUNT += 1
    return COUNT

loop = joblib.Parallel(n_jobs=2, backend="tasksprint", batch_size=2)
assert loop(joblib.delayed(count)() for _ in range(8)) == [1, 2] * 4
assert loop(joblib.delayed(Counted(0).add)() for _ in range(8)) == [Counted(1), Counted(2)] * 4
assert Counted.add.__globals__ is globals() and not SEEN
"""


@pytest.mark.slow
def test_each_batch_has_its_own_copy_of_the_scripts_globals_as_with_loky(tmp_path):
    script(tmp_path, GLOBALS)


EARLIER_TASKS = """
import enum, functools, os, sys, joblib, numpy, tasksprint.joblib
tasksprint.joblib.register()
OPTIONS, COUNT, SMALL, MISSING = {"scale": 1}, 0, numpy.zeros(3), object()
BOTH = [OPTIONS]
Mode = enum.Enum("Mode", "FAST")

class Tally:
    total, rows = 0, []

def counter(count=0):
    def add():
        nonlocal count
        count += 1
        return count
    return add

add = counter()

def start():
    assert OPTIONS["scale"] and not Tally.rows

def work(number, mode, seen=[], marker=MISSING):
    global COUNT, NEW
    OPTIONS["scale"] *= 10
    COUNT, Tally.total, SMALL[0], NEW = COUNT + 1, Tally.total + 1, SMALL[0] + 1, globals().get("NEW", 0) + 1
    Tally.rows.append(1), seen.append(1)
    same = mode is Mode.FAST, marker is MISSING
    return BOTH[0]["scale"], COUNT, Tally.total, len(Tally.rows), len(seen), int(SMALL[0]), add(), NEW, *same

def results(backend, **options):
    with joblib.parallel_config(backend, **options):
        return set(joblib.Parallel(2, batch_size=1)(joblib.delayed(work)(it, Mode.FAST) for it in range(6)))

expected = results("loky", initializer=start)
assert len(expected) == 1, expected
for options in ({"initializer": start}, {"cache": "v1"}):
    assert (found := results("tasksprint", **options)) == expected, found
"""


@pytest.mark.slow
def test_an_initializer_or_a_cache_does_not_show_a_task_the_globals_of_earlier_ones(tmp_path):
    script(tmp_path, EARLIER_TASKS)


INITIALIZED = """
import sqlite3, joblib, tasksprint.joblib
tasksprint.joblib.register()
STATE, ROWS, DEFAULTS, SEEN, RATE = {}, [0] * 20_000, {}, [], 3

class Model:
    def __init__(self): self.options = DEFAULTS
    def rate(self): return Rate(RATE)

class Rate(int): pass
class Config: level = 0

def start():
    global link, model
    link, model, STATE["link"], Config.level = sqlite3.connect(":memory:"), Model(), sqlite3.connect(":memory:"), 2
    ROWS.append(5)

def work():
    SEEN.append(1)
    asked = [each.execute("select 1").fetchone()[0] for each in (link, STATE["link"])]
    return *asked, ROWS[-1], Config.level, model.options is DEFAULTS, model.rate(), len(SEEN)

with joblib.parallel_config("tasksprint", initializer=start):
    found = joblib.Parallel(2, batch_size=1)(joblib.delayed(work)() for _ in range(8))
assert set(found) == {(1, 1, 5, 2, True, 3, 1)} and all(type(each[5]) is Rate for each in found), found
"""


def test_every_batch_finds_what_the_initializer_has_stored(tmp_path):
    script(tmp_path, INITIALIZED)


def test_loops_that_share_a_backend_are_independent():
    with parallel_config("tasksprint"):
        numbers = Parallel(n_jobs=2, return_as="generator", batch_size=1)(delayed(abs)(-n) for n in range(50))
        assert next(numbers) == 0
        with pytest.raises(TypeError):
            Parallel(n_jobs=2)([delayed(abs)("text")])
        assert list(numbers) == list(range(1, 50))


@pytest.mark.slow
def test_the_address_may_be_a_cluster():
    with tasksprint.Cluster.local(slots=1) as cluster, parallel_config("tasksprint", address=cluster):
        assert Parallel()(delayed(abs)(-number) for number in range(3)) == [0, 1, 2]
        assert cluster.jobs()


def test_the_generator_of_tasks_may_use_the_same_cluster():
    def tasks():
        for number in range(8):
            yield delayed(sum)(Parallel(n_jobs=2, backend="tasksprint")(delayed(abs)(-n) for n in range(number)))

    loop = Parallel(n_jobs=2, backend="tasksprint", timeout=TIMEOUT_S)
    assert loop(tasks()) == [sum(range(number)) for number in range(8)]


@pytest.mark.parametrize(("task_s", "sizes"), [(1e-5, [2, 4, 32, 256]), (0.01, [2, 4, 8, 16])])
def test_batches_grow_faster_than_joblibs_only_if_tasks_are_very_short(task_s, sizes):
    backend = tasksprint.joblib.TasksprintBackend()
    backend.parallel, found = Parallel(), [1]
    for _ in sizes:
        backend.batch_completed(found[-1], 0.002 + found[-1] * task_s)
        found.append(backend.compute_batch_size())
    assert found[1:] == sizes


def test_a_loop_fails_when_its_executor_refuses_a_later_batch():
    def tasks():
        for _ in range(50):
            if threading.current_thread() is not threading.main_thread():
                loop._backend._workers.shutdown(wait=False)
            yield delayed(abs)(1)

    loop = Parallel(n_jobs=2, backend="tasksprint", timeout=TIMEOUT_S)
    with pytest.raises((RuntimeError, BrokenExecutor), match="shutdown|closed"):
        loop(tasks())
    shared_executors._executors.clear()


def test_shared_executors_are_keyed_by_the_content_of_their_keywords(monkeypatch):
    monkeypatch.setattr(shared_executors, "Executor", lambda *_, **__: Mock(_broken=""))
    monkeypatch.setattr(shared_executors, "_executors", {})
    first, second = numpy.zeros((2, 5000))
    second[2500] = 1  # repr() elides this element, so both arrays print the same.
    executors = [shared_executors.executor_for(2, initargs=(array,)) for array in (first, second, first.copy())]
    assert executors[0] is executors[2] is not executors[1]


@pytest.mark.slow
@pytest.mark.parametrize(("version", "is_supported"), [("1.5.2", False), ("1.6.0", True), ("1.10.dev0", True)])
def test_an_old_version_is_refused_with_the_remedy(monkeypatch, version, is_supported):
    monkeypatch.setattr(joblib, "__version__", version)
    libraries.require.cache_clear()
    if is_supported:
        assert tasksprint.joblib.TasksprintBackend.default_n_jobs == -1
    else:
        with pytest.raises(ImportError, match=r"version 1\.5\.2 is installed.*pip install .*'joblib>=1\.6'"):
            tasksprint.joblib.register()
