"""Stored code continues on a later Python. These tests need `python3.11` and `python3.15` on PATH."""

import json
import os
import shutil
import signal
import sys
from pathlib import Path

import pytest
from tests.compat import pythons
from tests.compat.releases import PROGRAMS, Installation, checkout
from tests.waiting import wait_until

import tasksprint
from tasksprint.legacy.bytecode_0_7 import interpreters

TODAY = "today"
# The modules are compiled for only one Python.
VARIABLES = {"TASKSPRINT_NO_FALLBACK_WARNING": "1"}
SLOW = pytest.mark.slow
# The release and the Python that store the data, and the Python that opens it.
FROM_TODAY, FROM_0_7, SAME_PYTHON = (TODAY, "3.14", "3.15"), ("0.7", "3.11", "3.14"), ("0.7", "3.14", "3.14")
OTHERS = [("0.7", "3.14", "3.15"), ("0.7", "3.12", "3.15"), ("0.7", "3.13", "3.14"), SAME_PYTHON]


def upgrades(*cases, slow=()):
    marked = [pytest.param(each, id="-".join(each), marks=[SLOW] * (each in slow)) for each in (*cases, *slow)]
    return pytest.mark.parametrize("upgrade", marked, indirect=True)


class Upgrade:
    def __init__(self, folder, package, release, first, second):
        self.folder, self.release, self.is_same_python = folder / "project", release, first == second
        self.first = first
        self.folder.mkdir()
        (folder / "today" / "src").mkdir(parents=True)
        (folder / "today" / "src" / "tasksprint").symlink_to(package)
        earlier = folder / "today" if release == TODAY else checkout(release, folder / "release")
        self.old, self.new = (
            Installation(self.folder, source, python=pythons.with_libraries(version), TASKSPRINT_RUN=run, **VARIABLES)
            for source, version, run in [(earlier, first, "store"), (folder / "today", second, "open")]
        )
        for name in ("upgraded.py", "prices.py"):
            shutil.copy(PROGRAMS / name, self.folder)

    def store(self, part):
        return json.loads(self.old.python("upgraded.py", part, "store").stdout)

    def open(self, part):
        done = self.new.python("upgraded.py", part, "open")
        assert "arning" not in done.stderr
        return json.loads(done.stdout)

    def edit(self, old, new, file="upgraded.py"):
        text = (path := self.folder / file).read_text()
        assert old in text
        path.write_text(text.replace(old, new))

    def hide_interpreters(self):
        self.new.environment["PATH"] = str(self.folder)


@pytest.fixture(scope="module")
def package(tmp_path_factory):
    """A copy of TaskSprint. Daemons import from the directory around it, which must lack this Python's libraries."""
    return shutil.copytree(Path(tasksprint.__file__).parent, tmp_path_factory.mktemp("package") / "tasksprint")


@pytest.fixture
def upgrade(request, tmp_path, package):
    return Upgrade(tmp_path, package, *request.param)


pytestmark = pytest.mark.warns


@upgrades(FROM_TODAY, FROM_0_7, slow=OTHERS)
def test_the_code_in_results_works(upgrade):
    stored = upgrade.store("results")
    if upgrade.release == TODAY:  # Nothing else is needed.
        upgrade.hide_interpreters()
        upgrade.edit("lambda: 0", "lambda: 1")
    else:
        upgrade.edit("STATE = {}", "STATE = {}\n\n\ndef unrelated():\n    pass\n")
    found = upgrade.open("results")
    if not upgrade.is_same_python:
        assert found.pop("no source").startswith("UnusableCode: the function <lambda> of <string> cannot run on Python")
        del stored["no source"]
    assert found == stored
    assert [stored[name] for name in ("defaultdict", "two lambdas", "of a module")] == [0, ["left", "right"], 6]


@upgrades(FROM_0_7)
def test_old_code_needs_its_python_and_its_text_only_once(upgrade):
    upgrade.store("results")
    path = upgrade.new.environment["PATH"]
    upgrade.hide_interpreters()
    found = upgrade.open("results")
    assert found["made"] == "store" and found["named tuple"] == "Row(a=3, b=2)"
    assert f"made_here.<locals>.<lambda> of {upgrade.folder}/upgraded.py cannot run" in found["defaultdict"]
    assert "uv python install 3.11" in found["defaultdict"]

    upgrade.new.environment["PATH"] = path
    upgrade.edit("defaultdict(lambda: 0)", "defaultdict(lambda: 0.0)")
    found = upgrade.open("results")
    assert "has been edited" in found["defaultdict"] and found["two lambdas"] == ["left", "right"]

    upgrade.hide_interpreters()
    upgrade.edit('"left", lambda', '"other", lambda')
    assert upgrade.open("results")["two lambdas"] == ["left", "right"]


TRAINED = [
    "store", "from a checkpoint", 8, 7, {"mark": "set"}, "Point(x=2, tags=[])", True, "Pair(left=1, right=0)", "GREEN",
    "Rule(size=<Size.LARGE: 2>, tags=[])", True, [2, 9], ["added"],
]  # fmt: skip


@upgrades(FROM_TODAY, FROM_0_7, slow=[*OTHERS, *((release, "3.11", "3.15") for release in ("0.5", "0.6"))])
def test_an_unfinished_call_continues_from_its_checkpoint(upgrade):
    upgrade.store("calls")
    if upgrade.release == TODAY:
        upgrade.hide_interpreters()
        upgrade.edit("twice, scale(1)", "twice, scale(2)")
        (upgrade.folder / "prices.py").write_text("")
    assert upgrade.open("calls") == TRAINED


@upgrades(slow=[FROM_0_7])
def test_a_call_waits_while_its_source_is_not_proved(upgrade):
    upgrade.store("calls")
    upgrade.edit("twice, scale(1)", "twice, scale(2)")
    with upgrade.new as new:
        script = new.spawn("script", "upgraded.py", "calls", "open")
        wait_until(lambda: "has been edited" in new.log("script"), "the script has the reason")
        assert f"the function train of {upgrade.folder}/upgraded.py cannot run" in new.log("script")
        script.send_signal(signal.SIGINT)
        script.wait()
    upgrade.edit("twice, scale(2)", "twice, scale(1)")
    assert upgrade.open("calls") == TRAINED


@upgrades(FROM_TODAY, FROM_0_7, slow=[*OTHERS, *((release, "3.11", "3.14") for release in ("0.4", "0.6"))])
def test_named_actors_continue(upgrade):
    upgrade.store("actors")
    if upgrade.release == TODAY:
        upgrade.hide_interpreters()
    origin = "Point(x=0, tags=[])"
    assert upgrade.open("actors") == [
        ["store", {"store": 11, "open": 11}, origin],
        ["store", "open"],
        ["store", {"store": 11, "open": 11, "restarted": 11}, origin],
    ]


@upgrades(FROM_TODAY, FROM_0_7, slow=OTHERS)
@pytest.mark.parametrize("part", ["resume", "cache"])
def test_no_call_runs_again(upgrade, part):
    stored = upgrade.store(part)
    if upgrade.release != TODAY:
        found = upgrade.open(part)
        if (part, upgrade.first) == ("cache", "3.12"):  # The first key that had a dataclass there is not reproduced.
            stored["instance"] = found["instance"]
        assert found == stored
    upgrade.hide_interpreters()
    assert upgrade.open(part) == stored


@upgrades(slow=[FROM_TODAY, FROM_0_7])
@pytest.mark.parametrize("part", ["resume", "cache"])
def test_an_edited_function_runs_again(upgrade, part):
    upgrade.store(part)
    upgrade.edit("number + amount for", "number - amount for")
    found = json.loads(upgrade.new.python("upgraded.py", part, "open").stdout)
    assert (found["closure"], found["put"], found["future"], found["path"]) == (["open", 1], "open", "open", "store")


@upgrades(slow=[FROM_0_7])
def test_calls_that_cannot_be_matched_are_counted_once(upgrade):
    upgrade.store("resume")
    upgrade.hide_interpreters()
    said = upgrade.new.python("upgraded.py", "resume", "open").stderr
    assert said.count("has not matched 11 calls that TaskSprint 0.7 has recorded in record") == 1
    upgrade.edit("return run()\n\n\ndef draw", "return run() + ''\n\n\ndef draw")
    assert upgrade.open("resume")["path"] == "open"


SMALL = """
import os, sqlite3, sys, time
import tasksprint

exec("def generated(): return os.environ['TASKSPRINT_RUN']")
DATABASE = sqlite3.connect(":memory:")  # A worker that needs it imports the script.

def waiting(use):
    while os.environ["TASKSPRINT_RUN"] == "store":
        open(os.environ["HOME"] + "/waiting", "w").close()
        time.sleep(3600)
    try:
        return use()
    except RuntimeError:
        return "a wrong result"

def importing():
    import installed_later
    return installed_later.NAME

def written():
    return os.environ["TASKSPRINT_RUN"]

def queried():
    return DATABASE.execute("SELECT ?", [written()]).fetchone()[0]

def leave(ex, use):
    ex.submit(waiting, use)
    while not os.path.exists("waiting"):
        time.sleep(0.05)
    sys.exit()

if __name__ == "__main__":
    {}
"""


def write(upgrade, *lines):
    (upgrade.folder / "small.py").write_text(SMALL.format("\n    ".join(lines)))


def waits(installation, reason):
    with installation:
        script = installation.spawn("script", "small.py")
        wait_until(lambda: reason in installation.log("script") or script.poll() is not None, "the call waits")
        assert script.poll() is None, installation.log("script")
        script.send_signal(signal.SIGINT)
        script.wait()


def one_call(use, place="1, folder='work'"):
    first = f"leave(ex, {use}) if not os.path.exists('waiting') else print(ex.futures()[0].result())"
    return f"ex = tasksprint.Executor({place}, name='work')", first


@upgrades(slow=[FROM_TODAY])
def test_a_call_without_source_waits_for_its_own_python(upgrade):
    write(upgrade, *one_call("generated"))
    upgrade.old.python("small.py")
    waits(upgrade.new, "the function generated of <string> cannot run on Python 3.15")
    upgrade.old.environment["TASKSPRINT_RUN"] = "back"
    assert upgrade.old.python("small.py").stdout == "back\n"


@upgrades(slow=[FROM_TODAY])
def test_a_call_waits_for_a_package_that_the_new_python_lacks(upgrade):
    write(upgrade, *one_call("importing"))
    upgrade.old.python("small.py")
    waits(upgrade.new, "No module named 'installed_later'")
    (upgrade.folder.parent / "today" / "src" / "installed_later.py").write_text("NAME = 'found'")
    assert upgrade.new.python("small.py").stdout == "found\n"


@upgrades(slow=[("0.6", "3.11", "3.14"), FROM_0_7])
def test_a_worker_that_imports_the_old_script_gets_its_replaced_functions(upgrade):
    replace = "import builtins, prices", "builtins.oct = lambda text: text.upper()"
    write(upgrade, *replace, *one_call("lambda: oct(queried()) * prices.scaler(1)(1)"))
    upgrade.old.python("small.py")
    assert upgrade.new.python("small.py").stdout == "OPEN\n"


@upgrades(slow=[FROM_0_7])
def test_only_the_edited_functions_of_an_old_module_cannot_run(upgrade):
    module = "class Shop:\n    def unused(self):\n        return 1\n\n    def used(self):\n        return 2\n"
    (upgrade.folder / "shop.py").write_text(module)
    write(upgrade, "import shop", *one_call("lambda: shop.Shop().used()"))
    upgrade.old.python("small.py")
    upgrade.edit("return 2", "return 3", "shop.py")
    waits(upgrade.new, f"the function Shop.used of {upgrade.folder}/shop.py cannot run")
    upgrade.edit("return 3", "return 2", "shop.py")
    upgrade.edit("return 1", "print()\n        return 4", "shop.py")
    assert upgrade.new.python("small.py").stdout == "2\n"


@upgrades(slow=[FROM_TODAY, FROM_0_7])
def test_spawned_calls_and_their_cache_entries_continue(upgrade):
    cached = "with tasksprint.Executor(1, folder='cache', state='spawn') as ex:"
    cached += " print(ex.options(cache='v1').submit(written).result())"
    write(upgrade, cached, *one_call("written", "1, folder='work', state='spawn'"))
    upgrade.old.python("small.py")
    assert upgrade.new.python("small.py").stdout == "store\nopen\n"


@upgrades(slow=[FROM_0_7])
def test_the_script_proves_the_source_for_a_machine_without_the_old_python(upgrade):
    write(upgrade, *one_call("queried", "os.environ['TASKSPRINT_COORDINATORS']"))
    with upgrade.old as old:
        old.start_coordinator()
        old.start("client", "client", "--slots", 1)
        old.python("small.py")
    with upgrade.new as new:
        new.environment["TASKSPRINT_COORDINATORS"] = address = old.environment["TASKSPRINT_COORDINATORS"]
        path = new.environment["PATH"]
        new.environment["PATH"] = str(upgrade.folder)
        new.start("coordinator", "coordinator", "--id", 1, "--peers", f"1={address}")
        new.start("client", "client", "--slots", 1)
        wait_until(lambda: "uv python install 3.11" in new.run("why", "work").stdout, "the call waits")
        new.environment["PATH"] = path
        assert new.python("small.py").stdout == "open\n"


@upgrades(slow=[FROM_TODAY])
def test_recorded_calls_without_source_are_counted_once(upgrade):
    submit = "print([ex.submit(each).result() for each in (written, generated, generated)])"
    write(upgrade, f"with tasksprint.Executor(1, resume='record') as ex: {submit}")
    upgrade.old.python("small.py")
    first, second = upgrade.new.python("small.py"), upgrade.new.python("small.py")
    assert first.stdout == second.stdout == "['store', 'open', 'open']\n"
    assert first.stderr.count("cannot match 2 calls in record") == 1 and "cannot match" not in second.stderr


@upgrades(slow=[FROM_0_7])
def test_an_old_mapreduce_job_of_an_executor_is_refused(upgrade):
    lines = "from tasksprint.executor.mapreduce import job_text", "from tasksprint.mirror.sender import MirrorSender"
    write(upgrade, *lines, "print(job_text({'map': lambda line: [(line, 1)]}, MirrorSender.for_job))")
    (upgrade.folder / "job.py").write_text(upgrade.old.python("small.py").stdout)
    done = upgrade.new.run("run", "mapreduce", "job.py", "small.py", "--output", "out", check=False)
    assert done.returncode > 0 and "has stored it on Python 3.11 or 3.12: run the script again" in done.stderr


@upgrades(slow=[FROM_TODAY, FROM_0_7])
@pytest.mark.parametrize("is_called", [False, True], ids=["at once", "after a call"])
def test_an_actor_takes_new_code_in_place_of_code_that_cannot_run(upgrade, is_called):
    top = "class Shop:\n    total = 0\n    def add(self): self.total += 1; return self.total\n"
    start = "ex = tasksprint.Executor(1, folder='work', name='work')"
    write(upgrade, f"exec({top!r})", start, "ex.named_actor('shop', Shop).add().result()", "ex.shutdown()")
    upgrade.old.python("small.py")
    if is_called:
        write(upgrade, start, "ex.get_actor('shop').add().result()")
        waits(upgrade.new, "Shop.add of <string> cannot run")
    restart = "ex.restart(shop := ex.get_actor('shop'), Shop)"
    write(upgrade, f"exec({top.replace('+= 1', '+= 10')!r})", start, restart, "print(shop.add().result())")
    assert upgrade.new.python("small.py").stdout == "11\n"


def test_an_installation_counts_under_each_of_its_names(tmp_path, monkeypatch):
    """pyenv and uv link `3.14` to a release, and the pickle of a dataclass has the path of `reprlib`."""
    (alias := tmp_path / "alias").symlink_to(real := os.path.realpath(sys.base_prefix))
    monkeypatch.setenv("PATH", f"{alias}/bin:{real}/bin")
    found = interpreters.of_version.__wrapped__(f"3.{sys.version_info.minor}")
    assert {str(alias), real} <= {each.ask("about")[2] for each in found}
