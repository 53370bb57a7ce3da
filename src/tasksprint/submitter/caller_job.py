"""A job whose scheduler is this process (the caller). It sends calls in batches and gets their outcomes in log order.

Whenever the job is opened on a new connection (`leader_link`), the unacknowledged batches are resent. No call or
outcome is lost or duplicated.
"""

import asyncio
import contextlib
import os
import secrets
import shutil
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from tasksprint import limits
from tasksprint.sdk import machine_faults
from tasksprint.submitter.account_sender import COUNTS_MS, AccountSender
from tasksprint.submitter.batches import Batches
from tasksprint.submitter.caller_results import CallerResults
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.errors import ClusterError, ClusterUnavailable
from tasksprint.submitter.input_failures import InputFailures
from tasksprint.submitter.leader_link import LeaderLink
from tasksprint.submitter.new_jobs import new_job_id, put_program, with_owner
from tasksprint.submitter.uploads import Uploads
from tasksprint.transport import Link, tunnels
from tasksprint.view.operations import (
    GIVEN,
    WITHDRAWN,
    AnyCall,
    DefineActor,
    EndActor,
    Finish,
    JobSpec,
    KillTask,
    Release,
    StartTask,
    Supply,
    Want,
    Withdraw,
    given_arguments,
)
from tasksprint.view.vocabulary import Restart
from tasksprint.wire import messages as wire
from tasksprint.wire import queries
from tasksprint.wire.messages import CallEnd as End
from tasksprint.wire.results import FilePart, Piece

ACK_DELAY_MS = 200  # Received outcomes are acknowledged with the next batch, or after this delay.
ACK_BYTES = limits.MIB  # Outcomes are acknowledged immediately once this many bytes are unacknowledged.
# An outcome that is held back is acknowledged once this much has followed it, or the leader would stop sending.
HELD_BYTES = limits.LINK_BUFFER_BYTES // 8
CLOSE_S = 5.0  # How long `close` waits for the cluster's confirmation.
GRACE_MIN_S = 5.0
HEARTBEAT_MS = 1_000  # The approximate interval between the heartbeats of an idle caller.
# While another caller holds a named job, this one asks again after HELD_RETRY_S. It gives up once the other has sent
# messages for HELD_MS, which is longer than the last messages of a process that has exited can be under way.
HELD_RETRY_S, HELD_MS = 0.1, 2_000
ACCOUNT_DELAY_MS = COUNTS_MS + 100  # This long after a message, a heartbeat carries what has changed in the account.

__all__ = ["GRACE_MIN_S", "CallerJob", "End"]


class CallerJob:
    """A job that this process drives call by call. Create it with `open`, and use it only on that event loop."""

    def __init__(self, connection: ClusterConnection, spec: JobSpec, job_id: str, outlasts_close: bool = False) -> None:
        self.job_id = job_id
        self.next_task = 1
        # The calls that an earlier process submitted to this named job, and that were unfinished when it was opened.
        self.running: list[int] = []
        self.names: list[str] = []  # The function names of the first few calls in `running`.
        self.has_former_entries = False  # See `CallsOpened`.
        self._variables: dict[bytes, bytes] = {}
        self._loop = asyncio.get_running_loop()
        self._connection, self._spec, self._is_grace_chosen = connection, spec, outlasts_close
        self._session = secrets.randbits(52)
        self._batches = Batches()
        self._ends: list[End] = []
        self._failures = InputFailures()
        self.restart_listeners: list[Callable[[Restart], None]] = []  # Called before `ends` has the task's end.
        self.on_waiting: Callable[[], None] = lambda: None  # Called repeatedly once a task has given up its slot.
        self._restarts_index = 0  # The log entry of the latest restart.
        self._changed = asyncio.Event()  # Set when the leader reports progress or the job ends.
        self._over = ""  # The reason why the job ended or was closed. Empty while it is running.
        self._job = 0
        self.has_history = False  # Whether the cluster has sent all outcomes of earlier processes.
        self._last_received = 0  # The number of the last event received.
        self._last_acknowledged = 0  # The number of the last event acknowledged to the cluster.
        self._unacknowledged_bytes = self._received_bytes = 0
        self._holds_back: Callable[[End], bool] = lambda end: False
        # The tasks whose outcomes are held back, oldest first, each with the last event and the bytes before it.
        self._held: dict[int, tuple[int, int]] = {}
        # A pair: the number of this process's actions that have taken effect, and the job's latest event number at that
        # time.
        self._settled = (0, 0)
        # For each `withdraw` in progress, the calls withdrawn since it began.
        self._withdrawals: dict[int, set[int]] = {}
        self._leader = LeaderLink(connection, self._greeting, self._on_message, self._send_heartbeat)
        self._sent_ms = 0  # When the last message was sent to the leader.
        self._opened = asyncio.Event()
        self._holder_ms: int | None = None  # See `wire.CallsOpened`. This is the value of the first refusal.
        self._flushing: asyncio.Handle | None = None
        self._connection_task: asyncio.Task[None]
        self.results = CallerResults(connection, job_id, self.want, lambda: bool(self._over))
        self._uploads = Uploads(connection.identity)
        self.is_temporary = False  # Whether the cluster is a temporary local one, on which checksums serve as digests.
        self.account = AccountSender()
        self._account_timer: asyncio.Handle | None = None

    # --- opening and closing ------------------------------------------------------------------------------

    @classmethod
    async def open(
        cls,
        connection: ClusterConnection,
        spec: JobSpec,
        name: str = "",
        program: bytes = b"",
        *,
        grace_s: float = limits.GRACE_S,
        outlasts_close: bool = False,
        holds_back: Callable[[End], bool] = lambda end: False,
    ) -> CallerJob:
        """Start a job, or take over the job that runs under `name`. Its ended calls are then reported again.

        `program` is the packed files that the spec names by their hash. A job without a name ends when the cluster has
        heard nothing from this process for `grace_s` seconds, which may be `math.inf`. Such a job ends within seconds
        when its connection closes, as it does when this process is killed, unless `outlasts_close` is true or the
        connection leads through one of our SSH tunnels.

        The cluster keeps each outcome that `holds_back` chooses for a later caller, until `acknowledge` is called.

        Raises ClusterError, also if another caller of that name is still connected. Raises ValueError for a grace time
        under GRACE_MIN_S.
        """
        if not grace_s >= GRACE_MIN_S:
            raise ValueError(f"the grace time must be at least {GRACE_MIN_S:g} seconds, not {grace_s!r}")
        caller, grace_ms = "detached" if name else "attached", int(min(grace_s, limits.GRACE_MAX_S) * 1000)
        spec = msgspec.structs.replace(
            with_owner(connection, spec), name=name or spec.name, caller=caller, grace_ms=grace_ms
        )
        await put_program(connection, spec, program)
        calls = cls(connection, spec, new_job_id(), outlasts_close)
        calls._holds_back = holds_back
        calls._connection_task = calls._loop.create_task(calls._stay_connected())
        try:
            await calls._opened.wait()
        except asyncio.CancelledError:
            calls._connection_task.cancel()
            await asyncio.wait([calls._connection_task])
            calls._leader.close()
            raise
        if calls._over:
            await calls.close()
            raise ClusterError(calls._over)
        return calls

    async def close(self) -> None:
        """End an unnamed job. For a named job, wait until all actions are in the log, and leave it running."""
        self.account.is_final = True
        if self._spec.caller == "attached" and not self._over:
            self._add(Finish(b"null"))
        elif self._leader.open is not None and not self._over and self.account.has_news(self._now_ms()):
            self._send(self._leader.open, *self._batches.take_empty())
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_S):
                while not self._over and not (self._spec.caller == "detached" and self._batches.empty):
                    self._changed.clear()
                    await self._changed.wait()
        self._end("closed here")
        self._connection_task.cancel()
        for timer in filter(None, (self._flushing, self._account_timer)):
            timer.cancel()
        self._leader.close()
        self._uploads.close()
        self.results.close()

    # --- the caller's actions -----------------------------------------------------------------------------

    def start(self, call: StartTask) -> None:
        """Start a call, whose `task` must equal `next_task`. Calls made in one event loop iteration share a batch."""
        assert call.task == self.next_task, f"the next call is {self.next_task}, not {call.task}"
        self.next_task += 1
        if call.variables:  # The cluster applies them to the later calls too.
            sent, self._variables = self._variables, call.variables
            call = msgspec.structs.replace(call, variables={}) if call.variables == sent else call
        self._add(call)

    def kill(self, task: int) -> None:
        """Kill a call. Its outcome is `killed`, unless it has already ended."""
        self._add(KillTask(task))

    def change_actor(self, action: DefineActor | EndActor) -> None:
        """Create, update or stop an actor."""
        self._add(action)

    def supply(self, text: str) -> None:
        """Pass a text to the nodes of a named job, and have its declined tasks tried again."""
        self._add(Supply(text))

    async def actors(self, described: int = 0) -> list[dict[str, Any]]:
        """Return the job's actors. The one with the number `described` is described in full. Raises ClusterError."""
        found: list[dict[str, Any]] = await self.query(queries.ListActors(self.job_id, described))
        return found

    async def failed_step(self, task: int) -> dict[str, Any]:
        """Return one of the steps that `actors` lists as failed. Raises ClusterError."""
        found = await self.query(queries.FailedStep(self.job_id, task))
        if not isinstance(found, dict):
            raise ClusterError(f"job {self.job_id} no longer has its task {task}")
        return found

    async def withdraw(self, tasks: Sequence[int]) -> set[int]:
        """Kill each of the given calls that has certainly not started. This may wait for their clients' answers.

        Return the calls that were withdrawn. Their outcomes arrive as `killed`. Raises ClusterError if the job is over.
        """
        if not tasks:
            return set()
        withdrawn: set[int] = set()
        self._withdrawals[id(withdrawn)] = withdrawn
        try:
            # Withdraw later calls first. Otherwise a call would fail when a call that it depends on is withdrawn.
            for task in sorted(tasks, reverse=True):
                self._add(Withdraw(task))
            added = self._batches.added
            await self._until(lambda: self._settled[0] >= added)
            latest = self._settled[1]
            await self._until(lambda: self._last_received >= latest)
        finally:
            del self._withdrawals[id(withdrawn)]
        return withdrawn.intersection(tasks)

    async def assigned(self) -> set[int]:
        """Return the unfinished calls that a client has, whether running or queued. Raises ClusterError."""
        spans = await self.query(queries.AssignedTasks(self.job_id))
        return {task for first, last in spans for task in range(first, last + 1)}

    def release(self, tasks: Sequence[int]) -> None:
        """Let the cluster discard the results of these calls, which will not be requested again."""
        for task in tasks:
            self._uploads.forget(task)
            self._add(Release(task))

    @property
    def has_sent_all(self) -> bool:
        """Whether every action is in the log, and the task of every upload has ended."""
        return self._batches.empty and not self._uploads.has_pending

    def has_taken_ends(self, event: int) -> bool:
        """Return whether `ends` has returned all outcomes up to this event of the job."""
        return self._last_received >= event and not self._ends

    @property
    def has_uploads(self) -> bool:
        return bool(self._uploads.pieces)

    @property
    def upload_bytes(self) -> tuple[int, int]:
        """The size of the uploads that have not ended, and the number of bytes that have been sent so far."""
        return self._uploads.pending_bytes, self._uploads.bytes_sent

    def want(self, task: int) -> None:
        """Have the cluster recompute a result, or ask for an upload again, whenever it is lost."""
        self._add(Want(task))

    def _add(self, action: AnyCall) -> None:
        self._batches.add(action, self._now_ms())
        if self._flushing is None:
            self._flushing = self._loop.call_soon(self._flush)

    # --- outcomes and data --------------------------------------------------------------------------------

    async def ends(self, *, or_history: bool = False) -> list[End]:
        """Wait for at least one new outcome, and return all new ones. Raises ClusterError if the job is over.

        With `or_history`, stop waiting as soon as `has_history` is true.
        """
        await self._until(lambda: bool(self._ends) or (or_history and self.has_history))
        ends, self._ends = self._ends, []
        return ends

    def is_held_back(self, task: int) -> bool:
        return task in self._held

    def acknowledge(self, task: int) -> None:
        """Let the cluster forget the outcome of a task, if `holds_back` has chosen it."""
        if self._held.pop(task, None) is not None:
            self._loop.call_later(ACK_DELAY_MS / 1000, self._acknowledge_events)

    def _last_handled(self) -> int:
        """Return the number of the last event that may be acknowledged."""
        for event, received_bytes in self._held.values():
            if self._received_bytes - received_bytes < HELD_BYTES:
                return event
        return self._last_received

    async def query(self, query: queries.Query) -> Any:
        """Return the leader's answer to a query, waiting for as long as the job does. Raises ClusterError."""
        while True:
            try:
                return await self._connection.query(query)
            except ClusterUnavailable:
                if self._over:
                    raise

    async def _until(self, is_met: Callable[[], bool]) -> None:
        while not is_met():
            if self._over:
                raise ClusterError(self._over)
            self._changed.clear()
            await self._changed.wait()

    async def put(self, source: Path | bytes | FilePart, fetched: Piece | None = None) -> tuple[int, str]:
        """Upload data, and return the (task, key) by which calls can use it as a prerequisite.

        The data is stored as a file and transferred at most once to each machine. Calls may depend on it immediately,
        while the upload is still running. `ends` reports the upload's task once the cluster has the data. A source file
        must not change while it is needed. If it holds a piece that was `fetched`, it is not hashed again.
        """
        piece, task = await self.stored(source, fetched), self.next_task
        self._start_upload(piece, self._uploads.add(self.job_id, task, piece))
        return task, "value"

    async def stored(self, source: Path | bytes | FilePart, fetched: Piece | None = None) -> Piece:
        """Keep data in a private file, from which it can be uploaded. A part is such already. Raises OSError."""
        from tasksprint.storage.result_store import digest_file, summed_file

        if isinstance(source, FilePart):
            return source
        piece_of = summed_file if self.is_temporary else digest_file
        if fetched is not None:
            piece = _store_upload(source, self.results.new_file(), partial(_copy_of, fetched))
        elif _is_small_file(source):
            piece = _store_upload(source, self.results.new_file(), piece_of)
        else:
            piece = await self._loop.run_in_executor(None, _store_upload, source, self.results.new_file(), piece_of)
        return piece

    def upload_kept(self, piece: Piece, client: str) -> int:
        """Upload a stored piece, preferably to `client`, unless the cluster has kept it. Return its task."""
        self._uploads.add_kept(self.next_task, piece)
        return self._start_upload(piece, client, cache=piece.digest.hex())

    def upload_joined(self, whole: Piece, parts: Sequence[int]) -> int:
        """Have a client join the uploads `parts` into `whole`, and return that task."""
        self._uploads.add_joined(self.next_task, whole, parts)
        task = self._start_upload(whole, "", prerequisites=[(part, "value") for part in parts])
        for part in parts:  # Their data stays here, because the cluster asks for it again if it loses the whole.
            self._add(Release(part))
        return task

    def _start_upload(self, piece: Piece, client: str, **fields: Any) -> int:
        task, arguments = self.next_task, given_arguments(piece.digest, client)
        self.start(StartTask(task, GIVEN, arguments, cores=0, retries=limits.RETRIES_MAX, **fields))
        return task

    # --- sending ------------------------------------------------------------------------------------------

    def _now_ms(self) -> int:
        return int(self._loop.time() * 1000)

    def _flush(self) -> None:
        self._flushing = None
        link = self._leader.open
        if link is None or self._over:
            return  # The batches are sent once the job has been reopened.
        now_ms = self._now_ms()
        while (batch := self._batches.take(now_ms)) is not None:
            self._send(link, *batch)
        due_ms = self._batches.due_ms()
        if due_ms is not None:
            self._flushing = self._loop.call_later(max(due_ms - now_ms, 1) / 1000, self._flush)

    def _send(self, link: Link, number: int, actions: bytes) -> None:
        self._last_acknowledged, self._unacknowledged_bytes, self._sent_ms = self._last_handled(), 0, self._now_ms()
        if (counts := self.account.take_counts(self._sent_ms)) is not None:
            for failures in self.account.take_failures():
                link.send(wire.encode(wire.SendCalls(self._job, self._session, 0, 0, b"", None, *failures)))
        message = wire.SendCalls(self._job, self._session, number, self._last_acknowledged, actions, counts)
        link.send(wire.encode(message))
        if self._account_timer is None:
            self._account_timer = self._loop.call_later(ACCOUNT_DELAY_MS / 1000, self._send_account)

    def _send_account(self) -> None:
        """Keep the account current while calls bypass the leader, because the script may be killed at any time."""
        self._account_timer = None
        if self._leader.open is not None and not self._over and self.account.has_news(self._now_ms()):
            self._send(self._leader.open, 0, b"")

    def _acknowledge_events(self) -> None:
        if self._last_handled() > self._last_acknowledged and self._leader.open is not None and not self._over:
            self._send(self._leader.open, 0, b"")

    def _send_heartbeat(self) -> None:
        if self._leader.open is not None and self._now_ms() - self._sent_ms >= HEARTBEAT_MS:
            self._send(self._leader.open, 0, b"")

    # --- receiving ----------------------------------------------------------------------------------------

    async def _stay_connected(self) -> None:
        self._end(await self._leader.run(self._spec.grace_ms / 1000))

    def _greeting(self) -> wire.OpenCalls:
        state = self.job_id, self._session, self._spec, self._last_received, self._job != 0
        return wire.OpenCalls(0, *state, outlasts_close=self.outlasts_close)

    @property
    def outlasts_close(self) -> bool:
        """Whether the cluster is asked to keep the job for its grace time even if the connection closes."""
        return self._is_grace_chosen or any(map(tunnels.is_needed_for, self._connection.coordinators))

    def _on_message(self, message: wire.FromCoordinator, size: int) -> None:
        match message:
            case wire.CallsEnded():
                self._on_calls_ended(message, size)
            case wire.UploadRequest():
                if not self._uploads.ask(self.job_id, message):
                    self._kill_lost_upload(message.task)
            case wire.Answer() if message.error:
                self._end(message.error)
            case wire.CallsOpened(holder_ms=int(holder_ms)):
                self._on_held(message.error, holder_ms)
            case wire.CallsOpened() if message.error:
                self._end(self._explained(message))
            case wire.CallsOpened() if self._leader.open is not None:
                self._open(self._leader.open, message)
            case wire.CallsOver():
                self._end(self._explained(message) or f"job {self.job_id} is {message.state}")

    def _on_held(self, error: str, holder_ms: int) -> None:
        self._holder_ms = holder_ms if self._holder_ms is None else self._holder_ms
        if holder_ms >= self._holder_ms + HELD_MS:
            self._end(error)
        else:
            self._leader.greet_again(HELD_RETRY_S)

    def _kill_lost_upload(self, task: int) -> None:
        """Kill an upload whose data this process does not have, so that its dependents fail instead of hanging."""
        self.kill(task)

    def _open(self, link: Link, opened: wire.CallsOpened) -> None:
        if not self._job:
            self.job_id = self.results.job_id = opened.job_id
            self._job = opened.job
            self.next_task, self.names = opened.next_task, opened.names
            self.has_former_entries = opened.has_former_entries
            self.running = [task for first, last in opened.running for task in range(first, last + 1)]
        self._batches.acknowledged(opened.number)
        self.account.start_again()
        self._send_again(link)
        self._opened.set()
        self._flush()

    def _send_again(self, link: Link) -> None:
        """Resend the unacknowledged batches, since the previous leader may have failed before logging them."""
        for batch in self._batches.sent:
            self._send(link, *batch)

    def _on_calls_ended(self, message: wire.CallsEnded, size: int) -> None:
        """Record the leader's acknowledgement of batches and the new outcomes, and schedule our own acknowledgement."""
        self._batches.acknowledged(message.number)
        if not message.is_recalling:
            self._settled = (self._batches.applied, message.latest)
        for restart in [each for each in message.restarts if each.index > self._restarts_index]:
            self._restarts_index = restart.index
            for listener in self.restart_listeners:
                listener(restart)
        if message.has_waited:
            self.on_waiting()
        self.has_history |= 0 < message.latest <= message.last_event
        if message.last_event > self._last_received:
            for end in filter(self._holds_back, message.ends):
                self._held[end.task] = self._last_received, self._received_bytes
            self._last_received, self._received_bytes = message.last_event, self._received_bytes + size
            self._ends += [self._failures.explained(end) if end.state == "failed" else end for end in message.ends]
            for withdrawn in self._withdrawals.values():
                withdrawn.update(end.task for end in message.ends if end.error == WITHDRAWN)
            for end in message.ends if self._uploads.busy else ():
                self._uploads.ended(end.task, end.attempt)
            if not self._unacknowledged_bytes:
                self._loop.call_later(ACK_DELAY_MS / 1000, self._acknowledge_events)
            self._unacknowledged_bytes += size
            if self._unacknowledged_bytes >= ACK_BYTES:
                self._acknowledge_events()
        self._changed.set()
        if self._flushing is None:
            self._flush()

    def _explained(self, message: wire.CallsOpened | wire.CallsOver) -> str:
        """Return the error with which the job has ended, and the likely cause if the cluster has given up on us."""
        if not message.is_abandoned:
            return message.error
        grace_s = self._spec.grace_ms / 1000
        if self.outlasts_close:
            return f"{message.error}: this process was out of contact for {grace_s:g} s (the grace time)"
        return f"{message.error}: " + (
            "the tunnel to the cluster was closed or interrupted. An Executor with a `name` or `grace_s` survives that"
            if self._connection.tunnels
            else f"its connection was closed, or this process was silent for {grace_s:g} s (the grace time)"
        )

    def _end(self, reason: str) -> None:
        if not self._over:
            self._over = reason
            self._changed.set()
            self._opened.set()
            self._leader.stop()


def _is_small_file(source: Path | bytes) -> bool:
    """Return whether `source` is a file so small that hashing it here is faster than handing it to a thread."""
    return isinstance(source, Path) and source.stat().st_size <= limits.INLINE_HASH_BYTES


def _copy_of(piece: Piece, path: Path) -> Piece:
    """Return the piece for a file that should have the same contents as `piece`."""
    return Piece(piece.size, piece.digest, True, path=path, changed_ns=path.stat().st_mtime_ns, checksum=piece.checksum)


def _store_upload(source: Path | bytes, path: Path, piece_of: Callable[[Path], Piece]) -> Piece:
    """Store the data in a private file at `path`, so that it can be resent, and return its piece."""
    try:
        with machine_faults.naming_directory(path):
            if isinstance(source, bytes):
                path.write_bytes(source)
            else:
                try:
                    os.link(source, path)
                except OSError:
                    shutil.copyfile(source, path)
    except OSError:
        with contextlib.suppress(OSError):
            path.unlink()
        raise
    return piece_of(path)
