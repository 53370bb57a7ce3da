"""Tests of the first local cluster of a script, whose daemons start before the Executor's parts are imported."""

import json
import os
import subprocess
import sys

import psutil
import pytest

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has early daemons")

PRELUDE = """
import ctypes, json, os, sys, psutil
from tasksprint import Executor, Pool

def daemons():
    found = {each.cmdline()[each.cmdline().index("tasksprint") + 1]: each for each in children()}
    return dict(sorted(found.items()))

def children():
    return [each for each in psutil.Process().children() if "tasksprint-keeper" not in each.cmdline()]

def are_early_daemons():
    return {name: each.cmdline()[-1] == "" for name, each in daemons().items()}

def adopts_orphans():
    ctypes.CDLL(None).prctl(37, ctypes.byref(flag := ctypes.c_int()), 0, 0, 0)
    return flag.value
"""


@pytest.fixture
def run(tmp_path):
    def run(text, **variables):
        (tmp_path / "main.py").write_text(PRELUDE + text)
        command = [sys.executable, "-W", "error", "main.py"]
        done = subprocess.run(command, cwd=tmp_path, env=os.environ | variables, capture_output=True, text=True)
        assert (done.returncode, done.stderr) == (0, "")
        return json.loads(done.stdout)

    return run


def test_importing_the_classes_imports_no_session_and_starts_nothing(run):
    text = "print(json.dumps([[*{'asyncio', 'cloudpickle', 'msgspec'} & {*sys.modules}], len(children())]))"
    assert run(text) == [[], 0]


def test_a_plain_map_imports_no_other_feature(run):
    imported = run("""
def square(x):
    return x * x

with Executor(2) as executor:
    assert list(executor.map(square, range(4))) == [0, 1, 4, 9]
print(json.dumps(list(sys.modules)))
""")
    ours = {name.removeprefix("tasksprint.") for name in imported if name.startswith("tasksprint.")}
    features = (
        "executor.actors", "executor.caching", "executor.dask.", "executor.resume", "legacy", "storage", "transfer",
        "transport.tls", "trees", "worker.actors", "worker.directory", "worker.letters", "worker.process",
        "mirror.receiver", "mirror.copies.script.", "mirror.imports.imported_modules", "mirror.modules.module_state",
    )  # fmt: skip
    for_futures = {"executor.actors", "executor.actors.future_arguments", "executor.actors.held_outcome"}
    assert {name for name in ours if f"{name}.".startswith(features)} == {*for_futures, "trees", "trees.errors"}
    assert not {"cryptography", "dask", "numpy", "sqlite3", "zipfile"} & set(imported)


def test_the_early_daemons_become_daemons_that_are_restarted_like_others(run, tmp_path):
    (tmp_path / "click.py").write_text("raise SystemExit('a daemon has imported a module of the user')")
    before, folders, after, adopts, result = run("""
with Executor(1) as executor:
    executor.submit(int).result()
    before, folders = are_early_daemons(), [os.path.exists(f"{each.cwd()}/cluster.json") for each in children()]
    daemons()["coordinator"].kill()
    result = executor.submit(abs, -3).result()
    print(json.dumps([before, folders, are_early_daemons(), adopts_orphans(), result]))
""")
    assert (before, folders) == ({"client": True, "coordinator": True}, [True, True])
    assert (after, adopts, result) == ({"client": True, "coordinator": False}, 0, 3)


def test_wrong_arguments_leave_no_process(run):
    assert run("""
try:
    Executor(state="neither")
except ValueError:
    print(json.dumps([len(children()), adopts_orphans()]))
""") == [0, 0]


def test_an_early_daemon_with_outdated_variables_is_replaced(run):
    assert run("""
class Changes:
    def find_spec(name, *_):
        if name == "tasksprint.executor.opening":
            os.environ["GREETING"] = "later"

sys.meta_path.insert(0, Changes)
with Executor(1) as executor:
    print(json.dumps([executor.submit(os.getenv, "GREETING").result(), are_early_daemons(), len(children())]))
""", GREETING="earlier") == ["later", {"client": False, "coordinator": False}, 2]  # fmt: skip


def test_the_daemons_of_an_open_executor_have_ended_when_the_script_has(run):
    daemons, folder = run("""
executor = Executor(1)
executor.submit(int).result()
print(json.dumps([[each.pid for each in children()], children()[0].cwd()]))
""")
    assert not any(map(psutil.pid_exists, daemons)) and not os.path.exists(folder)


def test_the_command_run_uses_early_daemons_too(tmp_path):
    (tmp_path / "input").write_text("a\n")
    (tmp_path / "job.py").write_text("""import psutil

def map(line):
    client = psutil.Process().parent()
    daemons = [each.cmdline() for each in client.parent().children() if "--owned" in each.cmdline()]
    yield "early_daemons", sum(each[-1] == "" for each in daemons)
""")
    command = [sys.executable, "-m", "tasksprint", "run", "mapreduce", "job.py", "input", "--output", "out"]
    subprocess.run(command, cwd=tmp_path, check=True, capture_output=True)
    assert (tmp_path / "out/part-00000.txt").read_text() == "early_daemons\t2\n"
