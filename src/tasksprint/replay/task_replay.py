"""Run one task of a job again on this machine.

Small inputs come from the task's record. Other inputs are fetched from the cluster if it still holds them, and are
otherwise recomputed by running the tasks that produced them.
"""

import os
import secrets
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from msgspec import Raw
from msgspec.json import encode
from msgspec.structs import replace

from tasksprint.apps.files.layout import KEPT
from tasksprint.pickling import secret_variables
from tasksprint.programs.node_process import Run
from tasksprint.programs.processes import SystemProcesses
from tasksprint.replay.errors import ReplayError
from tasksprint.replay.local_node import LocalNode, LocalTaskFailed
from tasksprint.replay.task_history import JobHistory
from tasksprint.storage.programs import unpack_program
from tasksprint.storage.result_store import digest_file
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.errors import ClusterError
from tasksprint.submitter.outputs import Destination, fetch_piece
from tasksprint.transfer.fetch import Fetcher
from tasksprint.wire.node_protocol import Done, FilePiece, Input, InputFile, InputValue
from tasksprint.wire.node_protocol import run as run_line
from tasksprint.wire.results import Piece, Result, piece_digest, result_digest
from tasksprint.wire.task_log import InputLine, TaskLine

OWN_VARIABLES, PRESENT_DIRECTORY = "your shell's variables", "the script's directory as it is now"


class TaskReplayer:
    """Runs recorded tasks of one job in a local node. Call `close` afterwards."""

    def __init__(
        self, job: JobHistory, folder: Path, connection: ClusterConnection | None, log: Callable[[str], None]
    ) -> None:
        """`folder` is an empty directory for all files. `log` is called with the text that the task prints."""
        self._job, self._folder, self._connection = job, folder, connection
        self._results: dict[int, Result] = {}  # The results that were fetched or recomputed, by task number.
        # The working directory is nested as deeply as on a client, so that relative paths in the node's command work.
        self._work = folder / "jobs" / "job" / "work"
        self._work.mkdir(parents=True)
        if job.about.program:
            if not job.program:
                raise ReplayError("no client has the job's program files any more: submit the job again")
            unpack_program(job.program, self._work)
        for word in job.about.node:
            # On a client, the directory that `word` names holds copies of the submitter's input files under their
            # absolute paths. Make it a link to `/` here, so that the node reads the original files instead.
            if word.startswith(f"{KEPT}/"):
                (folder / "files").mkdir()
                (folder / "files" / word.removeprefix(f"{KEPT}/")).symlink_to("/")
        self._processes = SystemProcesses()
        self._fetcher = Fetcher(connection.identity) if connection is not None else None
        self._log = log
        self._node = LocalNode(self._processes, job.about.node, self._work, job=job.about.job, log=self._forward_output)
        self._silent = self._has_own_variables = self._has_present_directory = False

    @property
    def substitutes(self) -> list[str]:
        """Describes what the tasks have got in place of what the cluster does not keep."""
        return [OWN_VARIABLES] * self._has_own_variables + [PRESENT_DIRECTORY] * self._has_present_directory

    def close(self) -> None:
        if self._fetcher is not None:
            self._fetcher.close()
        self._processes.close()

    async def run(self, number: int) -> Result:
        """Run a task and return its result. Raises ReplayError if it fails."""
        try:
            await self._make_inputs(number)
            self._silent = False
            return await self._run(number)
        finally:
            await self._node.stop()

    async def prepare_for_debugger(self, number: int, command: Sequence[str]) -> list[str]:
        """Write the task's `run` message to a file, and return `command` with the file's path appended."""
        try:
            await self._make_inputs(number)
        finally:
            await self._node.stop()
        run = self._run_of(number)
        file = self._folder / "run"
        file.write_bytes(run_line(run.task, run.name, run.args, run.inputs, run.seed, run.folder))
        return [*command, str(file)]

    def _forward_output(self, text: str) -> None:
        if not self._silent:
            self._log(text if text.endswith("\n") else f"{text}\n")

    async def _make_inputs(self, number: int) -> None:
        """Fetch the inputs of a task, and recompute those that the cluster no longer has.

        Tasks run in ascending order, which works because a prerequisite always has a lower number.
        """
        line = self._job.task(number)
        if self._job.is_step(line):
            raise ReplayError(
                f"task {number} ({line.name}) is a step of an actor or a stream, and cannot be replayed by itself: "
                "run the class or the generator in your script to debug it"
            )
        needed: dict[int, None] = {}
        work = [number]
        while work:
            for each in self._inputs_of(user := self._job.task(work.pop())):
                if bytes(each.value) or each.task in needed or await self._fetch(each):
                    continue
                if each.task in self._job.tasks:
                    needed[each.task] = None
                    work.append(each.task)
                elif each in self._job.layer_inputs(user):
                    self._has_present_directory = True
                else:
                    raise ReplayError(
                        f"task {number} ({line.name}) cannot be replayed, because the cluster no longer has an input, "
                        f"and no client has a record of task {each.task} that made it: it was data that the caller "
                        "uploaded, or its client has left"
                    )
        if self._has_present_directory:
            self._log(f"tasksprint: the job's files are not kept, so the call gets {PRESENT_DIRECTORY}\n")
        self._silent = True
        for task in sorted(needed):
            self._log(
                f"task {task} ({self._job.task(task).name}) runs again: its result is an input that is no "
                "longer stored\n"
            )
            self._results[task] = await self._run(task)

    async def _fetch(self, wanted: InputLine) -> bool:
        """Try to fetch an input from the cluster, and return whether that succeeded."""
        if self._connection is None or self._fetcher is None:
            return False
        if wanted.task in self._results and wanted.key in self._results[wanted.task].pieces:
            return True
        path = self._folder / secrets.token_hex(8)
        try:
            piece = await fetch_piece(
                self._connection, self._fetcher, self._job.about.job, wanted.task, wanted.key, Destination(lambda: path)
            )
        except ClusterError:
            return False
        self._results.setdefault(wanted.task, Result(b"", {}, 0)).pieces[wanted.key] = piece
        return True

    async def _run(self, number: int) -> Result:
        run = self._run_of(number)
        try:
            done = await self._node.run(run)
        except LocalTaskFailed as error:
            raise ReplayError(f"task {number} ({run.name}) failed: {error}") from None
        pieces = self._pieces(done, Path(run.folder))
        return Result(result_digest(pieces), pieces, 0)

    def _run_of(self, number: int) -> Run:
        line: TaskLine = self._job.task(number)
        line = self._job.with_present_directory(line) if self._has_present_directory else line
        inputs = [self._input(each) for each in self._inputs_of(line)]
        return Run(
            number, 1, line.name, bytes(line.args), inputs, line.seed, str(self._folder / "tasks" / f"{number}.1")
        )

    def _inputs_of(self, line: TaskLine) -> list[InputLine]:
        """Return a task's inputs, with this process's environment in place of the values of the job's variables."""
        if not (secret := self._job.secret_inputs(line)):
            return line.inputs
        self._has_own_variables = True
        own = Raw(encode(secret_variables.stand_in(os.environ, str(self._folder))))
        return [replace(each, value=own) if each in secret else each for each in line.inputs]

    def _input(self, line: InputLine) -> Input:
        if bytes(line.value):
            return InputValue(line.key, bytes(line.value))
        piece = self._results[line.task].pieces.get(line.key)
        if piece is None:
            raise ReplayError(
                f"task {line.task} did not produce the piece {line.key!r} this time: it is not deterministic"
            )
        if piece.digest.hex() != line.digest:
            self._log(f"the piece {line.key!r} of task {line.task} differs from the original run\n")
        return InputFile(line.key, str(piece.path)) if piece.is_file else InputValue(line.key, piece.read())

    def _pieces(self, done: Done, folder: Path) -> dict[str, Any]:
        pieces = {}
        for key, made in done.result.items():
            if isinstance(made, FilePiece):
                pieces[key] = digest_file(folder / made.name)
            else:
                pieces[key] = Piece(len(made), piece_digest(made), False, made)
        return pieces
