"""Run commands on a long-running cluster: submit them, and apply what they have changed in a copy."""

import asyncio
import json
import os
from binascii import a2b_base64
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from tasksprint.api.jobs.command_files import from_workdir, is_inside
from tasksprint.apps.commands.directory import Place
from tasksprint.apps.commands.quoting import quote
from tasksprint.apps.commands.request import Request
from tasksprint.apps.commands.template import Template
from tasksprint.basics.job_variables import with_variables
from tasksprint.limits import ARGS_BYTES, FETCH_TRIES
from tasksprint.shell_map.errors import MapError
from tasksprint.shell_map.local_backend import NODE
from tasksprint.shell_map.outcomes import GroupLost, GroupOutput, GroupResult, LiveSink
from tasksprint.shell_map.output.printer import warn
from tasksprint.shell_map.queue import MapJob
from tasksprint.shell_map.user_files import UserFiles, through_link
from tasksprint.shell_map.workdir import TEMPORARY, entered
from tasksprint.submitter.caller_job import CallerJob, End
from tasksprint.submitter.client_list import ClientList
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.errors import ClusterError
from tasksprint.submitter.input_failures import cause_in
from tasksprint.submitter.large_uploads import LargeUploads
from tasksprint.submitter.outputs import CannotWrite
from tasksprint.submitter.own_files import own_files
from tasksprint.transport import Identity
from tasksprint.trees.versions import Layer
from tasksprint.view.operations import JobSpec, StartTask
from tasksprint.wire import queries

VARIABLE_CHARS = 2_000  # This is enough for a session token, and a dozen such values fit into a command.
REFUSED = 255  # The exit code of a command whose files cannot be applied.


def _suits_node(name: str, value: str) -> bool:
    """Return whether a variable fits into the node's command, and cannot change how the node itself runs."""
    is_for_node = name.startswith(("PATH", "PYTHON", "LD_", "TASKSPRINT_", "BASH_FUNC_", "LC_", "LANG", "HOME", "TMP"))
    return not is_for_node and name.isidentifier() and value.isascii() and len(value) <= VARIABLE_CHARS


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
        secret_file: Path,
    ) -> None:
        """`arguments` are passed to every task. With `copies_workdir`, a command gets all files of its directory."""
        self._copies_workdir, self._secret_file = copies_workdir, secret_file
        self._warned: set[str] = set()
        self._connection = ClusterConnection(addresses, identity)
        # As variables of the job, their values are hidden. The commands then inherit them from the node.
        shared = {name: value for name, value in arguments["variables"].items() if _suits_node(name, value)}
        self._node = with_variables(NODE, [f"{name}={value}" for name, value in shared.items()])
        rest = {name: value for name, value in arguments["variables"].items() if name not in shared}
        self._template, self._arguments = template, arguments | {"variables": rest}
        self._needs_copies = False  # Whether a machine has turned out not to share the directory.
        self._is_serial = True  # Whether there is only one slot, so that each command must see the earlier ones' files.
        self._files_lock = asyncio.Lock()
        self._files: UserFiles
        self._answers: dict[int, asyncio.Future[End]] = {}
        self._error: ClusterError | None = None  # The error that ended the cluster job, if any.
        self._caller_job: CallerJob
        self._listener: asyncio.Task[None]

    async def __aenter__(self) -> ClusterMapBackend:
        try:
            spec = JobSpec("map", [], self._node, b"null", 0, sends_variables=bool(self._arguments["variables"]))
            self._caller_job = await CallerJob.open(self._connection, spec)
        except BaseException:
            await self._connection.close()
            raise
        job, identity = self._caller_job, self._connection.identity
        uploads = LargeUploads(job, ClientList(job.query), identity)
        self._files = UserFiles(job, uploads, own_files(self._secret_file, job.results.new_file().parent))
        self._listener = asyncio.create_task(self._listen())
        return self

    async def __aexit__(self, *_: object) -> None:
        self._listener.cancel()
        self._files.close()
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
        """Run the commands. If they get a copy of the directory, apply their changes."""
        if live is not None:
            self._warn_once(
                "live", "on a cluster, --line-buffer prints the lines of each command only when it has ended"
            )
        self._is_serial &= slot == 1
        block = jobs[0].block
        blocks = [] if block is None else [(await self._caller_job.put(block))[0]]
        try:
            for _ in range(FETCH_TRIES + 1):
                if (answer := await self._try(jobs, requests, blocks)) is not None:
                    return answer
        finally:
            self._caller_job.release(blocks)
        raise MapError("the results of commands were repeatedly lost before they could be fetched: check the clients")

    async def _try(self, jobs: Sequence[MapJob], requests: Sequence[Request], blocks: list[int]) -> GroupResult | None:
        """Return None if the commands must be sent again."""
        requests = [_with_relative_workdir(each) for each in requests]
        pairs = zip(jobs, requests, strict=True)
        place = self._files.place(from_workdir(it, each.workdir) for job, each in pairs for it in job.arguments)
        arguments, inputs, layers = {"place": place.to_text(), **self._arguments}, list[int](), None
        if self._needs_copies:
            requests = [self._for_copy(job, each) for job, each in zip(jobs, requests, strict=True)]
            layers = await self._layers_for(requests)  # They stay on the cluster while this refers to them.
            arguments["layers"], inputs = await self._files.sources(layers)
        arguments["commands"] = [entered(each).to_json() for each in requests]
        if blocks:
            arguments["stdin"] = len(inputs)
        if len(encoded := json.dumps(arguments).encode()) > ARGS_BYTES:
            raise GroupLost(f"the command and the names of its files take more than {ARGS_BYTES >> 10} KiB")
        end = await self._call(encoded, [(task, "value") for task in (*inputs, *blocks)])
        if end.state != "done":
            raise GroupLost(cause_in(end.error))
        try:
            if "ended" not in end.values:
                self._needs_copies = True
                return None
            return await self._fetch(end, requests, place)
        except CannotWrite:
            raise
        except ClusterError:  # The client that held the result has died.
            return None
        finally:
            self._caller_job.release([end.task])

    def _for_copy(self, job: MapJob, request: Request) -> Request:
        """Add the lines for a copy, in which the arguments that lead elsewhere are rewritten."""
        values, workdir = job.values(request.slot), request.workdir
        if not _is_below(workdir):
            self._warn_once("workdir", "--workdir is not below this directory, so no files are copied to or from it")
            return request
        kinds = ([through_link(it, workdir, keeps_inside=keeps) for it in values.arguments] for keeps in (True, False))
        command = self._template.command
        lines = [request.line if it == values.arguments else command(values._replace(arguments=it)) for it in kinds]
        return request if lines[1] == request.line else request._replace(in_copy=lines)

    async def _layers_for(self, requests: Sequence[Request]) -> list[Layer]:
        lines = [((each.in_copy or [each.line])[-1], each.workdir) for each in requests if _is_below(each.workdir)]
        lines += [(quote(workdir), "") for _, workdir in lines if workdir and self._copies_workdir]
        try:
            async with self._files_lock:
                return await asyncio.to_thread(self._files.layers_for, lines, with_arrived=self._is_serial)
        except OSError as error:
            raise GroupLost(f"cannot send {error.filename or 'a file'} to the cluster: {error.strerror}") from None

    def _warn_once(self, subject: str, message: str) -> None:
        if subject not in self._warned:
            self._warned.add(subject)
            warn(message)

    async def _call(self, arguments: bytes, inputs: list[tuple[int, str]]) -> End:
        if self._error is not None:
            raise self._error
        task = self._caller_job.next_task
        answer: asyncio.Future[End] = asyncio.get_running_loop().create_future()
        self._answers[task] = answer
        keys = ["ended", "printed", "room"]
        self._caller_job.start(StartTask(task, "run", arguments, inputs, keys, retries=0))
        return await answer

    async def _fetch(self, end: End, requests: Sequence[Request], place: Place) -> GroupResult:
        """Everything is fetched before anything is applied, because the commands run again if something is lost."""

        async def value(key: str) -> Any:  # One that is too large for the replicated log comes from its client.
            found = end.values.get(key) or await self._caller_job.results.piece(end.task, key)
            return found if isinstance(found, Path) else json.loads(found)

        rows, printed = await value("ended"), GroupOutput.from_piece(await value("printed"))
        texts = await value("changes") if "room" in end.values else []
        changes = [await value(f"change {index}") if it is None else a2b_base64(it) for index, it in enumerate(texts)]
        self._files.room |= {end.client: await value("room")} if texts else {}
        for row, request, change in zip(rows, requests, changes, strict=False):
            if change and (problem := await self._apply(change, request, place)):
                warn(problem)
                row[0] = row[0] or REFUSED
        return GroupResult(rows, printed, end.client)

    async def _apply(self, change: bytes | Path, request: Request, place: Place) -> str:
        name = f"command {request.number}"
        try:
            if isinstance(change, bytes):
                return self._files.apply(change, name, place)
            return await asyncio.to_thread(self._files.apply, str(change), name, place)
        except OSError as error:
            raise MapError(f"cannot write {error.filename}: {error.strerror}") from None
        finally:
            if isinstance(change, Path):
                change.unlink()  # noqa: ASYNC240 - The file has just been read.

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


def _with_relative_workdir(request: Request) -> Request:
    workdir = request.workdir
    if os.path.isabs(workdir) and is_inside(below := os.path.relpath(workdir)):
        workdir = below
    return request._replace(workdir=os.path.normpath(workdir) if workdir and _is_below(workdir) else workdir)


def _is_below(workdir: str) -> bool:
    return workdir != TEMPORARY and is_inside(workdir)
