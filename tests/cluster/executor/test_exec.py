"""`tasksprint exec` and `replace_pools`. A plain run of the same program is the oracle."""

import json
import os
import signal
import subprocess
import sys
import zipapp
from pathlib import Path

import pytest
from tests.cluster.isolated import isolated_cluster
from tests.waiting import TIMEOUT_S

EXEC = [sys.executable, "-m", "tasksprint", "exec"]
NO_POOL = "has opened no process pool that can be replaced"
WHERE = """
import json, multiprocessing, os, sys

def where(_=None):
    return "tasksprint.worker.node" in sys.modules
"""


@pytest.fixture(scope="module")
def remote(tmp_path_factory):
    """The variables that select a cluster with three slots."""
    with isolated_cluster(tmp_path_factory.mktemp("exec"), clients=1, slots=3) as cluster:
        yield cluster.variables | {"TASKSPRINT_COORDINATORS": cluster.address}


@pytest.fixture
def run(tmp_path):
    def run(*words, text=None, variables=None, **options):
        if text is not None:
            (tmp_path / "main.py").write_text(text)
        environment = os.environ | (variables or {})
        how = {"cwd": tmp_path, "env": environment, "capture_output": True, "text": True, "timeout": TIMEOUT_S}
        return subprocess.run(words, **how, **options)

    return run


def printed(done):
    assert (done.returncode, done.stderr) == (0, "")
    return json.loads(done.stdout)


def outcome(done):
    errors = "".join(line for line in done.stderr.splitlines(keepends=True) if NO_POOL not in line)
    return done.returncode, done.stdout, errors


EACH_KIND = """
import concurrent.futures as cf, joblib, multiprocessing.pool
from concurrent.futures import ProcessPoolExecutor as Renamed
from multiprocessing import Pool

class Counting(Renamed):
    def __init__(self, size):
        super().__init__(size)
        self.count = 0

    def submit(self, *arguments):
        self.count += 1
        return super().submit(*arguments)

if __name__ == "__main__":
    found = {}
    with Renamed(2, multiprocessing.get_context("fork")) as pool:
        found["executor"] = pool.submit(where).result()
    with Counting(2) as pool:
        found["subclass"] = all(pool.map(where, "ab")) and pool.count == 2 and isinstance(pool, Counting)
    for name, make in {"pool": Pool, "context": multiprocessing.get_context("spawn").Pool}.items():
        with make(2) as pool:
            found[name] = pool.apply(where)
    found["joblib"] = all(joblib.Parallel(2)(joblib.delayed(where)() for _ in "ab"))
    others = [joblib.Parallel(**it)([joblib.delayed(where)()])[0] for it in ({}, {"n_jobs": 2, "prefer": "threads"})]
    with cf.ThreadPoolExecutor() as threads, multiprocessing.pool.ThreadPool(1) as pool:
        others += [threads.submit(where).result(), pool.apply(where)]
    print(json.dumps([found, others]))
"""


@pytest.mark.parametrize("is_remote", [False, True])
def test_each_process_pool_is_replaced_and_nothing_else(run, request, is_remote):
    variables = request.getfixturevalue("remote") if is_remote else {}
    found, others = printed(run(*EXEC, "main.py", text=WHERE + EACH_KIND, variables=variables))
    assert found == dict.fromkeys(["executor", "subclass", "pool", "context", "joblib"], True)
    assert others == [False] * 4


def test_a_size_that_stands_for_this_machine_gets_all_slots(run, remote):
    text = """
from concurrent.futures import ProcessPoolExecutor
import joblib

if __name__ == "__main__":
    found = [os.cpu_count()]
    for size in (None, 7, 2, 1):
        with ProcessPoolExecutor(size) as executor, multiprocessing.Pool(size) as pool:
            found.append([executor.slots, pool._processes, joblib.effective_n_jobs(size or -1)])
    print(json.dumps(found))
"""
    cores = {"PYTHON_CPU_COUNT": "7", "LOKY_MAX_CPU_COUNT": "1"}
    done = run(*EXEC, "main.py", text=WHERE + text, variables=remote | cores)
    assert printed(done) == [7, [3] * 3, [3] * 3, [2] * 3, [1] * 3]


@pytest.mark.parametrize("method", ["fork", "forkserver"])
def test_workers_get_the_globals_of_their_start_method(run, method):
    text = f"""
import multiprocessing
RATE = 1

def rate():
    return RATE

if __name__ == "__main__":
    RATE = 2
    multiprocessing.set_start_method({method!r})
    with multiprocessing.Pool(1) as pool:
        print(pool.apply(rate))
"""
    assert printed(run(*EXEC, "main.py", text=text)) == printed(run(sys.executable, "main.py"))


def test_a_subclass_that_needs_the_standard_pools_internals_stays_and_is_named(run):
    text = """
from concurrent.futures import ProcessPoolExecutor

class Watched(ProcessPoolExecutor):
    def pids(self):
        return list(self._processes)

if __name__ == "__main__":
    with Watched(1) as pool:
        print(pool.submit(where).result(), len(pool.pids()))
"""
    done = run(*EXEC, "main.py", text=WHERE + text)
    assert (done.returncode, done.stdout) == (0, "False 1\n")
    reason = "because it depends on the standard pool's _processes"
    assert done.stderr == f"tasksprint: __main__.Watched has run on this machine, {reason}\n"


SELF = """
import os, signal, sys
print(sys.argv, sys.path[0], __name__, __file__, __spec__ and __spec__.name, repr(sys.stdin.read()))
print(sys.modules["__main__"].__dict__ is globals(), [it for it in os.environ if it == "TASKSPRINT_EXEC"])
print([signal.getsignal(each) for each in (signal.SIGINT, signal.SIGTERM, signal.SIGPIPE)], flush=True)
"""


@pytest.mark.parametrize(
    ("words", "end"),
    [
        (["main.py"], "sys.exit(7)"),
        (["main.py"], "1 / 0"),
        (["main.py"], "raise KeyboardInterrupt"),
        (["main.py"], "os.kill(os.getpid(), signal.SIGTERM)"),
        (["main.py"], "("),
        (["-m", "main"], "sys.exit('a message')"),
        (["app.pyz"], ""),
    ],
)
def test_arguments_streams_and_status_are_the_programs_own(run, tmp_path, words, end):
    (tmp_path / "app").mkdir()
    (tmp_path / "app/__main__.py").write_text(SELF)
    zipapp.create_archive(tmp_path / "app")
    arguments = [*words, "--resume", "a b", "-m", "--help"]
    plain = run(sys.executable, *arguments, text=SELF + end, input="text\n")
    done = run(*EXEC, *arguments, input="text\n")
    assert outcome(done) == outcome(plain)
    assert (NO_POOL in done.stderr) == (done.returncode != -signal.SIGTERM)


@pytest.mark.parametrize("first", ["#!{}\n", "#!/usr/bin/env {}\n", "#!/bin/sh\n'''exec' {} \"$0\" \"$@\"\n' '''\n"])
def test_an_installed_command_runs_on_its_own_python(run, tmp_path, first):
    (command := tmp_path / "bin/tool").parent.mkdir()
    command.write_text(first.format(sys.executable) + SELF)
    command.chmod(0o755)
    how = {"variables": {"PATH": f"{command.parent}:{os.environ['PATH']}"}, "input": ""}
    assert outcome(run(*EXEC, "tool", "x", **how)) == outcome(run("tool", "x", **how))
    assert outcome(run(*EXEC, sys.executable, "-u", command, **how)) == outcome(run(command, **how))


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        (["ls"], 2, "ls is not a Python program"),
        (["missing.py"], 2, "missing.py is neither a file nor a command"),
        (["python", "-c", "1"], 2, "python must be followed by a script"),
        (["--ssh", "a", "--slurm", "2", "main.py"], 2, "choose one of --ssh, --slurm"),
        (["-j", "2", "main.py"], 2, "-j is the number of calls on each machine"),
        (["--coordinators", "login", "main.py"], 1, "which cluster?"),
        ([sys.executable, "-S", "-E", "main.py"], 1, "install this release of TaskSprint there"),
    ],
)
def test_a_mistake_is_reported_before_the_program_starts(run, words, code, message):
    done = run(*EXEC, *words, text="print('started')")
    assert (done.returncode, done.stdout, done.stderr.count("\n")) == (code, "", 1)
    assert message in done.stderr


def test_resume_covers_all_pools_of_a_program(run):
    text = """
import time

def now(_):
    return time.time()

if __name__ == "__main__":
    os.chdir("/")
    with multiprocessing.Pool(1) as one, multiprocessing.Pool(1) as two:
        print([each.map(now, "ab") for each in (one, two)])
"""
    first, second = (run(*EXEC, "--resume", "finished", "main.py", text=WHERE + text) for _ in range(2))
    assert json.loads(second.stdout) == printed(first)


def test_the_context_manager_reaches_a_pool_that_was_imported_before_it(run):
    text = """
from concurrent.futures import ProcessPoolExecutor
import inspect, joblib, tasksprint

def ask():
    with ProcessPoolExecutor(1) as pool:
        return [pool.submit(where).result(), *joblib.Parallel(2)([joblib.delayed(where)()])]

if __name__ == "__main__":
    before = str(inspect.signature(ProcessPoolExecutor))
    with tasksprint.replace_pools():
        inside = ask()
    print(json.dumps([inside, ask(), before == str(inspect.signature(ProcessPoolExecutor))]))
"""
    assert printed(run(sys.executable, "main.py", text=WHERE + text)) == [[True, True], [False, False], True]


def test_the_context_manager_checks_its_arguments():
    from tasksprint import replace_pools

    with pytest.raises(TypeError, match="unexpected keyword argument 'max_workers'"), replace_pools(max_workers=2):
        pass


def test_a_cluster_or_an_executor_in_a_global_fails_no_call(run, tmp_path):
    Path(tmp_path, "library.py").write_text("def square(x):\n    return x * x\n\nclass Settings:\n    pass\n")
    text = """
from functools import partial
import library
from tasksprint import Cluster, Executor, Pool

def square(x):
    return library.square(x) * len(HELD)

with Cluster.local(slots=1) as cluster, Executor(cluster) as ex:
    HELD = {"cluster": cluster}
    library.cluster, library.Pool, library.submit = cluster, partial(Pool, address=cluster), partial(ex.submit, abs)
    library.both, library.settings = [cluster, (ex,)], library.Settings()
    library.settings.cluster = cluster
    print(list(ex.map(square, range(3))))
"""
    assert printed(run(sys.executable, "main.py", text=text)) == [0, 1, 4]


HASHED = """
import multiprocessing, os, subprocess
from concurrent.futures import ProcessPoolExecutor

def has(table, word):
    with open("ran", "a") as file:
        file.write(".")
    return hash(word) in table and hash(word) in TABLE

if __name__ == "__main__":
    TABLE = {hash("ash")}
    with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as pool:
        found = pool.submit(has, TABLE, "ash").result()
    print(str(found).lower(), os.getenv("PYTHONHASHSEED"), subprocess.getoutput("echo ${PYTHONHASHSEED-unset}"))
"""


@pytest.mark.parametrize("is_remote", [False, True])
def test_a_pool_that_forks_has_the_scripts_hashes_and_no_child_inherits_the_seed(run, request, is_remote, monkeypatch):
    monkeypatch.delenv("PYTHONHASHSEED", raising=False)
    variables = request.getfixturevalue("remote") if is_remote else {}
    expected = outcome(run(sys.executable, "main.py", text=HASHED))
    assert outcome(run(*EXEC, "main.py", variables=variables)) == expected == (0, "true None unset\n", "")


def test_the_hash_seed_repeats_no_recorded_call(run, tmp_path):
    text = HASHED.replace('open("ran", "a")', 'open(2, "w", closefd=False)')
    first, second = (run(*EXEC, "--resume", "record", "main.py", text=text) for _ in range(2))
    assert (first.stdout[:4], second.stdout[:4]) == ("true", "true")
    assert first.stderr == "." and not second.stderr.startswith(".")


@pytest.mark.parametrize(
    ("options", "variables"),
    [([], {"PYTHONHASHSEED": "7"}), ([], {"PYTHONHASHSEED": "random"}), (["--env", "PYTHONHASHSEED=7"], {})],
)
def test_the_users_own_hash_seed_applies_to_both(run, options, variables):
    assert run(*EXEC, *options, "main.py", text=HASHED, variables=variables).stdout.startswith("true")
