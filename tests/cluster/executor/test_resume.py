"""`resume=`: a script that is run again gets the results of the calls that have succeeded."""

import os
import random
import shutil
import signal
import sqlite3
import stat
import subprocess
import sys
import textwrap
import time
from collections import Counter
from contextlib import closing
from pathlib import Path

import joblib
import numpy
import pytest
from tests.cluster.executor.resumed import remote  # noqa: F401
from tests.cluster.running import script
from tests.waiting import wait_until

import tasksprint.joblib
from tasksprint import Executor, Pool, RecordFailed
from tasksprint.executor.resume import lock, runs

# ruff: noqa: F811


@pytest.fixture(autouse=True)
def in_new_directory(tmp_path, monkeypatch, capfd):
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    yield
    runs.runs.clear()


def note(text):
    """Print a note, because a file would be one of the call's outputs."""
    os.write(1, f"{text}\n".encode())


def made():
    """Return the notes since the last call of this function."""
    printed = os.pread(1, 1 << 20, 0)  # With `capfd`, the output is a file.
    os.ftruncate(1, os.lseek(1, 0, os.SEEK_SET))
    return sorted(printed.decode().split())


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
        db.execute("PRAGMA user_version = 3")
    with pytest.raises(RecordFailed, match="format 3, which needs a later TaskSprint"):
        run(large)
    Path("done/calls.db").write_bytes(b"damage" * 1_000)
    with pytest.raises(RecordFailed, match=r"is damaged .* move the directory away"):
        run(large)
    assert (Path("done/calls.db").stat().st_size, len(os.listdir("done/large"))) == (6_000, 1)
    with pytest.raises(RecordFailed, match="has other files, such as done"):
        Executor(1, resume=".")


@pytest.mark.parametrize("place", ["UPDATE results SET value", "UPDATE results SET uses", "UPDATE memories SET facts"])
@pytest.mark.slow
def test_a_flipped_bit_makes_its_call_run_again(place):
    Path("a").write_text("text")
    run(use := lambda ex: ex.submit(lambda: size_of("a")).result())
    with closing(sqlite3.connect("done/calls.db")) as db, db:
        db.create_function("flipped", 1, lambda data: data[:-2] + bytes([data[-2] ^ 1]) + data[-1:])
        db.execute(f"{place} = flipped({place.split()[-1]})")
    assert [run(use), run(use)] == [(4, ["a"]), (4, [])]


def test_a_second_script_is_refused_even_after_the_first_has_read_the_record():
    def use(ex):
        shutil.make_archive("../backup", "tar")
        return subprocess.run(command, capture_output=True, text=True, check=False)

    command = [sys.executable, "-c", "import tasksprint; tasksprint.Executor(1, resume='done')"]
    assert "RecordFailed: another script is using the record in" in run(use)[0].stderr


@pytest.mark.slow
def test_a_fork_does_not_keep_the_lock():
    text = """
        import os, sys, tasksprint
        with tasksprint.Executor(1, resume="done"):
            has_started, starting = os.pipe()
            if os.fork():
                os.read(has_started, 1)  # The child has the lock until it has run its first line.
            else:
                os.write(starting, b"!")
                os.read(0, 1)
            os._exit(0)
    """
    with subprocess.Popen([sys.executable, "-Wignore", "-c", textwrap.dedent(text)], stdin=subprocess.PIPE) as process:
        process.wait()
        assert run(lambda ex: ex.submit(abs, -1).result()) == (1, [])


def test_a_file_system_with_local_locks_refuses_a_record_that_another_machine_has_open(monkeypatch):
    monkeypatch.setattr(lock, "mount_of", lambda _: ("nfs", ["rw", "nolock"]))
    held = lock.Lock(path := Path("lock"))
    assert path.read_text() == os.uname().nodename
    held.release()
    assert path.read_text() == ""
    path.write_text("login2")
    with pytest.raises(RecordFailed, match=r"a script on login2 .* mounted with nolock: .* delete lock"):
        lock.Lock(path)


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
