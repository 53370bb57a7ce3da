"""`outputs=`: the files that calls write on a cluster arrive in the script's directory."""

import os
import shutil
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest
from tests.modes import modes

import tasksprint
from tasksprint import Cluster, Executor, Pool
from tasksprint.worker.outputs.plan import Plan


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster.local(clients=2, slots=1, folder=tmp_path_factory.mktemp("cluster")) as started:
        yield started


@pytest.fixture
def remote(cluster):
    """The arguments with which the calls run in a directory of their own, as on another machine."""
    return {"address": cluster.address, "cluster": cluster.name, "secret_file": cluster.secret_file}


@pytest.fixture(autouse=True)
def in_new_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    os.mkdir("out")


def tree(folder="."):
    return {str(it.relative_to(folder)): it.is_file() and it.read_bytes() for it in Path(folder).rglob("*")}


def write(path, size=3):
    Path(path).write_bytes(path.encode()[-1:] * size)
    return os.getcwd()


def convert(name):
    """Write beside the input, replace the input, and create a directory, an empty one and a program."""
    text = Path(name).read_text()
    Path(f"{name}.upper").write_text(text.upper())
    with open(name, "a") as file:
        file.write("!")
    os.makedirs(folder := f"out/{Path(name).stem}/empty")
    Path(f"{folder}.sh").write_text(text)
    os.chmod(f"{folder}.sh", 0o755)


def test_a_pool_leaves_the_files_of_plain_python(remote, monkeypatch):
    names = [f"data/{number % 3}/{number}.txt" for number in range(200)]
    for name in names:
        Path("plain", name).parent.mkdir(parents=True, exist_ok=True)
        Path("plain", name).write_text(f"text {name}")
    shutil.copytree("plain", "cluster")
    monkeypatch.chdir("cluster")
    with Pool(files=["data"], outputs=["data", "out"], **remote) as pool:
        assert pool.map(convert, names, chunksize=1) == [None] * 200
    monkeypatch.chdir("../plain")
    list(map(convert, names))
    assert tree("../cluster") == tree()
    assert os.access("../cluster/out/7/empty.sh", os.X_OK)
    assert not os.access(f"../cluster/{names[7]}.upper", os.X_OK)


@pytest.mark.parametrize("options", [{}, {"fetch": False}, {"replicas": 2, "quorum": 2}])
def test_the_files_are_there_when_the_future_is_done(remote, options):
    with Executor(outputs=["out", "summary"], **remote) as ex:
        for path, size in [("out/a", 0), ("out/b", 100_000), ("summary", 3_000_000)]:
            assert ex.options(**options).submit(lambda *each: write(*each) and None, path, size).exception() is None
            assert Path(path).read_bytes() == path.encode()[-1:] * size
        assert ex.options(**options).submit(abs, -1).result() == 1
    assert sorted(tree()) == ["out", "out/a", "out/b", "summary"]


def write_privately():
    os.mkdir("out/own", 0o700)
    Path("out/own/a").touch()
    Path("out/b").touch(0o600)
    Path("out/plain").touch()
    shutil.copy("key", "out/key")


def test_an_output_is_no_more_readable_than_in_plain_python(remote):
    Path("key").touch(0o600)
    Path("usual").touch()
    with Executor(files=["key"], outputs=["out"], **remote) as ex:
        ex.submit(write_privately).result()
    assert modes("out/own", "out/own/a", "out/b", "out/key", "out/plain") == f"700 600 600 600 {modes('usual')}"


def test_a_script_of_release_0_6_gets_archives_that_it_can_read(remote, monkeypatch):
    monkeypatch.setattr("tasksprint.executor.files.outputs.Plan", lambda *fields, wants_modes: Plan(*fields))
    Path("usual").touch()
    with Executor(outputs=["out"], **remote) as ex:
        ex.submit(Path("out/a").touch, 0o600).result()
    assert modes("out/a") == modes("usual")


def test_a_large_file_among_the_small_ones_of_a_map(remote):
    sizes = [2_000_000 if number % 100 == 70 else 5 for number in range(400)]
    with Executor(outputs=["out"], **remote) as ex:
        for number, _ in enumerate(ex.map(write, [f"out/{number}" for number in range(400)], sizes)):
            assert os.path.getsize(f"out/{number}") == sizes[number]
    assert len(os.listdir("out")) == 400


def test_a_call_finds_the_directories_that_the_script_has_made_and_no_outputs_of_others(remote):
    with Executor(outputs=["out"], max_workers=1, **remote) as ex:
        for name in "abc":
            os.makedirs(f"out/{name}/deep")
            ex.submit(write, f"out/{name}/deep/file").result()
        assert not any(ex.submit(tree).result().values())
    assert sum(map(bool, tree().values())) == 3


def write_and_raise(path):
    file = open(path, "a")
    file.write("once")
    raise KeyError(path)


@pytest.mark.warns
def test_a_call_that_raises_returns_the_files_of_its_last_try(remote):
    with Executor(outputs=["out"], environment={"PYTHONWARNINGS": "ignore"}, **remote) as ex, pytest.raises(KeyError):
        ex.options(retries=2).submit(write_and_raise, "out/a").result()
    assert tree("out") == {"a": b"once"}


def test_the_files_of_nested_calls_belong_to_the_outer_call(remote):
    def outer():
        return len(list(tasksprint.Executor().map(write, ["out/a", "out/b", "out/c"])))

    with Executor(outputs=["out"], **remote) as ex:
        assert ex.submit(outer).result() == 3
    assert sorted(os.listdir("out")) == ["a", "b", "c"]


def test_two_calls_may_write_only_the_same_contents_to_one_path(remote):
    with Executor(outputs=["out"], **remote) as ex:
        ex.submit(write, "out/a").result()
        ex.submit(write, "out/a").result()
        with pytest.raises(FileExistsError, match=r"call 1 \(write\) and call 3 \(write\) .* 'out/a'"):
            ex.submit(write, "out/a", 4).result()
    assert tree("out") == {"a": b"aaa"}


def stamp(path, size):
    Path(path).write_bytes(os.urandom(size))


@pytest.mark.parametrize("size", [8, 100_000])
@pytest.mark.parametrize("is_shared", [False, True])
def test_a_cached_call_writes_its_files_again(cluster, remote, size, is_shared):
    found = []
    for _ in range(2):
        with Executor(outputs=["out"], **({"address": cluster} if is_shared else remote)) as ex:
            ex.options(cache=f"{is_shared}").submit(stamp, "out/a", size).result()
        found.append(Path("out/a").read_bytes())
        os.remove("out/a")
    assert found[0] == found[1]


def test_a_later_script_gets_the_files_of_a_named_executor(remote):
    with Executor(name="files", outputs=["out"], **remote) as ex:
        list(ex.map(stamp, ["out/small", "out/large"], [8, 100_000]))
    first = tree()
    shutil.rmtree("out")
    with Executor(name="files", outputs=["out"], **remote) as ex:
        assert [each.result() for each in ex.futures()] == [None, None]
        assert tree() == first
        ex.end()


def test_workers_in_the_directory_of_the_script_write_in_place(cluster):
    with Executor(cluster, outputs=["out"]) as ex:
        assert ex.submit(write, "out/a").result() == os.getcwd()
        assert ex.submit(os.listdir, "out").result() == ["a"]


class Writer:
    def write(self):
        write("out/a")


LEFT_OPEN = []


@pytest.mark.warns
@pytest.mark.parametrize(
    ("run", "expected"),
    [
        (lambda ex: ex.submit(write, "stray.txt"), "in outputs=[...]; the path is 'stray.txt'"),
        (lambda ex: ex.submit(lambda: LEFT_OPEN.append(open("out/a", "w"))), "still open"),
        (lambda ex: ex.submit(os.symlink, "/", "out/a"), "only files and directories"),
        (lambda ex: ex.actor(Writer).write(), "an actor, an initializer or an import has written it"),
    ],
)
def test_what_does_not_arrive_causes_a_warning(remote, caplog, capfd, run, expected):
    with Executor(outputs=["out"], **remote) as ex:
        run(ex).result()
    assert expected in caplog.text + capfd.readouterr().err
    assert not os.path.islink("out/a")


@pytest.mark.warns
@pytest.mark.parametrize(
    ("function", "reads", "expected"),
    [
        ("open", False, "files=['data']"),
        ("open", True, "files=['data']"),
        ("lambda path: 1 / __import__('os').path.exists(path)", False, "ZeroDivisionError"),
    ],
)
def test_a_missing_file_is_reported_once_whether_or_not_the_script_reads_a_result(remote, function, reads, expected):
    os.mkdir("data")
    Path("data/in.txt").write_text("abc")
    script = f"""
        from tasksprint import Pool
        pool = Pool(1, **{ {name: str(value) for name, value in remote.items()} })
        results = [pool.apply_async({function}, ["data/in.txt"]) for _ in range(3)]
        if {reads}:
            results[0].get()
        pool.close()
        pool.join()
    """
    done = subprocess.run([sys.executable, "-c", textwrap.dedent(script)], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr.count(expected)) == (reads, 1), done.stderr
