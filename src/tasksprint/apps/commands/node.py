"""The node that runs shell commands."""

import errno
import os
import shutil
import tempfile
import time
from binascii import b2a_base64
from collections.abc import Callable
from functools import partial
from typing import IO, TYPE_CHECKING, Any

from tasksprint.apps.commands.directory import Directory, Place
from tasksprint.apps.commands.quoting import split
from tasksprint.apps.commands.request import Request
from tasksprint.apps.commands.spawn import Command, Spawner, Streams
from tasksprint.legacy.commands_0_6 import CommandFolder
from tasksprint.sdk import File, Node, machine_faults, task

if TYPE_CHECKING:
    from tasksprint.trees.call_directory import CallDirectory

PRINTED_BYTES = 36 << 10  # A task's output stays in memory up to this size, and then moves to a file.


class Commands(Node):
    """The node program of `tasksprint map`. Each task runs a batch of commands."""

    def __init__(self) -> None:
        self._home = os.getcwd()
        self._directory: Directory | None = None

    @task
    def run(
        self,
        *inputs: File,
        commands: list[object],
        files: list[list[list[Any]]] | None = None,
        folder: str = "",
        stdin: int | str | None = None,
        timeout_s: float = 0,
        budget_s: float = 0.2,
        shell: str = "sh",
        environment: dict[str, str] | None = None,
        variables: dict[str, str] | None = None,
        pipes: list[str] | None = None,
        place: str = "",
        layers: dict[str, str | int] | None = None,
    ) -> dict[str, Any]:
        """Run a batch of commands (see `Request`) in order.

        No further command is started after `budget_s` seconds, since idle nodes could run the remaining commands
        sooner.

        The commands get `environment` (by default the node's own) and `variables`. `stdin` is the path, or the index
        among `inputs`, of a file that is piped into the commands. If `pipes` names two FIFOs, stdout and stderr go
        there at once instead of into the result. The commands run in `folder`, or on a cluster in the directory that
        `place` describes. A machine that does not share that needs the `layers` of a version, and returns nothing
        without them. Legacy: the stored tasks of release 0.6 have the `files` of each command instead.

        `ended` has `[code, signal, start time, seconds, bytes on stdout, bytes on stderr]` for each command that ran,
        and `printed` has all those bytes in order, in base64 or as a file. In a copy, `changes` has each command's
        change in base64, or null if that is the piece `change N`, and `room` is the machine's room for such files.
        """
        copy = None
        if place:
            described = Place.from_text(place)
            self._directory = self._directory or Directory(described.scope, f"{self._home}/copies")
            if not self._directory.is_shared(described):
                if layers is None:
                    return {}
                with self._tasksprint.using_disk("copy the working directory"):
                    copy = self._directory.show(described, layers, inputs)
            folder = described.scope.here if copy is None else copy.local(described.scope.here)
        variables = {**(os.environ if environment is None else environment), **(variables or {})}
        spawner = Spawner(shell, variables, is_remote=bool(place))
        source = str(inputs[stdin]) if isinstance(stdin, int) else stdin
        requests = [*map(Request.from_json, commands)]
        printed = CapturedOutput(self)
        ended: list[list[Any]] = []
        changes: list[Any] = []
        pieces: dict[str, Any] = {}
        since = time.monotonic()
        try:
            for index, request in enumerate(requests):
                if ended and (time.monotonic() - since > budget_s or printed.is_file or self.cancelled):
                    break
                if pipes:
                    ended.append(_run_into(pipes, spawner, request, folder, source, timeout_s))
                    continue
                run = partial(self._run, spawner, stdin=source, printed=printed, timeout_s=timeout_s)
                if copy is not None:
                    ended.append(self._run_in_copy(copy, request, run))
                    change = self._change(index)
                    changes.append(change if isinstance(change, str) else None)
                    pieces |= {} if isinstance(change, str) else {f"change {index}": change}
                elif files is not None:
                    lines = [commands[0], commands[index]]
                    own = CommandFolder(str(self.folder / str(index)), files[index], inputs, lines)
                    ended.append(run(request, own.folder))
                    _check_disk(own.folder)
                    changes += own.written(index, pieces)
                else:
                    ended.append(run(request, folder))
            of_files: dict[str, Any] = {} if files is None else {"written": changes}
            if copy is not None and set(changes) != {""}:
                of_files = {"changes": changes, "room": copy.room()}
            return {"ended": ended, "printed": printed.piece(), **of_files, **pieces}
        finally:
            os.chdir(self._home)
            printed.close()

    def _run_in_copy(
        self, copy: CallDirectory, request: Request, run: Callable[[Request, str], list[Any]]
    ) -> list[Any]:
        folder = copy.local(copy.scope.here)
        line = request.in_copy[folder != copy.scope.here] if request.in_copy else request.line
        if (unusable := copy.sentry.unusable_in([line], may_be_absolute=True, may_be_relative=False)) is not None:
            copy.sentry.refuse_later(unusable[1])
            return [0, 0, time.time(), 0.0, 0, 0]
        copy.sentry.misses.arguments = None, line
        copy.sentry.resume()
        try:
            return run(request._replace(line=line), folder)
        finally:
            copy.sentry.pause()

    def _change(self, index: int) -> str | File:
        assert self._directory is not None
        _check_disk(str(self.folder / "change"))
        with self._tasksprint.using_disk("store the command's files"):
            return self._directory.change(self.folder / f"change {index}")

    def _run(
        self,
        spawner: Spawner,
        request: Request,
        folder: str,
        stdin: str | None,
        printed: CapturedOutput,
        timeout_s: float,
    ) -> list[Any]:
        """Run one command and add its output to `printed`. Return its exit status, timing and output sizes."""
        command = _prepared(spawner, request, folder)
        before = printed.size
        with tempfile.SpooledTemporaryFile(PRINTED_BYTES, dir=self._home) as errors:
            end = spawner.run(command, timeout_s, Streams(stdin, printed.write, errors.write))
            sizes = printed.size - before, errors.tell()
            errors.seek(0)
            shutil.copyfileobj(errors, printed)
        return [*end, *sizes]


def _prepared(spawner: Spawner, request: Request, folder: str) -> Command:
    """Set the directory and the variables for a command, and return what the spawner must run."""
    os.chdir(folder)
    spawner.environment.update(PARALLEL_SEQ=str(request.number), PARALLEL_JOBSLOT=str(request.slot))
    return request.line if request.needs_shell else split(request.line)


def _run_into(
    pipes: list[str], spawner: Spawner, request: Request, folder: str, stdin: str | None, timeout_s: float
) -> list[Any]:
    """Run one command like `Commands._run`, but pass its output on to two FIFOs."""
    with open(pipes[0], "wb") as out, open(pipes[1], "wb") as errors:
        streams = Streams(stdin, partial(_write_now, out), partial(_write_now, errors))
        return [*spawner.run(_prepared(spawner, request, folder), timeout_s, streams), 0, 0]


def _write_now(file: IO[bytes], data: bytes) -> None:
    file.write(data)
    file.flush()


def _check_disk(folder: str) -> None:
    """Fail the task if the disk is nearly full, since the command's files may be truncated.

    The task is then retried on another client.
    """
    if machine_faults.is_full(os.path.dirname(folder)):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


class CapturedOutput:
    """The output of a task's commands: in memory while it is small, then in a file."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._bytes = bytearray()
        self._file: IO[bytes] | None = None
        self.size = 0

    @property
    def is_file(self) -> bool:
        return self._file is not None

    def write(self, data: bytes) -> None:
        self.size += len(data)
        if self._file is None and self.size > PRINTED_BYTES:
            self._file = (self._node.folder / "printed").open("wb")
            self._file.write(self._bytes)
        if self._file is None:
            self._bytes += data
        else:
            self._file.write(data)

    def piece(self) -> str | File:
        """Return the output in base64, or the file, which is complete after `close`."""
        return File("printed") if self.is_file else b2a_base64(self._bytes, newline=False).decode()

    def close(self) -> None:
        if self._file is not None:
            self._file.close()
