"""The commands with which an operator looks after a cluster, against one real coordinator and one real client."""

import asyncio
import contextlib
import json
import os
import platform
import pty
import subprocess
import sys
from collections.abc import Iterator
from typing import Any
from unittest import mock

import pytest
from tests.cli.by_hand import TASKSPRINT, done_here
from tests.cluster.token_cluster import TokenCluster
from tests.waiting import TIMEOUT_S, wait_until

from tasksprint import Cluster, Executor
from tasksprint.api.connect import resolve_address
from tasksprint.dashboard.call_list import attempt_rows
from tasksprint.dashboard.watch import ClusterWatcher
from tasksprint.wire import queries, task_log

HOST = os.uname().nodename
PROGRAM = """
import os, time
from tasksprint import File, Node, Scheduler, task

class Plan(Scheduler):
    def init(self, args):
        self.start_task("work", {"gate": args.get("gate", "/"), "mib": args.get("mib", 0)})

    def task_done(self, task, values):
        if task.number == 1:
            self.start_task("work", {"gate": "/", "mib": 0})
        else:
            self.finish({}, files={"out.txt": task["text"]})

class Work(Node):
    @task
    def work(self, gate, mib):
        print("before\\x1b]0;title\\x07after", flush=True)
        len(b"x" * (mib << 20))
        time.sleep(0.1)
        while not os.path.exists(gate):
            time.sleep(0.05)
        (self.folder / "text").write_text("the output")
        return {"text": File("text")}
"""
SCRIPT = """
from tasksprint import Executor

with Executor("login") as ex:
    print(ex.submit(abs, -3).result(), flush=True)
    input()
    ex.submit(abs, -4).result()
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TokenCluster]:
    cluster = TokenCluster(tmp_path_factory.mktemp("operator"))
    (cluster.folder / "plan.py").write_text(PROGRAM)
    try:
        cluster.coordinator("a")
        start_client(cluster, "--join", cluster.command("token").strip())
        yield cluster
    finally:
        cluster.close()


def start_client(cluster: TokenCluster, *args: str) -> None:
    cluster.start("client", "client", "--data-dir", "client", "--listen", "127.0.0.1:0", "--slots", "1", *args)
    wait_until(lambda: status(cluster)["cluster"]["clients"])


def status(cluster: TokenCluster) -> Any:
    return json.loads(cluster.command("status", "--json"))


def log_in(cluster: TokenCluster, role: str, user: str) -> dict[str, str]:
    """Log in as a new user, and return that user's environment."""
    environment = {**cluster.environment, "TASKSPRINT_HOME": str(cluster.folder / user)}
    token = cluster.command("token", "--role", role, "--user", user).strip()
    assert done_here("login", token, folder=cluster.folder, environment=environment).returncode == 0
    return environment


def popen(cluster: TokenCluster, *command: str, **options: Any) -> subprocess.Popen[str]:
    """Start a process that is killed with the cluster."""
    defaults = {"env": cluster.environment, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    process = subprocess.Popen(command, cwd=cluster.folder, text=True, **{**defaults, **options})
    cluster.processes[str(process.pid)] = process
    return process


@pytest.mark.slow
def test_status_and_why_say_what_runs_and_what_is_queued_behind_it(cluster: TokenCluster) -> None:
    gate = cluster.folder / "gate"
    cluster.command("submit", "plan.py", "--name", "ended")
    hog = cluster.command("submit", "plan.py", f"gate={gate}", "--name", "hog", "--detach").strip()
    try:
        wait_until(lambda: f"is running on {HOST} as attempt 1" in cluster.command("why", "hog"))
        cluster.command("submit", "plan.py", "--name", "late", "--detach")
        wait_until(lambda: json.loads(cluster.command("why", "late", "--json"))["behind"] == [hog])
        text = cluster.command("status")
        counts = {job["name"]: (job["tasks_running"], job["tasks_queued"]) for job in status(cluster)["jobs"]}
    finally:
        gate.touch()
    assert (counts["hog"], counts["late"]) == ((1, 0), (0, 1))
    assert [line.split()[1] for line in text.splitlines()[2:5]] == ["hog", "late", "ended"]
    assert "behind 1 task of job hog" in text and platform.python_version() in text


@pytest.mark.slow
def test_logs_shows_escape_sequences_as_text_only_on_a_terminal(cluster: TokenCluster) -> None:
    cluster.command("submit", "plan.py", "--name", "loud")
    reader, terminal = pty.openpty()
    with open(reader, "rb", buffering=0) as screen, open(terminal, "wb"):
        assert popen(cluster, *TASKSPRINT, "logs", "loud", stdout=terminal).wait(TIMEOUT_S) == 0
        seen = b""
        while b"after" not in seen:
            seen += screen.read(4096)
    assert b"before?]0;title?after" in seen and f" on {HOST}".encode() in seen
    assert "before\x1b]0;title\x07after" in cluster.command("logs", "loud")


@pytest.mark.skipif(sys.platform != "linux", reason="peak memory is read from /proc")
def test_each_task_has_its_own_peak_memory(cluster: TokenCluster) -> None:
    job = cluster.command("submit", "plan.py", "mib=100", "--detach").strip()
    cluster.command("fetch", job)
    path = cluster.folder / "client" / "logs" / job / "log.tasks"
    wait_until(lambda: path.exists() and path.read_bytes().count(b"\n") == 3)
    large, small = (line.peak_bytes for line in task_log.decode(path.read_bytes())[1])
    assert 0 < small < 100 << 20 < large


def test_the_task_log_has_the_exception_of_a_call(cluster: TokenCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TASKSPRINT_HOME", cluster.environment["TASKSPRINT_HOME"])
    with Executor("login") as ex:
        assert ex.submit(divmod, 1, 0).exception(TIMEOUT_S) is not None
        path = cluster.folder / "client" / "logs" / status(cluster)["jobs"][-1]["job"] / "log.tasks"
    wait_until(lambda: path.exists() and b"divmod" in path.read_bytes())
    (row,) = attempt_rows(path.read_bytes(), HOST, ())
    assert row["state"] == "failed" and row["error"].startswith("ZeroDivisionError")


def test_a_refused_command_fails(cluster: TokenCluster) -> None:
    job = cluster.command("submit", "plan.py", "--detach").strip()
    bob, vera = log_in(cluster, "submitter", "bob"), log_in(cluster, "viewer", "vera")
    for_both = [("logs", job), ("cancel", job), ("rm", job), ("fetch", job), ("send", job, "1"), ("drain", HOST)]
    for_both += [("token",), ("token", "list"), ("token", "revoke", "--user", "bob"), ("keep", "--days", "1")]
    for user, commands in ((bob, [*for_both, ("why", job), ("status", job)]), (vera, for_both)):
        for words in commands:
            done = done_here(*words, folder=cluster.folder, environment=user)
            assert (done.returncode, done.stdout) == (1, ""), words


@pytest.mark.faults
def test_revoking_a_token_ends_the_job_of_its_executor(cluster: TokenCluster) -> None:
    dora = log_in(cluster, "submitter", "dora")
    (cluster.folder / "train.py").write_text(SCRIPT)
    script = popen(cluster, sys.executable, "train.py", env=dora, stdin=subprocess.PIPE)
    assert script.stdout is not None and script.stdout.readline() == "3\n"
    (token,) = json.loads(cluster.command("token", "list", "--user", "dora", "--json"))
    cluster.command("token", "revoke", token["id"])
    assert "was revoked" in script.communicate("\n", TIMEOUT_S)[1]
    wait_until(lambda: [job["state"] for job in status(cluster)["jobs"] if job["owner"] == "dora"] == ["cancelled"])


def test_revoking_a_user_stops_their_executor_and_commands(cluster: TokenCluster) -> None:
    anna = log_in(cluster, "submitter", "anna")
    (cluster.folder / "train.py").write_text(SCRIPT)
    script = popen(cluster, sys.executable, "train.py", env=anna, stdin=subprocess.PIPE)
    assert script.stdout is not None and script.stdout.readline() == "3\n"
    job = status(cluster)["jobs"][-1]
    assert (job["name"], job["owner"], job["started"], job["waits_for_caller"]) == ("train.py", "anna", 1, True)
    cluster.command("token", "revoke", "--user", "anna")
    errors = script.communicate("\n", TIMEOUT_S)[1]
    assert "was revoked" in errors and "no coordinator answered" not in errors
    for words in (("status",), ("top", "--once")):
        done = done_here(*words, folder=cluster.folder, environment=anna)
        assert done.returncode == 1 and "was revoked" in done.stderr
    anna = log_in(cluster, "submitter", "anna")
    assert done_here("status", folder=cluster.folder, environment=anna).returncode == 0
    tokens = json.loads(cluster.command("token", "list", "--user", "anna", "--json"))
    assert [token["state"] for token in tokens] == ["revoked", "valid"]


@pytest.mark.faults
def test_submit_waits_until_the_coordinator_is_back(cluster: TokenCluster) -> None:
    gate = cluster.folder / "outage"
    quick = "from tasksprint.cli.jobs.submit import submit; from tasksprint.cli.commands import run_program\n"
    quick += "next(each for each in submit.params if each.name == 'timeout_s').default = 3; run_program()"
    patient = popen(cluster, sys.executable, "-c", quick, "submit", "plan.py", f"gate={gate}", "--name", "gap")
    assert patient.stderr is not None
    job = next(line for line in patient.stderr if line.startswith("job ")).split()[1]
    limited = popen(cluster, *TASKSPRINT, "submit", "--job", job, "--timeout", "3")
    assert limited.stderr is not None and limited.stderr.readline().startswith("running")
    coordinator = cluster.processes.pop("a")
    coordinator.kill()
    coordinator.communicate()
    try:
        assert limited.wait(TIMEOUT_S) == 1
        assert any("Still waiting" in line for line in patient.stderr)
    finally:
        gate.touch()
        cluster.coordinator("a")
    assert patient.wait(TIMEOUT_S) == 0
    assert (cluster.folder / "gap-out" / "out.txt").read_text() == "the output"


@pytest.mark.faults
def test_jobs_says_when_outputs_are_damaged_or_offline(cluster: TokenCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TASKSPRINT_HOME", cluster.environment["TASKSPRINT_HOME"])
    with Cluster() as api:
        job = api.submit(cluster.folder / "plan.py")
        job.result(TIMEOUT_S, keep_waiting=True)
        assert job.status().outputs == "available"
        files = [path for path in (cluster.folder / "client" / "kept" / job.id).iterdir() if path.is_file()]
        (output,) = (path for path in files if path.read_bytes() == b"the output")
        output.chmod(0o600)
        output.write_bytes(b"the 0utput")
        assert "damaged" in cluster.command("fetch", job.id, code=1)
        assert "1 file, damaged: no intact copy" in cluster.command("jobs").splitlines()[-1]

        client = cluster.processes.pop("client")
        client.terminate()
        client.communicate()
        wait_until(lambda: job.status().outputs == "offline")
        assert [each.is_alive for each in api.clients(dead=True)] == [False]
        assert "1 client died or left" in cluster.command("status")
        start_client(cluster)
        wait_until(lambda: job.status().outputs == "damaged")
        assert [(each.host, each.python) for each in api.clients()] == [(HOST, platform.python_version())]


def test_only_a_jobs_owner_sees_its_variables(cluster: TokenCluster) -> None:
    (cluster.folder / "keyed.py").write_text(PROGRAM.replace('"the output"', 'os.environ["KEY"][::-1]'))
    owner, viewer = log_in(cluster, "submitter", "kim"), log_in(cluster, "viewer", "vic")

    def as_owner(*words):
        done = done_here(*words, folder=cluster.folder, environment=owner)
        assert done.returncode == 0, done.stderr
        return done.stdout + done.stderr

    gate = cluster.folder / "keyed-gate"
    # A guest's sandbox hides the gate, so a job of the cluster's owner takes the only slot until that exists.
    cluster.command("submit", "plan.py", f"gate={gate}", "--name", "before", "--detach")
    wait_until(lambda: "is running on" in cluster.command("why", "before"))
    as_owner("submit", "keyed.py", "--env", "KEY=top=secret", "--name", "keyed", "--detach")
    job = json.loads(as_owner("status", "keyed", "--json"))["job"]
    assert job["node"][:2] == job["scheduler"][:2] == ["env", "KEY=top=secret"]

    async def seen_by(home):
        """Return the coordinator's own answer, and the dashboard's."""
        with mock.patch.dict(os.environ, home):
            address = resolve_address("login", None, None)
        async with address.connect() as connection:
            with contextlib.closing(ClusterWatcher(connection)) as watcher:
                return await connection.query(queries.JobStatus(job["job"])), await watcher.job(job["job"])

    others = cluster.command("status", "keyed", "--json")
    shown = [asyncio.run(seen_by(viewer))[0], asyncio.run(seen_by(owner))[1], others]
    gate.touch()
    as_owner("fetch", "keyed", "--output", "keyed")
    owner["KEY"] = "top=secret"
    assert "the same result as in the original run" in as_owner("replay", "keyed", "1")
    log = cluster.folder / "client" / "logs" / job["job"] / "log.tasks"  # The replay has made the client write it.
    for text in map(str, [*shown, log.read_text(), as_owner("status", "keyed", "--json")]):
        assert "KEY=(hidden)" in text and "top=secret" not in text
