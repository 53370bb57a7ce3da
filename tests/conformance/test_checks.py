"""Tests that `check-node` and `check-scheduler` pass correct programs and find the faults in broken ones."""

import asyncio
import json
from pathlib import Path

import pytest

from tasksprint.programs import protocol_probe
from tasksprint.programs.check import Finding, check_node, check_scheduler, passed
from tasksprint.programs.check_node import NodeProbe, content
from tasksprint.programs.protocol_probe import Probe
from tasksprint.wire.node_protocol import Done, InputFile, InputValue

ROOT = Path(__file__).parents[2]
SHELL = ["/bin/sh", str(ROOT / "nodes" / "shell" / "count.sh")]
CLERK = ["@python", "-m", "tasksprint.sdk", str(ROOT / "tests" / "sdk" / "clerk.py"), "node"]


def failures(findings: list[Finding]) -> list[str]:
    return [str(finding) for finding in findings if not finding.ok]


@pytest.mark.integration
def test_the_sdk_passes() -> None:
    findings = check_node(CLERK, task="add", args={"a": 1, "b": 2})
    assert not failures(findings)
    assert passed(findings)
    assert str(findings[0]).startswith("ok     answers `hello` with `ready`")


@pytest.mark.integration
def test_the_shell_node_passes() -> None:
    assert not failures(check_node(SHELL, task="lines", args={"path": "/etc/passwd"}))


def test_the_shell_node_does_a_real_job(tmp_path: Path) -> None:
    """Count matches in two files whose names stress the shell's JSON parser, and add up the counts."""
    files = {tmp_path / 'it\'s "ü" \\ $(date)': "one\ntwo\nthree\n", tmp_path / "b\n.txt": "two\n" * 500}
    for path, text in files.items():
        path.write_text(text)

    async def job() -> None:
        async with Probe(SHELL, tmp_path) as shell:
            node = NodeProbe(shell, tmp_path)
            await node.begin()
            more = {"pattern": "^t[wh]", "x": {"y": [1, None]}}
            args = [json.dumps({"path": str(path), **more}).encode() for path in files]
            shell.say(*[node.run_line(task, "matches", args[task - 1]) for task in (1, 2)])
            shell.say(*[node.run_line(task, "matching", args[task - 3]) for task in (3, 4)])
            outcomes = await node.outcomes(4)
            assert all(isinstance(each, Done) for each in outcomes)
            results = [each.result for each in outcomes if isinstance(each, Done)]
            assert results[:2] == [{"matches": b"2"}, {"matches": b"500"}]
            assert content(node.task_folder(3), results[2]["lines"])
            assert (node.task_folder(3) / "lines").read_text() == "two\nthree\n"
            lines = str(node.task_folder(4) / "lines")
            inputs = [InputValue("matches", b"2"), InputFile("lines", lines), InputValue("n", b"40")]
            shell.say(node.run_line(5, "total", b"null", inputs))
            total = await node.outcome()
            assert isinstance(total, Done)
            assert total.result == {"total": b"542"}
            shell.say(node.run_line(6, "lines", b'{"path":"/no/such/file"}'))
            assert "cannot read /no/such/file" in getattr(await node.outcome(), "error", "")
            await node.end()

    asyncio.run(job())


READY = """import sys, json
def say(**m): print(json.dumps(m), flush=True)
input(); say(type="ready", version=1, tasks=["a"])
"""
LOADED = "for line in sys.stdin:\n  m = json.loads(line)\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("loop", "found"),
    [
        ("", "exited with code 0"),
        (
            "for line in sys.stdin: say(type='done', task=json.loads(line).get('task'), result={})",
            "does not list that task",
        ),
        ("for line in sys.stdin: say(type='failed', task=1, error='no')", "the current task is 3"),
        ("for line in sys.stdin: print('working', flush=True)", "not a JSON object: 'working'"),
        (
            LOADED + "  if m['type'] == 'run': say(type='failed', task=m['task'], error='no')",
            "did not report the unknown message type 'frobnicate'",
        ),
        (
            LOADED + "  if 'task' in m: say(type='failed', task=m['task'], error='no')",
            "WRONG  answers a run that was cancelled",
        ),
    ],
)
def test_mistakes_of_nodes_are_found(loop: str, found: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(protocol_probe, "EXIT_S", 0.5)
    findings = check_node(["@python", "-c", READY + loop])
    assert not passed(findings)
    assert any(found in each for each in failures(findings)), failures(findings)


SCHEDULER = """
import os
from tasksprint import Node, Scheduler, task
class Good(Scheduler, ordered=True):
    def init(self, args):
        self.tasks = [self.start_task("t", {"n": n}, keys=["x"]) for n in range(6)]
        self.seen = []
    def task_done(self, task, values):
        self.seen.append(values["x"])
        if len(self.seen) == 6:
            self.finish(self.seen, files=[self.tasks[0]["x"]])
class Racing(Good, ordered=False): pass
class Gathering(Racing):
    def init(self, args):
        super().init(args)
        self.gather(self.tasks)
class Hanging(Racing):
    def task_done(self, task, values): pass
class Forgetful(Good):
    def task_done(self, task, values):
        os.environ["SEEN"] = os.environ.get("SEEN", "") + "x"  # The SDK neither saves this nor notices it.
        super().task_done(task, {"x": os.environ["SEEN"]})
class N(Node):
    @task
    def t(self, n): return {"x": [n, self.random.random()]}
"""


LISTENER = """
from tasksprint import Scheduler

class Listener(Scheduler):
    def init(self, args):
        self.heard = []

    def message(self, value):
        self.heard.append(value)
        if len(self.heard) == 2:
            self.finish(self.heard)
"""


def scheduler(tmp_path: Path, name: str, *, real: bool = False) -> list[Finding]:
    path = tmp_path / "program.py"
    path.write_text(SCHEDULER)
    command = ["@python", "-m", "tasksprint.sdk", str(path)]
    node = [*command, "node"] if real else None
    return check_scheduler([*command[:-1], f"{path}:{name}", "scheduler"], node=node)


@pytest.mark.slow
@pytest.mark.parametrize("real", [False, True], ids=["made up results", "results of its node"])
@pytest.mark.parametrize("name", ["Good", "Gathering"])
def test_good_schedulers_pass(tmp_path: Path, name: str, real: bool) -> None:
    assert not failures(scheduler(tmp_path, name, real=real))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "found"),
    [
        ("Racing", "gives the same answer in that order (last started first): finish"),
        ("Hanging", "the job would hang"),
        ("Forgetful", "restored, the scheduler made different decisions"),
    ],
)
def test_mistakes_of_schedulers_are_found(tmp_path: Path, name: str, found: str) -> None:
    findings = scheduler(tmp_path, name)
    assert any(found in each for each in failures(findings)), [str(each) for each in findings]


@pytest.mark.integration
def test_a_scheduler_can_be_checked_with_messages(tmp_path: Path) -> None:
    path = tmp_path / "program.py"
    path.write_text(LISTENER)
    command = ["@python", "-m", "tasksprint.sdk", str(path), "scheduler"]
    assert "hang" in failures(check_scheduler(command))[0]
    assert not failures(check_scheduler(command, messages=[b"1", b'"two"']))


def test_a_missing_or_unrelated_program_fails_the_check() -> None:
    assert "no such program" in failures(check_node(["no-such-program"]))[0]
    assert "a line needs exactly one of" in failures(check_scheduler(["cat"]))[0]
