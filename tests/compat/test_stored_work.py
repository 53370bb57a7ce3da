"""Named actors, unfinished Dask calls and other work of earlier releases continue today.

Pickles depend on the versions of Python and Dask. So these are not golden files: the release writes its data here.
"""

import json
import shutil

import pytest
from tests.compat.releases import PREVIOUS, PROGRAMS, RELEASES, Installation, checkout, kill
from tests.waiting import wait_until

pytestmark = pytest.mark.warns


def since(first: str, *more: str, in_ci: tuple[str, ...] = ()) -> list:
    """Return a case for each release from `first` on."""
    versions = list(RELEASES)[list(RELEASES).index(first) :]
    return [pytest.param(each, *more, marks=[] if each in in_ci else pytest.mark.slow) for each in versions]


@pytest.fixture
def old(version, tmp_path):
    return Installation(tmp_path, checkout(version, tmp_path / "release"), TASKSPRINT_TEST_RELEASE=version)


@pytest.fixture
def new(tmp_path):
    return Installation(tmp_path, TASKSPRINT_TEST_RELEASE="now")


@pytest.mark.parametrize("version", since("0.3", in_ci=("0.4", PREVIOUS)))
def test_named_actors_keep_their_state(version, old, new, tmp_path):
    shutil.copy(PROGRAMS / "actors.py", tmp_path)
    stored = json.loads(old.python("actors.py", "first").stdout)
    found = json.loads(new.python("actors.py", "second").stdout)
    assert found["small"] == found["large"] == [["first", version], ["second", "now"]]
    assert found["replayed"][0] == stored["replayed"][0] and found["replayed"][1][0] == "second"


GRAPHS = [*since("0.2", "delayed"), *since("0.3", "bag", in_ci=("0.3",)), *since("0.3", "frame")]


@pytest.mark.parametrize(("version", "graph"), GRAPHS)
def test_unfinished_calls_of_a_dask_graph_run(graph, old, new, tmp_path):
    pytest.importorskip("dask.dataframe" if graph == "frame" else "dask.bag")
    shutil.copy(PROGRAMS / "graphs.py", tmp_path)
    old.python("graphs.py", graph)
    assert json.loads(new.python("graphs.py").stdout) == []
    assert set((tmp_path / "passed").read_text().split()) == {"7"}


KEYED = """
from tasksprint import Node, Scheduler

class Job(Scheduler):
    def init(self, args):
        self.finish({})

class Work(Node):
    pass
"""


# Release 0.8 is the first that erases them itself.
@pytest.mark.parametrize("version", since("0.4", in_ci=("0.7",))[:4])
def test_the_variables_of_its_ended_jobs_are_erased(old, new, tmp_path):
    def files_with_value():
        paths = (each for each in (tmp_path / "data").rglob("*") if each.is_file())
        return {each.name.partition("-")[0] for each in paths if b"of-an-old-job" in each.read_bytes()}

    (tmp_path / "job.py").write_text(KEYED)
    old.run("run", "job.py", "--data-dir", "data", "--env", "KEY=of-an-old-job")
    assert files_with_value() >= {"journal", "ended.db"}
    new.run("run", "job.py", "--data-dir", "data")
    assert not files_with_value()


TWO_MAPS = """
import os, pathlib, time

def map(line):
    if os.environ["TASKSPRINT_TEST_RELEASE"] != "now":
        pathlib.Path(os.environ["HOME"], "waiting").touch()
        time.sleep(3600)
    yield line, map_table(line)

def map_table(line):
    return len(line)
"""


@pytest.mark.slow
@pytest.mark.parametrize("version", ["0.6"])
def test_a_job_with_map_and_map_table_is_resumed_but_not_submitted_again(old, new, tmp_path):
    (tmp_path / "job.py").write_text(TWO_MAPS)
    (tmp_path / "input").write_text("word\n")
    words = ["run", "mapreduce", "job.py", "input", "--data-dir", "run", "--output", "out"]
    with old:
        process = old.launch("run", *words)
        wait_until((tmp_path / "waiting").exists, "the map task is running")
        kill(process)
    assert "resuming job" in new.run(*words).stderr
    assert [path.read_text() for path in tmp_path.glob("out/part-*")] == ["word\t4\n"]
    refused = new.run(*words, check=False)
    assert (refused.returncode, "defines both map and map_table" in refused.stderr) == (2, True)


PREPARED = """
import os, time
import rates
from tasksprint import Executor

FACTOR = 1

class Odd(Exception):
    def __init__(self, first, second):
        super().__init__(first + second)

def prepare(factor):
    global FACTOR
    FACTOR = factor

def compute(fails):
    if os.environ["TASKSPRINT_TEST_RELEASE"] != "now":
        open("waiting", "w").close()
        time.sleep(3600)
    if fails:
        raise Odd("o", "dd")
    return FACTOR * rates.PER_DAY

if __name__ == "__main__":
    if os.path.exists("waiting"):
        executor = Executor(1, folder="data", name="calls")
        print([call.exception() or call.result() for call in executor.futures()], executor.submit(abs, -1).result())
    else:
        executor = Executor(1, folder="data", name="calls", initializer=prepare, initargs=[3])
        executor.submit(compute, False), executor.submit(compute, True)
        while not os.path.exists("waiting"):
            time.sleep(0.02)
    executor.shutdown(wait=False)
"""


@pytest.mark.parametrize("version", since("0.2"))
def test_unfinished_calls_run_with_their_initializer_and_modules(old, new, tmp_path):
    (tmp_path / "script.py").write_text(PREPARED)
    (tmp_path / "rates.py").write_text("PER_DAY = 2")
    old.python("script.py")
    assert new.python("script.py").stdout == "[6, Odd('odd')] 1\n"
