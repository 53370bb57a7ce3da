"""On a long-running cluster, calls get the variables that the script has set, and no wrong answer about the others."""

import json
import os

import pytest
from tests.cluster.running import script

from tasksprint import Cluster
from tasksprint.executor.caller_code import variables

SCRIPT = """
import json, os, sys
os.environ["EARLY"] = "set before the import"
from tasksprint import Executor

def get(name):
    return os.environ.get(name, "default")

def caught(name):
    try:
        return get(name)
    except Exception:
        return "caught"

def of_program(name):
    return os.popen(f"echo ${name}").read()

def imports(_):
    return __import__("settings").UNIT

class Reader:
    def get(self, name):
        return get(name)

def outcome(future):
    return str(future.exception() or future.result())

if __name__ == "__main__":
    os.environ.update(CHANGED="new", OMP_NUM_THREADS="7", HOME="/nowhere", CUDA_VISIBLE_DEVICES="5")
    del os.environ["DELETED"]
    with Executor(sys.argv[1], environment={"GIVEN": "given"}, name=sys.argv[2]) as ex:
        found = {name: outcome(ex.submit(get, name)) for name in sys.argv[3:]}
        found |= {it.__name__: outcome(ex.submit(it, "UNIT")) for it in (caught, os.getenv, of_program, imports)}
        found["afterwards"] = outcome(ex.submit(get, "GIVEN"))
        if not sys.argv[2]:
            reader = ex.actor(Reader)
            found["actor"] = [outcome(reader.get(name))[:20] for name in ("UNIT", "EARLY")]
    print(json.dumps(found))
"""
SECRET = "a secret of the shell"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster.local(slots=2, folder=tmp_path_factory.mktemp("cluster")) as started:
        yield started


@pytest.mark.slow
@pytest.mark.parametrize("name", ["", "named"])
def test_only_the_variables_that_the_script_has_set_travel(cluster, tmp_path, name):
    (tmp_path / "settings.py").write_text("import os\nUNIT = os.getenv('UNIT', 'm')")
    expected = {"EARLY": "set before the import", "CHANGED": "new", "GIVEN": "given", "OMP_NUM_THREADS": "1"}
    expected |= dict.fromkeys(["DELETED", "UNKNOWN", "SSH_AUTH_SOCK"], "default") | {"HOME": os.environ["HOME"]}
    shell = dict.fromkeys(["UNIT", "CHANGED", "DELETED", "GIVEN", "SSH_AUTH_SOCK"], SECRET)
    login = {"TASKSPRINT_CLUSTER": cluster.name, "TASKSPRINT_SECRET_FILE": str(cluster.secret_file)}
    found = json.loads(script(tmp_path, SCRIPT, cluster.address, name, "UNIT", *expected, **shell, **login).stdout)
    for refused in ("UNIT", "caught", "getenv", "of_program", "imports"):
        assert "Executor(environment={'UNIT': os.environ['UNIT']})" in found.pop(refused)
    assert name or found.pop("actor") == ["the script has the e", "set before the impor"]
    assert found == expected | {"afterwards": "given"}


COMMANDS = """
import asyncio, os, subprocess, sys, time
from os import system
from tasksprint import Executor

def run(command, **options):
    return subprocess.check_output(command, shell=isinstance(command, str), text=True, **options).strip()

async def awaited():
    return await (await asyncio.create_subprocess_shell("test $UNIT")).wait()

def hour(_):
    yield "hour", time.localtime(0).tm_hour

with Executor(sys.argv[1]) as ex:
    for call in (
        lambda: run("echo ${UNIT:-1}"), lambda: run(["sh", "-c", "echo $UNIT"], env={**os.environ, "A": "1"}),
        lambda: system("test $UNIT"), lambda: asyncio.run(awaited()),
    ):
        assert "variable UNIT from its shell" in str(ex.submit(call).exception())
    try:
        print(*ex.map(os.system, ["test $UNIT"] * 4, chunksize=2))
    except RuntimeError as error:
        assert "variable UNIT from its shell" in str(error)
    for call in (
        lambda: run("echo $UNIT", env={**os.environ, "UNIT": "m"}), lambda: run("echo m$UNIT", env={}),
        lambda: run("echo m$UNKNOWN"), lambda: run("echo a m | awk -v UNIT=2 '{print $UNIT}'"),
        lambda: dict(os.environ).get("UNIT", "m"),
    ):
        assert ex.submit(call).result() == "m"
    print(ex.submit(lambda: (time.localtime(0).tm_hour, run("date +%Z"), os.environ["TZ"])).result())
    print(ex.mapreduce("line.txt", map=hour, reduce=lambda key, values: [(key, max(values))]))
"""


@pytest.mark.slow
def test_a_command_line_asks_for_a_variable_and_the_time_zone_travels(cluster, tmp_path):
    (tmp_path / "line.txt").write_text("a\n")
    login = {"TASKSPRINT_CLUSTER": cluster.name, "TASKSPRINT_SECRET_FILE": str(cluster.secret_file)}
    done = script(tmp_path, COMMANDS, cluster.address, UNIT=SECRET, TZ="JST-9", **login)
    assert done.stdout == "(9, 'JST', 'JST-9')\n[('hour', 9)]\n"


@pytest.mark.slow
def test_a_process_title_does_not_make_the_variables_of_the_shell_travel(monkeypatch, tmp_path):
    (tmp_path / "environ").write_bytes(b"my title\0\0\0\0")
    monkeypatch.setitem(vars(variables), "open", lambda *_: (tmp_path / "environ").open("rb"))
    assert variables.at_start.__wrapped__()["PATH"] == os.environ["PATH"]
