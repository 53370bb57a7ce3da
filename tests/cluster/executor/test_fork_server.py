"""Tests of the fork server, from which an Executor's local client gets its nodes."""

import os
import resource
import signal
import subprocess
import sys
import threading
from pathlib import Path

import psutil
import pytest
from tests.programs.witness import has_exited
from tests.waiting import wait_until

from tasksprint import Executor
from tasksprint.sdk import inheritance

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has a fork server")


@pytest.fixture
def startup_hook(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)

    def install(text, *, comes_with_python):
        location = "__file__ = os.path.join(os.path.dirname(os.__file__), 'sitecustomize.py')" * comes_with_python
        (tmp_path / "sitecustomize.py").write_text(f"import os, sys\n{text}\n{location}")

    return install


def is_forked() -> bool:
    return inheritance.IS_FORK_SERVER.encode() in Path("/proc/self/environ").read_bytes()


def server_of(executor: Executor) -> psutil.Process:
    """Return the oldest of the client's children that have a node's command line."""
    client = psutil.Process(executor.submit(os.getppid).result())
    nodes = [each for each in client.children() if each.cmdline()[-1:] == ["node"]]
    return min(nodes, key=psutil.Process.create_time)


@pytest.mark.slow
@pytest.mark.warns
@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "stopped"])
def test_a_forked_node_is_like_the_new_interpreter_that_follows_a_failure_of_the_server(fault):
    def describe():
        streams = [(each.encoding, each.seekable()) for each in (sys.__stdin__, sys.__stdout__, sys.__stderr__)]
        ids = {os.getsid(0), os.getpid(), threading.main_thread().native_id}
        limits = [resource.getrlimit(each) for each in (resource.RLIMIT_NOFILE, resource.RLIMIT_CORE)]
        descriptors = len(os.listdir("/proc/self/fd")) + is_forked()  # A fork has no pipe for printed output.
        return is_forked(), dict(os.environ), sys.path, os.nice(0), os.getppid(), len(ids), streams, limits, descriptors

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (500, hard))  # The client raises its limit after the server has started.
    try:
        with Executor(1, environment={"GREETING": "grüß dich"}) as executor:
            was_forked, *first = executor.submit(describe).result()
            assert was_forked
            (server := server_of(executor)).send_signal(fault)
            assert executor.submit(os._exit, 1).exception() is not None
            was_forked, *second = executor.submit(describe).result()
            assert not was_forked
            assert first == second
            assert not server.is_running()
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def test_the_server_imports_the_modules_for_all_nodes(startup_hook):
    startup_hook(
        "importers = {}\n"
        "sys.addaudithook(lambda event, it: event == 'import' and importers.setdefault(it[0], os.getpid()))",
        comes_with_python=True,
    )

    def origin():
        return os.getpid(), sys.modules["sitecustomize"].importers["tasksprint.worker.process"]

    # Variables that do not fit into a socket's buffer make each request arrive in pieces.
    variables = {f"LONG_{number}": "x" * 100_000 for number in range(3)}
    with Executor(1, max_tasks_per_child=1, environment=variables) as executor:
        processes, importers = zip(*[executor.submit(origin).result() for _ in range(3)], strict=True)
        assert len(set(processes)) == 3
        assert set(importers) == {server_of(executor).pid}


@pytest.mark.warns
def test_the_exit_code_of_a_forked_node_reaches_the_script():
    with Executor(1) as executor:
        assert "exited with code 7" in str(executor.submit(os._exit, 7).exception())
        assert "SIGUSR1" in str(executor.submit(signal.raise_signal, signal.SIGUSR1).exception())


def test_the_client_adopts_no_orphan_of_a_call():
    def leave_orphan():
        orphan = psutil.Process(int(subprocess.check_output("sleep 60 >/dev/null 2>&1 & echo $!", shell=True)))
        return orphan.ppid(), os.getppid()

    with Executor(1) as executor:
        adopter, client = executor.submit(leave_orphan).result()
    assert adopter != client


HOOKS = {
    "the user's": "",
    "thread": "import threading, time; threading.Thread(target=time.sleep, args=[600], daemon=True).start()",
    "file": "kept = open(__file__)",
    "numpy": "os.environ.setdefault('OPENBLAS_NUM_THREADS', '1'); import numpy",
}


@pytest.mark.slow
@pytest.mark.parametrize("hook", HOOKS)
def test_each_node_runs_a_startup_hook_whose_effects_a_fork_would_lose_or_share(startup_hook, hook):
    startup_hook(f"{HOOKS[hook]}\nprocess = os.getpid()", comes_with_python=hook != "the user's")
    with Executor(1) as executor:
        assert executor.submit(lambda: sys.modules["sitecustomize"].process == os.getpid()).result()


@pytest.mark.warns
def test_the_server_ends_with_a_killed_client():
    with Executor(1) as executor:
        server = server_of(executor)
        server.parent().kill()
        wait_until(lambda: has_exited(server.pid), "the server is still running")
        executor.shutdown(cancel_futures=True)
