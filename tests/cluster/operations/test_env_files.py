"""A job has its `.env` on this machine. For a cluster, `files` decides, in the commands and in Python."""

import subprocess
import sys

import pytest
from tests.cluster.isolated import isolated_cluster
from tests.waiting import TIMEOUT_S

from tasksprint import Cluster
from tasksprint.api.errors import InvalidJob

JOB = """
from pathlib import Path
from tasksprint import Node, Scheduler, task

class Once(Scheduler):
    def init(self, args):
        self.start_task("rate", {}, keys=["rate"])
    def task_done(self, task, values):
        self.finish(values["rate"])

class Reader(Node):
    @task
    def rate(self):
        return {"rate": int(Path(".env").read_text()[5:]) if Path(".env").exists() else 1}
"""


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    (folder := tmp_path / "project").mkdir()
    monkeypatch.chdir(folder)
    (folder / "job.py").write_text(JOB)
    (folder / ".env").write_text("RATE=20")
    (folder / "tasksprint.toml").write_text('scheduler = "job.py"\nnode = "job.py"\n')


def command(*words):
    how = {"capture_output": True, "text": True, "timeout": TIMEOUT_S}
    return subprocess.run([sys.executable, "-m", "tasksprint", *words], check=False, **how)


def test_a_local_job_has_the_file():
    assert command("run", ".").stdout == "20\n"
    with Cluster.local(slots=1) as cluster:
        assert cluster.submit(".").result() == 20


def test_a_cluster_gets_no_job_until_files_decides(tmp_path, monkeypatch):
    with isolated_cluster(tmp_path, clients=1) as daemons:
        for name, value in (daemons.variables | {"TASKSPRINT_COORDINATORS": daemons.address}).items():
            monkeypatch.setenv(name, value)
        assert ".env would stay behind" in command("submit", ".").stderr
        with Cluster(daemons.address) as cluster:
            with pytest.raises(InvalidJob, match=r"\.env would stay behind"):
                cluster.submit(".")
            assert cluster.jobs() == []
            assert cluster.submit(".", files=[".env"]).result() == 20
        assert command("submit", "--files", "!.env", ".").stdout == "1\n"
