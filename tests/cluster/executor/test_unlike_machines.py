"""Calls avoid a machine that lacks one of the script's programs, or whose copy cannot be observed."""

import os
import subprocess
from pathlib import Path

import pytest
from tests.cluster.isolated import Isolation
from tests.cluster.token_cluster import TokenCluster

from tasksprint import Executor

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Only the client `tools` has the program `shout`, and the client `blind` has no observer."""
    root = tmp_path_factory.mktemp("cluster")
    isolation = Isolation(root, [tmp_path_factory.getbasetemp()])
    if not isolation.hides_files:
        pytest.skip("this machine allows no mount namespaces, so the clients share the test's files")
    with TokenCluster(root, peers=1, isolation=isolation) as started:
        (tools := isolation.shared / "bin").mkdir()
        (tools / "shout").write_text("#!/bin/sh\ntr a-z A-Z\n")
        (tools / "shout").chmod(0o755)
        started.launch("coordinator-1", "coordinator", "--id", "1", "--peers", started.peers)
        prepare, path = isolation.prepare, f"{tools}:{os.environ['PATH']}"
        for name, variable in [("plain", "A=1"), ("tools", f"PATH={path}"), ("blind", "TASKSPRINT_OBSERVER=off")]:
            isolation.prepare = lambda name, command, it=variable: with_variable(prepare(name, command), it)
            options = ["--coordinators", started.address, "--listen", "127.0.0.1:0", "--slots", "1", "--labels", name]
            started.launch(name, "client", *options)
        for name in started.processes:
            started.ready(name)
        yield started, path


def with_variable(prepared, variable):
    command, options = prepared
    return command, options | {"env": options["env"] | dict([variable.split("=", 1)])}


@pytest.fixture(autouse=True)
def in_new_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def convert(name):
    subprocess.run(f"echo {name} | shout > {name}; true", shell=True, stderr=subprocess.DEVNULL, check=True)


@pytest.mark.warns
def test_a_call_runs_where_its_program_is_or_names_it(cluster, monkeypatch):
    monkeypatch.setenv("PATH", cluster[1])
    with Executor(**cluster[0].options) as ex:
        list(ex.map(convert, "abcdef"))
        assert [Path(each).read_text() for each in "abcdef"] == [f"{each}\n" for each in "ABCDEF"]
        error = ex.options(labels=["plain"]).submit(convert, "g").exception()
    assert ("does not have the program 'shout'" in str(error), Path("g").exists()) == (True, False)


def test_a_machine_without_the_observer_gets_a_copy_only_with_files(cluster):
    Path("a").write_text("1")
    with Executor(**cluster[0].options) as ex:
        error = ex.options(labels=["blind"]).submit(Path("a").read_text).exception()
    assert "because it has TASKSPRINT_OBSERVER=off: list the inputs with Executor(files=[...])" in str(error)
    with Executor(files=["a"], **cluster[0].options) as ex:
        assert ex.options(labels=["blind"]).submit(Path("a").read_text).result() == "1"
