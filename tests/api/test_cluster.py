"""`tasksprint.Cluster` against a real cluster on this machine."""

import asyncio
import gc
import os
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path

import psutil
import pytest
from tests.waiting import wait_until

from tasksprint import (
    Cluster,
    ClusterError,
    ClusterUnavailable,
    Executor,
    InvalidJob,
    JobCancelled,
    JobFailed,
    JobNotFound,
)
from tasksprint.local.cluster import RESTART_MS, free_ports
from tasksprint.submitter.login import write_login

pytestmark = pytest.mark.integration

LIMIT_S = 60
PROGRAM = """
import os

from tasksprint import File, Node, Scheduler, task


class Square(Scheduler):
    def init(self, args):
        print("starting")
        self.start_task("square", {"n": args.get("n", 3)}, keys=["square", "greeting"], retries=0)

    def task_done(self, task, values):
        self.finish(values, files={"square.txt": task["text"]})


class Echo(Scheduler):
    def init(self, args):
        pass

    def message(self, value):
        self.finish(value)


class Arguments(Scheduler):
    def init(self, args):
        self.finish(args)


class Worker(Node):
    @task
    def square(self, n):
        print("squaring", n)
        (self.folder / "text").write_text(str(n * n))
        return {"square": n * n, "greeting": os.environ.get("GREETING"), "text": File("text")}
"""


@pytest.fixture(scope="module")
def cluster():
    with Cluster.local(clients=2, slots=1) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    path = tmp_path_factory.mktemp("program") / "program.py"
    path.write_text(PROGRAM)
    return path


@pytest.fixture(scope="module")
def done(cluster, program):
    """A job that has succeeded."""
    job = cluster.submit(f"{program}:Square", {"n": 7}, name="seven", env={"GREETING": "hello"})
    job.result(LIMIT_S)
    return job


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    """Hide the login of the user who runs the tests, and work in an empty directory."""
    monkeypatch.setenv("TASKSPRINT_HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path)


def connect(cluster, /, **options):
    return Cluster(cluster.address, **{"cluster": cluster.name, "secret_file": cluster.secret_file, **options})


def test_a_job_gets_its_arguments_and_environment(done):
    assert (done.result()["square"], done.result()["greeting"]) == (49, "hello")


def test_the_status_of_a_job_is_typed_and_listed(cluster, done):
    status = done.status()
    assert (status.id, status.name, status.state, status.error) == (done.id, "seven", "done", "")
    assert (status.tasks_started, status.tasks_done, status.tasks_failed, status.output_files) == (1, 1, 0, 1)
    assert abs((datetime.now(UTC) - status.submitted).total_seconds()) < 3600
    assert status in cluster.jobs(mine=True)


def test_logs_have_the_output_of_the_scheduler_and_the_nodes(done):
    logs = done.logs()
    assert "starting" in logs.scheduler
    (text,) = logs.clients.values()
    assert "squaring 7" in text
    assert str(logs).startswith("--- scheduler\n") and "squaring 7" in str(logs)


def test_outputs_can_be_fetched_repeatedly_but_never_over_other_files(done, tmp_path):
    assert done.fetch() == done.fetch() == [Path("seven-out/square.txt")]
    assert Path("seven-out/square.txt").read_text() == "49"
    (tmp_path / "mine").mkdir()
    (tmp_path / "mine" / "thesis").touch()
    with pytest.raises(OSError, match="mine exists"):
        done.fetch(tmp_path / "mine")
    assert (tmp_path / "mine" / "thesis").exists()


def test_a_job_is_found_by_name_id_or_prefix(cluster, done):
    assert [cluster.job(word).id for word in ("seven", done.id, done.id[:12])] == [done.id] * 3
    for word in ("eight", "0" * 32, ""):
        with pytest.raises(JobNotFound, match="no job has"):
            cluster.job(word)


def test_a_failed_job_raises_its_error(cluster, program):
    job = cluster.submit(f"{program}:Square", {"n": "text"})
    for wait in (job.result, job.fetch):
        with pytest.raises(JobFailed, match="can't multiply sequence") as failure:
            wait(timeout=LIMIT_S)
        assert not isinstance(failure.value, JobCancelled)
    assert job.status().state == "failed"
    job.remove()
    assert job.id not in [each.id for each in cluster.jobs()]


def test_a_job_survives_a_timeout_and_receives_a_message(cluster, program):
    job = cluster.submit(f"{program}:Echo")
    with pytest.raises(TimeoutError, match=r"after 0\.2 s"):
        job.result(timeout=0.2)
    assert job.status().state == "running"
    assert job.id in job.why()
    with pytest.raises(ValueError, match="numbered from 1"):
        job.why(-1)
    with pytest.raises(TypeError, match="type set cannot be encoded"):
        job.send({1})
    job.send({"answer": (4, 2)})
    assert job.result(LIMIT_S) == {"answer": [4, 2]}
    assert job.fetch() == []
    with pytest.raises(ClusterError):
        job.send("too late")


def test_cancelling_wakes_a_thread_that_waits_for_the_result(cluster, program):
    job = cluster.submit(f"{program}:Echo")
    with ThreadPoolExecutor(1) as thread:
        waiting = thread.submit(job.result, LIMIT_S)
        job.cancel()
        assert isinstance(waiting.exception(), JobCancelled)
    job.cancel()
    assert job.status().state == "cancelled"


def test_shipped_apps_and_commands_can_be_submitted(cluster, program):
    Path("text").write_text("b a b\n")
    words = cluster.submit("wordcount", [Path("text"), "parts=1"])
    grep = cluster.submit_mapreduce("grep", "text", settings={"pattern": "a"})
    commands = cluster.submit(scheduler=f"{program}:Square", node=[str(program)], args={"n": 4})
    assert [path.read_text() for path in words.fetch(timeout=LIMIT_S)] == ["a\t1\nb\t2\n"]
    assert "b a b" in grep.fetch(timeout=LIMIT_S)[0].read_text()
    assert commands.result(LIMIT_S)["square"] == 16


@pytest.mark.parametrize(
    ("source", "options", "error", "message"),
    [
        ("missing.py", {}, InvalidJob, "'missing.py' is not an app"),
        ("", {}, InvalidJob, "'' is not an app"),
        (".", {}, InvalidJob, "has no tasksprint.toml"),
        (None, {}, InvalidJob, "either a source"),
        (None, {"scheduler": "x"}, InvalidJob, "both scheduler and node"),
        ("job.py", {"node": "x"}, InvalidJob, "either a source"),
        ("wordcount", {"args": ["missing"]}, InvalidJob, "cannot read missing"),
        ("wordcount", {"args": {"paths": "x"}}, InvalidJob, "must be a list"),
        ("mapreduce", {}, InvalidJob, "use submit_mapreduce"),
        ("job.py", {"args": {"x": object()}}, TypeError, "type object cannot be encoded"),
        ("job.py", {"args": "x" * 20_000_000}, InvalidJob, "name a file instead"),
        ("job.py", {"args": {"x": float("nan")}}, InvalidJob, "cannot represent"),
        ("job.py", {"args": {"x": 2**70}}, InvalidJob, "1180591620717411303424"),
        ("job.py", {"seed": -1}, ValueError, "seed must be an integer"),
        ("job.py", {"priority": 1.5}, ValueError, "priority must be an integer"),
        ("job.py", {"env": {"A=B": "c"}}, InvalidJob, "not a valid name"),
        ("job.py", {"name": 7}, TypeError, "name must be a string"),
        ("job.py", {"name": "x" * 1000}, ClusterError, "name"),
    ],
    ids=lambda value: value[:20] if isinstance(value, str) else "",
)
def test_bad_input_is_rejected_and_nothing_is_submitted(cluster, source, options, error, message):
    Path("job.py").write_text(PROGRAM)
    before = len(cluster.jobs())
    with pytest.raises(error, match=message):
        cluster.submit(source, **options)
    assert len(cluster.jobs()) == before


def test_strings_are_passed_unchanged_and_a_removed_job_is_not_found(cluster, program):
    Path("data").mkdir()
    job = cluster.submit(f"{program}:Arguments", {"text": "data/", "path": Path("data")})
    assert job.result(LIMIT_S) == {"text": "data/", "path": os.path.abspath("data")}
    job.remove()
    for method in (job.result, job.status, job.fetch):
        with pytest.raises(JobNotFound):
            method()


def test_arguments_of_the_wrong_type_are_explained(cluster, done):
    with pytest.raises(TypeError, match="name or id as a string"):
        cluster.job(5)
    with pytest.raises(TypeError, match="number of seconds"):
        done.result("1")
    with pytest.raises(TypeError, match="or a Cluster"):
        Executor(done)


def test_a_bad_mapreduce_job_is_rejected(cluster):
    with pytest.raises(InvalidJob, match="missing"):
        cluster.submit_mapreduce("sort", "missing")
    with pytest.raises(TypeError, match="no option 'colour'"):
        cluster.submit_mapreduce("sort", __file__, colour="red")


def test_it_works_while_an_event_loop_is_running(cluster, done):
    async def cell():
        with connect(cluster) as other:
            return other.job("seven").result(LIMIT_S)

    assert asyncio.run(cell()) == done.result()


def test_the_default_cluster_is_that_of_the_login(cluster):
    with pytest.raises(ValueError, match="tasksprint login"):
        Cluster()
    write_login(cluster.name, cluster.address.split(","), cluster.secret_file.read_bytes().strip())
    with Cluster() as other:
        (member,) = other.members()
    assert (member.address, member.is_leader, member.is_reachable, member.votes) == (cluster.address, True, True, True)


def test_a_cluster_that_cannot_be_used_is_reported_at_once(cluster, tmp_path):
    threads = threading.active_count()
    with pytest.raises(ValueError, match="host:port"):
        Cluster("nonsense")
    with pytest.raises(ClusterError, match="missing"):
        connect(cluster, secret_file=tmp_path / "missing")
    with pytest.raises(ClusterError, match="another"):
        connect(cluster, cluster="another")
    with pytest.raises(ClusterUnavailable, match=r"within 0\.2 s"):
        Cluster(f"127.0.0.1:{free_ports(1)[0]}", secret_file=cluster.secret_file, timeout=0.2)
    with pytest.raises(ValueError, match="clients must be"):
        Cluster.local(clients=0)
    (tmp_path / "thesis").touch()
    with pytest.raises(ClusterError, match="not empty"):
        Cluster.local(folder=tmp_path)
    assert threading.active_count() <= threads


def test_closing_interrupts_waiting_threads_and_leaves_the_job_running(cluster, program):
    other = connect(cluster)
    job = other.submit(f"{program}:Echo")
    with ThreadPoolExecutor(1) as thread:
        waiting = thread.submit(job.result, LIMIT_S)
        job.status()
        other.close()
        assert isinstance(waiting.exception(), RuntimeError)
    other.close()
    with pytest.raises(RuntimeError, match="closed"):
        job.status()
    assert cluster.job(job.id).status().state == "running"
    cluster.job(job.id).cancel()


def test_a_job_handle_keeps_its_connection_open(cluster, done):
    job = connect(cluster).job(done.id)
    gc.collect()
    assert job.status().state == "done"


def test_a_local_cluster_that_is_not_closed_stops_with_its_script():
    script = (
        "import psutil, tasksprint; cluster = tasksprint.Cluster.local(slots=1)\n"
        "print(cluster.secret_file.parent, *(child.pid for child in psutil.Process().children()))"
    )
    ended = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, timeout=LIMIT_S)
    assert (ended.returncode, ended.stderr) == (0, "")
    folder, *pids = ended.stdout.split()
    assert len(pids) >= 2
    wait_until(lambda: not any(psutil.pid_exists(int(pid)) for pid in pids), "the cluster is still running")
    assert not Path(folder).exists()


def test_a_local_cluster_with_a_folder_keeps_its_jobs(program):
    with Cluster.local(slots=1, folder="data") as first:
        first.submit(f"{program}:Square", name="ended").result(LIMIT_S)
        first.submit(f"{program}:Echo", name="running")
    with Cluster.local(slots=1, folder="data") as second:
        assert second.job("ended").fetch(timeout=LIMIT_S)[0].read_text() == "9"
        second.job("running").send("again")
        assert second.job("running").result(LIMIT_S) == "again"


def test_a_drained_client_leaves_and_outputs_stay(cluster, done):
    """This test comes last, because it removes a client from the shared cluster."""
    first, second = cluster.clients()
    assert (first.slots, first.is_draining) == (1, False)
    with pytest.raises(ClusterError, match="no client is called 'nobody'"):
        cluster.drain("nobody")
    with pytest.raises(ValueError, match="client is empty"):
        cluster.cancel_drain("")
    cluster.drain(first.address, timeout=LIMIT_S)
    assert done.fetch(timeout=LIMIT_S)[0].read_text() == "49"
    assert [client.id for client in cluster.clients()] == [second.id]
    time.sleep(2 * RESTART_MS / 1000)
    assert "is process" not in (cluster.secret_file.parent / "cluster.log").read_text().rpartition("has ended")[2]
