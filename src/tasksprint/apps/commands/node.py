"""The node that runs shell commands."""

from __future__ import annotations

import errno
import os
import shutil
import tempfile
import time
from binascii import b2a_base64
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import IO, Any

from tasksprint.apps.commands.quoting import split
from tasksprint.apps.commands.request import Request, decode_name, encode_name
from tasksprint.apps.commands.spawn import Command, Spawner, Streams
from tasksprint.basics.permissions import withheld_along
from tasksprint.sdk import File, Node, machine_faults, task

PRINTED_BYTES = 36 << 10  # A task's output stays in memory up to this size, and then moves to a file.


class Commands(Node):
    """The node program of `tasksprint map`. Each task runs a batch of commands."""

    def __init__(self) -> None:
        self._home = os.getcwd()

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
    ) -> dict[str, Any]:
        """Run a batch of commands (see `Request`) in order.

        No further command is started after `budget_s` seconds, since idle nodes could run the remaining commands
        sooner.

        The commands get `environment` (by default the node's own) and `variables`. `stdin` is the path, or the index
        among `inputs`, of a file that is piped into the commands. The commands run in `folder`. If `files` is given,
        each command runs instead in a new directory that holds its files, given as (name, index among `inputs`, whether
        it is executable, and optionally its withheld bits). If `pipes` names two FIFOs, stdout and stderr go there at
        once instead of into the result.

        The result has four pieces. `ended` has `[code, signal, start time, seconds, bytes on stdout, bytes on stderr]`
        for each command that ran, and `printed` has all those bytes in order, in base64 or as a file. `written` has
        `[index of the command, name, whether it is executable, key]` for each new or changed file, where `key` names a
        further piece; an empty key stands for an empty directory. `withheld` has `withheld_along` for each of those.
        """
        spawner = Spawner(shell, {**(os.environ if environment is None else environment), **(variables or {})})
        source = str(inputs[stdin]) if isinstance(stdin, int) else stdin
        requests = [*map(Request.from_json, commands)]
        printed = CapturedOutput(self)
        ended: list[list[Any]] = []
        written: list[list[Any]] = []
        withheld: list[list[int]] = []
        pieces: dict[str, File] = {}
        since = time.monotonic()
        try:
            for index, request in enumerate(requests):
                if ended and (time.monotonic() - since > budget_s or printed.is_file or self.cancelled):
                    break
                if pipes:
                    ended.append(_run_into(pipes, spawner, request, folder, source, timeout_s))
                    continue
                if files is None:
                    ended.append(self._run(spawner, request, folder, source, printed, timeout_s))
                    continue
                folder = str(self.folder / str(index))
                states = _fill(folder, files[index], inputs, [*requests[0].common_folders, *request.folders])
                empty = empty_folders(folder)
                ended.append(self._run(spawner, request, folder, source, printed, timeout_s))
                _check_disk(folder)
                for name in empty_folders(folder) - empty:
                    written.append([index, encode_name(name), False, ""])
                    withheld.append(withheld_along(folder, name))
                for name, executable in list(written_files(folder, states)):
                    key = f"file {len(pieces)}"  # The file's real name may not be valid as a key in the protocol.
                    withheld.append(withheld_along(folder, name))
                    os.rename(os.path.join(folder, name), self.folder / key)
                    pieces[key] = File(key)
                    written.append([index, encode_name(name), executable, key])
            return {"ended": ended, "printed": printed.piece(), "written": written, "withheld": withheld, **pieces}
        finally:
            os.chdir(self._home)
            printed.close()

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


def _fill(
    folder: str, files: list[list[Any]], inputs: Sequence[File], subfolders: Sequence[str]
) -> FileStates:
    os.mkdir(folder)
    states = fill(folder, {decode_name(name): str(inputs[index]) for name, index, *_ in files}, subfolders)
    for name, _, executable, *withheld in files:  # A command may copy the mode to its output.
        if executable or any(withheld):
            os.chmod(os.path.join(folder, decode_name(name)), (0o755 if executable else 0o644) & ~sum(withheld))
    return states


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


# --- The working directory on a machine without the user's files ---
#
# The files that the command names are copied there before it starts, and what it has written is collected afterwards.

FileStates = dict[str, tuple[int, int, int]]  # Relative name → (inode, size, modification time) before the command ran.


def fill(folder: str, files: Mapping[str, str], subfolders: Iterable[str] = ()) -> FileStates:
    """Create `subfolders`, and copy `files` (relative name → source). The command may change the copies."""
    for name in subfolders:
        os.makedirs(os.path.join(folder, name), exist_ok=True)
    for name, source in files.items():
        path = os.path.join(folder, name)
        os.makedirs(os.path.dirname(path), exist_ok=True)
        shutil.copyfile(source, path)
    return {name: _state(os.path.join(folder, name)) for name in files}


def written_files(folder: str, before: FileStates) -> Iterator[tuple[str, bool]]:
    """Yield (name, whether it is executable) for each file that is new or has changed."""
    for place, folders, names in os.walk(folder):
        folders.sort()
        for name in sorted(names):
            path = os.path.join(place, name)
            if os.path.islink(path) or not os.path.isfile(path):
                continue
            inside = os.path.relpath(path, folder)
            if before.get(inside) != _state(path):
                yield inside, os.access(path, os.X_OK)


def empty_folders(folder: str) -> set[str]:
    """Return the relative names of the empty directories below `folder`."""
    found = (place for place, folders, names in os.walk(folder) if not folders and not names)
    return {os.path.relpath(place, folder) for place in found} - {"."}


def _state(path: str) -> tuple[int, int, int]:
    found = os.stat(path)
    return found.st_ino, found.st_size, found.st_mtime_ns
