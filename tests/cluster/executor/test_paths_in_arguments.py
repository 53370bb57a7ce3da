"""A path among a call's arguments goes to a machine that lacks it, and its changes come back."""

import multiprocessing
import os
import shutil
import sqlite3
import subprocess
import sys
import tempfile
import time
from contextlib import closing
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
from tests.cluster.isolated import isolated_cluster
from tests.trees.two_sides import listing, write
from tests.waiting import wait_until

import tasksprint
from tasksprint import Executor, Pool
from tasksprint.executor.resume import runs
from tasksprint.trees import survey

LARGE = os.urandom(9 << 20)  # It travels in three parts.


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


@pytest.fixture
def mounting(cluster):
    if not cluster.isolation.has_namespaces:
        pytest.skip("an absolute path needs namespaces")
    return cluster.options


@pytest.fixture(autouse=True)
def in_new_directory(tmp_path, monkeypatch):
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")


@pytest.fixture(params=["beside", "absolute", "too large"])
def data(request, cluster, tmp_path, monkeypatch):
    """Return the path of a directory that no version has."""
    if request.param == "absolute" and not cluster.isolation.has_namespaces:
        pytest.skip("an absolute path needs namespaces")
    if request.param == "too large":
        monkeypatch.setattr(survey, "DEFAULT_BYTES", 0)
    folder = {"beside": "../data", "absolute": str(tmp_path / "elsewhere/data"), "too large": "data"}[request.param]
    write(folder, {"a": "text of a", "sub/b": "text of b", "log": "earlier\n"})
    return folder


def read(path, *_):
    return Path(path).read_text()


def append(path, text):
    with open(path, "a") as file:
        file.write(text)


def tidy(folder):
    """Use a directory in most ways, also from another program."""
    folder = Path(folder)
    seen = sorted(os.listdir(folder)), (folder / "a").stat().st_size, (folder / "none").exists(), read(folder / "link")
    copied = subprocess.check_output(["cat", folder / "sub/b"])
    append(folder / "log", "appended\n")
    with open(folder / "large", "r+b") as file:
        file.write(b"changed")
    (folder / "a").write_text("new")
    (folder / "sub").rename(folder / "moved")
    shutil.rmtree(folder / "old")
    (folder / "new/deep").mkdir(parents=True)
    shutil.copy(folder / "log", folder / "new/deep/log")
    os.chmod(folder / "script", 0o700)
    return seen, copied


def test_a_directory_ends_as_it_does_with_the_standard_pool(remote, data):
    write(data, {"old/deep/c": "c", "sub/unread": "unread", "script": "s"})
    Path(data, "large").write_bytes(LARGE)
    os.symlink("sub/b", f"{data}/link")
    shutil.copytree(data, "../standard", symlinks=True)
    with multiprocessing.get_context("fork").Pool(1) as pool:
        expected = pool.apply(tidy, ["../standard"])
    with Pool(**remote) as pool:
        assert pool.apply(tidy, [data]) == expected
    assert listing(data) == listing("../standard")


def convert(source, target, log):
    os.makedirs(os.path.dirname(target), exist_ok=True)
    Path(target).write_text(read(os.path.realpath(source)).upper())
    append(log, f"{os.path.basename(source)}\n")


def test_many_calls_read_write_and_append_to_their_files(remote, data):
    write(data, texts := {f"in/{it}.txt": f"text {it}" for it in range(60)})
    with Pool(**remote) as pool:
        pool.starmap(convert, [(f"{data}/{it}", Path(data, "out", it), f"{data}/log") for it in texts])
    assert {it: read(f"{data}/out/{it}") for it in texts} == {it: text.upper() for it, text in texts.items()}
    assert sorted(read(f"{data}/log").split()) == sorted(["earlier", *map(os.path.basename, texts)])


def test_a_call_sees_what_the_script_and_its_arguments_have_written(remote, data):
    def extend(path, _=None):
        append(path, "+")
        return path

    with Executor(**remote) as ex:
        for text in "first", "second":
            Path(data, "a").write_text(text)
            assert [each.result() for each in [ex.submit(read, f"{data}/a") for _ in range(3)]] == [text] * 3
        chain = ex.submit(extend, f"{data}/a")
        for _ in range(4):
            chain = ex.submit(extend, chain)
        assert ex.submit(read, chain).result() == "second+++++"


@pytest.mark.parametrize(
    ("argument", "use"),
    [
        (lambda it: {it: "label"}, lambda it: read(*it)),
        (lambda it: SimpleNamespace(options=[{"input": Path(it)}]), lambda it: read(it.options[0]["input"])),
        (lambda it: np.array([it])[0], read),
        (lambda it: np.array([it, it]), lambda it: read(it[1])),
        (lambda it: partial(read, it), lambda it: it()),
        (lambda it: f"cat '{it}' | cat", lambda it: subprocess.check_output(it, shell=True, text=True)),
        (lambda it: [[f"{it}{n}"] for n in range(5_000)] + [[it]], lambda it: read(it[-1][0])),
    ],
    ids=["key", "object", "numpy string", "array", "partial", "command", "long list"],
)
def test_a_path_may_lie_anywhere_in_the_arguments(remote, argument, use):
    write("../data", {"a": "text"})
    with Executor(**remote) as ex:
        assert ex.submit(use, argument("../data/a")).result() == "text"


def test_a_file_goes_once_and_only_where_it_is_read(cluster, remote, data):
    for name in "read", "named", "tested":
        Path(data, name).write_bytes(LARGE + name.encode())
    time.sleep(0.05)  # A file that has just been written could change again without a sign.

    def use(path, _, tested):
        return Path(path).read_bytes()[-10:], os.path.getsize(tested)

    with Executor(**remote) as ex:
        on_one = ex.options(labels=["client-1"])
        futures = [on_one.submit(use, f"{data}/read", f"{data}/named", f"{data}/tested") for _ in range(3)]
        assert {each.result() for each in futures} == {(LARGE[-6:] + b"read", len(LARGE) + 6)}
        assert ["client-1" in each.parts for each in cluster.isolation.root.rglob("borrowed/*.digest")] == [True]


def test_a_change_of_a_large_file_does_not_reach_the_machines_copy(remote):
    write("../data", {"not-an-argument": "text"})
    Path("../data/large").write_bytes(LARGE)
    time.sleep(0.05)

    def spoil(path):
        with open(path, "r+b") as file:
            file.write(b"spoiled")
        os.utime(path, ns=(0, modified_ns))
        read("../data/not-an-argument")

    modified_ns = os.stat("../data/large").st_mtime_ns
    with Executor(**remote) as ex:
        on_one = ex.options(labels=["client-1"])
        with pytest.raises(RuntimeError, match=r"does not have '.*/data/not-an-argument'"):
            on_one.submit(spoil, "../data/large").result()
        assert on_one.submit(Path.read_bytes, Path("../data/large")).result() == LARGE


def test_a_later_call_cannot_read_an_earlier_ones_argument(remote, data):
    with Executor(max_workers=1, **remote) as ex:
        on_one = ex.options(labels=["client-1"])
        assert on_one.submit(lambda it: (read(f"{it}/a"), len(os.listdir(it))), data).result() == ("text of a", 3)
        for use in "open('{}/a').read()", "__import__('os').listdir('{}')":
            with pytest.raises(RuntimeError, match="does not have"):
                on_one.submit(eval, use.format(data).encode()).result()


def test_a_temporary_directory_and_a_temporary_file(mounting):
    with Executor(**mounting) as ex:
        for number in range(3):
            with tempfile.TemporaryDirectory() as folder, tempfile.NamedTemporaryFile("w+") as file:
                write(folder, {"in": f"text {number}"})
                ex.submit(lambda it: shutil.copy(f"{it}/in", f"{it}/out"), folder).result()
                ex.submit(shutil.copyfile, f"{folder}/out", file.name).result()
                assert (file.read(), ex.submit(read, file.name).result()) == (f"text {number}",) * 2


IN_OWN_ROOT = """
import os, shutil, sys
from pathlib import Path
from tasksprint import Executor
from tasksprint.trees.same_path import Namespace

if __name__ == "__main__":
    here = os.getcwd()
    Namespace.enter().rebuild(os.path.abspath("../root"), "/", ())
    os.chdir(here)
    with Executor(**{options!r}) as ex:
        assert not ex.submit(os.path.exists, "/api/v1").result()
        ex.submit(shutil.copy, "/sequencer/run/a", "/sequencer/out").result()
"""


def options_as_text(options):
    return {name: os.fspath(each) for name, each in options.items()}


def test_a_path_whose_top_directory_the_machine_lacks(mounting):
    write(
        "..", {"root/sequencer/run/a": "text", "project/own.py": IN_OWN_ROOT.format(options=options_as_text(mounting))}
    )
    subprocess.run([sys.executable, "own.py"], check=True)
    assert read("../root/sequencer/out") == "text"


def test_a_directory_above_the_working_directory(remote, tmp_path):
    write(tmp_path, {"data/a": "outer", "project/b": "inner"})
    with Executor(**remote) as ex:
        ex.submit(lambda it: Path(it, "c").write_text(read(f"{it}/data/a") + read(f"{it}/project/b")), "..").result()
    assert read("../c") == "outerinner"


def test_a_script_in_the_home_directory(cluster, remote, monkeypatch):
    monkeypatch.setenv("HOME", os.getcwd())
    write(".", {"a": "text", "data/b": "more"})
    with Executor(**remote) as ex:
        ex.submit(shutil.copy, "a", "data/c").result()
        if cluster.isolation.has_namespaces:
            ex.submit(shutil.copy, Path("data/b").absolute(), Path("data/d").absolute()).result()
            assert read("data/d") == "more"
        with pytest.raises(RuntimeError, match="does not have"):
            ex.submit(lambda it: read(f"{it}/a"), ".").result()
    assert read("data/c") == "text"


def test_a_large_file_has_no_other_link_for_which_gzip_would_refuse_it(remote):
    Path("../large").write_bytes(LARGE)
    with Executor(**remote) as ex:
        assert ex.submit(os.system, "cat ../large > /dev/null").result() == 0
        assert ex.submit(os.system, "gzip -1 < ../large | gzip -t && test $(stat -c %h ../large) = 1").result() == 0


def test_a_large_file_reaches_a_copy_that_is_an_overlay(mounting):
    Path("large").write_bytes(LARGE * 2)
    Path("../large").write_bytes(LARGE)
    with Executor(**mounting) as ex:
        for _ in range(2):
            found = ex.submit(lambda it: (len(it.read_bytes()), it.stat().st_nlink), Path("../large"))
            assert found.result() == (len(LARGE), 1)
            assert ex.submit(Path.read_bytes, Path("../large")).result() == LARGE
        ex.submit(lambda it: os.truncate(it, 10), "../large").result()
    assert Path("../large").read_bytes() == LARGE[:10]


def test_without_namespaces_an_absolute_path_raises(cluster, remote, tmp_path):
    if cluster.isolation.has_namespaces:
        pytest.skip("this cluster has namespaces")
    write(tmp_path, {"elsewhere/a": "text"})
    with Executor(**remote) as ex, pytest.raises(RuntimeError, match="needs user namespaces: use a relative one"):
        ex.submit(read, tmp_path / "elsewhere/a").result()


@pytest.mark.parametrize(
    ("argument", "inner"),
    [
        ("../.private/a", ""),
        ("../data/.env", ""),
        ("../data", "/.env"),
        ("../data", "/.git/config"),
        ("../data", "/key"),
    ],
)
def test_hidden_entries_stay_behind(cluster, remote, argument, inner):
    secret = os.urandom(8).hex()
    write("..", dict.fromkeys([".private/a", "data/.env", "data/.git/config", ".ssh/id"], secret))
    os.symlink("../.ssh/id", "../data/key")
    with Executor(**remote) as ex, pytest.raises(RuntimeError, match="does not have") as caught:
        ex.submit(lambda it: print(read(it + inner)), argument).result()
    assert secret not in repr(caught.value.__cause__)


def test_nothing_goes_with_files_or_from_the_home_itself(remote, tmp_path, monkeypatch):
    write("..", {"data/a": "text"})
    with Executor(files=[], **remote) as ex, pytest.raises(RuntimeError, match="does not have"):
        ex.submit(read, "../data/a").result()
    monkeypatch.setenv("HOME", str(tmp_path / "data"))
    with Executor(**remote) as ex:
        with pytest.raises(RuntimeError, match="does not have"):
            ex.submit(lambda it: read(f"{it}/a"), "../data").result()
        assert ex.submit(read, "../data/a").result() == "text"


class Forged:
    """It is unpickled as a path that its pickle does not have."""

    def __reduce__(self):
        return "".join, (["..", "/data", "/a"],)


def test_the_script_sends_only_what_the_arguments_name(remote):
    write("..", {"data/a": "text"})
    with Executor(**remote) as ex:
        assert ex.submit(read, "../data/a").result() == "text"
        with pytest.raises(RuntimeError, match="does not have"):
            ex.submit(read, Forged()).result()


def test_a_file_that_the_script_has_changed_meanwhile_is_not_overwritten(remote, data):
    def rewrite(folder):
        text = read(f"{folder}/a")
        tasksprint.report(has_read=True)
        for number in range(1_000):  # Each new name is looked up on the script's machine.
            if os.path.exists(f"{folder}/go/{number}"):
                break
            time.sleep(0.05)
        Path(folder, "a").write_text(text.upper())

    os.mkdir(f"{data}/go")
    with Executor(**remote) as ex:
        future = ex.submit(rewrite, data)
        wait_until(lambda: future.reported)
        write(data, {"a": "the script's"} | {f"go/{it}": "" for it in range(1_000)})
        with pytest.raises(FileExistsError, match="has changed since the call saw it"):
            future.result()
    assert read(f"{data}/a") == "the script's"


_opened = {}


def open_both(log, database):
    _opened.update(log=open(log, "a", buffering=1), database=sqlite3.connect(database))


def look_up(number):
    print(number, file=_opened["log"])
    return _opened["database"].execute("select text from texts where rowid = ?", [number + 1]).fetchone()[0][:3]


def test_files_that_the_initializer_opens_stay_open(remote, data):
    with closing(sqlite3.connect(f"{data}/db")) as database, database:
        database.execute("create table texts (text)")
        database.executemany("insert into texts values (?)", [[f"{it:03}" * 100_000] for it in range(20)])
    with Executor(initializer=open_both, initargs=[f"{data}/log", f"{data}/db"], **remote) as ex:
        # The first worker ends long after its only call.
        found = [ex.options(labels=[f"client-{min(it + 1, 2)}"]).submit(look_up, it).result() for it in range(20)]
    assert found == [f"{it:03}" for it in range(20)]
    assert read(f"{data}/log").split() == ["earlier", *map(str, range(20))]


@pytest.mark.warns
def test_the_change_of_a_call_that_crashes_comes_back(remote, data):
    def crash(folder):
        append(f"{folder}/log", read(f"{folder}/a"))
        os.listdir(f"{folder}/sub")
        Path(folder, "new").write_text("new")
        os._exit(1)

    with Executor(**remote) as ex, pytest.raises(tasksprint.CallFailed):
        ex.submit(crash, data).result()
    texts = {it: read(f"{data}/{it}") for it in ("a", "sub/b", "log", "new")}
    assert texts == {"a": "text of a", "sub/b": "text of b", "log": "earlier\ntext of a", "new": "new"}


def stamped_copy(source, target):
    return os.path.isfile(source) and (Path(target).write_text(read(source)), time.time_ns())


def test_resume_repeats_the_calls_whose_arguments_files_have_changed(remote, data, tmp_path, monkeypatch):
    def run():
        monkeypatch.setattr(runs, "_cell", partial(int, time.time_ns()))  # Each is a run of its own.
        with Executor(resume=tmp_path / "finished", **remote) as ex:
            return [ex.submit(stamped_copy, f"{data}/{it}", f"{data}/{it}.copy").result() for it in names]

    def repeated():
        before, results[:] = results[:], run()
        return [name for name, old, new in zip(names, before, results, strict=True) if old != new]

    names = ["a", "sub/b", "later"]
    results = run()
    os.utime(f"{data}/a")
    assert repeated() == []
    write(data, {"a": "TEXT OF A", "later": "new"})
    assert repeated() == ["a", "later"]
    os.remove(f"{data}/sub/b.copy")
    assert repeated() == ["sub/b"]
    assert [read(f"{data}/{it}.copy") for it in names] == ["TEXT OF A", "text of b", "new"]


LEAVES = """
import shutil, time, tasksprint

def copy_later(source, target):
    time.sleep(2)
    return shutil.copy(source, target)

if __name__ == "__main__":
    ex = tasksprint.Executor(name={name!r}, **{options!r})
    ex.submit(copy_later, "../data/a", "../data/b")
"""


@pytest.mark.slow
def test_a_named_executors_call_waits_for_a_later_script(remote, tmp_path):
    options = options_as_text(remote)
    write("..", {"data/a": "first", "project/leaves.py": LEAVES.format(name=tmp_path.name, options=options)})
    subprocess.run([sys.executable, "leaves.py"], check=True)
    time.sleep(3)
    write("..", {"data/a": "second"})
    with Executor(name=tmp_path.name, **remote) as ex:
        assert [read(each.result()) for each in ex.futures()] == ["second"]
        ex.end()
