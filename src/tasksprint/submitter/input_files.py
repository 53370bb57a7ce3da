"""Copy a job's input files to the clients, if the clients cannot see the submitter's files.

Each client is asked whether it has the files at the same paths. If only the modification times differ, the contents are
compared. If any client lacks a file, all clients get copies, and the job's nodes start only on clients that have them.
A client that joins later gets the copies from other clients (`apps.files.replication`) before it runs any of the job's
tasks.
"""

import asyncio
import contextlib
import json
import math
import os
import tempfile
from collections.abc import Callable, Collection, Sequence
from itertools import islice
from pathlib import Path
from typing import Any

from tasksprint.apps.files.copies import MANIFEST, content_hash, manifest_of, name_of
from tasksprint.apps.files.layout import KEPT, NODE, REPLICATION
from tasksprint.apps.files.node import COPY_BYTES
from tasksprint.apps.files.replication import group_sizes
from tasksprint.basics.names import NO_SANDBOX
from tasksprint.data.inputs.plan import files
from tasksprint.data.inputs.ranges import COPIES, decoded
from tasksprint.limits import ARGS_BYTES, MIB, NAME_CHARS
from tasksprint.programs.temporary_files import temporary_parent
from tasksprint.submitter.caller_job import CallerJob, End
from tasksprint.submitter.client_list import ClientList
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.errors import ClusterError
from tasksprint.submitter.new_jobs import new_job_id, submit
from tasksprint.view.jobs.stage_counts import DONE, FAILED
from tasksprint.view.operations import JobSpec, StartTask
from tasksprint.wire import queries

PACK_POLL_S = 0.1
NO_COPIES_YET = "this client takes no tasks of the job until the input files have been copied to it"
# A shell script that starts a node only if its client has the copies of the input files. $0 is the interpreter and $1
# is the directory of the copies. The script verifies the copies before it first links them into the job's directory.
COPIES_CHECK = (
    f'test -e {COPIES} || test ! -e "$1/{MANIFEST}" || "$0" -m tasksprint.apps.files.copies "$1" || exit 1; '
    f'test -e "$1" || {{ echo "{NO_COPIES_YET}" >&2; exit 1; }}; '
    f'touch -c "$1"; test -e {COPIES} || ln -s "$1" {COPIES} 2>/dev/null; shift; exec "$@"'
)
HASHED_BYTES_PER_S = 20 * MIB  # The assumed rate at which a slow client verifies its copies.
# A client that takes longer than this to say which input files it can see is skipped for now.
REPORT_TIMEOUT_S = 30.0


class SubmittedFiles:
    """Makes a job's input files available on the clients. Call `settle` first, and `close` when the job is over."""

    def __init__(
        self,
        connection: ClusterConnection,
        listing: Any,
        job: str,
        note: Callable[[str], None] = lambda text: None,
        job_id: str = "",
    ) -> None:
        """Prepare to distribute the files in `listing`, which comes from `data.inputs.listing.grouped`.

        `job` is the job's name, and `job_id` the id that it will get. `note` is called with progress messages for the
        user.
        """
        self.copies = False  # Whether the clients read copies under COPIES instead of the original files.
        self.same_times = False  # Whether all clients see the originals, with the same modification times.
        self._connection, self._listing, self._note = connection, listing, note
        # The spec of the auxiliary job that checks and copies the files. Users see its name in job lists.
        self._spec = JobSpec(f"input files of {job}"[:NAME_CHARS], [], NODE, b"null", 0, belongs_to=job_id)
        self._files = [(decoded(path), size) for path, size, _ in files(listing)]
        self._clients = ClientList(connection.query)
        self._calls: CallerJob
        self._answers: dict[int, asyncio.Future[End]] = {}
        self._tasks: list[asyncio.Task[None]] = []
        self._name = ""  # The name of the directory in which clients store the copies of the input files.
        self._pieces: list[tuple[int, str]] = []
        # A reference to the uploaded list of input files, if that list is too large for a task's arguments.
        self._listed: list[tuple[int, str]] = []
        self._counts: list[int] = []
        self._served: set[str] = set()  # The clients that have copies of the input files.
        self._barred: set[str] = set()  # The clients that run no programs of this user.
        self._errors: dict[str, str] = {}  # The latest error of each client that failed.

    async def settle(self) -> None:
        """Check whether all clients see the files, and send copies if they do not.

        If the cluster has no clients yet, the files are assumed to be visible.
        """
        self._calls = await CallerJob.open(self._connection, self._spec)
        self._tasks.append(asyncio.create_task(self._dispatch_outcomes()))
        clients = await self._clients.get()
        await self._put_large_listing()
        args = {} if self._listed else {"listing": self._listing}
        seen = await self._run_on_each(clients, "look", args, self._listed, limit_s=REPORT_TIMEOUT_S)
        if all([await asyncio.to_thread(self._matches, each) for each in seen.values()]):
            self.same_times = all(state == "same" for each in seen.values() for state in each)
            return
        self.copies = True
        self._name = await asyncio.to_thread(self._copies_name)
        # A client without a sandbox refuses a guest's calls. Nothing should be uploaded for its sake.
        self._barred = {name for name, row in clients.items() if name not in seen and NO_SANDBOX in row["labels"]}
        await self._send_copies([name for name in clients if name not in self._barred])
        if not self._served:
            raise ClusterError(f"no client could take the job's files: {'; '.join(self._errors.values())}")
        self._tasks.append(asyncio.create_task(self._send_copies_to_new_clients()))

    def with_check(self, node: Sequence[str]) -> list[str]:
        """Wrap the node's command so that it starts only on a client that has copies of the input files."""
        return ["sh", "-c", COPIES_CHECK, "@python", f"{KEPT}/{self._name}", *node]

    async def hand_over(self, job_id: str, *, wait: bool) -> None:
        """Let the cluster take over copying the input files to clients that join later.

        With `wait`, return only when a task has packed the copies into a result that the cluster stores. From then on,
        any client may be drained without losing the files.
        """
        query = self._connection.query
        if not self.copies:
            return
        companion, args = new_job_id(), json.dumps({"name": self._name}).encode()
        spec = JobSpec(self._spec.name, [*REPLICATION, "scheduler"], [*REPLICATION, "node"], args, 0, serves=job_id)
        await submit(self._connection, companion, spec)
        while wait and (job := await query(queries.JobStatus(companion)))["state"] == "running":
            counts = job["stages"].get("pack")
            if counts is not None and (counts[DONE] or counts[FAILED]):
                break
            await asyncio.sleep(PACK_POLL_S)
        await self.close()
        self._tasks.clear()

    async def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await self._calls.close()

    # --- local files --------------------------------------------------------------------------------------

    def _matches(self, seen: list[str]) -> bool:
        """Return whether the files that a client reported are identical to the local ones."""
        return all(
            each == "same" or (each != "" and each == content_hash(path))
            for each, (path, _) in zip(seen, self._files, strict=True)
        )

    def _copies_name(self) -> str:
        """Return a name for the copies, derived from the files' paths and contents."""
        return name_of(manifest_of(path for path, _ in self._files))

    async def _put_large_listing(self) -> None:
        text = json.dumps(self._listing).encode()
        if len(text) > ARGS_BYTES // 2:
            with tempfile.NamedTemporaryFile(prefix="tasksprint-", dir=temporary_parent()) as file:
                await asyncio.to_thread(Path(file.name).write_bytes, text)
                self._listed = [await self._calls.put(Path(file.name))]

    async def _put(self) -> None:
        """Upload the files: large ones individually, and small ones concatenated in groups."""
        self._counts, rest = group_sizes(size for _, size in self._files), iter(self._files)
        for count in self._counts:
            self._pieces.append(await self._put_one(list(islice(rest, count))))

    async def _put_one(self, group: list[tuple[str | bytes, int]]) -> tuple[int, str]:
        if len(group) == 1:
            return await self._calls.put(Path(os.fsdecode(group[0][0])))
        with tempfile.NamedTemporaryFile(prefix="tasksprint-", dir=temporary_parent()) as together:
            await asyncio.to_thread(_concatenate, [path for path, _ in group], together.name)
            return await self._calls.put(Path(together.name))

    # --- clients ------------------------------------------------------------------------------------------

    async def _send_copies(self, clients: Collection[str]) -> None:
        """Send copies of the input files to each of `clients` whose copies are missing or damaged."""
        size = sum(size for _, size in self._files)
        known = await self._run_on_each(
            clients, "has", {"name": self._name}, limit_s=REPORT_TIMEOUT_S + size / HASHED_BYTES_PER_S
        )
        lacking = [client for client in clients if not known.get(client)]
        if lacking:
            self._note(f"copying {len(self._files)} files ({size / MIB:.1f} MiB) to {len(lacking)} clients")
        if lacking and not self._pieces:
            await self._put()
        args = {"name": self._name, "listing": None if self._listed else self._listing, "counts": self._counts}
        made = await self._run_on_each(lacking, "keep", args, [*self._listed, *self._pieces])
        self._served.update(client for client in clients if known.get(client) or made.get(client))

    async def _send_copies_to_new_clients(self) -> None:
        """Keep sending copies of the input files to new clients, and to clients that failed to store them."""
        while True:
            await asyncio.sleep(self._clients.interval_s)
            # Ignore cluster errors here, because the code that follows the job's progress reports them.
            with contextlib.suppress(ClusterError):
                if lacking := set(await self._clients.get()) - self._served - self._barred:
                    await self._send_copies(sorted(lacking))

    async def _run_on_each(
        self,
        clients: Collection[str],
        name: str,
        args: Any,
        inputs: Sequence[tuple[int, str]] = (),
        limit_s: float = math.inf,
    ) -> dict[str, Any]:
        """Run a task on each client and return the answers by client, omitting clients that die, fail or time out."""

        async def ask(client: str) -> End:
            task = self._calls.next_task
            self._answers[task] = asyncio.get_running_loop().create_future()
            self._calls.start(StartTask(task, name, text, [*inputs], ["answer"], cores=0, labels=[client]))
            try:
                return await self._answers[task]
            except asyncio.CancelledError:
                self._calls.kill(task)
                raise

        text, found = json.dumps(args).encode(), {}
        ends = await self._clients.ask_each(clients, ask, limit_s)
        for client in clients:
            if (end := ends.get(client)) is not None and end.state == "done":
                found[client] = await self._value(end)
            else:
                self._errors[client] = f"client {client}: {(end and end.error) or 'no answer'}"
        return found

    async def _value(self, end: End) -> Any:
        # A small answer arrives with the task's outcome, but a large answer must be fetched from the client.
        found = end.values.get("answer") or await self._calls.results.piece(end.task, "answer")
        assert isinstance(found, bytes)
        return json.loads(found)

    async def _dispatch_outcomes(self) -> None:
        """Deliver each task's outcome to the future that waits for it."""
        try:
            while True:
                for end in await self._calls.ends():
                    if (answer := self._answers.pop(end.task, None)) is not None and not answer.done():
                        answer.set_result(end)
        except ClusterError as error:
            for answer in self._answers.values():
                if not answer.done():
                    answer.set_exception(error)


def _concatenate(paths: Sequence[str | bytes], target: str) -> None:
    with open(target, "wb") as together:
        for path in paths:
            with open(path, "rb") as file:
                while data := file.read(COPY_BYTES):
                    together.write(data)
