"""The script's directory on machines that do not share it, both with and without namespaces."""

import glob
import logging
import multiprocessing
import os
import shutil
import sqlite3
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path

import pytest
from tests.cluster.isolated import isolated_cluster
from tests.modes import modes
from tests.trees.two_sides import listing, write
from tests.waiting import wait_until

import tasksprint
from tasksprint import Executor, Pool


@pytest.fixture(scope="module", params=["namespaces", "no namespaces"])
def cluster(request, tmp_path_factory):
    folder, has_namespaces = tmp_path_factory.mktemp("cluster"), request.param == "namespaces"
    with isolated_cluster(folder, hidden=[tmp_path_factory.getbasetemp()], has_namespaces=has_namespaces) as started:
        if not started.isolation.hides_files:
            pytest.skip("this machine allows no mount namespaces, so the clients share the test's files")
        yield started


@pytest.fixture
def remote(cluster):
    return cluster.options


@pytest.fixture(autouse=True)
def in_new_directory(tmp_path, monkeypatch):
    (tmp_path / "project/out").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "project")


def fill(path, size=3):
    Path(path).write_bytes(path.encode()[-1:] * size)


def append(path, text):
    with open(path, "a") as file:
        file.write(text)


def read(path, *_):
    return Path(path).read_text()


def convert(name):
    """Write beside the input, delete that, append to a log, and create a directory, a link and a program."""
    text = Path(name).read_text()
    Path(f"{name}.upper").write_text(text.upper())
    os.remove(name)
    append("log", f"{name}\n")
    os.makedirs(folder := f"out/{Path(name).stem}/empty")
    os.symlink("empty.sh", f"{folder}.link")
    Path(f"{folder}.sh").write_text(text)
    os.chmod(f"{folder}.sh", 0o750)
    os.utime(f"{folder}.sh", (5, 5))
    return len(text)


@pytest.mark.slow
def test_a_pool_leaves_the_files_of_the_standard_pool(remote, monkeypatch):
    found = []
    for name, new_pool in [("standard", multiprocessing.get_context("fork").Pool), ("ours", lambda: Pool(**remote))]:
        write(f"../{name}", {f"data/{it % 3}/{it}.txt": f"text {it}" for it in range(200)} | {"log": "earlier\n"})
        monkeypatch.chdir(f"../{name}")
        with new_pool() as pool:
            results = pool.map(convert, sorted(glob.glob("data/*/*.txt")), chunksize=1)
        Path("log").write_text("".join(sorted(read("log").splitlines(keepends=True))))
        found.append((results, listing()))
    assert found[0] == found[1]


@pytest.mark.slow
def test_absolute_paths_work_or_raise_before_the_call_runs(cluster, remote):
    write(".", {"a": "text"})
    with Executor(**remote) as ex:
        future = ex.submit(shutil.copy, os.path.abspath("a"), Path("out/b").absolute())
        if cluster.isolation.has_namespaces:
            assert (read(future.result()), ex.submit(os.getcwd).result()) == ("text", os.getcwd())
        else:
            with pytest.raises(RuntimeError, match=r"use relative paths, such as '.*', or allow user namespaces"):
                future.result()
        assert ex.submit(lambda: read(os.path.abspath("a"))).result() == "text"


def test_a_call_sees_the_directory_as_it_was_when_it_was_submitted(remote):
    with Executor(max_workers=1, **remote) as ex:
        futures = [ex.submit(time.sleep, 0.2)]
        for number in range(5):
            write(".", {"a": str(number) * 10**number})
            futures.append(ex.submit(lambda: (read("a")[0], os.listdir("out"))))
        assert [each.result() for each in futures[1:]] == [(str(number), []) for number in range(5)]
        ex.submit(fill, "out/b").result()
        os.remove("a")
        assert ex.submit(lambda: sorted(listing())).result() == ["out", "out/b"]


def extend(number, _=None):
    time.sleep(0.02)
    append("log", str(number))
    Path(f"out/{number}").write_text(read("log") * 10**number)


@pytest.mark.parametrize("options", [{}, {"replicas": 2, "quorum": 2}])
@pytest.mark.slow
def test_a_call_sees_the_files_of_its_arguments(remote, options):
    with Executor(**remote) as ex:
        future = None
        for number in range(6):
            future = ex.options(**options).submit(extend, number, future)
        assert ex.submit(read, "log", future).result() == "012345"
    assert (read("log"), read("out/3")) == ("012345", "0123" * 1000)


@pytest.mark.parametrize("options", [{}, {"fetch": False}, {"replicas": 2, "quorum": 2}])
@pytest.mark.slow
def test_the_files_are_there_when_the_future_is_done(remote, options):
    with Executor(**remote) as ex:
        for path, size in [("out/a", 0), ("out/b", 100_000), ("summary", 3_000_000)]:
            assert ex.options(**options).submit(fill, path, size).exception() is None
            assert Path(path).read_bytes() == path.encode()[-1:] * size
        assert ex.options(**options).submit(abs, -1).result() == 1
    assert sorted(listing()) == ["out", "out/a", "out/b", "summary"]


def write_privately():
    os.mkdir("out/own", 0o700)
    Path("out/own/a").touch()
    Path("out/b").touch(0o600)
    shutil.copy("key", "out/key")


@pytest.mark.slow
def test_an_output_is_no_more_readable_than_in_plain_python(remote):
    Path("key").touch(0o600)
    Path("usual").touch()
    with Executor(**remote) as ex:
        ex.submit(write_privately).result()
    assert modes("out/own", "out/b", "out/key", "out/own/a") == f"700 600 600 {modes('usual')}"


@pytest.mark.slow
def test_a_large_file_among_the_small_ones_of_a_map(remote):
    sizes = [2_000_000 if number % 100 == 70 else 5 for number in range(400)]
    with Executor(**remote) as ex:
        for number, _ in enumerate(ex.map(fill, [f"out/{number}" for number in range(400)], sizes)):
            assert os.path.getsize(f"out/{number}") == sizes[number]
    assert len(os.listdir("out")) == 400


def append_and_raise(path):
    append(path, "once")
    raise KeyError(path)


@pytest.mark.slow
def test_a_call_that_raises_returns_the_files_of_its_last_try(remote):
    with Executor(**remote) as ex, pytest.raises(KeyError):
        ex.options(retries=2).submit(append_and_raise, "out/a").result()
    assert read("out/a") == "once"


def append_and_die_once(marker):
    append("log", "line\n")
    if not os.path.exists(marker):
        Path(marker).touch()
        os._exit(1)


@pytest.mark.slow
@pytest.mark.warns
def test_only_the_accepted_attempt_counts(cluster, remote, tmp_path):
    with Executor(**remote) as ex:
        ex.options(retries=1).submit(append_and_die_once, cluster.isolation.shared / tmp_path.name).result()
    assert read("log") == "line\n"


def resume_once(marker):
    for number in range(tasksprint.restored(0), 4):
        append("log", str(number))
        if number == 2 and not os.path.exists(marker):
            Path(marker).touch()
            os._exit(1)
        tasksprint.checkpoint(number + 1)
        time.sleep(0.1)


@pytest.mark.warns
@pytest.mark.slow
def test_a_checkpoint_has_the_files_so_far(cluster, remote, tmp_path):
    with Executor(**remote) as ex:
        ex.options(retries=1).submit(resume_once, cluster.isolation.shared / tmp_path.name).result()
    assert read("log") == "0123"


@pytest.mark.slow
def test_nested_calls_see_and_change_the_files_of_the_outer_call(remote):
    def outer():
        append("log", "before ")
        seen = list(tasksprint.Executor().map(lambda it: (fill(f"out/{it}"), append("log", "x"), read("a"))[2], "abc"))
        return seen, sorted(os.listdir("out"))

    write(".", {"a": "1"})
    with Executor(**remote) as ex:
        assert ex.submit(outer).result() == (["1"] * 3, ["a", "b", "c"])
    assert (sorted(os.listdir("out")), read("log")) == (["a", "b", "c"], "before xxx")


@pytest.mark.slow
def test_nested_calls_on_other_machines_share_the_new_files_of_the_outer_call(remote):
    def frame(number):
        time.sleep(0.3)
        write("film", {f"{number}.png": read("film/scene")})
        append("film/log", "x")
        return os.getpid()

    def film():
        write("film", {"scene": "1", "log": ""})
        with open("film/log", "a", buffering=1) as log, open("notes", "w", buffering=1) as notes:
            for scene in (0, 4):
                log.write("before\n")
                notes.write("a\n")
                workers = set(tasksprint.Executor().map(frame, range(scene, scene + 4)))
            notes.write("b")
            log.write("after")
        return os.getpid() not in workers, len(os.listdir("film"))

    with Executor(**remote) as ex:
        assert ex.submit(film).result() == (True, 10)
    assert (read("film/log"), read("film/7.png"), read("notes")) == ("before\nxxxxbefore\nxxxxafter", "1", "a\na\nb")


def count():
    time.sleep(0.3)
    write(".", {"count": str(int(read("count")) + 1)})


def test_the_second_of_two_concurrent_changes_fails(remote):
    write(".", {"count": "0"})
    with Executor(**remote) as ex:
        futures = [ex.submit(count) for _ in range(2)]
        (error,) = filter(None, (each.exception() for each in futures))
        with pytest.raises(FileExistsError, match=r"call \d .* has changed 'count', which call \d .* has changed"):
            raise error
    assert read("count") == "1"


def start_logging():
    logging.basicConfig(filename="log", format="%(message)s", force=True)


@pytest.mark.slow
def test_all_workers_can_keep_one_log_open(remote):
    with Pool(2, start_logging, **remote) as pool:
        pool.map(logging.warning, range(300), chunksize=7)
    assert sorted(map(int, read("log").split())) == list(range(300))


class Store:
    def __init__(self):
        fill("out/a")

    def insert(self, number):
        with closing(sqlite3.connect("db")) as database, database:
            database.execute("create table if not exists t (n)").execute("insert into t values (?)", [number])
        append("log", f"{number} ")
        return read("input")


@pytest.mark.slow
def test_an_actor_can_own_a_database(remote):
    write(".", {"input": "1"})
    with Executor(**remote) as ex:
        store = ex.actor(Store)
        assert [each.result() for each in [store.insert(number) for number in range(30)]] == ["1"] * 30
        write(".", {"input": "2"})
        assert (store.insert(30).result(), read("log").split()) == ("2", [str(number) for number in range(31)])
    with closing(sqlite3.connect("db")) as database:
        assert (read("out/a"), [each for (each,) in database.execute("select n from t")]) == ("aaa", list(range(31)))


@pytest.mark.slow
def test_a_call_sees_the_files_of_an_actors_call_among_its_arguments(remote):
    write(".", {"input": "1"})
    with Executor(**remote) as ex:
        store = ex.actor(Store)
        assert ex.submit(read, "log", store.insert(7)).result() == "7 "
        assert store.insert(ex.submit(lambda: write(".", {"input": "2"}) or 8)).result() == "2"


@pytest.mark.slow
def test_joblib_and_dask_use_the_same_rules(remote):
    joblib, frames = pytest.importorskip("joblib"), pytest.importorskip("dask.dataframe")
    pytest.importorskip("tasksprint.joblib").register()
    with joblib.parallel_config("tasksprint", **remote):
        joblib.Parallel(n_jobs=2)(joblib.delayed(write)(".", {f"{it}.csv": f"n\n{it}\n"}) for it in range(4))
    with Executor(**remote) as ex:
        table = frames.read_csv("*.csv")
        assert table.n.sum().compute(scheduler=ex) == 6
        table.to_csv("out/*.csv", index=False, compute_kwargs={"scheduler": ex})
    assert read("out/3.csv") == "n\n3\n"


@pytest.mark.slow
def test_the_lists_may_name_paths_anywhere(cluster, remote):
    write("..", {"inputs/a": "1", "project/.env": "2", "project/other": "3"})
    with Executor(files=["../inputs", ".env"], outputs=["../results"], **remote) as ex:
        assert list(ex.map(read, ["../inputs/a", "inputs/a", ".env"])) == ["1", "1", "2"]
        with pytest.raises(RuntimeError, match="does not have 'other'"):
            ex.submit(os.path.exists, "other").result()
        with pytest.raises(RuntimeError, match="does not have 'other'") as raised:
            list(ex.map(read, [".env"] * 50 + ["other"]))
        assert isinstance(raised.value.__cause__, FileNotFoundError)
        ex.submit(write, "../results", {"b": "4"}).result()
        with pytest.raises(RuntimeError, match=r"'\.env' has been changed during the call, but is not in outputs="):
            ex.submit(fill, ".env").result()
        if cluster.isolation.has_namespaces:
            assert ex.submit(read, os.path.abspath("../inputs/a")).result() == "1"
    assert (read("../results/b"), read(".env")) == ("4", "2")


@pytest.mark.slow
@pytest.mark.warns
def test_a_new_file_outside_the_outputs_is_discarded_with_a_warning(remote, caplog):
    with Executor(outputs=["out"], **remote) as ex:
        ex.submit(fill, "stray.txt").result()
    assert ("in outputs=[...]; the path is 'stray.txt'" in caplog.text, os.listdir()) == (True, ["out"])


@pytest.mark.slow
def test_in_the_home_directory_only_calls_that_read_unnamed_files_raise(remote, monkeypatch):
    write(".", {"data.csv": "1"})
    monkeypatch.setenv("HOME", os.getcwd())
    with Executor(**remote) as ex:
        assert (ex.submit(abs, -1).result(), ex.submit(fill, "new").result(), read("new")) == (1, None, "www")
        assert (ex.submit(len, "data.csv").result(), ex.submit(read, "data.csv").result()) == (8, "1")
        for call in [(lambda: read("data.csv"),), (lambda: glob.glob("*.csv"),)]:
            with pytest.raises(RuntimeError, match=r"the home directory.*files="):
                ex.submit(*call).result()


@pytest.mark.slow
def test_many_files_are_shared_by_the_workers_but_changed_by_one(remote):
    write(".", {f"in/{number // 50}/{number}": str(number) for number in range(2500)})
    with Executor(**remote) as ex:
        assert list(ex.map(os.rename, [f"in/{it}" for it in range(4)], [f"out/{it}" for it in range(4)])) == [None] * 4
        assert ex.submit(lambda: (len(glob.glob("*/*/*")), read("out/3/150"))).result() == (2500, "150")


def stamp(path, size):
    Path(path).write_bytes(os.urandom(size))
    append("out/log", "x")


@pytest.mark.parametrize("size", [8, 100_000])
@pytest.mark.slow
def test_a_cached_call_writes_its_files_again(remote, size):
    found = []
    for _ in range(2):
        with Executor(**remote) as ex:
            ex.options(cache="1").submit(stamp, "out/a", size).result()
        found.append(listing())
        os.remove("out/a")
        os.remove("out/log")
    assert found[0] == found[1]


@pytest.mark.slow
def test_a_later_script_of_a_named_executor_appends_nothing_again(remote):
    with Executor(name="files", outputs=["out"], **remote) as ex:
        list(ex.map(stamp, ["out/small", "out/large"], [8, 100_000]))
    first = listing()
    os.remove("out/large")
    with Executor(name="files", outputs=["out"], **remote) as ex:
        assert [each.result() for each in ex.futures()] == [None, None]
        assert (listing(), read("out/log")) == (first, "xx")
        ex.end()


@pytest.mark.slow
def test_a_client_deletes_the_files_that_have_arrived(cluster, remote):
    def stored():
        files = glob.glob(f"{cluster.isolation.root}/client-*/data/results/**", recursive=True)
        return sum(os.path.getsize(each) for each in files if os.path.isfile(each))

    before = stored()
    with Executor(**remote) as ex:
        futures = [ex.submit(stamp, f"out/{number}", 2_000_000) for number in range(4)]
        assert [each.result() for each in futures] == [None] * 4
        wait_until(lambda: stored() < before + 2_000_000)


POOL = "pool = Pool(1, **remote); results = [pool.apply_async(open, ['.data/in.txt']{}) for _ in range(3)]; "
UNREAD = {  # Each with whether the script fails.
    "join": (POOL.format("") + "pool.close(); pool.join()", True),
    "get": (POOL.format("") + "results[0].get()", True),
    "end of a pool": (POOL.format("") + "[each.wait() for each in results]; pool.terminate()", True),
    "callback": (POOL.format(", error_callback=id") + "pool.close(); pool.join()", False),
    "block": ("with Executor(**remote) as ex: ex.map(open, ['.data/in.txt'] * 30)", True),
    "end": ("Executor(**remote).submit(open, '.data/in.txt')", True),
    "read": ("with Executor(**remote) as ex: ex.submit(open, '.data/in.txt').exception()", False),
    "as in a pool": ("with Executor(**remote) as ex: ex.submit(open, 'absent')", False),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", UNREAD)
def test_a_missing_file_fails_the_script_once_unless_it_handles_the_exception(remote, name):
    write(".", {".data/in.txt": "abc"})
    line, fails = UNREAD[name]
    script = f"from tasksprint import Executor, Pool\nremote = {remote}\n{line}"
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr.count("files=['.', '.data/in.txt']")) == (fails, fails), done.stderr


@pytest.mark.slow
def test_shutdown_raises_a_conflict_or_a_refusal_that_nobody_has_read(cluster, remote):
    write(".", {"count": "0"})
    with pytest.raises(FileExistsError, match="has not read its future"), Executor(**remote) as ex:  # noqa: PT012
        ex.submit(count)
        ex.submit(count)
    if not cluster.isolation.has_namespaces:
        with pytest.raises(RuntimeError, match="use relative paths"), Executor(**remote) as ex:
            ex.map(fill, [os.path.abspath("a")])


def absolute(name):
    path = os.path.abspath(name)
    append("log", f"{path}\n")
    Path(name).write_text(f"{'.' * ((1 << 20) - 30)}{path} {os.getcwd()}")
    return {path: Path(name).resolve()} if name == "first" else path


@pytest.mark.slow
def test_the_paths_that_a_call_makes_absolute_are_the_scripts_in_its_result_and_its_text_files(remote):
    names = ["first", *(f"out/{number}" for number in range(8))]
    first, *others = paths = list(map(os.path.abspath, names))
    with Executor(**remote) as ex:
        assert list(ex.map(absolute, names)) == [{first: Path(first)}, *others]
    assert (sorted(read("log").split()), read("first").lstrip(".")) == (paths, f"{first} {os.getcwd()}")


def write_and_lose_the_layers():
    """Make the worker's next update of its copy fail, as it does when a cancellation has deleted the task's inputs."""
    from tasksprint.trees.call_directory import CallDirectory

    def fail_once(self):
        CallDirectory._open = original
        raise FileNotFoundError("the layer is gone")

    append("out/abandoned", "text")
    original, CallDirectory._open = CallDirectory._open, fail_once


def test_a_change_that_cannot_be_taken_back_does_not_arrive_with_the_next_call(remote):
    with Executor(**remote) as executor:
        one = executor.options(labels=["client-1"], retries=0)
        assert "the layer is gone" in str(one.submit(write_and_lose_the_layers).exception())
        one.submit(append, "out/next", "text").result()
    assert os.listdir("out") == ["next"]
