import os
import signal
import time
from pathlib import Path
from unittest.mock import Mock

import pytest
from tests.loops import Play
from tests.programs.witness import FakeNodeOwner

from tasksprint.programs import deadlines, user_process
from tasksprint.programs.node_process import NodeProcess, Run
from tasksprint.programs.processes import Processes

READY = """read -r hello; echo '{"type":"ready","version":1,"tasks":["a"]}'; """
CLERK = ["@python", "-m", "tasksprint.sdk", str(Path(__file__).parents[1] / "sdk" / "clerk.py"), "node"]


def shell(script: str) -> list[str]:
    return ["/bin/sh", "-c", READY + script]


async def started(script: str, folder: Path, processes: Processes) -> FakeNodeOwner:
    node = FakeNodeOwner(shell(script), folder, processes)
    await node.has("ready")
    return node


def test_an_sdk_node_runs_tasks_and_reports_logs_and_errors(play: Play, processes: Processes, tmp_path: Path) -> None:
    async def scenario() -> None:
        node = FakeNodeOwner(CLERK, tmp_path, processes)
        _, ready = await node.has("ready")
        assert ready.folders == "lazy"
        assert node.node.is_ready
        for task in range(1, 101):
            node.run(task, "add", b'{"a":%d,"b":1}' % task)
        node.run(101, "say")
        node.run(102, "broken")
        _, task, kind, error = await node.has("failed")
        assert (task, kind) == (102, "error")
        assert error.startswith("ValueError: it is broken\nTraceback")
        assert "clerk.py" in error
        assert "node_loop" not in error
        done = [(task, each.result) for what, task, *rest in node.told if what == "done" for each in rest]
        assert done == [*[(task, {"sum": b"%d" % (task + 1)}) for task in range(1, 101)], (101, {})]
        assert [what[1:] for what in node.told if what[0] == "log"] == [(101, "one"), (101, "two"), (101, "three")]
        assert not (tmp_path / "1").exists()
        node.node.close()
        assert await node.has("ended") == ("ended", "closed", "", [])
        assert node.node.ended

    play(scenario())


def test_the_watchdog_gets_a_deadline_without_rounding(monkeypatch):
    monkeypatch.setattr(deadlines, "Sidecar", sidecar := Mock())
    deadlines.Deadlines().set(7, 1000.0004)
    (line,) = sidecar().send.call_args.args
    assert float(line.split()[1]) == 1000.0004


def test_the_watchdogs_kill_is_no_crash_even_if_the_deadline_is_renewed_afterwards(
    play: Play, processes: Processes, tmp_path: Path
) -> None:
    async def scenario() -> None:
        node = await started("exec sleep 100", tmp_path, processes)
        node.run(1, "a")
        node.node.end_by(time.monotonic() + 0.05)
        # The client stalls until the watchdog has acted.
        os.waitid(os.P_PID, node.node.pid, os.WEXITED | os.WNOWAIT)  # noqa: ASYNC222
        node.node.end_by(time.monotonic() + 100)
        _, kind, _, unstarted = await node.has("ended")
        assert (kind, len(unstarted)) == ("killed", 1)

    play(scenario())


class FakeLoopAndChild:
    """A fake that acts as both the event loop and the child process, with a clock that the test sets."""

    pid = 7

    def __init__(self) -> None:
        self.now_s = 0.0
        self.rests: list[int] = []

    def time(self) -> float:
        return self.now_s

    def write(self, data: bytes) -> None: ...

    def rest(self, length_ms: int) -> None:
        self.rests.append(length_ms)


def test_the_exit_of_a_node_after_sigterm_is_reported_with_a_delay() -> None:
    """Slurm sends SIGTERM to all processes. The delay lets the client get it too and return the node's task."""
    owner, loop = Mock(), Mock()
    node = NodeProcess([], job="j", folder="", number=1, owner=owner, processes=Mock())
    node._loop, node._child = loop, Mock(tail="", trouble="")
    node._exited(-signal.SIGTERM)
    assert node.ended and not owner.mock_calls
    delay_s, report_exit, code = loop.call_later.call_args.args
    assert delay_s >= 1, "a busy machine delivers the signals this far apart"
    report_exit(code)
    owner.node_ended.assert_called_once()


def test_short_tasks_are_read_in_batches_and_share_the_elapsed_time(tmp_path: Path) -> None:
    node, fake, told = (
        NodeProcess([], job="j", folder="", number=1, owner=Mock(), processes=Mock()),
        FakeLoopAndChild(),
        [],
    )
    node._loop = node._child = fake  # type: ignore[assignment]
    node._owner.node_done = lambda node, run, done, run_us: told.append(run_us)  # type: ignore[method-assign]
    node._on_stdout(b'{"type":"ready","version":1,"tasks":["a"],"folders":"lazy"}\n')
    for task in range(1, 51):
        node.run(Run(task, 1, "a", b"{}", [], task, ""))
    done = [b'{"type":"done","task":%d,"result":{}}\n' % task for task in range(1, 51)]
    fake.now_s = 0.002
    node._on_stdout(b"".join(done[:20]))
    assert (told, fake.rests) == ([100] * 20, [1])
    fake.now_s = 0.004
    node._on_stdout(b"".join(done[20:40]))
    assert fake.rests == [1], "reading must not be delayed when the node is about to run out of work"
    fake.now_s = 1.004
    node._on_stdout(done[40])
    assert (told[40:], fake.rests) == ([1_000_000], [1])


def test_task_directories_are_created_for_a_node_that_does_not_create_them(
    play: Play, processes: Processes, tmp_path: Path
) -> None:
    async def scenario() -> None:
        node = await started("read -r run; exit 0", tmp_path, processes)
        node.run(1)
        assert (tmp_path / "1").is_dir()
        await node.has("ended")

    play(scenario())


def test_a_crash_fails_only_the_running_task(play: Play, processes: Processes, tmp_path: Path) -> None:
    async def scenario() -> None:
        script = 'read -r run; echo \'{"type":"done","task":1,"result":{}}\'; read -r run; echo oops >&2; kill -SEGV $$'
        node = await started(script, tmp_path, processes)
        for task in (1, 2, 3, 4):
            node.run(task)
        assert node.node.cancel(3, 1)
        await node.has("ended")
        assert node.kinds()[-4:] == ["done", "failed", "cancelled", "ended"] or "log" in node.kinds()
        _, task, kind, error = await node.has("failed")
        assert (task, kind) == (2, "crash")
        assert "SIGSEGV" in error
        assert error.endswith("stderr:\noops")
        assert (await node.has("cancelled"))[1] == 3
        assert (await node.has("ended"))[1] == "crash"
        assert (await node.has("ended"))[3] == [4]
        assert node.log == "oops\n"

    play(scenario())


def test_a_node_that_exits_immediately_is_a_start_failure(play: Play, processes: Processes, tmp_path: Path) -> None:
    async def scenario() -> None:
        node = FakeNodeOwner(["/bin/sh", "-c", "echo no licence >&2; exit 3"], tmp_path, processes)
        _, kind, error, unstarted = await node.has("ended")
        assert (kind, unstarted) == ("start", [])
        assert "exited with code 3 before it sent 'ready'" in error
        assert "no licence" in error

    play(scenario())


def test_a_missing_program_is_a_start_failure(play: Play, processes: Processes, tmp_path: Path) -> None:
    async def scenario() -> None:
        node = FakeNodeOwner(["no-such-program"], tmp_path, processes)
        assert node.told == [("ended", "start", "cannot start 'no-such-program': no such program", [])]

    play(scenario())


def test_a_node_that_never_sends_ready_times_out(
    play: Play, processes: Processes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(user_process, "START_MS", 200)

    async def scenario() -> None:
        node = FakeNodeOwner(["/bin/sh", "-c", "sleep 1000"], tmp_path, processes)
        assert (await node.has("ended"))[1:3] == ("start", "the node did not send 'ready' within 0.2 s")

    play(scenario())


@pytest.mark.parametrize(
    ("script", "error"),
    [
        ("echo garbage; sleep 1000", "not a JSON object: 'garbage'"),
        ("head -c 41943040 /dev/zero | tr '\\0' x; sleep 1000", "a node must write large results to a file"),
        ('echo \'{"type":"done","task":7,"result":{}}\'; sleep 1000', "the current task is 1"),
        ('echo \'{"type":"oops"}\'; sleep 1000', "unknown type 'oops'"),
        (
            'echo \'{"type":"done","task":1,"result":{"a":{"$file":"../b"}}}\'; sleep 1000',
            "inside the task's directory",
        ),
    ],
)
def test_a_protocol_violation_fails_the_running_task_and_ends_the_node(
    play: Play, processes: Processes, tmp_path: Path, script: str, error: str
) -> None:
    async def scenario() -> None:
        node = await started("read -r run; echo about to >&2; " + script, tmp_path, processes)
        node.run(1)
        node.run(2)
        _, task, kind, text = await node.has("failed")
        assert (task, kind) == (1, "protocol")
        assert error in text
        assert "about to" in text
        assert (await node.has("ended"))[1] == "protocol"
        assert (await node.has("ended"))[3] == [2]

    play(scenario())


def test_a_crash_in_the_middle_of_a_line_shows_the_partial_line(
    play: Play, processes: Processes, tmp_path: Path
) -> None:
    async def scenario() -> None:
        node = await started('read -r run; printf \'{"type":"do\'; exit 0', tmp_path, processes)
        node.run(1)
        assert 'in the middle of the line \'{"type":"do\'' in (await node.has("failed"))[3]

    play(scenario())


def test_an_external_kill_is_reported(play: Play, processes: Processes, tmp_path: Path) -> None:
    async def scenario() -> None:
        node = await started("read -r run; sleep 1000", tmp_path, processes)
        node.run(1)
        os.kill(node.node.pid, signal.SIGKILL)
        assert "SIGKILL" in (await node.has("failed"))[3]

    play(scenario())


def test_a_node_that_answers_cancel_keeps_running(play: Play, processes: Processes, tmp_path: Path) -> None:
    async def scenario() -> None:
        answer = 'echo \'{"type":"failed","task":1,"error":"cancelled"}\'; '
        node = await started(f"read -r run; read -r cancel; {answer} read -r bye", tmp_path, processes)
        node.run(1)
        assert node.node.cancel(1, 1)
        assert node.node.cancel(1, 1)
        assert not node.node.cancel(1, 2)
        assert not node.node.cancel(2, 1)
        await node.has("cancelled")
        assert node.node.is_ready
        node.node.close()
        assert (await node.has("ended"))[1] == "closed"
        assert "failed" not in node.kinds()

    play(scenario())


def test_a_node_that_ignores_cancel_is_killed(play: Play, processes: Processes, tmp_path: Path) -> None:
    async def scenario() -> None:
        node = await started("read -r run; sleep 1000", tmp_path, processes)
        node.run(1)
        node.run(2)
        node.node.cancel(1, 1)
        await node.has("ended")
        assert [what for what in node.told if what[0] != "ready"] == [
            ("cancelled", 1), ("ended", "killed", "it did not answer `cancel`", [2])
        ]  # fmt: skip

    play(scenario())


def test_a_timeout_fails_the_task_and_kills_an_unresponsive_node(
    play: Play, processes: Processes, tmp_path: Path
) -> None:
    async def scenario() -> None:
        done = 'echo \'{"type":"done","task":7,"result":{}}\''
        script = f"read -r run; echo before >&2; {done}; read -r run; echo oops >&2; sleep 1000"
        node = await started(script, tmp_path, processes)
        node.run(7)
        await node.until(lambda: "done" in node.kinds() and "before" in node.log)
        node.run(1, timeout_ms=400)
        node.run(2, timeout_ms=1)
        _, task, kind, error = await node.has("failed")
        expected = "no result within its timeout_s of 0.4 s; the end of its stderr:\noops"
        assert (task, kind, error) == (1, "timeout", expected), "the error must not include the stderr of earlier tasks"
        assert (await node.has("ended"))[1] == "killed"
        assert (await node.has("ended"))[3] == [2]

    play(scenario())


def test_a_late_answer_counts_as_a_timeout_but_the_node_keeps_running(
    play: Play, processes: Processes, tmp_path: Path
) -> None:
    async def scenario() -> None:
        late = 'echo \'{"type":"done","task":1,"result":{}}\''
        node = await started(f"read -r run; read -r cancel; {late}; read -r bye", tmp_path, processes)
        node.run(1, timeout_ms=50)
        assert (await node.has("failed"))[2] == "timeout"
        assert node.node.is_ready
        node.node.close()
        await node.has("ended")
        assert "done" not in node.kinds()

    play(scenario())


def test_the_timeout_is_cancelled_when_a_task_finishes_in_time(
    play: Play, processes: Processes, tmp_path: Path
) -> None:
    async def scenario() -> None:
        node = FakeNodeOwner(CLERK, tmp_path, processes)
        await node.has("ready")
        node.run(1, "add", b'{"a":1,"b":1}', timeout_ms=5_000)
        await node.has("done")
        assert node.node._timer is None
        node.node.close()
        await node.has("ended")

    play(scenario())


def test_unfinished_runs_are_returned_when_a_node_is_closed(play: Play, processes: Processes, tmp_path: Path) -> None:
    async def scenario() -> None:
        node = await started("read -r run; sleep 1000", tmp_path, processes)
        node.run(1)
        node.run(2)
        node.node.close()
        assert await node.has("ended") == ("ended", "closed", "", [1, 2])

    play(scenario())


@pytest.mark.integration
def test_only_the_tail_of_a_large_stderr_is_kept(play: Play, processes: Processes, tmp_path: Path) -> None:
    async def scenario() -> None:
        node = await started("head -c 3000000 /dev/zero | tr '\\0' e >&2; echo END >&2; exit 1", tmp_path, processes)
        error = (await node.has("ended"))[2]
        assert error.endswith("eEND")
        assert len(error) < 5_000

    play(scenario())


@pytest.mark.warns
def test_an_internal_error_in_handling_an_answer_fails_the_run_and_ends_the_node(
    play: Play, processes: Processes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def strange(self: FakeNodeOwner, node: object, run: object, done: object, run_us: int) -> None:
        raise KeyError("strange")

    monkeypatch.setattr(FakeNodeOwner, "node_done", strange)

    async def scenario() -> None:
        node = await started(
            'read -r run; echo \'{"type":"done","task":1,"result":{}}\'; read -r more', tmp_path, processes
        )
        node.run(1)
        node.run(2)
        _, task, kind, error = await node.has("failed")
        assert (task, kind) == (1, "client")
        assert "KeyError in strange" in error
        _, kind, _, unstarted = await node.has("ended")
        assert (kind, unstarted) == ("protocol", [])

    play(scenario())
