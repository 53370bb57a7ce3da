"""`name=` with `resume=`: a script takes over the calls of an earlier one, if they give what its own would."""

import json
import os
import pickle
import sqlite3
import textwrap
import uuid
from contextlib import closing

import pytest
from tests.cluster.isolated import isolated_cluster
from tests.cluster.running import script

pytestmark = pytest.mark.slow

# `begin` notes each run of a call outside the project, and may wait there until a script opens a gate.
PRELUDE = """
import json, os, random, sys, time, tasksprint
from tasksprint.executor.resume.runs import resume_report
from tasksprint.observer.muting import unobserved

def begin(name, gate=""):
    with unobserved():
        with open(OUTSIDE + "/runs", "a") as file:
            print(name, file=file)
        wait(gate)

def wait(gate):
    while not os.path.exists(f"{OUTSIDE}/{gate}"):
        time.sleep(0.02)

def wait_for_runs(count):
    wait("runs")
    while len(open(OUTSIDE + "/runs").read().split()) < count:
        time.sleep(0.02)

def open_gate(gate):
    open(f"{OUTSIDE}/{gate}", "w").close()

def row(text):
    with open("rows", "a") as file:
        print(text, file=file)
    return text

def die():
    ex._session.wait_before_exit()
    sys.stdout.flush()
    os._exit(0)

def show(*futures):
    results, report = [each.result(60) for each in futures], resume_report("done")
    print(json.dumps([results, report.skipped, report.reasons]))

step = os.environ["STEP"]
ex = tasksprint.Executor(name=NAME, resume="done", **OPTIONS)
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    hidden = [tmp_path_factory.getbasetemp()]
    with isolated_cluster(tmp_path_factory.mktemp("cluster"), clients=1, slots=2, hidden=hidden) as started:
        if not started.isolation.hides_files:
            pytest.skip("this machine allows no mount namespaces, so the clients share the test's files")
        yield started


class Scripts:
    """Runs the scripts of one name. In the step "send", the script is killed once the cluster has its calls."""

    def __init__(self, cluster, folder):
        self.name, self.folder, self.options = uuid.uuid4().hex, folder, cluster.options
        self.outside = cluster.isolation.shared / self.name
        self.outside.mkdir()

    def run(self, text, step, *arguments, **variables):
        head = f"NAME, OUTSIDE, OPTIONS = {self.name!r}, {str(self.outside)!r}, {self.options!r}"
        done = script(self.folder, head + PRELUDE + textwrap.dedent(text), *arguments, STEP=step, **variables)
        return json.loads(done.stdout or "null")

    def open_gate(self, gate):
        (self.outside / gate).touch()

    @property
    def runs(self):
        return sorted((self.outside / "runs").read_text().split())

    @property
    def rows(self):
        return sorted((self.folder / "rows").read_text().split())


@pytest.fixture
def scripts(cluster, tmp_path):
    (tmp_path / "project").mkdir()
    yield (made := Scripts(cluster, tmp_path / "project"))
    for gate in "first", "go", "never":  # The calls of a test that has failed must not keep the cluster's slots.
        made.open_gate(gate)


@pytest.fixture
def in_place(cluster, scripts):
    scripts.folder = cluster.isolation.shared / f"project-{scripts.name}"
    scripts.folder.mkdir()
    return scripts


# --- Unchanged calls ---

CONTINUED = """
import sys, time, tasksprint

def slow(x):
    time.sleep(3 * (x == 5) + 0.3 * (x > 0))
    with open("appended", "a") as file:
        file.write(f"{{x}} ")
    return x * x

ex = tasksprint.Executor(name="scan", resume="done", **{options})
futures = [ex.submit(slow, x) for x in range(int(sys.argv[1]))]
if len(futures) == 6:
    futures[0].result()
    ex.shutdown(wait=False)
else:
    print(*(each.result() for each in futures), "in", len(ex.futures()), "tasks")
    ex.end()
"""


def test_a_named_script_takes_over_the_calls_that_have_continued(cluster, scripts):
    outputs = [script(scripts.folder, CONTINUED.format(options=cluster.options), count).stdout for count in "688"]
    assert outputs == ["", "0 1 4 9 16 25 36 49 in 8 tasks\n", "0 1 4 9 16 25 36 49 in 0 tasks\n"]
    assert sorted((scripts.folder / "appended").read_text().split()) == list("01234567")


CHAIN = """
def work(name, gate, *earlier):
    begin(name, gate)
    return row(name + "".join(each[0] for each in earlier)), bytes(200_000 * (name == "a"))

a = ex.submit(work, "a", "first")
b = ex.submit(work, "b", "go", a)
c = ex.submit(work, "c", "", b)
others = [ex.submit(work, name, "first") for name in "xyz"]
if step == "send":
    die()
open_gate("first")
a.result()
if step == "half":
    die()
open_gate("go")
show(ex.submit(lambda *all: [each[0] for each in all], c, *others))
ex.end()
"""


@pytest.mark.parametrize("place", ["scripts", "in_place"])
def test_calls_run_once_and_are_recorded_although_two_scripts_are_killed(place, request):
    scripts = request.getfixturevalue(place)
    outputs = [scripts.run(CHAIN, step) for step in ("send", "half", "finish", "finish")]
    results = [["cba", "x", "y", "z"]]
    assert outputs[2:] == [[results, 6, {"the record has no result": 1}], [results, 7, {}]]
    assert (scripts.runs, scripts.rows) == (list("abcxyz"), ["a", "ba", "cba", "x", "y", "z"])


# --- Calls that would give something else now ---

STALE = """
{setup}
def first():
    value = str({value})
    begin("first", "go")
    return row(value)

def second(value):
    begin("second")
    return row(value + "!")

a = ex.submit(first)
b = ex.submit(second, a)
if step == "send":
    wait_for_runs(1)
    die()
if step == "finish":
    c = ex.submit(str.upper, b)
    open_gate("go")
    show(a, b, c)
    ex.shutdown()
"""
COLLECT = "print(json.dumps([each.result() for each in ex.futures()]))\nex.end()"
IMPORTED = "__import__('importlib').import_module('{}').VALUE"


@pytest.mark.parametrize(
    ("value", "file", "reason"),
    [
        ("open('input').read()[-4:-1]", "input", "input has changed"),
        ("'new' if os.path.exists('flag') else 'old'", "", "flag has appeared"),
        ("os.environ['CHOICE']", "", "the variable CHOICE differs"),
        (IMPORTED.format("choice"), "choice.py", "the module choice has changed"),
    ],
    ids=["file", "absent file", "variable", "module"],
)
def test_a_stale_call_runs_again_and_nothing_sees_its_value_or_its_files(scripts, value, file, reason):
    text = STALE.format(setup="os.environ['CHOICE'] = os.environ['WANTED']", value=value)
    for step, version in ("send", "old"), ("finish", "new"):
        (scripts.folder / (file or "unused")).write_text(f"VALUE = {version!r}")
        if version == "new":
            (scripts.folder / "flag").touch()
        output = scripts.run(text, step, WANTED=version)
    assert (output[0], output[2].get(reason)) == (["new", "new!", "NEW!"], 1)
    assert scripts.run(text, "finish", WANTED="new")[1:] == [3, {}]
    assert scripts.run(COLLECT, "") == ["new", "new!", "NEW!"]
    assert scripts.rows == ["new", "new!"]


def test_a_call_that_has_used_a_package_runs_again_after_the_package_has_changed(in_place):
    package = in_place.outside / "site-packages" / "choice"
    package.mkdir(parents=True)
    (package / "__init__.py").write_text("from choice.inner import VALUE")
    setup = f"sys.path.append({str(package.parent)!r})"
    text = STALE.format(setup=setup, value=f"{setup} or {IMPORTED.format('choice')}")
    for step, version in ("send", "old"), ("finish", "newer"):
        (package / "inner.py").write_text(f"VALUE = {version!r}")
        output = in_place.run(text, step)
    assert (output[0], output[2].get("the package choice has changed")) == (["newer", "newer!", "NEWER!"], 1)


@pytest.mark.parametrize(("seed", "skipped"), [("1", 2), ("2", 0)])
def test_a_call_is_taken_over_only_if_it_gets_the_same_random_numbers(scripts, seed, skipped):
    text = STALE.format(setup="random.seed(int(sys.argv[1]))", value="random.random()")
    scripts.run(text, "send", "1")
    results, *report = scripts.run(text, "finish", seed)
    assert (report[0], scripts.rows) == (skipped, results[:2])


def test_a_call_that_fails_after_it_was_taken_over_runs_again(scripts):
    text = """
        def work():
            begin("work", "go")
            with unobserved():
                runs = len(open(OUTSIDE + "/runs").read().split())
            return 1 / (int(row(str(runs))) - 1)

        future = ex.submit(work)
        if step == "send":
            wait_for_runs(1)
            die()
        ex.futures()
        open_gate("go")
        show(future)
        ex.shutdown()
    """
    scripts.run(text, "send")
    assert scripts.run(text, "finish") == [[1], 0, {"the call of an earlier script has no result": 1}]
    assert scripts.rows == ["2"]


WRITES = """
def work():
    begin("work", "go")
    with open("output", "w") as file:
        file.write("result")

future = ex.submit(work)
if step == "send":
    ex.submit(lambda _: begin("ended"), future)
    die()
show(future)
ex.shutdown()
"""


def test_a_call_whose_files_conflict_runs_again(scripts):
    scripts.run(WRITES, "send")
    (scripts.folder / "output").write_text("of the user")
    scripts.open_gate("go")
    assert scripts.run(WRITES, "finish")[1] == 0
    assert (scripts.folder / "output").read_text() == "result"


def test_a_call_that_has_worked_in_place_runs_again_if_its_output_is_gone(in_place):
    in_place.run(WRITES, "send")
    in_place.open_gate("go")
    in_place.run("wait_for_runs(2)\nos.remove('output')\ndie()", "")
    assert in_place.run(WRITES, "finish")[1] == 0
    assert (in_place.folder / "output").read_text() == "result"


def test_an_input_counts_as_it_was_at_the_submission(scripts):
    text = """
        def work():
            begin("work", "go")
            return open("input").read()

        future = ex.submit(work)
        if step == "send":
            die()
        time.sleep(0.05)  # A file's time is behind the clock.
        with open("input", "w") as file:
            file.write("old")
        open_gate("go")
        show(future)
    """
    for step, version in ("send", "old"), ("finish", "new"):
        (scripts.folder / "input").write_text(version)
        output = scripts.run(text, step)
    assert output == [["new"], 0, {"input has changed": 1}]


# --- Calls that this script does not submit ---

EDITED = """
def work(case):
    begin("VERSION", "never" if "VERSION" == "old" and case >= 2 else "go")
    return row(f"VERSION{case}")

def other(text):
    begin("other", "go")
    return row(f"other-{text}")

if step == "send":
    unrelated = ex.submit(other, "alone")
    futures = [ex.submit(work, 0)]
    ex.submit(other, futures[0])
    futures += [ex.submit(work, case) for case in (1, 2, 3)]
    die()
with ex:
    show(*[ex.submit(work, case) for case in range(2)])
"""


def test_the_calls_of_changed_code_are_cancelled_and_the_others_deliver(scripts):
    scripts.run(EDITED.replace("VERSION", "old"), "send")
    scripts.open_gate("go")
    scripts.run("wait_for_runs(5)\ndie()", "")  # The old calls that never end now have both slots.
    assert scripts.run(EDITED.replace("VERSION", "new"), "finish")[0] == ["new0", "new1"]
    assert scripts.rows == ["new0", "new1", "other-alone"]
    assert scripts.run(COLLECT, "") == ["other-alone", "new0", "new1"]
    assert scripts.rows == ["new0", "new1", "other-alone"]


VERSIONS = """
def work():
    begin(f"work{SIZE}", "go")
    return row(str(SIZE))

futures = []
for SIZE in sys.argv[1:]:
    futures.append(ex.submit(work))
if step == "send":
    die()
open_gate("go")
with ex:
    show(*futures)
"""


def test_a_script_keeps_each_version_of_a_function_that_it_still_has(scripts):
    scripts.run(VERSIONS, "send", "1", "2", "3")
    assert scripts.run(VERSIONS, "finish", "2", "1")[:2] == [["2", "1"], 2]
    assert scripts.rows == ["1", "2"]


def test_calls_that_another_script_has_collected_are_recorded(scripts):
    scripts.run(VERSIONS, "send", "1", "2")
    scripts.open_gate("go")
    assert scripts.run(COLLECT, "") == scripts.rows == ["1", "2"]
    assert scripts.run(VERSIONS, "finish", "1", "2") == [["1", "2"], 2, {}]


def test_a_script_that_lists_the_futures_first_still_takes_the_calls_over(scripts):
    scripts.run(VERSIONS, "send", "1", "2")
    assert scripts.run("ex.futures()" + VERSIONS, "finish", "1", "2") == [["1", "2"], 2, {}]
    assert (scripts.runs, scripts.rows) == (["work1", "work2"], ["1", "2"])


def test_a_call_whose_row_is_damaged_runs_again_and_its_files_are_applied_once(scripts):
    scripts.run(VERSIONS, "send", "1")
    with closing(sqlite3.connect(scripts.folder / "done/calls.db")) as db, db:
        db.execute("UPDATE sent SET details = zeroblob(20) WHERE length(key) = 12")
    assert (scripts.run(VERSIONS, "finish", "1")[:2], scripts.rows) == ([["1"], 0], ["1"])


def test_a_local_cluster_with_a_folder_continues_its_calls(scripts):
    scripts.options = {"folder": "work", "max_workers": 1}
    scripts.run(VERSIONS.replace("die()", "sys.exit()"), "send", "1", "2")
    assert (scripts.run(VERSIONS, "finish", "1", "2"), scripts.rows) == ([["1", "2"], 2, {}], ["1", "2"])


def test_a_call_that_is_taken_over_can_be_killed_and_does_not_keep_the_script(scripts):
    text = """
        future = ex.submit(begin, "work", "go")
        wait_for_runs(1)
        if step == "kill":
            ex.kill(future)
            print(json.dumps(type(future.exception(60)).__name__))
            ex.shutdown()
    """
    assert [scripts.run(text, step) for step in ("leave", "leave", "kill")] == [None, None, "CallKilled"]
    assert scripts.runs == ["work"]


def test_a_call_that_release_0_7_has_sent_is_taken_over_and_counts_as_unchecked(scripts):
    text = """
        future = ex.submit(begin, "work", "go")
        if step == "send":
            die()
        open_gate("go")
        future.result(60)
        print(json.dumps([resume_report("done").skipped, resume_report("done").unchecked]))
        ex.end()
    """
    # While the record has a row of that release, a ticket has that release's keys too.
    scripts.run("", "")
    with closing(sqlite3.connect(scripts.folder / "done/calls.db")) as db, db:
        db.execute("INSERT INTO sent VALUES (x'00', '', 0, x'', '?')")
    tell = "; print(json.dumps([[*future.ticket.former.values()][0].hex()]))\n"
    [key] = scripts.run(textwrap.dedent(text).replace('"go")\n', '"go")' + tell, 1), "send")
    with closing(sqlite3.connect(scripts.folder / "done/calls.db")) as db, db:
        job, task = db.execute("SELECT job, task FROM sent WHERE task").fetchone()
        details = pickle.dumps((os.urandom(12), str(scripts.folder), [], b"", []))
        db.execute("DELETE FROM sent")
        db.execute("INSERT INTO sent VALUES (?, ?, ?, ?, '?')", (bytes.fromhex(key), job, task, details))
    assert [scripts.run(text, "finish") for _ in range(2)] == [[1, 1], [1, 1]]
    assert scripts.runs == ["work"]
