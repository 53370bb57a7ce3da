"""A client that `tasksprint host` has started, with a site's variables and scratch directory."""

import json
import os
import zipfile
from types import SimpleNamespace

import pytest
from tests.cluster.token_cluster import TokenCluster
from tests.waiting import TIMEOUT_S, wait_until

from tasksprint import Cluster, Executor

JOB = """
import os

def map(line):
    yield os.environ.get("AWS_ACCESS_KEY_ID", "unset"), 1

def reduce(key, counts):
    yield key, os.environ.get("AWS_SECRET_ACCESS_KEY", "unset")
"""


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    folder = tmp_path_factory.mktemp("site")
    (folder / "wheels").mkdir()
    with zipfile.ZipFile(folder / "wheels" / "onsite-1-py3-none-any.whl", "w") as wheel:
        wheel.writestr("onsite.py", "WHERE = 'here'")
        wheel.writestr("onsite-1.dist-info/METADATA", "Metadata-Version: 2.1\nName: onsite\nVersion: 1\n")
        wheel.writestr("onsite-1.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        wheel.writestr("onsite-1.dist-info/RECORD", "")
    with TokenCluster(folder) as cluster:
        cluster.environment |= {
            "TASKSPRINT_PASS_ENV": "LICENCE_SERVER,AWS_*", "LICENCE_SERVER": "27000@here", "UNNAMED": "1",
            "AWS_ACCESS_KEY_ID": "the-id", "AWS_SECRET_ACCESS_KEY": "the-secret",
            "PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(folder / "wheels"), "UV_FIND_LINKS": str(folder / "wheels"),
            "UV_OFFLINE": "1", "PIP_USER": "1", "no_proxy": "here",
            "TASKSPRINT_SCRATCH": str(folder / "local"),
        }  # fmt: skip
        cluster.launch("host", "host", "--cluster", "lab", "--listen", "127.0.0.1", "--client=--slots=1")
        cluster.ready("host")
        yield SimpleNamespace(folder=folder, cluster=cluster)


@pytest.fixture(autouse=True)
def logged_in(site, monkeypatch):
    monkeypatch.setenv("TASKSPRINT_HOME", str(site.folder / "home"))


@pytest.mark.slow
def test_calls_get_the_named_variables_and_only_pip_gets_the_index(site):
    def look():
        import onsite

        names = ("LICENCE_SERVER", "AWS_ACCESS_KEY_ID", "UNNAMED", "no_proxy", "PIP_FIND_LINKS")
        return onsite.WHERE, [os.environ.get(name) for name in names]

    with Executor("login", requirements=["onsite"]) as executor:
        assert executor.submit(look).result(TIMEOUT_S) == ("here", ["27000@here", "the-id", None, None, None])


@pytest.mark.slow
def test_the_nodes_of_a_mapreduce_job_get_them_and_keep_their_outputs_on_the_scratch(site, tmp_path):
    (tmp_path / "job.py").write_text(JOB)
    (tmp_path / "input").write_text("one line\n")
    site.cluster.command("submit", "mapreduce", str(tmp_path / "job.py"), str(tmp_path / "input"), "--output", "out")
    assert "".join(path.read_text() for path in (site.folder / "out").glob("part*")).split() == ["the-id", "the-secret"]
    (own,) = (site.folder / "local").iterdir()
    wait_until(lambda: list((own / "logs").iterdir()))  # The client may learn of the job's end after the command has.
    # Path.rglob would raise if a directory of the job were removed during the search.
    assert not [folder for folder, folders, files in os.walk(site.folder / "home") if "results" in folders + files]


def test_calls_that_raise_are_shown_as_failed(site):
    with Executor("login", name="scan") as executor, Cluster() as cluster:
        futures = [executor.submit(int, text) for text in ("1", "x", "y")]
        assert [future.exception(TIMEOUT_S) is None for future in futures] == [True, False, False]
        status = cluster.job("scan").status()
        assert (status.tasks_done, status.tasks_failed) == (1, 2)
        assert "raised ValueError: invalid literal" in json.loads(site.cluster.command("why", "scan", "--json"))["why"]


def test_a_value_in_pass_env_is_refused_and_not_shown(site):
    error = site.cluster.command("client", "--pass-env", "KEY=hunter2", code=2)
    assert "only names" in error and "hunter2" not in error
