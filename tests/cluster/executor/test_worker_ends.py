"""The files that no result of a call brings: those of the end of a worker, of a crash, and for a killed script."""

import atexit
import os
import signal
import subprocess
import sys
import threading
import time
from multiprocessing import resource_tracker
from pathlib import Path

import pytest
from tests.cluster.isolated import isolated_cluster
from tests.waiting import wait_until

from tasksprint import CallFailed, CallTimeout, Executor, Pool
from tasksprint.executor.executor import submission_of
from tasksprint.worker import current_call


@pytest.fixture(scope="module", params=["namespaces", "no namespaces"])
def remote(request, tmp_path_factory):
    folder, has_namespaces = tmp_path_factory.mktemp("cluster"), request.param == "namespaces"
    hidden = [tmp_path_factory.getbasetemp()]
    with isolated_cluster(folder, hidden=hidden, has_namespaces=has_namespaces) as started:
        if not started.isolation.hides_files:
            pytest.skip("this machine allows no mount namespaces, so the clients share the test's files")
        yield started.options


@pytest.fixture(autouse=True)
def in_new_directory(tmp_path, monkeypatch):
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")


def read(path):
    return Path(path).read_text()


logs = []


def open_log():
    logs.append(open("log", "a"))


def log(line, *, flush=False):
    print(line, file=logs[0], flush=flush)


def open_and_log(line):
    if not logs:
        open_log()
    log(line)


def write_later(seconds, path):
    threading.Timer(seconds, Path(path).write_text, ["saved"]).start()


def write_at_exit(path, size=1):
    atexit.register(Path(path).write_text, "x" * size)


def start(line):
    return os.system(f"({line}) </dev/null >/dev/null 2>&1 &")


@pytest.mark.parametrize("opener", ["initializer", "call"])
def test_what_a_call_leaves_in_a_buffer_arrives_with_its_result(remote, opener):
    with Executor(max_workers=1, initializer=open_log if opener == "initializer" else None, **remote) as ex:
        for number in range(4):
            ex.submit(open_and_log, number).result()
            assert read("log").split() == [*"0123"[: number + 1]]
        list(ex.map(open_and_log, range(4, 30)))
        assert sorted(map(int, read("log").split())) == [*range(30)]
    assert len(read("log").split()) == 30


def test_the_last_lines_of_every_worker_arrive(remote):
    with Executor(initializer=open_log, max_tasks_per_child=2, **remote) as ex:
        for number in range(5):
            ex.submit(log, number, flush=number == 2).result()
    assert sorted(read("log").split()) == list("01234")


@pytest.mark.slow
def test_the_files_of_threads_exit_handlers_and_programs_arrive(remote):
    with Executor(**remote) as ex:
        ex.submit(write_later, 0.5, "thread")
        ex.submit(write_at_exit, "handler", 3_000_000)
        ex.submit(start, "sleep 1; echo saved > program")
    assert (read("thread"), len(read("handler")), read("program")) == ("saved", 3_000_000, "saved\n")


def begin_in_folder(name, how):
    os.mkdir(name)
    Path(name, "state").write_text("begun")
    if how == "thread":
        write_later(0.5, f"{name}/state")
    else:
        atexit.register(Path(name, "state").write_text, "saved")


@pytest.mark.parametrize("how", ["thread", "handler"])
@pytest.mark.slow
def test_the_end_finds_the_files_of_the_last_call(remote, how):
    with Executor(**remote) as ex:
        ex.submit(begin_in_folder, "run", how).result()
        time.sleep(1)
    assert read("run/state") == "saved"


def start_writer(number, seconds=1):
    os.mkdir(f"run-{number}")
    with open(f"run-{number}/out", "w") as out:
        logs.append(subprocess.Popen(f"echo a; sleep {seconds}; echo b", shell=True, stdout=out))


@pytest.mark.slow
def test_a_program_keeps_its_file_during_later_calls(remote):
    with Executor(**remote) as ex:
        list(ex.map(start_writer, range(12)))
    assert [read(f"run-{number}/out") for number in range(12)] == ["a\nb\n"] * 12


@pytest.mark.slow
def test_a_program_may_end_while_the_files_of_its_call_are_collected(remote):
    with Executor(**remote) as ex:
        list(ex.map(start_writer, range(60), [number / 3_000 for number in range(60)]))
    assert [number for number in range(60) if read(f"run-{number}/out") != "a\nb\n"] == []


@pytest.mark.slow
def test_shutdown_waits_for_a_long_thread(remote):
    with Executor(**remote) as ex:
        ex.submit(write_later, 11.5, "thread")
    assert read("thread") == "saved"


class Book:
    def __init__(self):
        self.file = open("book", "a")

    def add(self, line):
        print(line, file=self.file)


@pytest.mark.slow
def test_the_open_file_of_an_actor_arrives(remote):
    with Executor(**remote) as ex:
        ex.actor(Book).add("dropped").result()
        (kept := ex.actor(Book)).add("kept").result()
    assert kept and sorted(read("book").split()) == ["dropped", "kept"]


@pytest.mark.slow
def test_the_end_of_a_script_waits_like_shutdown(remote):
    Path("main.py").write_text(f"""if True:
        import atexit, pathlib, tasksprint
        ex = tasksprint.Executor(**{ {name: str(value) for name, value in remote.items()}!r})
        ex.submit(lambda: atexit.register(pathlib.Path("out").write_text, "x" * 3_000_000) and None)
    """)
    subprocess.run([sys.executable, "main.py"], check=True, timeout=60)
    assert len(read("out")) == 3_000_000


@pytest.mark.slow
def test_ctrl_c_ends_the_wait_for_a_thread(remote):
    Path("main.py").write_text(f"""if True:
        import os, signal, threading, tasksprint
        with tasksprint.Executor(**{ {name: str(value) for name, value in remote.items()}!r}) as ex:
            ex.submit(lambda: threading.Timer(1000, print).start()).result()
            threading.Timer(1, os.kill, [os.getpid(), signal.SIGINT]).start()
    """)
    done = subprocess.run([sys.executable, "main.py"], check=False, timeout=60, capture_output=True)
    assert done.returncode == -signal.SIGINT


@pytest.mark.slow
def test_shutdown_does_not_wait_for_a_cluster_that_has_stopped(tmp_path):
    with isolated_cluster(tmp_path, clients=1) as cluster:
        if not cluster.isolation.hides_files:
            pytest.skip("this machine allows no mount namespaces, so the clients share the test's files")
        ex = Executor(**cluster.options)
        ex.submit(open_log).result()
    submission_of(ex).session.job.cluster.result().connection.patience_ms = 500
    with pytest.raises(RuntimeError, match="what the workers have written since their last calls is lost"):
        ex.shutdown()


@pytest.mark.slow
def test_a_named_executor_ends_its_workers_but_not_its_actors(remote):
    with Executor(name="scan", initializer=open_log, **remote) as ex:
        ex.submit(log, "line")
        pid = ex.named_actor("solver", Solver).pid().result()
    assert read("log") == "line\n"
    with Executor(name="scan", **remote) as ex:
        assert ex.named_actor("solver", Solver).pid().result() == pid
        ex.end()
    assert read("log") == "line\n"


@pytest.mark.slow
def test_a_pool_that_is_joined_waits_for_its_workers(remote):
    pool = Pool(initializer=open_log, **remote)
    pool.map(log, "ab")
    pool.close()
    pool.join()
    assert sorted(read("log").split()) == ["a", "b"]


@pytest.mark.slow
def test_a_helper_that_waits_for_the_end_of_the_worker_takes_no_time(remote):
    with Executor(**remote) as ex:
        ex.submit(lambda: resource_tracker.ensure_running()).result()
        began_s = time.monotonic()
    assert time.monotonic() - began_s < 5


@pytest.mark.slow
def test_a_server_is_no_error(remote):
    with Executor(**remote) as ex:
        ex.submit(start, "echo ready > state; sleep 100")
    assert read("state") == "ready\n"


@pytest.mark.parametrize("line", ["sleep 100 > out", "while true; do echo >> out; sleep 0.3; done"])
@pytest.mark.slow
def test_a_program_that_keeps_writing_is_an_error(remote, line):
    with pytest.raises(RuntimeError, match="was still writing 'out' after 10 s"), Executor(**remote) as ex:
        ex.submit(start, line)
    assert os.path.exists("out")


@pytest.mark.slow
def test_a_worker_that_dies_at_its_end_is_an_error(remote):
    with pytest.raises(RuntimeError, match="has died before it had ended"), Executor(**remote) as ex:
        ex.submit(lambda: atexit.register(os._exit, 1) and None)


@pytest.mark.slow
def test_a_named_local_executor_waits_for_threads_and_files():
    with Executor(1, name="scan", folder="../data", initializer=open_log) as ex:
        ex.submit(log, "line")
        ex.submit(write_later, 0.5, "thread")
    assert (read("log"), read("thread")) == ("line\n", "saved")


def start_server():
    return os.posix_spawnp("sleep", ["sleep", "60"], os.environ)


def is_running(pid):
    return os.path.exists(f"/proc/{pid}/exe")


@pytest.mark.parametrize("is_interrupted", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_a_program_outlives_a_local_executor_unless_that_is_interrupted(is_interrupted):
    ex = Executor(1)
    server = ex.submit(start_server).result()
    ex.__exit__(*((KeyboardInterrupt, KeyboardInterrupt(), None) if is_interrupted else (None,) * 3))
    if is_interrupted:
        wait_until(lambda: not is_running(server))
    else:
        with Executor(1) as ex:
            assert ex.submit(is_running, server).result()
        os.kill(server, signal.SIGKILL)


@pytest.mark.slow
def test_a_program_outlives_a_local_worker_that_is_replaced():
    with Executor(1, max_tasks_per_child=1, resume="../record") as ex:
        server = ex.submit(start_server).result()
        assert ex.submit(is_running, server).result()
    assert is_running(server)
    os.kill(server, signal.SIGKILL)


# --- Calls that crash or time out ---


def solve(name, then):
    os.makedirs("logs", exist_ok=True)
    Path("logs", name).write_text("step 7")
    with open("shared", "a") as file:
        print(name, file=file)
    os._exit(3) if then == "crash" else time.sleep(then)


def test_the_files_of_a_call_that_crashes_arrive(remote):
    with Executor(**remote) as ex:
        futures = [ex.submit(solve, name, "crash") for name in "ab"]
        assert all(type(each.exception()) is CallFailed for each in futures)
        assert (read("logs/a"), read("logs/b"), sorted(read("shared").split())) == ("step 7", "step 7", ["a", "b"])


@pytest.mark.slow
@pytest.mark.warns
def test_only_the_last_try_counts(remote):
    with Executor(**remote) as ex:
        assert type(ex.options(retries=2).submit(solve, "a", "crash").exception()) is CallFailed
        assert read("shared") == "a\n"


def return_when_cancelled():
    solve("a", 0)
    while not current_call.current.task.is_cancelled():
        time.sleep(0.01)


@pytest.mark.parametrize("call", [(solve, "a", 100), (return_when_cancelled,)])
@pytest.mark.slow
def test_the_files_of_a_call_that_times_out_arrive(remote, call):
    with Executor(**remote) as ex:
        ex.options(labels=["client-1"]).submit(read, os.devnull).result()  # The limit must not cover a worker's start.
        assert type(ex.options(labels=["client-1"], timeout_s=3).submit(*call).exception()) is CallTimeout
        assert (read("logs/a"), read("shared")) == ("step 7", "a\n")


@pytest.mark.slow
def test_a_crash_in_a_large_copy(remote):
    Path("large").write_bytes(os.urandom(17 << 20))
    Path("old").write_text("old")
    with Executor(**remote) as ex:
        ex.submit(lambda: (os.remove("old"), solve("a", "crash"))).exception()
        assert (sorted(os.listdir()), read("logs/a")) == (["large", "logs", "shared"], "step 7")


def solve_item(number):
    if number % 100 == 0:
        solve(str(number), "crash" if number == 700 else 0)


@pytest.mark.slow
def test_a_crash_among_short_items(remote):
    with Executor(max_workers=1, **remote) as ex, pytest.raises(CallFailed):
        list(ex.map(solve_item, range(1000)))
    assert read("shared").split().count("700") == read("shared").split().count("600") == 1


@pytest.mark.slow
def test_a_conflict_is_a_note_on_the_crash(remote):
    with Executor(**remote) as ex:
        future = ex.submit(solve, "a", "crash")
        os.mkdir("logs")
        Path("logs/a").write_text("the script's")
        assert "none of its files are applied" in future.exception().__notes__[0]
    assert read("logs/a") == "the script's"


class Solver:
    def pid(self):
        return os.getpid()

    def solve(self, name, then):
        solve(name, then)


@pytest.mark.slow
def test_the_files_of_a_method_that_times_out_arrive(remote):
    with Executor(**remote) as ex:
        solver = ex.options(timeout_s=20).actor(Solver)
        solver.solve("a", 0).result()
        assert type(solver.solve("b", 100).exception()) is CallTimeout
        solver.solve("c", 0).result()
    assert read("shared").split() == ["a", "b", "c"]


# --- A named script that is killed ---

SHOP = """
import os, sys, time, tasksprint
from tasksprint.executor.actors.resident import SentSteps

class Book:
    count = 0

    def add(self, line):
        time.sleep(0.3)
        with open("book", "a") as file:
            print(line, " " * {size}, file=file)
        self.count += 1

    def total(self):
        return self.count, open("book").read().split()

with tasksprint.Executor(name="shop-{size}", **{options!r}) as ex:
    book = ex.named_actor("book", Book)
    if sys.argv[1] == "first":
        book.add("a").result()
        book.add("b").result()
        SentSteps.deliver = lambda *_: os._exit(9)
        book.add("c").result()
    print(*book.total().result())
"""


@pytest.mark.parametrize("size", [0, 100_000])
@pytest.mark.slow
def test_the_next_script_gets_the_files_of_an_actor(remote, size):
    Path("main.py").write_text(SHOP.format(size=size, options={name: str(value) for name, value in remote.items()}))
    assert subprocess.run([sys.executable, "main.py", "first"], check=False, timeout=60).returncode == 9
    assert read("book").split() == ["a", "b"]
    for _ in range(2):
        assert subprocess.check_output([sys.executable, "main.py", "next"], timeout=60) == b"3 ['a', 'b', 'c']\n"
        assert read("book").split() == ["a", "b", "c"]
