"""Run commands on a long-running cluster: upload their input files, submit them, and fetch what they write."""

from __future__ import annotations

import asyncio
import json
import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tasksprint.api.jobs.command_files import files_named_by, from_workdir, is_inside
from tasksprint.apps.commands.quoting import patterns, quote
from tasksprint.apps.commands.request import Request, decode_name, encode_name
from tasksprint.apps.commands.template import Template
from tasksprint.basics.job_variables import with_variables
from tasksprint.basics.permissions import withheld_by
from tasksprint.limits import ARGS_BYTES, FETCH_TRIES
from tasksprint.shell_map import file_staging
from tasksprint.shell_map.errors import MapError
from tasksprint.shell_map.local_backend import NODE
from tasksprint.shell_map.outcomes import GroupLost, GroupOutput, GroupResult, LiveSink
from tasksprint.shell_map.output.printer import warn
from tasksprint.shell_map.queue import MapJob
from tasksprint.shell_map.workdir import TEMPORARY, entered
from tasksprint.submitter.caller_job import CallerJob, End
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.errors import ClusterError
from tasksprint.submitter.outputs import CannotWrite
from tasksprint.transport import Identity
from tasksprint.view.operations import JobSpec, StartTask
from tasksprint.wire import queries

VARIABLE_CHARS = 2_000  # This is enough for a session token, and a dozen such values fit into a command.

Piece = tuple[int, str]  # Identifies a piece of a result: the number of the task, and the piece's key.


@dataclass(slots=True)
class FileUpload:
    """A local file that has been uploaded to the cluster, or is being uploaded."""

    piece: asyncio.Future[Piece]
    active_users: int = 0  # The number of running groups of commands that need the file.
    total_uses: int = 0  # The total number of groups of commands that have needed the file.


def _suits_node(name: str, value: str) -> bool:
    """Return whether a variable fits into the node's command, and cannot change how the node itself runs."""
    is_for_node = name.startswith(("PATH", "PYTHON", "LD_", "TASKSPRINT_", "BASH_FUNC_", "LC_", "LANG", "HOME", "TMP"))
    return not is_for_node and name.isidentifier() and value.isascii() and len(value) <= VARIABLE_CHARS


def _mode(path: Path) -> tuple[bool, int]:
    """Return whether an input file is executable, and its withheld bits."""
    try:
        return os.access(path, os.X_OK), withheld_by(path)
    except OSError:  # The upload reports that.
        return False, 0


class ClusterMapBackend:
    """Implements `runner.MapBackend` by submitting one task for each group of commands."""

    def __init__(
        self,
        addresses: list[str],
        identity: Identity,
        template: Template,
        arguments: dict[str, Any],
        *,
        copies_workdir: bool,
    ) -> None:
        """`arguments` are passed to every task. With `copies_workdir`, a command gets all files of its directory."""
        self._copies_workdir = copies_workdir
        self._warned: set[str] = set()
        self._connection = ClusterConnection(addresses, identity)
        # As variables of the job, their values are hidden. The commands then inherit them from the node.
        shared = {name: value for name, value in arguments["variables"].items() if _suits_node(name, value)}
        self._node = with_variables(NODE, [f"{name}={value}" for name, value in shared.items()])
        rest = {name: value for name, value in arguments["variables"].items() if name not in shared}
        self._template, self._arguments = template, arguments | {"variables": rest}
        self._common_folders = file_staging.common_folders()
        self._uploads: dict[Path, FileUpload] = {}
        # For each output file name, the sequence number of the command that wrote the file. The number becomes 0 once
        # the user has been warned that several commands wrote the same file.
        self._writers: dict[str, int] = {}
        self._answers: dict[int, asyncio.Future[End]] = {}
        self._error: ClusterError | None = None  # The error that ended the cluster job, if any.
        self._caller_job: CallerJob
        self._listener: asyncio.Task[None]

    async def __aenter__(self) -> ClusterMapBackend:
        try:
            self._caller_job = await CallerJob.open(self._connection, JobSpec("map", [], self._node, b"null", 0))
        except BaseException:
            await self._connection.close()
            raise
        self._listener = asyncio.create_task(self._listen())
        return self

    async def __aexit__(self, *_: object) -> None:
        self._listener.cancel()
        await asyncio.gather(*(upload.piece for upload in self._uploads.values()), return_exceptions=True)
        await self._caller_job.close()
        self._connection.remember()
        await self._connection.close()

    async def cores(self) -> int:
        status = await self._caller_job.query(queries.ClusterStatus())
        return sum(client["slots"] for client in status["clients"]) or 1

    async def prepare(self, slot: int) -> None:
        """Do nothing, because on a cluster a slot is not tied to a particular node."""

    async def run(
        self, slot: int, jobs: Sequence[MapJob], requests: Sequence[Request], live: LiveSink | None = None
    ) -> GroupResult:
        """Upload the files that the commands name, run the commands, and download the files that they write."""
        if live is not None:
            self._warn_once(
                "live", "on a cluster, --line-buffer prints the lines of each command only when it has ended"
            )
        staged = [self._staged(job, request) for job, request in zip(jobs, requests, strict=True)]
        requests, named = [entered(request) for request, _ in staged], [files for _, files in staged]
        requests[0] = requests[0]._replace(common_folders=self._common_folders)
        indexes = {path: index for index, path in enumerate(sorted({path for each in named for path in each.values()}))}
        files = [[(encode_name(name), indexes[path], *_mode(path)) for name, path in each.items()] for each in named]
        arguments = {"commands": [request.to_json() for request in requests], "files": files, **self._arguments}
        block = jobs[0].block
        if block is not None:
            arguments["stdin"] = len(indexes)
        encoded = json.dumps(arguments).encode()
        if len(encoded) > ARGS_BYTES:
            raise GroupLost(f"the command and the names of its files take more than {ARGS_BYTES >> 10} KiB")
        blocks = [] if block is None else [await self._caller_job.put(block)]
        try:
            return await self._run(jobs, requests, encoded, [*await self._upload(list(indexes)), *blocks])
        finally:
            self._release(list(indexes))
            self._caller_job.release([task for task, _ in blocks])

    def _staged(self, job: MapJob, request: Request) -> tuple[Request, dict[str, Path]]:
        """Return the request with its paths rewritten for another machine, and the files to copy there."""
        if os.path.isabs(request.workdir) and is_inside(below := os.path.relpath(request.workdir)):
            request = request._replace(workdir=below)
        values, workdir = job.values(request.slot), request.workdir
        if workdir == TEMPORARY or not is_inside(workdir):
            self._warn_once(
                "workdir", "--workdir is not below this directory, so no files are copied to or from the cluster"
            )
            return request, {}
        workdir = os.path.normpath(workdir) if workdir else ""
        arguments = [file_staging.remote_argument(argument, workdir) for argument in values.arguments]
        line = (
            request.line
            if arguments == values.arguments
            else self._template.command(values._replace(arguments=arguments))
        )
        files = files_named_by(line, workdir) | (files_named_by(quote(workdir)) if self._copies_workdir else {})
        for pattern in patterns(line) if request.needs_shell else ():
            if "pattern" not in self._warned and (name := file_staging.missed_by(pattern, workdir, files)):
                self._warn_once(
                    "pattern",
                    f"the pattern {pattern} matches {name}, which is not copied to the cluster: give such files as "
                    "arguments, or name their directory in the command",
                )
        return request._replace(line=line, folders=file_staging.named_folders(line, workdir)), files

    def _warn_once(self, subject: str, message: str) -> None:
        if subject not in self._warned:
            self._warned.add(subject)
            warn(message)

    async def _run(
        self, jobs: Sequence[MapJob], requests: Sequence[Request], arguments: bytes, inputs: list[Piece]
    ) -> GroupResult:
        for _ in range(FETCH_TRIES):
            end = await self._call(arguments, inputs)
            if end.state != "done":
                raise GroupLost(end.error)
            try:
                answer = await self._fetch(end, jobs, requests)
            except CannotWrite:
                raise
            except ClusterError:  # The client that held the result has died, so run the commands again.
                continue
            self._caller_job.release([end.task])
            return answer
        raise MapError("the results of commands were repeatedly lost before they could be fetched: check the clients")

    async def _call(self, arguments: bytes, inputs: list[Piece]) -> End:
        if self._error is not None:
            raise self._error
        task = self._caller_job.next_task
        answer: asyncio.Future[End] = asyncio.get_running_loop().create_future()
        self._answers[task] = answer
        keys = ["ended", "printed", "written", "withheld"]
        self._caller_job.start(StartTask(task, "run", arguments, inputs, keys, retries=0))
        return await answer

    async def _fetch(self, end: End, jobs: Sequence[MapJob], requests: Sequence[Request]) -> GroupResult:
        # A value that is too large for the replicated log is fetched from the client that holds it.
        async def value(key: str) -> Any:
            found = end.values.get(key) or await self._caller_job.results.piece(end.task, key)
            return found if isinstance(found, Path) else json.loads(found)

        rows, printed = await value("ended"), GroupOutput.from_piece(await value("printed"))
        written = await value("written")
        for (index, encoded, executable, key), withheld in zip(written, await value("withheld"), strict=True):
            name, path = decode_name(encoded), await self._caller_job.results.piece(end.task, key) if key else None
            assert not isinstance(path, bytes)
            arguments = [from_workdir(argument, requests[index].workdir) for argument in jobs[index].arguments]
            file_staging.save_written_file(path, name, executable=executable, arguments=arguments, withheld=withheld)
            if key and self._writers.setdefault(name, jobs[index].number) not in (0, jobs[index].number):
                self._writers[name] = 0
                warn(f"several commands wrote {name}; on a cluster each has its own copy, and only the last is kept")
        return GroupResult(rows, printed, end.client)

    async def _upload(self, paths: list[Path]) -> list[Piece]:
        """Upload the files that are not yet on the cluster, and return the (task, key) of each path's upload."""
        for path in paths:
            if path not in self._uploads:
                self._uploads[path] = FileUpload(asyncio.ensure_future(self._caller_job.put(path)))
            self._uploads[path].active_users += 1
            self._uploads[path].total_uses += 1
        try:
            return [await self._uploads[path].piece for path in paths]
        except OSError as error:
            raise GroupLost(f"cannot send {error.filename} to the cluster: {error.strerror}") from None

    def _release(self, paths: list[Path]) -> None:
        """Record that a group of commands no longer needs these files.

        An upload that only this group has used is deleted. Files that several groups have used stay on the cluster
        until the run ends.
        """
        for path in paths:
            upload = self._uploads[path]
            upload.active_users -= 1
            is_uploaded = upload.piece.done() and not upload.piece.cancelled() and upload.piece.exception() is None
            if is_uploaded and not upload.active_users and upload.total_uses == 1:
                del self._uploads[path]
                self._caller_job.release([upload.piece.result()[0]])

    async def _listen(self) -> None:
        """Resolve the future of each task when it ends, or fail all futures if the cluster job fails."""
        try:
            while True:
                for end in await self._caller_job.ends():
                    answer = self._answers.pop(end.task, None)
                    if answer is not None and not answer.done():
                        answer.set_result(end)
        except ClusterError as error:
            self._error = error
            for answer in self._answers.values():
                if not answer.done():
                    answer.set_exception(error)
