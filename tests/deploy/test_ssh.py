"""Tests for the SSH launcher with real login shells, and a script in place of `ssh`."""

import asyncio
import json
import os
import shlex
import shutil
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest
from tests.cli.by_hand import done_here

from tasksprint.deploy import host, keepalive, ssh
from tasksprint.deploy.deployment import Deployment, load_deployment, open_deployment, stop_deployment
from tasksprint.deploy.errors import DeployError
from tasksprint.deploy.remote_shell import diagnose, find_reply, quote
from tasksprint.deploy.start_order import StartOrder
from tasksprint.submitter.login import read_login, write_login

shells = pytest.mark.parametrize(
    "shell",
    [
        pytest.param(name, marks=pytest.mark.skipif(not shutil.which(name), reason=f"needs {name}"))
        for name in ("sh", "bash", "zsh", "fish", "tcsh")
    ],
)
READY = """echo '{"token": "t", "coordinator": 7}'"""
STOPPED = """echo '{"ran": true}'"""
BROKEN = "echo tasksprint-has-logged-in; echo 'client_loop: send disconnect: Broken pipe' >&2; exit 255"
UNREACHABLE = "echo 'ssh: connect to host a port 22: No route to host' >&2; exit 255"


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("TASKSPRINT_HOME", str(tmp_path))
    monkeypatch.setattr("tasksprint.deploy.start_order.log_in", lambda *_: None)


class FakeMachines:
    """Machines whose behaviour is a line of shell code each."""

    def __init__(self, folder: Path) -> None:
        self._log = folder / "commands"
        self.lines: list[str] = []

    def _deployment(self, default: str, behaviour: dict[str, str]) -> Deployment:
        cases = "".join(f'*"--name {name} "*) {code} ;;\n' for name, code in behaviour.items())
        script = 'test "$1" = -G && exit; for last; do :; done; last=${last#*; }; '
        script += f'echo "$last" >> {self._log}; case "$last" in\n{cases}*) {default} ;;\nesac'
        self._log.write_text("")
        deployment = open_deployment("ssh", "lab")
        ssh.configure(deployment, None, shlex.join(["sh", "-c", script, "ssh"]))
        return deployment

    def up(self, hosts: str, *options: str, **behaviour: str) -> None:
        ssh.start(self._deployment(READY, behaviour), hosts.split(), list(options), self.lines.append)

    def forget(self, **behaviour: str) -> None:
        stop_deployment(self._deployment(STOPPED, behaviour), True, self.lines.append)

    def log(self) -> list[str]:
        return [" ".join(line.split()[5:]) for line in self._log.read_text().splitlines()]

    def commands(self) -> dict[str, str]:
        """Return the last run's command for each machine, in the order in which they were contacted."""
        return {line.split()[5]: line for line in self._log.read_text().splitlines()}


@pytest.fixture
def machines(tmp_path: Path) -> FakeMachines:
    return FakeMachines(tmp_path)


@pytest.mark.integration
@shells
def test_quoted_words_arrive_unchanged(shell: str) -> None:
    words = ["", "a, b", "it's", "a!b", "!!", "a\\\\b", "\\", "\\'", "%self", "=ls", "~", "é", "--x=$HOME"]
    words += [f"a{chr(code)}b" for code in range(32, 127)] + [chr(code) for code in range(32, 127)]
    command = " ".join(map(quote, [shutil.which("printf") or "", "%s\\n", *words]))
    assert subprocess.check_output([shell, "-c", command], text=True).splitlines() == words


@pytest.mark.integration
@shells
@pytest.mark.parametrize(
    ("program", "remedy"),
    [("tasksprint", "--tasksprint PATH"), ("/no/such/tasksprint", "--tasksprint PATH"), ("./data", "permissions")],
)
def test_a_program_that_cannot_run_gets_a_remedy(shell: str, program: str, remedy: str, tmp_path: Path) -> None:
    (tmp_path / "data").touch()
    done = subprocess.run(
        [shutil.which(shell) or "", "-c", f"{program} host --cluster lab"],
        cwd=tmp_path, env={"PATH": "/usr/bin:/bin", "HOME": str(tmp_path)}, capture_output=True, text=True, check=False,
    )  # fmt: skip
    message, may_have_run = diagnose("a", program, done.returncode, f"Welcome\n{done.stderr}Goodbye\n")
    assert remedy in message and not may_have_run, done.stderr


@pytest.mark.parametrize(
    "noise", ["bash: module: command not found", "fish: Unknown command: x", "x: Permission denied"]
)
def test_errors_of_start_up_files_do_not_hide_the_real_error(noise: str) -> None:
    error = "the client cannot run: cannot use the directory /data: Permission denied"
    assert diagnose("a", "tasksprint", 1, f"{noise}\ntasksprint: {error}\n{noise}\n") == (f"a: {error}", True)


@pytest.mark.parametrize("noise", ["Welcome\n", "no newline", "\x1b]0;title\x07", '{"motd": 1}\n', '{"', "\ufffd"])
def test_the_reply_is_found_among_other_output(noise: str) -> None:
    reply = {"host": "a", "token": "t"}
    assert find_reply(f"{noise}{json.dumps(reply)}\n{noise}") == reply
    assert find_reply(noise) is None


def test_down_stops_a_machine_whose_connection_broke(machines: FakeMachines) -> None:
    with pytest.raises(DeployError, match="fix the errors above"):
        machines.up("a b c", b=BROKEN, c=UNREACHABLE)
    machines.forget()
    assert machines.commands().keys() == {"a", "b"}
    assert load_deployment("lab") is None


def test_a_machine_is_recorded_before_it_is_contacted(machines: FakeMachines, tmp_path: Path) -> None:
    machines.up("a", a=f"cp {tmp_path}/clusters/lab.json {tmp_path}/clusters/copy.json; {READY}")
    interrupted = load_deployment("copy")
    assert interrupted is not None and "--name a --stop" in ssh.describe_stop(interrupted, False)[0]


@pytest.mark.parametrize("failure", [BROKEN, "echo Welcome", "echo 'tasksprint: the client cannot run' >&2; exit 1"])
def test_a_first_machine_that_fails_half_way_joins_later_without_its_own_cluster(
    machines: FakeMachines, failure: str
) -> None:
    with pytest.raises(DeployError, match="tasksprint down --forget lab"):
        machines.up("a", a=failure)
    with pytest.raises(DeployError, match="fix the errors above"):
        machines.up("b a", a=failure)
    assert machines.log() == ["a --detach", "b --detach"]
    machines.up("a")
    assert machines.log() == ["b --detach", "a --stop --set-aside", "a --detach --join -"]
    machines.up("a")
    assert sorted(machines.log()) == ["a --detach", "b --detach"]


def test_the_data_of_a_host_is_set_aside_and_not_deleted(tmp_path: Path) -> None:
    host.create_folder(folder := host.host_folder("lab", "a"), "token")
    done = done_here("host", "--cluster=lab", "--name=a", "--stop", "--set-aside", folder=tmp_path, environment={})
    assert (done.returncode, folder.exists(), len([*tmp_path.glob("hosts/lab.aside-*/a/token")])) == (0, False, 1)


@pytest.mark.parametrize("slow", "abd")
@pytest.mark.parametrize("step", ["prepare", "join"])
def test_no_machine_holds_up_the_others(monkeypatch: pytest.MonkeyPatch, slow: str, step: str) -> None:
    monkeypatch.setattr("tasksprint.deploy.start_order.HEAD_START_S", 0.01)
    deployment, others_are_up = Deployment("lab", "ssh", {}), asyncio.Event()

    async def prepare(machine):
        if (machine, step) == (slow, "prepare"):
            await others_are_up.wait()

    async def launch(machine, arguments, token):
        if (machine, step) == (slow, "join") and token:
            await others_are_up.wait()
        return {"token": "t", "coordinator": int("--no-coordinator" not in arguments)}

    def report(_):
        if order.up >= set("abcde") - {slow}:
            others_are_up.set()

    order = StartOrder(deployment, [], launch, report, prepare)
    asyncio.run(asyncio.wait_for(order.run("abcde"), 30))
    expected = [each for each in "abcde" if (each, step) != (slow, "prepare")][:3]
    assert (len(order.up), sorted(each for each, id in deployment.places.items() if id)) == (5, expected)


def test_no_record_remains_if_no_machine_was_reached(machines: FakeMachines) -> None:
    with pytest.raises(DeployError, match="no machine could be started"):
        machines.up("a b", a=UNREACHABLE, b=UNREACHABLE)
    assert load_deployment("lab") is None


def test_a_repeated_down_finishes_what_the_first_one_left(machines: FakeMachines) -> None:
    machines.up("a b")
    with pytest.raises(DeployError, match="1 of 2 machines"):
        machines.forget(b=BROKEN)
    machines.forget(b=f"{sys.executable} -m $last")  # The real command, on a machine whose data is already deleted.
    assert list(machines.commands()) == ["b"] and "b has no data" in machines.lines[-2]
    assert load_deployment("lab") is None


def test_a_slow_deletion_is_announced_and_awaited(machines: FakeMachines, monkeypatch: pytest.MonkeyPatch) -> None:
    machines.up("a")
    monkeypatch.setattr("tasksprint.deploy.ssh_calls.HOST_TIMEOUT_S", 0.01)
    monkeypatch.setattr(ssh, "PATIENCE_S", 0)
    machines.forget(a=f"sleep 0.2; {READY}")
    assert "still deleting" in machines.lines[-2] and "its data is deleted" in machines.lines[-1]


@pytest.mark.parametrize(
    ("said", "logins"),
    [
        ("kex_exchange_identification: read: Connection reset by peer\nConnection reset by 10.0.0.1 port 22", 2),
        ("Connection closed by 10.0.0.1 port 22", 2),
        ("stdio forwarding failed\nConnection closed by UNKNOWN port 65535", 1),
        ("ann@jump: Permission denied (password).\nConnection closed by UNKNOWN port 65535", 1),
        ("Bad configuration option", 1),
    ],
)
def test_only_a_login_that_a_busy_server_drops_is_repeated(
    machines: FakeMachines, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, said: str, logins: int
) -> None:
    monkeypatch.setattr("tasksprint.deploy.ssh_calls.THROTTLED_PAUSE_S", 0)
    with suppress(DeployError):
        machines.up("a", a=f"if mkdir {tmp_path}/once 2>&-; then echo '{said}' >&2; exit 255; fi; {READY}")
    assert (len(machines.log()), "up on 1 of 1" in machines.lines[-1]) == (logins, logins == 2)


def test_options_for_a_new_machine_do_not_change_the_others(machines: FakeMachines) -> None:
    machines.up("a")
    machines.up("b", "--client=--slots=64")
    assert {name: "--slots=64" in line for name, line in machines.commands().items()} == {"a": False, "b": True}


@pytest.mark.parametrize(("later_login", "left"), [(None, []), ("other", ["other"]), ("lab", ["lab"])])
def test_forgetting_a_cluster_deletes_its_login_and_no_other(
    machines: FakeMachines, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, later_login: str | None, left: list[str]
) -> None:
    monkeypatch.setattr("tasksprint.deploy.start_order.log_in", lambda *_: write_login("lab", ["a:1"], b"s" * 32))
    machines.up("a")
    if later_login:
        write_login(later_login, ["z:1"], b"z" * 32)
    machines.forget()
    login = read_login()
    assert (login and login.cluster) == later_login
    assert [path.name for path in (tmp_path / "secrets").iterdir()] == left


def test_each_machine_keeps_its_own_command(machines: FakeMachines) -> None:
    def up(hosts: str, program: str | None) -> dict[str, str]:
        deployment = machines._deployment(READY, {})
        ssh.configure(deployment, program, None, hosts.split())
        ssh.start(deployment, hosts.split(), [], machines.lines.append)
        return {name: line.split()[0] for name, line in machines.commands().items()}

    assert up("a", "first") == {"a": "first"}
    assert up("b", "second") == {"a": "first", "b": "second"}
    assert up("c", None) == {"a": "first", "b": "second", "c": "second"}
    assert up("", "third") == dict.fromkeys("abc", "third")


@pytest.mark.parametrize("words", ["ssh a", "slurm --nodes 3", "kubernetes --image i"])
def test_up_passes_the_client_timeout_to_the_coordinators(tmp_path: Path, words: str) -> None:
    done = done_here("up", *words.split(), "--client-timeout", "30", "--print", folder=tmp_path, environment={})
    assert "--client-timeout=30" in done.stdout, done.stderr


def test_a_keepalive_ends_after_a_period_without_a_renewal(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    periods = []

    async def sleep(seconds: float) -> None:
        periods.append(seconds)
        if len(periods) < 3:
            os.utime(tmp_path / "keepalive", (0, len(periods)))

    keepalive.renew(tmp_path)
    monkeypatch.setattr(host.asyncio, "sleep", sleep)
    asyncio.run(keepalive.expiry(tmp_path, 60))
    assert periods == [60] * 3
