"""`resume=`: a script that is run again gets the results of the calls that have succeeded."""

import os
import random
import signal
import sqlite3
import stat
import subprocess
import sys
import time
from collections import Counter
from contextlib import closing
from pathlib import Path

import joblib
import numpy
import pytest
from tests.cluster.isolated import isolated_cluster
from tests.cluster.running import script
from tests.waiting import wait_until

import tasksprint.joblib
from tasksprint import Executor, Pool, RecordFailed
from tasksprint.executor.resume import runs


@pytest.fixture(autouse=True)
def in_new_directory(tmp_path, monkeypatch):
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")


@pytest.fixture(scope="module")
def remote(tmp_path_factory):
    with isolated_cluster(tmp_path_factory.mktemp("cluster"), hidden=[tmp_path_factory.getbasetemp()]) as started:
        if not started.isolation.hides_files:
            pytest.skip("this machine allows no mount namespaces, so the clients share the test's files")
        yield started.options


def note(text):
    with open("made", "a") as file:
        file.write(f"{text}\n")


def made():
    """Return the notes since the last call of this function."""
    lines = Path("made").read_text().split() if os.path.exists("made") else []
    Path("made").unlink(missing_ok=True)
    return sorted(lines)


def draw(name="draw", *_, **__):
    note(name)
    return random.random()


def run(use, **options):
    """Return the result of `use`, and the calls that were made, as if in a new process."""
    runs.runs.clear()
    with Executor(resume="done", **{"max_workers": 2, **options}) as ex:
        result = use(ex)
    return result, made()


def through_pool(count, workers):
    with Pool(workers, resume="done") as pool:
        return [*pool.map(draw, ["map"] * count), *pool.imap(draw, ["imap"] * count), pool.apply(draw)]


def through_joblib(count, workers):
    tasksprint.joblib.register()
    with joblib.parallel_config("tasksprint", resume="done"):
        return joblib.Parallel(workers)(joblib.delayed(draw)() for _ in range(count))


def through_executor(count, workers):
    with Executor(workers, resume="done") as ex:
        return [*ex.map(draw, ["map"] * count), *[ex.submit(draw).result() for _ in range(count)]]


@pytest.mark.parametrize("route", [through_executor, through_pool, through_joblib])
@pytest.mark.slow
def test_equal_calls_keep_their_own_results_with_any_number_of_workers(route, monkeypatch):
    monkeypatch.setattr(sys, "ps1", ">>>", raising=False)  # In an interactive session, each use is a run.

    def once(count, workers):
        return route(count, workers), len(made())

    (first, first_calls), second, (longer, further_calls) = once(60, 2), once(60, 1), once(70, 2)
    assert (len(set(first)), second) == (first_calls, (first, 0))
    assert (set(first) < set(longer), len(set(longer))) == (True, first_calls + further_calls)


@pytest.mark.slow
def test_a_scan_continues_on_another_cluster(remote):
    first, _ = run(lambda ex: list(ex.map(draw, "abc")))
    second, calls = run(lambda ex: list(ex.map(draw, "abcde")), **remote)
    assert (second[:3], calls, run(lambda ex: list(ex.map(draw, "abcde")))) == (first, ["d", "e"], (second, []))


@pytest.mark.slow
def test_the_setup_and_the_arguments_count_but_not_the_order_of_keywords():
    def calls(keywords, **options):
        return len(run(lambda ex: ex.submit(draw, **keywords).result(), **options)[1])

    assert [calls({"a": 1, "b": 2}), calls({"b": 2, "a": 1}), calls({"a": 2, "b": 1})] == [1, 0, 1]
    setups = [{"environment": {"A": "1"}}, {"initializer": int, "initargs": [1]}, {"seed": 1}, {"seed": 2}]
    assert [calls({}, **each) for each in [{}, *setups, *setups]] == [1] * 5 + [0] * 4


@pytest.mark.parametrize("module", ["random", "numpy.random"])
@pytest.mark.slow
def test_a_seeded_script_gets_the_numbers_of_an_uninterrupted_run(module):
    text = f"""
        import sys, {module}, tasksprint
        def draw(_):
            print("made")
            return {module}.random()
        {module}.seed(int(sys.argv[1]))
        with tasksprint.Executor(1, resume=sys.argv[3]) as ex:
            print(*ex.map(draw, range(int(sys.argv[2]))), file=sys.stderr)
    """
    uses = ["1 20 a", "1 40 a", "1 40 b", "2 40 a"]
    _, resumed, whole, other = [script(Path.cwd(), text, *each.split()) for each in uses]
    assert [each.stdout.count("made") for each in (resumed, whole, other)] == [20, 40, 40]
    assert resumed.stderr == whole.stderr != other.stderr


@pytest.mark.parametrize(
    "calls",
    [
        "ex.map(draw, cases)",
        "[ex.submit(draw, each).result() for each in cases]",
        "joblib.Parallel(2)(map(joblib.delayed(draw), cases))",
    ],
)
@pytest.mark.slow
def test_cases_that_are_added_to_a_seeded_scan_get_numbers_of_their_own(calls):
    text = f"""
        import random, sys, joblib, tasksprint.joblib
        def draw(_):
            return random.random()
        random.seed(1)
        tasksprint.joblib.register()
        cases, folder = range(int(sys.argv[1]), 60), sys.argv[2]
        with tasksprint.Executor(2, resume=folder) as ex, joblib.parallel_config("tasksprint", resume=folder):
            print(*{calls})
    """
    _, extended, whole = [script(Path.cwd(), text, *each.split()).stdout.split() for each in ["30 a", "0 a", "0 b"]]
    assert (len(set(extended)), extended) == (60, whole)


@pytest.mark.slow
def test_a_search_of_scikit_learn_is_found_again():
    pytest.importorskip("sklearn")
    text = """
        import joblib, tasksprint.joblib
        from sklearn.dummy import DummyRegressor
        from sklearn.model_selection import GridSearchCV
        def score(*_):
            print("scored")
            return 1
        tasksprint.joblib.register()
        with joblib.parallel_config("tasksprint", resume="done"):
            GridSearchCV(DummyRegressor(), {"quantile": [0, 1]}, scoring=score, cv=2, n_jobs=2).fit([[0]] * 4, [0] * 4)
    """
    assert [script(Path.cwd(), text).stdout.count("scored") for _ in range(2)] == [4, 0]


def size_of(path, *_):
    note(Path(path).name)
    return len(Path(path).read_text())


def add(*values):
    note("add")
    return sum(values)


@pytest.mark.slow
def test_a_changed_file_repeats_its_call_and_those_that_use_the_future():
    def use(ex):
        return ex.submit(add, ex.submit(size_of, "a"), ex.submit(size_of, Path("b").absolute())).result()

    found = []
    for changes in [{"a": "1", "b": "22"}, {}, {"a": "333"}, {"b": "4444"}, {}]:
        for name, text in changes.items():
            Path(name).write_text(text)
        found.append(run(use))
    assert found == [(3, ["a", "add", "b"]), (3, []), (5, ["a", "add"]), (7, ["add", "b"]), (7, [])]


@pytest.mark.slow
def test_paths_count_in_arrays_of_numpy():
    def use(ex):
        names = numpy.array(["a"])
        return ex.submit(size_of, names[0]).result(), ex.submit(lambda each: size_of(each[0]), names).result()

    found = []
    for text in ["1", "22"]:
        Path("a").write_text(text)
        found += [run(use), run(use)]
    assert found == [((1, 1), ["a", "a"]), ((1, 1), []), ((2, 2), ["a", "a"]), ((2, 2), [])]


@pytest.mark.slow
def test_a_call_runs_again_only_if_its_output_is_gone():
    def use(ex):
        return list(ex.map(lambda name: (note(name), Path(name).write_text("text")), ["a", "b"]))

    run(use)
    os.remove("b")
    assert [run(use)[1], run(use)[1]] == [["b"], []]


def ones(size):
    note("ones")
    return numpy.ones(size)


@pytest.mark.parametrize("size", [10, 3_000, 1_000_000])
@pytest.mark.slow
def test_a_found_result_is_writable_and_can_be_passed_on(size):
    def use(ex, extra):
        found = ex.submit(ones, size)
        total = ex.submit(add, found, ex.put(numpy.full(size, extra))).result().sum()
        found.result()[0] = 5
        return total

    found = [run(lambda ex, extra=extra: use(ex, extra)) for extra in (1, 2, 2)]
    assert found == [(2 * size, ["add", "ones"]), (3 * size, ["add"]), (3 * size, [])]


@pytest.mark.slow
def test_exceptions_are_not_recorded():
    def use(ex):
        return [type(ex.submit(lambda x: (note(x), 1 / x), x).exception()) for x in (0, 1)]

    assert [run(use), run(use)] == [([ZeroDivisionError, type(None)], calls) for calls in (["0", "1"], ["0"])]


def test_actors_are_refused():
    with Executor(1, resume="done") as ex, pytest.raises(ValueError, match="resume= cannot have actors"):
        ex.actor(Counter)


@pytest.mark.slow
def test_only_a_terminal_is_told_how_many_calls_were_found():
    text = "import tasksprint\nwith tasksprint.Executor(1, resume='done') as ex: list(ex.map(abs, range(30)))"
    assert [script(Path.cwd(), text).stderr for _ in range(2)] == ["", ""]
    terminal, other_end = os.openpty()
    subprocess.run([sys.executable, "script.py"], stderr=other_end, check=True)
    assert b"found 30 calls of an earlier run in done" in os.read(terminal, 10_000)
    Path("script.py").write_text(text.replace("abs", "str"))
    subprocess.run([sys.executable, "script.py"], stderr=other_end, check=True)
    os.write(other_end, b".")
    assert os.read(terminal, 10_000).count(b"found 0 calls of an earlier run in done") == 1
    os.close(terminal), os.close(other_end)


NAMED = """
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


@pytest.mark.slow
def test_a_named_script_takes_over_the_calls_that_have_continued(remote):
    outputs = [script(Path.cwd(), NAMED.format(options=remote), count).stdout for count in "688"]
    assert outputs == ["", "0 1 4 9 16 25 36 49 in 8 tasks\n", "0 1 4 9 16 25 36 49 in 0 tasks\n"]
    assert sorted(Path("appended").read_text().split()) == list("01234567")


# --- The record ---


def large(ex):
    return [ex.submit(ones, size).result().sum() for size in (1, 100_000)]


@pytest.mark.slow
def test_only_the_owner_can_read_the_record_and_a_damaged_result_is_computed_again():
    run(large)
    assert {stat.S_IMODE(path.stat().st_mode) for path in [Path("done"), *Path("done").rglob("*")]} == {0o600, 0o700}
    with open(next(Path("done/large").iterdir()), "r+b") as file:
        file.seek(5_000)
        file.write(b"damage")
    assert (run(large), len(os.listdir("done/large"))) == (([1, 100_000], ["ones"]), 1)


@pytest.mark.slow
def test_a_damaged_or_later_record_and_a_directory_of_other_files_are_refused_and_kept():
    run(large)
    with closing(sqlite3.connect("done/calls.db")) as db:
        db.execute("PRAGMA user_version = 2")
    with pytest.raises(RecordFailed, match="format 2, which needs a later TaskSprint"):
        run(large)
    Path("done/calls.db").write_bytes(b"damage" * 1_000)
    with pytest.raises(RecordFailed, match=r"is damaged .* move the directory away"):
        run(large)
    assert (Path("done/calls.db").stat().st_size, len(os.listdir("done/large"))) == (6_000, 1)
    with pytest.raises(RecordFailed, match="has other files, such as done"):
        Executor(1, resume=".")


def test_a_second_script_is_refused():
    command = [sys.executable, "-c", "import tasksprint; tasksprint.Executor(1, resume='done')"]
    other, _ = run(lambda ex: subprocess.run(command, capture_output=True, text=True, check=False))
    assert "RecordFailed: another script is using the record in" in other.stderr


@pytest.mark.parametrize("size", [2_000, 100_000])
@pytest.mark.slow
def test_a_full_disk_is_an_error_and_keeps_the_earlier_results(size):
    if subprocess.run(["unshare", "-rm", "true"], check=False).returncode:
        pytest.skip("this machine allows no mount namespaces")
    Path("script.py").write_text(
        "import os, tasksprint\ndef work(x): os.write(1, b'made '); return bytes([x % 256]) * SIZE\n"
        "with tasksprint.Executor(1, resume='disk/done') as ex:\n"
        "    for x, result in enumerate(ex.map(work, range(2_000_000 // SIZE))):\n"
        "        os.write(1, b'%r ' % (result[0] == x % 256))"
        .replace("SIZE", str(size))
    )  # fmt: skip
    steps = f"mkdir disk; mount -t tmpfs -o size=1m none disk; {sys.executable} script.py >1"
    steps += f"; mount -o remount,size=50m disk; {sys.executable} script.py >2"
    errors = subprocess.run(["unshare", "-rm", "sh", "-c", steps], capture_output=True, text=True, check=True).stderr
    (first, second), count = [Counter(Path(name).read_text().split()) for name in "12"], 2_000_000 // size
    assert "RecordFailed: cannot write the record in" in errors
    assert (second["True"], 0 < first["True"] <= count - second["made"] < count) == (count, True)


# --- A killed script ---

KILLED = """
import os, sys, time, tasksprint

def square(x):
    time.sleep(0.01)
    with open("appended", "a") as file:
        file.write(f"{{x}}\\n")
    with open(f"{{x}}.out", "w") as file:
        file.write(str(x) * 30_000 * (x % 10 == 0))
    return x * x, os.urandom(8).hex(), bytes(100_000 * (x % 7 == 0))

with tasksprint.Executor(resume="done", **{options}) as ex, open("../seen", "a", 1) as seen:
    futures = [ex.submit(square, x) for x in range(0, {count}, 5)]
    items = ex.map(square, [x for x in range({count}) if x % 5])
    for result in (futures.pop(0).result() if x % 5 == 0 else next(items) for x in range({count})):
        seen.write(f"{{result[0]}} {{result[1]}}\\n")
"""


def kill_often(options, kills):
    """Return the number of calls. Each result that the script has ever seen must be the one that it keeps."""
    count, chance, seen = kills * 60, random.Random(kills), Path("../seen")
    Path("script.py").write_text(KILLED.format(options=options, count=count))
    seen.touch()
    for _ in range(kills):
        before = len(list(Path().glob("*.out")))
        with subprocess.Popen([sys.executable, "script.py"], start_new_session=True) as process:
            if chance.random() < 0.8:
                wait_until(lambda: len(list(Path().glob("*.out"))) > before or process.poll() is not None)  # noqa: B023
            time.sleep(chance.random() * 0.3)
            process.kill()
        assert process.returncode in (0, -signal.SIGKILL)
    subprocess.run([sys.executable, "script.py"], check=True)
    results = {tuple(line.split()) for line in seen.read_text().splitlines()}
    assert sorted(int(square) for square, _ in results) == [x * x for x in range(count)]
    assert all(Path(f"{x}.out").read_text() == str(x) * 30_000 * (x % 10 == 0) for x in range(count))
    return count


@pytest.mark.slow
@pytest.mark.parametrize("kills", [4, pytest.param(50, marks=pytest.mark.slow)])
def test_a_killed_script_keeps_each_result_that_it_has_seen(kills):
    kill_often({"max_workers": 2}, kills)


@pytest.mark.parametrize("kills", [4, pytest.param(50, marks=pytest.mark.slow)])
@pytest.mark.slow
def test_a_killed_script_applies_each_change_once(remote, kills):
    count = kill_often(remote, kills)
    assert sorted(map(int, Path("appended").read_text().split())) == list(range(count))
