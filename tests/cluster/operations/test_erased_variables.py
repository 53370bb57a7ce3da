"""Once a job has ended, no disk and no new backup has the values of its variables."""

import base64
import contextlib
import json
import os
import secrets
import subprocess
from pathlib import Path

import pytest
from tests.cli.by_hand import TASKSPRINT
from tests.cluster.isolated import isolated_cluster
from tests.waiting import TIMEOUT_S, wait_until

from tasksprint import Executor
from tasksprint.replay.task_history import from_cluster

pytestmark = pytest.mark.integration

JOB = """
import os
from tasksprint import Node, Scheduler, task

class Job(Scheduler):
    def init(self, args):
        self.start_task("look", keys=["length"], labels=args.get("labels", []))

    def task_done(self, task, values):
        self.finish(values)

class Work(Node):
    @task
    def look(self):
        return {"length": len(os.environ["KEY"])}
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with isolated_cluster(tmp_path_factory.mktemp("cluster"), hidden=[tmp_path_factory.getbasetemp()]) as it:
        yield it


def files_with(value, *folders):
    """Return the files that have a value, as it is or in base64."""
    forms = [value.encode(), *(base64.b64encode(bytes(shift) + value.encode())[4:-4] for shift in range(3))]
    found = []
    for path in (Path(where, name) for top in folders for where, _, names in os.walk(top) for name in names):
        with contextlib.suppress(OSError):  # It has just been deleted.
            found += [path] if path.is_file() and any(map(path.read_bytes().__contains__, forms)) else []
    return found


def await_erasure(cluster, value):
    wait_until(lambda: not files_with(value, cluster.folder), lambda: files_with(value, cluster.folder))


def command(cluster, *words):
    return cluster.run(*words, "--secret-file", str(cluster.isolation.secret_file))


def length_of(name):
    return len(os.environ[name])


def test_a_backup_has_the_values_of_unfinished_jobs_alone(cluster, tmp_path):
    (job := tmp_path / "job.py").write_text(JOB)
    (backups := tmp_path / "backups").mkdir()
    command(
        cluster, "submit", str(job), 'labels=["none"]', "--env", "KEY=of-the-waiting-job", "--name=waits", "--detach"
    )
    assert json.loads(command(cluster, "submit", str(job), "--env", "KEY=of-the-ended-job").stdout) == {"length": 16}
    command(cluster, "backup", str(backups / "file"))
    assert files_with("of-the-waiting-job", backups) and not files_with("of-the-ended-job", backups)
    await_erasure(cluster, "of-the-ended-job")

    assert files_with("of-the-waiting-job", cluster.folder)  # It is in a snapshot now.
    command(cluster, "cancel", "waits")
    await_erasure(cluster, "of-the-waiting-job")


@pytest.mark.parametrize("name", ["", "named"])
def test_the_variables_of_an_executor_are_erased(cluster, name, monkeypatch):
    given, assigned = secrets.token_hex(), secrets.token_hex()
    monkeypatch.setenv("ASSIGNED", assigned)
    with cluster.executor(name=name, environment={"GIVEN": given}) as executor:
        assert list(executor.map(length_of, ["GIVEN", "ASSIGNED"])) == [len(given), len(assigned)]
        logged = files_with(given, *cluster.folder.glob("coordinator-*"))
        assert bool(logged) == bool(name), "only the calls of a named Executor must do without their script"
        if name:
            executor.end()
    await_erasure(cluster, given)
    await_erasure(cluster, assigned)


def test_a_replay_of_a_call_takes_the_variables_from_its_own_environment(cluster, monkeypatch):
    before = {job.id for job in cluster.api.jobs()}
    with cluster.executor(environment={"GIVEN": "four"}) as executor:
        assert executor.submit(os.getenv, "GIVEN").result() == "four"
    (job,) = {job.id for job in cluster.api.jobs()} - before
    history = cluster.api._call(lambda connection: from_cluster(connection, job))
    (task,) = (number for number, line in history.tasks.items() if "getenv" in line.name)
    monkeypatch.setitem(cluster.environment, "GIVEN", "of-the-replay")
    done = command(cluster, "replay", job, str(task))
    assert "of-the-replay" in done.stdout and done.stderr.count("values of GIVEN are not kept") == 1
    assert "because the replay has your shell's variables" in done.stderr and "not deterministic" not in done.stderr


def read_and_write(name):
    Path("written").write_text("1")
    return Path(name).read_text()[:3]


def test_a_replay_takes_the_files_that_the_cluster_has_deleted_from_the_scripts_directory(
    cluster, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    Path("large").write_text("old" + secrets.token_hex(25_000))
    before = {job.id for job in cluster.api.jobs()}
    with cluster.executor() as executor:
        assert executor.submit(read_and_write, "large").result() == "old"
        executor.submit(len, executor.put(os.urandom(50_000))).result()
    (job,) = {job.id for job in cluster.api.jobs()} - before
    history = cluster.api._call(lambda connection: from_cluster(connection, job))
    tasks = {line.name: str(number) for number, line in history.tasks.items()}
    Path("large").write_text("new")
    os.remove("written")
    done = command(cluster, "replay", job, tasks["read_and_write"])
    assert done.stdout == "'new'\n" and "as it is now" in done.stderr and "not deterministic" not in done.stderr
    assert not Path("written").exists()
    with pytest.raises(AssertionError, match=f"task {tasks['len']} .len. cannot be replayed"):
        command(cluster, "replay", job, tasks["len"])


def test_the_coordinators_erase_what_the_commands_of_map_have_got(cluster, monkeypatch):
    value = "too-long-for-the-node-" * 100
    monkeypatch.setitem(cluster.environment, "KEY", value)
    words = "--coordinators", cluster.address, "--secret-file", str(cluster.isolation.secret_file), "--env", "KEY"
    done = cluster.run("map", *words, "echo ${#KEY} {}", ":::", "a", new_process=True)
    assert done.stdout == f"{len(value)} a\n"
    wait_until(lambda: not files_with(value, *cluster.folder.glob("coordinator-*")), "it is still there")


@pytest.mark.parametrize("coordinators", ["1", "3"])
def test_a_local_cluster_erases_them_before_it_stops(tmp_path, coordinators):
    (tmp_path / "job.py").write_text(JOB)
    words = "run", "job.py", "--data-dir", "data", "--env", "KEY=of-a-local-job", "--replicas", coordinators
    done = subprocess.run([*TASKSPRINT, *words], cwd=tmp_path, capture_output=True, timeout=TIMEOUT_S, check=True)
    assert json.loads(done.stdout) == {"length": 14}
    assert not files_with("of-a-local-job", tmp_path / "data")


def test_the_data_directory_of_an_executor_shows_them_to_nobody_and_loses_them(tmp_path):
    value = secrets.token_hex()
    with Executor(1, folder=tmp_path / "data", environment={"GIVEN": value}) as executor:
        assert executor.submit(length_of, "GIVEN").result() == len(value)
        for path in files_with(value, tmp_path):
            way = [each for each in (path, *path.parents) if tmp_path in each.parents]
            assert any(not each.stat().st_mode & 0o077 for each in way), path
    assert not files_with(value, tmp_path)
