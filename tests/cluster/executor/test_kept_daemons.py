"""A later local Executor reuses the daemons of an earlier one, and nothing else."""

import gc
import os
import subprocess
import sys
import textwrap
import threading
import time
import weakref
from pathlib import Path

import psutil
import pytest
from tests.waiting import wait_until

from tasksprint import Executor, Pool
from tasksprint.executor.runtime import kept_daemons

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux reuses daemons")


def client_and_worker():
    return os.getppid(), os.getpid()


def is_running(pid):
    try:
        return psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


@pytest.mark.slow
def test_kept_daemons_do_not_keep_the_event_loop_of_an_executor():
    with Executor(1) as ex:
        ex.submit(int).result()
        loop = weakref.ref(ex._session.thread.loop)
    del ex
    gc.collect()
    assert kept_daemons._idle and loop() is None


def test_a_later_executor_has_the_same_client_and_new_workers(tmp_path, monkeypatch, capfd):
    with Pool(1, os.putenv, ("LEFT", "1")) as pool:
        client, worker = pool.apply(client_and_worker)
        for _ in range(5):
            pool.apply(int)
    assert not is_running(worker)
    monkeypatch.chdir(tmp_path)
    os.mkfifo("gate")
    with Executor(1) as ex:
        running, waiting = ex.submit(Path("gate").read_text), ex.submit(print, "cancelled")
        wait_until(lambda: waiting.task)
        is_cancelled = waiting.cancel()  # The earlier Executor has started a task with this number.
        Path("gate").write_text("open")
        assert (is_cancelled, running.result(), ex.submit(os.getppid).result()) == (True, "open", client)
        assert ex.submit(os.getcwd).result() == os.getcwd()
        ex.submit(os.system, "echo printed $LEFT").result()
    assert capfd.readouterr().out == "printed\n"


def use_cache(ex, monkeypatch):
    ex.options(cache="1").submit(time.time).result()


def leave_call_running(ex, monkeypatch):
    wait_until(ex.submit(time.sleep, 60).running)
    ex.__exit__(KeyboardInterrupt, KeyboardInterrupt(), None)


@pytest.mark.slow
@pytest.mark.parametrize("action", [use_cache, leave_call_running, lambda _, patch: patch.setenv("CHANGED", "1")])
def test_daemons_that_could_make_a_difference_are_stopped(monkeypatch, action):
    with Executor(1) as ex:
        client = ex.submit(os.getppid).result()
        action(ex, monkeypatch)
    with Executor(1) as ex:
        assert ex.submit(os.getppid).result() != client
        wait_until(lambda: not is_running(client))


def test_what_a_process_inherits_is_compared():
    before, mask = kept_daemons._inherited(), os.umask(0o7)
    changed = kept_daemons._inherited()
    os.umask(mask)
    assert before == kept_daemons._inherited() != changed


def test_idle_daemons_stop_by_themselves(monkeypatch):
    monkeypatch.setattr(kept_daemons, "IDLE_S", 0.01)
    with Executor(1) as ex:
        client = ex.submit(os.getppid).result()
    wait_until(lambda: not is_running(client) and all(it.name != "tasksprint-daemons" for it in threading.enumerate()))


@pytest.mark.slow
@pytest.mark.parametrize(
    "end", ["pass", "os._exit(0)", "os.fork() or os._exit(0); assert threading.active_count() == 1"]
)
def test_nothing_outlives_the_script(tmp_path, end):
    script = f"""
        import os, threading, tasksprint
        for _ in range(2):
            with tasksprint.Executor(1) as ex:
                print(ex.submit(os.getppid).result(), flush=True)
        {end}
    """
    command, environment = [sys.executable, "-c", textwrap.dedent(script)], {**os.environ, "TMPDIR": str(tmp_path)}
    first, second = subprocess.run(command, env=environment, stdout=subprocess.PIPE, check=True).stdout.split()
    assert first == second
    wait_until(lambda: not is_running(int(first)) and not os.listdir(tmp_path))
