"""Run processes of an earlier release together with those of the working tree. This needs git's history."""

from __future__ import annotations

import json
import shutil
import signal
import time

import pytest
from tests.compat.releases import PREVIOUS, PROGRAMS, Installation, checkout
from tests.waiting import TIMEOUT_S, wait_until

from tasksprint.cli.cluster_options import ClusterOptions
from tasksprint.local.cluster import free_ports
from tasksprint.view import RULES
from tasksprint.wire.messages import StatusRequest


@pytest.mark.faults
def test_a_cluster_of_the_previous_release_is_upgraded_while_its_jobs_run(tmp_path):
    addresses = [f"127.0.0.1:{port}" for port in free_ports(3)]
    peers = ",".join(f"{number}={address}" for number, address in enumerate(addresses, 1))
    shutil.copy(PROGRAMS / "relay.py", tmp_path)
    release = checkout(PREVIOUS, tmp_path / "release")
    old = Installation(tmp_path, release, TASKSPRINT_COORDINATORS=",".join(addresses), TASKSPRINT_TEST_RELEASE="old")
    new = Installation(tmp_path, TASKSPRINT_COORDINATORS=",".join(addresses), TASKSPRINT_TEST_RELEASE="new")
    commands = {f"coordinator-{n}": ["coordinator", "--id", n, "--peers", peers, "--client-timeout", 20] for n in "123"}
    commands |= {name: ["client", "--slots", 1, "--labels", name, "--data-dir", name] for name in ("a", "b")}

    def upgrade(name):
        running[name].send_signal(signal.SIGTERM)
        assert running[name].wait() == 0
        running[name] = new.start(name, *commands[name])
        wait_until(
            lambda: all(row["state"] in ("leads", "votes") for row in leader_status()["members"]),
            "all coordinators vote again",
        )

    def leader_status():
        """Return the leader's status. A request from this process is much cheaper than running a command."""
        cluster = ClusterOptions(",".join(addresses), "tasksprint", tmp_path / "data" / "secret", TIMEOUT_S)
        time.sleep(0.1)  # Callers poll this function, so limit their rate.
        answer = cluster.run(lambda connection: connection.answer(lambda request: StatusRequest(request, "cluster")))
        return json.loads(answer)["coordinator"]

    def relay(submitter):
        """Run a job that passes a file from client a to b and back. Return the releases that worked on it."""
        return json.loads(submitter.run("submit", "relay.py").stdout)["releases"]

    with old, new:
        running = {name: old.start(name, *words) for name, words in commands.items()}
        waiting = old.run("submit", "relay.py", "wait=true", "--detach").stdout.strip()
        rules = wait_until(
            lambda: leader_status()["rules"] > 1 and leader_status()["rules"], "the previous release's rules are active"
        )
        upgrade("a")  # The cluster then has a new client under an old leader.
        assert relay(new) == ["new", "old", "new"]
        upgrade("coordinator-1")
        upgrade("coordinator-2")
        if leader_status()["id"] == 3:
            running["coordinator-3"].send_signal(signal.SIGSTOP)
            wait_until(lambda: leader_status()["id"] != 3, "an upgraded coordinator is the leader")
            running["coordinator-3"].send_signal(signal.SIGCONT)
        # An old client, an old command and an old follower work with a new leader.
        assert relay(old) == ["new", "old", "new"]
        assert leader_status()["rules"] == rules
        assert "differ" not in old.log("coordinator-3")
        upgrade("coordinator-3")
        wait_until(lambda: leader_status()["rules"] == RULES.newest, "the new rules are active")
        old.run("send", waiting, "true")  # Client b still runs the old release.
        assert json.loads(old.run("submit", "--job", waiting).stdout)["releases"][1:] == ["old", "new"]
        assert all(process.poll() is None for process in running.values())


def test_a_connection_to_or_from_release_0_1_fails_with_an_explanation(tmp_path):
    with Installation(tmp_path, checkout("0.1", tmp_path / "release")) as old, Installation(tmp_path) as new:
        old.start_coordinator()
        status = new.run(
            "status", "--coordinators", old.environment["TASKSPRINT_COORDINATORS"], "--timeout", 1, check=False
        )
        assert status.returncode == 1
        assert "stop all processes of release 0.1" in status.stderr

        address = f"127.0.0.1:{free_ports(1)[0]}"
        new.start("new", "coordinator", "--id", 1, "--peers", f"1={address}", "--data-dir", "new")
        old.launch("client", "client", "--coordinators", address)
        wait_until(lambda: "the other side is TaskSprint 0.1" in new.log("new"), "the old client is recognised")


@pytest.mark.slow
def test_a_call_with_a_limit_fails_on_a_coordinator_of_release_0_2(tmp_path):
    script = (
        "import sys, tasksprint\n"
        "with tasksprint.Executor(sys.argv[1]) as ex:\n"
        "    print(ex.options(limit=('db', 4)).submit(abs, -1).exception())\n"
    )
    with Installation(tmp_path, checkout("0.2", tmp_path / "release")) as old, Installation(tmp_path) as new:
        old.start_coordinator()
        address = old.environment["TASKSPRINT_COORDINATORS"]
        new.start("client", "client", "--coordinators", address, "--slots", 1)
        assert "the option `limit` needs a release later than 0.2" in new.python("-c", script, address).stdout
