"""On a long-running cluster, calls get the script's variables, and no wrong answer about those that are withheld."""

import json
import os

import pytest
from tests.cli.by_hand import done_here
from tests.cluster.running import python, script
from tests.cluster.token_cluster import TokenCluster

from tasksprint.executor.caller_code import variables

SCRIPT = """
import json, os, subprocess, sys, time
os.environ["EARLY"] = "set before the import"
from tasksprint import Executor

def get(name):
    return os.environ.get(name, "default")

def caught(name):
    try:
        return get(name)
    except Exception:
        return "caught"

def of_line(name):
    return os.popen(f"printf %s ${name}").read()

def imports(_):
    return __import__("settings").TOKEN

def of_others():
    return subprocess.check_output(["sh", "show.sh"], text=True).split(), dict(os.environ).get("DRY_RUN")

def of_job(_):
    yield "found", [get("DRY_RUN"), get("CHANGED"), get("LICENCE"), time.localtime(0).tm_hour]

class Reader:
    def get(self, name):
        return get(name)

def outcome(future):
    return str(future.exception() or future.result())

if __name__ == "__main__":
    os.environ.update(CHANGED="new", HOST="prod", USER="ann", OMP_NUM_THREADS="7", HOME="/no", CUDA_VISIBLE_DEVICES="5")
    del os.environ["DELETED"]
    with Executor("login", environment={"GIVEN_KEY": "given"}, name=sys.argv[1]) as ex:
        found = {name: outcome(ex.submit(get, name)) for name in sys.argv[2:]}
        found |= {it.__name__: outcome(ex.submit(it, "TOKEN")) for it in (caught, os.getenv, of_line, imports)}
        found["afterwards"] = outcome(ex.submit(get, "GIVEN_KEY"))
        found["others"] = ex.submit(of_others).result()
        found["shares hashes"] = ex.submit(eval, "hash('a')").result() == hash("a")
        if not sys.argv[1]:
            reader = ex.actor(Reader)
            found["actor"] = [outcome(reader.get(name))[:20] for name in ("TOKEN", "EARLY")]
            try:
                found["job"] = ex.mapreduce("show.sh", map=of_job, reduce=lambda key, values: [(key, next(values))])
            except Exception as error:
                found["job"] = str(error)
    print(json.dumps(found))
"""
SECRET = "a secret of the shell"
SHELL = {
    **dict.fromkeys(["TOKEN", "CHANGED", "DELETED", "GIVEN_KEY", "SSH_AUTH_SOCK", "LICENCE", "SLURM_JOB_ID"], SECRET),
    "DRY_RUN": "1", "SLURM_ARRAY_TASK_ID": "7", "PYTHONHASHSEED": "42", "TZ": "JST-9",
}  # fmt: skip
FOR_ALL = {
    "EARLY": "set before the import", "CHANGED": "new", "GIVEN_KEY": "given", "OMP_NUM_THREADS": "1",
    "LICENCE": "the machine's", "SLURM_JOB_ID": "55", "SLURM_JWT": "default", "DELETED": "default",
    "UNKNOWN": "default", "SSH_AUTH_SOCK": "default", "TZ": "JST-9",
}  # fmt: skip


@pytest.fixture(scope="module")
def logins(tmp_path_factory):
    """Start a cluster whose client runs in a batch job, and return the variables of its owner and of a guest."""
    folder = tmp_path_factory.mktemp("cluster")
    with TokenCluster(folder) as cluster:
        cluster.environment |= {"LICENCE": "the machine's", "SLURM_JOB_ID": "55", "SLURM_JWT": "the operator's"}
        cluster.coordinator("a", "--sandbox", "none")
        options = "--slots", "2", "--listen", "127.0.0.1:0", "--sandbox", "none", "--pass-env", "LICENCE"
        cluster.start("client", "client", *options)
        guest = {"TASKSPRINT_HOME": str(folder / "guest")}
        token = cluster.command("token", "--role", "submitter", "--user", "bob").strip()
        assert done_here("login", token, folder=folder, environment=guest).returncode == 0
        yield {"TASKSPRINT_HOME": cluster.environment["TASKSPRINT_HOME"]}, guest


def outcomes(folder, login, name, *asked):
    (folder / "settings.py").write_text("import os\nTOKEN = os.getenv('TOKEN', 'm')")
    (folder / "show.sh").write_text('echo "${DRY_RUN:-unset}" "${TOKEN:-unset}"\n')
    found = json.loads(script(folder, SCRIPT, name, "TOKEN", *FOR_ALL, *asked, **SHELL, **login).stdout)
    for refused in ("TOKEN", "caught", "getenv", "of_line", "imports"):
        assert "Executor(environment={'TOKEN': os.environ['TOKEN']})" in found.pop(refused)
    assert name or found.pop("actor") == ["the script has the e", "set before the impor"]
    assert {each: found.pop(each) for each in [*FOR_ALL, "afterwards"]} == FOR_ALL | {"afterwards": "given"}
    return found


@pytest.mark.parametrize("name", ["", pytest.param("named", marks=pytest.mark.slow)])
def test_the_owners_calls_get_all_but_the_credentials_and_what_describes_the_machine(logins, tmp_path, name):
    expected = {"DRY_RUN": "1", "SLURM_ARRAY_TASK_ID": "7", "HOST": "prod", "USER": "ann", "HOME": os.environ["HOME"]}
    found = outcomes(tmp_path, logins[0], name, *expected)
    assert name or found.pop("job") == [["found", ["1", "new", "the machine's", 9]]]
    assert found == expected | {"others": [["1", "unset"], "1"], "shares hashes": True}


@pytest.mark.slow
def test_a_guest_sends_none_of_the_shells_variables(logins, tmp_path):
    found = outcomes(tmp_path, logins[1], "", "DRY_RUN", "SLURM_ARRAY_TASK_ID", "HOST")
    for name in "DRY_RUN", "SLURM_ARRAY_TASK_ID", "HOST":
        assert f"the script has the environment variable {name}," in found.pop(name)
    assert "the script has the environment variable DRY_RUN," in found.pop("job")
    assert found == {"others": [["unset", "unset"], None], "shares hashes": False}


COMMANDS = """
import asyncio, os, subprocess, sys, time
from os import system
from tasksprint import Executor

def run(command, **options):
    return subprocess.check_output(command, shell=isinstance(command, str), text=True, **options).strip()

async def awaited():
    return await (await asyncio.create_subprocess_shell("test $KEY")).wait()

with Executor("login") as ex:
    for call in (
        lambda: run("echo ${KEY:-1}"), lambda: run(["sh", "-c", "echo $KEY"], env={**os.environ, "A": "1"}),
        lambda: system("test $KEY"), lambda: asyncio.run(awaited()),
    ):
        assert "has the environment variable KEY" in str(ex.submit(call).exception())
    try:
        print(*ex.map(os.system, ["test $KEY"] * 4, chunksize=2))
    except RuntimeError as error:
        assert "has the environment variable KEY" in str(error)
    for call in (
        lambda: run("echo $KEY", env={**os.environ, "KEY": "m"}), lambda: run("echo m$KEY", env={}),
        lambda: run("echo m$UNKNOWN"), lambda: run("echo a m | awk -v KEY=2 '{print $KEY}'"),
        lambda: dict(os.environ).get("KEY", "m"), lambda: run(["bash", "-c", "declare -x KEY=m; echo $KEY"]),
    ):
        assert ex.submit(call).result() == "m"
    print(ex.submit(lambda: (time.localtime(0).tm_hour, run("date +%Z"), os.environ["TZ"])).result())
"""


@pytest.mark.slow
def test_a_command_line_asks_for_a_variable_and_the_time_zone_travels(logins, tmp_path):
    assert script(tmp_path, COMMANDS, KEY=SECRET, TZ="JST-9", **logins[0]).stdout == "(9, 'JST', 'JST-9')\n"


UNCHANGED = """
import multiprocessing, os

def work(name):
    return os.environ[name]

if __name__ == "__main__":
    with multiprocessing.Pool(1) as pool:
        result = pool.apply_async(work, ["KEY"])
        try:
            print(result.get())
        except RuntimeError as error:
            print(error)
"""


@pytest.mark.slow
def test_exec_advises_an_option_that_works(logins, tmp_path):
    (tmp_path / "program.py").write_text(UNCHANGED)

    def output(*options):
        words = "-m", "tasksprint", "exec", "--coordinators", "login", *options, "program.py"
        return python(tmp_path, *words, KEY=SECRET, **logins[0]).stdout.strip()

    assert output().endswith("pass --env KEY")
    assert output("--env", "KEY") == SECRET


CACHED = """
import functools, json, os, subprocess, sys, time
from tasksprint import Executor

def plain():
    return 1, time.time()

def of_program():
    return subprocess.check_output(["sh", "-c", "printf %s $RATE"], text=True), time.time()

def of_module(_):
    return __import__("settings").rate(), time.time()

def doubled(pair):
    return pair[0] * 2, time.time()

if __name__ == "__main__":
    with Executor(**json.loads(sys.argv[1]), max_tasks_per_child=3) as ex:
        submit = ex.options(cache="1").submit
        found = [submit(plain).result(), submit(of_module, 1).result(), (second := submit(of_module, 2)).result()]
        print(json.dumps([*found, submit(doubled, second).result(), submit(of_program).result()]))
"""


@pytest.mark.slow
@pytest.mark.parametrize("is_local", [True, False], ids=["local", "on a cluster"])
def test_a_cached_result_depends_on_the_variables_that_its_worker_has_asked_for(logins, tmp_path, is_local):
    (project := tmp_path / "project").mkdir()
    (project / "settings.py").write_text("import functools, os\nrate = functools.cache(lambda: os.getenv('RATE', '0'))")
    where = {"folder": str(tmp_path / "data")} if is_local else {"address": "login"}

    def run(**shell):
        return json.loads(script(project, CACHED, json.dumps(where | {"max_workers": 1}), **shell, **logins[0]).stdout)

    def repeated(one, other):
        return [before != after for before, after in zip(one, other, strict=True)]

    first, same, other, changed = run(RATE="1"), run(RATE="1"), run(RATE="1", OTHER="1"), run(RATE="2", OTHER="1")
    assert first == same
    assert repeated(first, other) == [False, False, False, False, True]
    assert repeated(other, changed) == [False, True, True, True, True]
    assert [value for value, _ in changed] == [1, "2", "2", "22", "2"]


def test_a_process_title_does_not_make_the_variables_of_the_shell_count_as_the_scripts(monkeypatch, tmp_path):
    (tmp_path / "environ").write_bytes(b"my title\0\0\0\0")
    monkeypatch.setitem(vars(variables), "open", lambda *_: (tmp_path / "environ").open("rb"))
    assert variables.at_start.__wrapped__()["PATH"] == os.environ["PATH"]
