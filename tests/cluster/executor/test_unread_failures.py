"""A script is told why calls have not done their work, whether or not it reads their results."""

import errno
import multiprocessing
import os
import subprocess
import sys
from concurrent.futures import FIRST_EXCEPTION, wait
from concurrent.futures.process import BrokenProcessPool
from contextlib import ExitStack, suppress
from pickle import PicklingError

import pytest
from tests.cluster.isolated import isolated_cluster
from tests.waiting import TIMEOUT_S, wait_until

from tasksprint import CallFailed, Executor, Pool
from tasksprint.executor.runtime.unread_failures import KEPT


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with isolated_cluster(tmp_path_factory.mktemp("unread")) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


class Unloadable:
    def __reduce__(self):
        return int, ("no number",)


def join(pool):
    pool.close()
    pool.join()


SUBMISSIONS = {
    "apply_async": lambda pool, value: pool.apply_async(id, [value]),
    "map_async": lambda pool, value: pool.map_async(id, [value] * 20),
    "imap": lambda pool, value: pool.imap(id, [*range(500), value]),
}


@pytest.mark.parametrize("submit", SUBMISSIONS.values(), ids=SUBMISSIONS)
def test_join_raises_for_arguments_that_cannot_be_loaded(submit):
    submit(pool := Pool(1), Unloadable())
    with pytest.raises(CallFailed, match=r"cannot be unpickled.*no number"):
        join(pool)


@pytest.mark.parametrize("call", [(id, Unloadable()), (Unloadable,)], ids=["argument", "result"])
def test_waiting_for_a_future_or_showing_it_does_not_tell_the_cause(call):
    ex = Executor(1)
    assert "raised CallFailed" in repr(wait([ex.submit(*call), ex.submit(int)], TIMEOUT_S).done)
    wait([ex.submit(*call)], TIMEOUT_S, FIRST_EXCEPTION)
    with pytest.raises(CallFailed, match="no number"):
        ex.shutdown()


@pytest.mark.parametrize("how", ["submit", "map", "last of many"])
def test_an_exception_is_read_even_if_its_traceback_is_cleared(how):
    with Executor(1) as ex:
        futures = [ex.submit(id, Unloadable()) for _ in range({"submit": 1, "map": 0}.get(how, KEPT + 1))]
        wait(futures, TIMEOUT_S)
        with pytest.raises(CallFailed) as caught:
            futures[-1].result() if futures else list(ex.map(id, [Unloadable()]))
        caught.value.with_traceback(None)  # `unittest` does this.


def test_an_error_callback_tells_the_cause():
    errors = []
    (pool := Pool(1)).apply_async(id, [Unloadable()], error_callback=errors.append)
    join(pool)
    assert "no number" in str(errors)


@pytest.mark.warns
def test_a_crash_counts_only_where_the_standard_pool_would_not_end():
    with Executor(1) as ex:
        ex.submit(os._exit, 3)
        ex.submit(int, "no number")
        ex.submit(id, (each for each in "no pool can pickle this"))
    (pool := Pool(1)).apply_async(os._exit, [3])
    with pytest.raises(CallFailed, match="3"):
        join(pool)


@pytest.mark.warns
@pytest.mark.parametrize("submit", SUBMISSIONS.values(), ids=SUBMISSIONS)
def test_calls_of_a_broken_pool_do_not_vanish(submit):
    pool = Pool(1, id, [Unloadable()])
    for _ in range(2):  # The second time, the Pool is broken before it gets the call.
        result = submit(pool, 1)
        wait_until(lambda: not pool._dispatcher._unfinished)
        with pytest.raises(BrokenProcessPool, match="no number"):
            pool._dispatcher.check_failures()
        del result
    join(pool)


def test_a_manager_that_the_machine_cannot_reach_is_named(cluster):
    with multiprocessing.get_context("spawn").Manager() as manager:
        (pool := Pool(**cluster.options)).apply_async(len, [shared := manager.dict()])
        with pytest.raises(CallFailed, match="proxy of a multiprocessing Manager"):
            join(pool)
        del shared


def test_a_pipe_that_only_a_pool_could_send_is_named_once(cluster):
    ends = multiprocessing.Pipe()
    (pool := Pool(**cluster.options)).apply_async(id, [ends[0]])
    with pytest.raises(PicklingError, match="end of a pipe"):
        join(pool)
    with suppress(PicklingError):
        (pool := Pool(**cluster.options)).apply(id, [ends[0]])
    join(pool)


# --- Output that cannot be written ---

PRINTING = """
import multiprocessing, os, sys, time
import tasksprint

def report(number, how):
    print(number, flush=how == "flush", end="" if how == "no newline" else "\\n", file=getattr(sys, sys.argv[3]))
    time.sleep(3600 * (how == "flush"))

if __name__ == "__main__":
    where, how = sys.argv[1:3]
    address = os.environ["ADDRESS"] if where == "cluster" else None
    pool = multiprocessing.Pool(2) if where == "pool" else tasksprint.Pool(2, address=address)
    try:
        (pool.starmap if how == "flush" else pool.starmap_async)(report, [(number, how) for number in range(20)])
        pool.close()
        pool.join()
    except OSError as error:
        sys.exit(error.errno)
    open("finished", "w").close()
"""


def run_printing(cluster, target, where, how, stream="stdout"):
    with open("main.py", "w") as file, ExitStack() as stack:
        print(PRINTING, file=file, flush=True)
        reader, writer = os.pipe()
        os.close(reader)
        stack.callback(os.close, writer)
        output = writer if target == "pipe" else stack.enter_context(open(target, "w"))
        variables = cluster.variables | {"ADDRESS": cluster.address, "PYTHONUNBUFFERED": ""}
        streams = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL, stream: output}
        command = [sys.executable, "main.py", where, how, stream]
        return subprocess.run(command, env=os.environ | variables, timeout=TIMEOUT_S, **streams).returncode


@pytest.mark.parametrize("where", ["local", "cluster"])
@pytest.mark.parametrize("target", ["pipe", pytest.param("/dev/full", marks=pytest.mark.slow)])
def test_a_failure_of_standard_output_stops_the_calls_as_in_a_pool(cluster, target, where):
    assert run_printing(cluster, target, where, "flush") == run_printing(cluster, target, "pool", "flush") > 1


@pytest.mark.slow
@pytest.mark.parametrize("where", ["local", "cluster"])
@pytest.mark.parametrize("how", ["unread", "no newline"])
def test_lost_rows_are_reported_even_if_no_result_is_read(cluster, where, how):
    assert run_printing(cluster, "pipe", where, how) == errno.EPIPE


@pytest.mark.slow
def test_a_failure_of_standard_error_changes_only_the_status(cluster):
    assert run_printing(cluster, "pipe", "cluster", "unread", "stderr") != 0
    assert os.path.exists("finished")
