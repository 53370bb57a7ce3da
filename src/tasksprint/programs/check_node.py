"""A conformance check that tests a node program against the protocol.

Each trial starts a new process, so that one mistake does not hide the next. Most trials need no knowledge of the
program's tasks: they request a task that cannot exist, which must fail cleanly. Given a task's name and arguments, the
check also runs that task twice with the same seed and compares the results.
"""

import asyncio
import hashlib
import json
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any

from tasksprint.programs.child import StartError
from tasksprint.programs.protocol_probe import UNKNOWN_TYPE, CheckFailed, Finding, Probe, temporary_folder
from tasksprint.wire import node_protocol
from tasksprint.wire.node_protocol import Done, Failed, FilePiece, Input, NodeError, NodeProtocol, Ready

NO_TASK = "no-such-task"
LONG_ARGS = b'{"text":"%b"}' % (b"x" * (1 << 20))


class NodeProbe:
    """A node under test. Its messages are validated against the protocol's state machine."""

    def __init__(self, probe: Probe, folder: Path) -> None:
        self._probe = probe
        self._folder = folder
        self.protocol = NodeProtocol()

    async def begin(self, *, extra: bytes = b"") -> Ready:
        hello = node_protocol.hello("0" * 32, str(self._folder), 0, 1)
        self._probe.say(hello.replace(b"}\n", extra + b"}\n"))
        while True:
            message = await self.message()
            if isinstance(message, Ready):
                return message

    async def message(self) -> node_protocol.Message:
        try:
            message = node_protocol.decode(await self._probe.line())
            self.protocol.receive(message)
        except NodeError as error:
            raise CheckFailed(f"{error}{self._probe.stderr()}") from None
        return message

    def run_line(
        self, task: int, name: str = NO_TASK, args: bytes = b"{}", inputs: Sequence[Input] = (), seed: int = 7
    ) -> bytes:
        """Build a `run` line and record it as sent. The caller must then send it."""
        folder = self.task_folder(task)
        if self.protocol.ready is not None and self.protocol.ready.folders != "lazy":
            folder.mkdir(parents=True, exist_ok=True)
        self.protocol.sent_run(task)
        return node_protocol.run(task, name, args, inputs, seed, str(folder), attempt=1)

    def task_folder(self, task: int) -> Path:
        return self._folder / "tasks" / f"{task}.1"

    async def outcome(self) -> Done | Failed:
        while True:
            message = await self.message()
            if isinstance(message, Done | Failed):
                return message

    async def outcomes(self, count: int) -> list[Done | Failed]:
        return [await self.outcome() for _ in range(count)]

    async def end(self) -> None:
        self._probe.say(node_protocol.bye())
        await self._probe.ends_well()


Trial = Callable[[NodeProbe, Probe], Awaitable[str]]


async def _ready(node: NodeProbe, _: Probe) -> str:
    ready = await node.begin(extra=b',"unknown_field":[1,{"a":null}]')
    return "tasks " + ", ".join(ready.tasks)


async def _unknown_task(node: NodeProbe, probe: Probe) -> str:
    await node.begin()
    probe.say(node.run_line(1).replace(b"}\n", b',"unknown_field":{"b":1}}\n'))
    (outcome,) = await node.outcomes(1)
    if isinstance(outcome, Done):
        raise CheckFailed(
            f"the node answered the task {NO_TASK!r} with `done`, although its `ready` does not list that task"
        )
    if not outcome.error.strip():
        raise CheckFailed("the node sent `failed` without an error message")
    return ""


async def _queued(node: NodeProbe, probe: Probe) -> str:
    await node.begin()
    probe.say(*[node.run_line(task) for task in (3, 1, 2)])
    await node.outcomes(3)  # `NodeProtocol` verifies that the three answers arrive in the order of the requests.
    return ""


async def _split(node: NodeProbe, probe: Probe) -> str:
    await node.begin()
    line = node.run_line(1) + node.run_line(2)
    for cut in (line[:10], line[10:-30], line[-30:]):
        probe.say(cut)
        await asyncio.sleep(0.02)  # Pause, so that the program receives the three fragments in separate reads.
    await node.outcomes(2)
    return ""


async def _cancelled(node: NodeProbe, probe: Probe) -> str:
    await node.begin()
    probe.say(
        node.run_line(1), node.run_line(2), node_protocol.cancel(2, attempt=1), node_protocol.cancel(9, attempt=1)
    )
    await node.outcomes(2)
    probe.say(node.run_line(3))
    await node.outcome()
    return ""


async def _long(node: NodeProbe, probe: Probe) -> str:
    await node.begin()
    probe.say(node.run_line(1, args=LONG_ARGS), node.run_line(2, args='{"text":"ä\\n\\"{}[]"}'.encode()))
    await node.outcomes(2)
    return ""


async def _bye(node: NodeProbe, probe: Probe) -> str:
    await node.begin()
    await node.end()
    left = probe.left()
    if left:
        raise CheckFailed(f"the node sent a message after `bye`: {node_protocol.quoted(left[0])}")
    return ""


async def _end_of_input(node: NodeProbe, probe: Probe) -> str:
    await node.begin()
    probe.child.close_input()
    await probe.exit_code()
    return ""


async def _unknown_type(node: NodeProbe, probe: Probe) -> str:
    await node.begin()
    probe.say(b'{"type":"%b","task":1}\n' % UNKNOWN_TYPE.encode())
    probe.child.close_input()
    await probe.exit_code()
    output = b"\n".join(probe.left()).decode("utf-8", "replace") + probe.child.tail
    if UNKNOWN_TYPE not in output:
        raise CheckFailed(
            f"the node did not report the unknown message type {UNKNOWN_TYPE!r} on stderr or in a `log` message"
        )
    return ""


_TRIALS: tuple[tuple[str, Trial], ...] = (
    ("answers `hello` with `ready`, and ignores unknown fields", _ready),
    ("answers an unknown task with `failed`", _unknown_task),
    ("answers queued runs exactly once and in order", _queued),
    ("reads lines that arrive in fragments", _split),
    ("answers a run that was cancelled, and ignores `cancel` for an unknown run", _cancelled),
    ("reads a line of 1 MiB, and special characters", _long),
    ("exits with code 0 after `bye`", _bye),
    ("exits when its stdin is closed", _end_of_input),
    ("reports an unknown message type", _unknown_type),
)


def check_node(
    command: Sequence[str], *, task: str = "", args: Any = None, folder: Path | None = None
) -> list[Finding]:
    """Test a node program against the protocol.

    Parameters:
        command: The node's command line.
        task: If given, this task is also run twice and must give the same result.
        args: The arguments for `task`.
        folder: The program's working directory. Default: the current directory.

    Returns:
        One finding per trial.
    """
    return asyncio.run(_check(command, task, args, folder or Path.cwd()))


async def _check(command: Sequence[str], task: str, args: Any, folder: Path) -> list[Finding]:
    trials = _TRIALS
    if task:
        text = json.dumps(args).encode()
        trials = (*_TRIALS, (f"runs {task}, with the same result for the same seed", _task_trial(task, text)))
    findings = []
    for what, trial in trials:
        findings.append(await _run_trial(command, folder, what, trial))
        if not findings[0].ok:
            break  # If the program does not even become ready, the other trials are pointless.
    return findings


async def _run_trial(command: Sequence[str], where: Path, what: str, trial: Trial) -> Finding:
    with temporary_folder() as name:
        folder = Path(name)
        try:
            async with Probe(command, where) as probe:
                return Finding(True, what, await trial(NodeProbe(probe, folder), probe))
        except (CheckFailed, StartError) as error:
            return Finding(False, what, str(error))


def _task_trial(task: str, args: bytes) -> Trial:
    async def trial(node: NodeProbe, probe: Probe) -> str:
        ready = await node.begin()
        if task not in ready.tasks:
            raise CheckFailed(f"`ready` does not list this task, only {', '.join(ready.tasks)}")
        results = []
        for number in (1, 2):
            probe.say(node.run_line(number, task, args))
            outcome = await node.outcome()
            if isinstance(outcome, Failed):
                raise CheckFailed(f"the task failed: {node_protocol.shortened(outcome)}")
            results.append({key: content(node.task_folder(number), piece) for key, piece in outcome.result.items()})
        if results[0] != results[1]:
            key = next(key for key in {**results[0], **results[1]} if results[0].get(key) != results[1].get(key))
            raise CheckFailed(f"the piece {key!r} differs between two runs with the same seed")
        return "pieces " + (", ".join(results[0]) or "none")

    return trial


def content(folder: Path, piece: bytes | FilePiece) -> bytes:
    """Return a piece's JSON text, or the SHA-256 of its file. Fails the trial if the file is missing."""
    if isinstance(piece, bytes):
        return piece
    path = folder / piece.name
    if not path.resolve().is_relative_to(folder.resolve()) or not path.is_file():
        raise CheckFailed(f"the file {piece.name!r} does not exist in the task's directory")
    return hashlib.sha256(path.read_bytes()).digest()
