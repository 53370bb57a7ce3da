"""Input files reach clients that cannot see the submitter's file system, however the job is submitted."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from tests.cluster.isolated import isolated_cluster

from tasksprint import Cluster

pytestmark = pytest.mark.integration

LIMIT_S = 60
COUNT = """
from word_splitter import words

def map(line):
    for word in words(line):
        yield word, 1

def reduce(word, counts):
    yield word, sum(counts)
"""
READ = """
from tasksprint import Node, Scheduler, task

class Read(Scheduler):
    def init(self, args):
        self.start_task("read", args, keys=["text"], retries=0)

    def task_done(self, task, values):
        self.finish(values["text"])

class Reader(Node):
    @task
    def read(self, path):
        return {"text": open(path).read()}
"""


@pytest.fixture(scope="module")
def isolated(tmp_path_factory):
    with isolated_cluster(tmp_path_factory.mktemp("cluster"), clients=1, hidden=[tmp_path_factory.getbasetemp()]) as it:
        if not it.isolation.hides_files:
            pytest.skip("hiding files from the clients needs mount namespaces")
        yield it


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    """Work in a directory with an input file, and a MapReduce job that imports a module beside it."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("TASKSPRINT_HOME", str(tmp_path / "home"))
    Path("text").write_text("b a b\n")
    Path("count.py").write_text(COUNT)
    Path("word_splitter.py").write_text("words = str.split")
    yield
    sys.modules.pop("word_splitter", None)


@pytest.mark.slow
def test_executor_mapreduce_sends_its_input_files(isolated):
    with isolated.executor(files=[]) as executor:
        assert "does not have 'text'" in str(executor.submit(os.path.exists, os.path.abspath("text")).exception())
        pairs = executor.mapreduce(
            "text", map=lambda line: [(word, 1) for word in line.split()], reduce=lambda word, ones: [(word, sum(ones))]
        )
    assert dict(pairs) == {"a": 1, "b": 2}


@pytest.mark.slow
def test_the_submit_mapreduce_command_sends_its_input_files(isolated):
    command = [sys.executable, "-m", "tasksprint", "submit", "mapreduce", "count.py", "text"]
    environment = os.environ | isolated.variables | {"TASKSPRINT_COORDINATORS": isolated.address}
    ended = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=LIMIT_S)
    assert ended.returncode == 0, ended.stderr
    assert Path("count-out/part-00000.txt").read_text() == "a\t1\nb\t2\n"


def test_cluster_sends_input_files_and_modules_that_were_imported_earlier(isolated):
    __import__("word_splitter")
    Path("read.py").write_text(READ)
    with Cluster(**isolated.options) as cluster:
        count = cluster.submit_mapreduce("count.py", "text")
        read = cluster.submit("read.py", {"path": Path("text")})
        assert [path.read_text() for path in count.fetch(timeout=LIMIT_S)] == ["a\t1\nb\t2\n"]
        assert read.result(LIMIT_S) == "b a b\n"
