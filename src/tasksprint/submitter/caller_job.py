"""A job whose scheduler is this process (the caller). It sends calls in batches and gets their outcomes in log order.

The caller keeps one connection to the leader. If that connection breaks, or is silent for CLIENT_SWITCH_MS, the job is
reopened and the unacknowledged batches are resent. No call or outcome is lost or duplicated.

A coordinator treats a closed connection as the death of the caller (`coordinator/requests/callers.py`). A silent
connection therefore stays open until a new one works, since its coordinator may only have stalled.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import secrets
import shutil
import tempfile
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from tasksprint import limits
from tasksprint.names import is_loopback
from tasksprint.sdk import machine_faults
from tasksprint.storage.result_store import digest_file, summed_file
from tasksprint.submitter.announced_results import AnnouncedResults
from tasksprint.submitter.batches import Batches
from tasksprint.submitter.connection import MOVED, NO_ROUTE, ClusterConnection
from tasksprint.submitter.errors import ClusterError, ClusterUnavailable, NotHeld, NotReached
from tasksprint.submitter.job_follower import new_job_id, put_program, with_owner
from tasksprint.submitter.outputs import CannotWrite, Destination, fetch_from, fetch_piece
from tasksprint.submitter.refusal_tally import RefusalTally
from tasksprint.submitter.uploads import Uploads
from tasksprint.transfer.fetch import Fetcher
from tasksprint.transport import Handlers, Link, LinkError, connect_once
from tasksprint.transport.addresses import is_network_down
from tasksprint.view.operations import (
    GIVEN,
    NO_LIMITS,
    WITHDRAWN,
    AnyCall,
    DefineActor,
    EndActor,
    Finish,
    JobSpec,
    KillTask,
    Release,
    StartTask,
    Want,
    Withdraw,
    given_arguments,
)
from tasksprint.view.vocabulary import CALLER_GONE, Restart
from tasksprint.wire import messages as wire
from tasksprint.wire import queries
from tasksprint.wire.messages import CallEnd as End
from tasksprint.wire.results import Piece

ACK_DELAY_MS = 200  # Received outcomes are acknowledged with the next batch, or after this delay.
ACK_BYTES = limits.MIB  # Outcomes are acknowledged immediately once this many bytes are unacknowledged.
POLL_MIN_MS = 50  # The initial backoff when polling for a result that is being recomputed.
POLL_MAX_MS = 1_000  # The maximum of that backoff.
CLOSE_S = 5.0  # How long `close` waits for the cluster's confirmation.
GRACE_S = 600.0  # By default, an unnamed job ends when its caller has been silent for this long.
GRACE_MIN_S = 5.0
HEARTBEAT_MS = 1_000  # The approximate interval between the heartbeats of an idle caller.
COUNTS_MS = 150  # The shortest interval between two messages that carry the counts of the calls.
# The maximum time that one connection attempt counts towards the timeout. An attempt takes longer only if this process
# was suspended.
ROUND_MAX_MS = 10_000
AVOIDED_S = 60.0  # After a fetch from a client has failed, its address in task outcomes is ignored for this long.

__all__ = ["GRACE_MIN_S", "GRACE_S", "CallerJob", "End"]


class CallerJob:
    """A job that this process drives call by call. Create it with `open`, and use it only on that event loop."""

    def __init__(self, connection: ClusterConnection, spec: JobSpec, job_id: str) -> None:
        self.job_id = job_id
        self.next_task = 1
        # The calls that an earlier process submitted to this named job, and that were unfinished when it was opened.
        self.running: list[int] = []
        self.names: list[str] = []  # The function names of the first few calls in `running`.
        self._loop = asyncio.get_running_loop()
        self._connection, self._spec = connection, spec
        self._timeouts = connection.identity.timeouts
        self._session = secrets.randbits(52)
        self._batches = Batches()
        self._ends: list[End] = []
        self.on_restart: Callable[[Restart], None] = lambda restart: None  # Called before `ends` has the task's end.
        self._restarts_index = 0  # The log entry of the latest restart.
        self._changed = asyncio.Event()  # Set when the leader reports progress or the job ends.
        self._over = ""  # The reason why the job ended or was closed. Empty while it is running.
        self._job = 0
        self.has_history = False  # Whether the cluster has sent all outcomes of earlier processes.
        self._last_received = 0  # The number of the last event received.
        self._last_acknowledged = 0  # The number of the last event acknowledged to the cluster.
        self._unacknowledged_bytes = 0
        # A pair: the number of this process's actions that have taken effect, and the job's latest event number at that
        # time.
        self._settled = (0, 0)
        # Whether the cluster's rules are newer than those of release 0.2, so that it supports withdrawals and limits.
        self.has_new_rules = False
        self._unlimitable: set[int] = set()  # The unfinished calls whose limit the cluster cannot enforce.
        # For each `withdraw` in progress, the calls withdrawn since it began.
        self._withdrawals: dict[int, set[int]] = {}
        self._link: Link | None = None  # The connection on which the job is open.
        self._newest_link: Link | None = None  # The newest connection. Messages from all others are ignored.
        # Earlier connections by address. They stay open until the newest one works.
        self._silent_links: dict[str, Link] = {}
        self._was_redirected = False  # Whether the newest connection reached a coordinator that is not the leader.
        self._sent_ms = 0  # When the last message was sent to the leader.
        self._link_failed = asyncio.Event()  # Set when the newest connection is no longer usable.
        self._has_new_message = False  # Whether a message has arrived since the last check for silence.
        self._opened = asyncio.Event()
        self._target = ""  # The leader's address from the latest redirect, if any.
        self._flushing: asyncio.Handle | None = None
        self._connection_task: asyncio.Task[None]
        self._fetcher = Fetcher(connection.identity)
        self._linker = Fetcher(connection.identity, shares_files=connection.may_link_results)
        self._announced = AnnouncedResults()
        self._linker.on_announced = lambda address, message: self._announced.expect(self.job_id, address, message)
        # For each client address at which a fetch has failed, the time until which to ask the leader for a result's
        # holders instead of trying that address.
        self._avoided_until_s: dict[str, float] = {}
        self._uploads = Uploads(connection.identity)
        self._folder: Path | None = None  # A temporary directory for uploads and large results.
        # The directory in which to create `_folder`. Files can be hard-linked only if the client uses the same file
        # system.
        self.parent_folder: Path | None = None
        self.is_temporary = False  # Whether the cluster is a temporary local one, on which checksums serve as digests.
        self.count_calls: Callable[[], wire.CallCounts | None] = lambda: None  # The progress that the leader displays.
        self._counts_due_ms = 0

    # --- opening and closing ------------------------------------------------------------------------------

    @classmethod
    async def open(
        cls,
        connection: ClusterConnection,
        spec: JobSpec,
        name: str = "",
        program: bytes = b"",
        *,
        grace_s: float = GRACE_S,
    ) -> CallerJob:
        """Start a job, or take over the job that runs under `name`. Its ended calls are then reported again.

        `program` is the packed files that the spec names by their hash. A job without a name ends when the cluster has
        heard nothing from this process for `grace_s` seconds, which may be `math.inf`. Such a job ends within seconds
        when this process is killed.

        Raises ClusterError, or ValueError for a grace time under GRACE_MIN_S.
        """
        if not grace_s >= GRACE_MIN_S:
            raise ValueError(f"the grace time must be at least {GRACE_MIN_S:g} seconds, not {grace_s!r}")
        caller, grace_ms = "detached" if name else "attached", int(min(grace_s, limits.GRACE_MAX_S) * 1000)
        spec = msgspec.structs.replace(
            with_owner(connection, spec), name=name or spec.name, caller=caller, grace_ms=grace_ms
        )
        await put_program(connection, spec, program)
        calls = cls(connection, spec, new_job_id())
        calls._connection_task = calls._loop.create_task(calls._stay_connected())
        try:
            await calls._opened.wait()
        except asyncio.CancelledError:
            calls._connection_task.cancel()
            await asyncio.wait([calls._connection_task])
            calls._close_links()
            raise
        if calls._over:
            await calls.close()
            raise ClusterError(calls._over)
        return calls

    async def close(self) -> None:
        """End an unnamed job. For a named job, wait until all actions are in the log, and leave it running."""
        if self._spec.caller == "attached" and not self._over:
            self._counts_due_ms = 0
            self._add(Finish(b"null"))
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_S):
                while not self._over and not (self._spec.caller == "detached" and self._batches.empty):
                    self._changed.clear()
                    await self._changed.wait()
        self._end("closed here")
        self._connection_task.cancel()
        if self._flushing is not None:
            self._flushing.cancel()
        self._close_links()
        self._fetcher.close()
        self._linker.close()
        self._uploads.close()
        if self._folder is not None:
            shutil.rmtree(self._folder, ignore_errors=True)

    # --- the caller's actions -----------------------------------------------------------------------------

    def start(self, call: StartTask) -> None:
        """Start a call, whose `task` must equal `next_task`. Calls made in one event loop iteration share a batch."""
        assert call.task == self.next_task, f"the next call is {self.next_task}, not {call.task}"
        self.next_task += 1
        if call.limit and not self.has_new_rules:
            # The cluster would ignore the limit. Send a call that it refuses instead, so that dependent calls fail too.
            self._unlimitable.add(call.task)
            call = StartTask(call.task, call.name, b"null", replicas=0)
        self._add(call)

    def kill(self, task: int) -> None:
        """Kill a call. Its outcome is `killed`, unless it has already ended."""
        self._add(KillTask(task))

    def change_actor(self, action: DefineActor | EndActor) -> None:
        """Create, update or stop an actor. The cluster must support actors (see `actors`)."""
        self._add(action)

    async def actors(self, described: int = 0) -> list[dict[str, Any]] | None:
        """Return the job's actors, or None if the cluster has a coordinator of a release without actors.

        The actor with the number `described` is described in full. Raises ClusterError.
        """
        found: list[dict[str, Any]] | None = await self.query(queries.ListActors(self.job_id, described))
        return found

    async def withdraw(self, tasks: Sequence[int]) -> set[int]:
        """Kill each of the given calls that has certainly not started. This may wait for their clients' answers.

        Return the calls that were withdrawn. Their outcomes arrive as `killed`. A cluster with coordinators of an
        earlier release withdraws none. Raises ClusterError if the job is over.
        """
        if not (self.has_new_rules and tasks):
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
        """Return the unfinished calls that are assigned to a client, whether running or queued. Raises ClusterError.

        A cluster with coordinators of an earlier release reports none.
        """
        if not self.has_new_rules:
            return set()
        spans = await self.query(queries.AssignedTasks(self.job_id))
        return {task for first, last in spans for task in range(first, last + 1)}

    def release(self, tasks: Sequence[int]) -> None:
        """Let the cluster discard the results of these calls, which will not be requested again."""
        for task in tasks:
            self._uploads.forget(task)
            self._add(Release(task))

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

    async def put(self, source: Path | bytes, fetched: Piece | None = None) -> tuple[int, str]:
        """Upload data, and return the (task, key) by which calls can use it as a prerequisite.

        The data is stored as a file and transferred at most once to each machine. Calls may depend on it immediately,
        while the upload is still running. `ends` reports the upload's task once the cluster has the data. A source file
        must not change while it is needed. If it holds a piece that was `fetched`, it is not hashed again.
        """
        piece_of = summed_file if self.is_temporary else digest_file
        if fetched is not None:
            piece = _store_upload(source, self._new_file(), partial(_copy_of, fetched))
        elif _is_small_file(source):
            piece = _store_upload(source, self._new_file(), piece_of)
        else:
            piece = await self._loop.run_in_executor(None, _store_upload, source, self._new_file(), piece_of)
        task = self.next_task
        arguments = given_arguments(piece.digest, self._uploads.add(self.job_id, task, piece))
        self.start(StartTask(task, GIVEN, arguments, cores=0, retries=limits.RETRIES_MAX))
        return task, "value"

    def _new_file(self) -> Path:
        if self._folder is None:
            self._folder = Path(tempfile.mkdtemp(prefix="tasksprint-calls-", dir=self.parent_folder))
        return self._folder / secrets.token_hex(16)

    async def piece(self, task: int, key: str) -> Path | bytes:
        """Fetch one piece of a result from a client, as a file or as JSON text. Raises ClusterError.

        If the result was lost with its client, wait until it has been recomputed, and likewise wait through an outage
        of the coordinators. If its holders are alive but unreachable from here, give up after the connection's timeout.
        """
        piece = await self._fetch(self._fetcher, task, key, Destination(self._new_file))
        return piece.path if piece.value is None else piece.value  # type: ignore[return-value]

    async def read_only_piece(self, end: End, key: str, memory_bytes: int = 0) -> Piece:
        """Like `piece`, but faster, for a task that has just ended and whose files the caller will not modify.

        The file of a client on this machine is hard-linked, if the connection allows it. A file smaller than
        `memory_bytes` may be returned as a value. The holder that `end` names is tried first, which saves a request.
        If `memory_bytes` exceeds ANNOUNCED_BYTES, that holder sends later values of up to that size unasked.
        """
        arrival = self._announced.take(end.task, end.attempt, key)
        if arrival is not None and (piece := await arrival) is not None:
            return piece
        to = Destination(self._new_file, memory_bytes, follows=key == "value" and memory_bytes > limits.ANNOUNCED_BYTES)
        if end.address and self._loop.time() >= self._avoided_until_s.get(end.address, 0):
            try:
                return await fetch_from(self._linker, end.address, self.job_id, end.task, end.attempt, key, to)
            except CannotWrite:
                pass  # The client is not at fault. The second try explains the error if it recurs.
            except ClusterError:
                # The client may have died, and many more outcomes may name it. Avoid it, so that they do not each wait
                # for it.
                self._avoided_until_s[end.address] = self._loop.time() + AVOIDED_S
        return await self._fetch(self._linker, end.task, key, to)

    async def intact_piece(self, end: End, key: str) -> Piece:
        """Fetch a piece whose file has turned out to be damaged. Its holder verifies it, and may recompute it."""
        return await self._fetch(self._linker, end.task, key, Destination(self._new_file, was_damaged=True))

    async def _fetch(self, fetcher: Fetcher, task: int, key: str, to: Destination) -> Piece:
        pause_ms, tries = POLL_MIN_MS, 0
        # A holder that has died looks unreachable until the client timeout ends. Its result is then recomputed.
        patience_s = self._timeouts.to_client(self._connection.patience_ms) / 1000
        limit_s = self._loop.time() + patience_s
        while True:
            try:
                return await fetch_piece(self._connection, fetcher, self.job_id, task, key, to, tries)
            except CannotWrite as error:
                folder = self.parent_folder or tempfile.gettempdir()
                raise CannotWrite(f"{error}; {machine_faults.advice(folder, machine_faults.SCRIPT_SETTING)}") from None
            except (NotHeld, ClusterUnavailable) as error:
                if self._over:
                    raise
                if not isinstance(error, NotReached):
                    limit_s = self._loop.time() + patience_s
                elif self._loop.time() > limit_s:
                    raise
                if not tries:
                    self._add(Want(task))
            tries += 1
            await asyncio.sleep(pause_ms / 1000)
            pause_ms = min(2 * pause_ms, POLL_MAX_MS)

    # --- sending ------------------------------------------------------------------------------------------

    def _now_ms(self) -> int:
        return int(self._loop.time() * 1000)

    def _flush(self) -> None:
        self._flushing = None
        link = self._link
        if link is None or self._over:
            return  # The batches are sent once the job has been reopened.
        now_ms = self._now_ms()
        while (batch := self._batches.take(now_ms)) is not None:
            self._send(link, *batch)
        due_ms = self._batches.due_ms()
        if due_ms is not None:
            self._flushing = self._loop.call_later(max(due_ms - now_ms, 1) / 1000, self._flush)

    def _send(self, link: Link, number: int, actions: bytes) -> None:
        self._last_acknowledged, self._unacknowledged_bytes, self._sent_ms = self._last_received, 0, self._now_ms()
        counts = None
        if self._sent_ms >= self._counts_due_ms:
            counts, self._counts_due_ms = self.count_calls(), self._sent_ms + COUNTS_MS
        link.send(wire.encode(wire.SendCalls(self._job, self._session, number, self._last_received, actions, counts)))

    def _acknowledge_events(self) -> None:
        if self._last_received > self._last_acknowledged and self._link is not None and not self._over:
            self._send(self._link, 0, b"")

    # --- the connection to the leader ---------------------------------------------------------------------

    async def _stay_connected(self) -> None:
        """Keep the job open at the current leader until the job is over.

        The job must open within the connection's timeout. After that, an outage of the network or of the coordinators
        is tolerated for the whole grace time. A final refusal ends the job at once.
        """
        addresses, index, pause_ms = self._connection.coordinators, 0, 0
        if is_loopback(addresses[0]):  # This may be the end of a tunnel, and the only address that works.
            self._target = addresses[0]
        waited_s = 0.0
        last_error, question, refusals = "", "is a majority running?", RefusalTally()
        while not self._over:
            if self._target not in addresses:
                index += 1
            address = self._target if self._target in addresses else addresses[index % len(addresses)]
            self._target = ""
            began_s = self._loop.time()
            try:
                await self._open_at(address)
                refusals.record(address, None)
            except LinkError as error:
                last_error = str(error)
                question = MOVED + (NO_ROUTE if is_network_down(error) else "is a majority running?")
                refusals.record(address, error)
                if reason := refusals.final_reason(addresses):
                    self._end(reason)
                    return
            if self._link is not None:
                if not (self._link.up or self._was_redirected):
                    # If the network reset the connection, this coordinator still leads, and will soon end the job.
                    self._target = address
                self._link, pause_ms, waited_s = None, 0, 0.0
            else:
                await asyncio.sleep(pause_ms / 1000)
                waited_s += min(self._loop.time() - began_s, self._timeouts.to_coordinator(ROUND_MAX_MS) / 1000)
            timeout_s = self._connection.patience_ms / 1000
            limit_s = max(timeout_s, self._spec.grace_ms / 1000) if self._job else timeout_s
            if waited_s > limit_s:
                self._end(f"no coordinator answered within {limit_s:g} s ({last_error}): {question}")
            pause_ms = min(pause_ms + limits.RECONNECT_MIN_MS, limits.RECONNECT_MAX_MS // 2)

    async def _open_at(self, address: str) -> None:
        """Open the job at the coordinator at `address`, and wait until that connection fails."""
        handlers = Handlers(on_messages=self._messages, on_closed=self._closed)
        link = self._newest_link = await connect_once(address, "submit", self._connection.identity, handlers)
        self._was_redirected = False
        self._link_failed.clear()
        link.send(
            wire.encode(wire.OpenCalls(0, self.job_id, self._session, self._spec, self._last_received, self._job != 0))
        )
        await self._wait_for_link_failure(link)
        self._newest_link = None
        # Keep the last working connection under its own key, so that a later failed connection to the same address does
        # not close it.
        key = "" if link is self._link else address
        if key in self._silent_links:
            self._silent_links.pop(key).close("a newer link replaces it")
        self._silent_links[key] = link

    async def _wait_for_link_failure(self, link: Link) -> None:
        """Send heartbeats until the connection breaks, is redirected to another leader, or is silent for too long."""
        self._has_new_message, silent_checks = True, 0
        while link.up and not self._over:
            # The checks keep their pace when the timeout is longer, because they also send the heartbeats.
            silent_checks, self._has_new_message = 0 if self._has_new_message else silent_checks + 1, False
            if silent_checks * limits.CLIENT_SWITCH_MS >= self._timeouts.to_coordinator(limits.CLIENT_SWITCH_MS):
                return
            if link is self._link and self._now_ms() - self._sent_ms >= HEARTBEAT_MS:
                self._send(link, 0, b"")
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(limits.CLIENT_SWITCH_MS / 1000):
                    await self._link_failed.wait()
                    return

    def _closed(self, link: Link, reason: str) -> None:
        if link is self._newest_link:
            self._link_failed.set()

    def _close_links(self) -> None:
        if self._newest_link is not None:
            self._newest_link.close()
        self._close_silent()

    def _close_silent(self) -> None:
        while self._silent_links:
            self._silent_links.popitem()[1].close()

    def _messages(self, link: Link, payloads: list[bytes]) -> None:
        if link is not self._newest_link:
            return
        self._has_new_message = True
        for payload in payloads:
            match wire.decode_from_coordinator(payload):
                case wire.CallsEnded() as message:
                    self._on_calls_ended(message, len(payload))
                case wire.UploadRequest() as wanted:
                    if not self._uploads.ask(self.job_id, wanted):
                        self._kill_lost_upload(wanted.task)
                case wire.CallsOpened() as opened:
                    self._open(link, opened)
                case wire.Coordinators() as announced:
                    self._timeouts.learn(announced.election_ms, announced.client_timeout_ms)
                    self._connection.update_coordinators(announced.addresses)
                case wire.CallsOver() as over:
                    self._end(over.error or f"job {self.job_id} is {over.state}")
                case wire.NotLeader() as other:
                    self._target, self._was_redirected = other.address, True
                    self._link_failed.set()
                case wire.Answer() as answer if answer.error:
                    self._end(answer.error)

    def _kill_lost_upload(self, task: int) -> None:
        """Kill an upload whose data this process does not have, so that its dependents fail instead of hanging."""
        self.kill(task)

    def _open(self, link: Link, opened: wire.CallsOpened) -> None:
        if opened.error:
            self._end(opened.error)
            return
        if not self._job:
            self.job_id, self._job = opened.job_id, opened.job
            self.next_task, self.names = opened.next_task, opened.names
            self.running = [task for first, last in opened.running for task in range(first, last + 1)]
        self._link, self.has_new_rules = link, opened.withdraws
        self._close_silent()
        self._batches.acknowledged(opened.number)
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
            self.on_restart(restart)
        self.has_history |= 0 < message.latest <= message.last_event
        if message.last_event > self._last_received:
            self._last_received = message.last_event
            self._ends += map(self._with_limit_error, message.ends) if self._unlimitable else message.ends
            for withdrawn in self._withdrawals.values():
                withdrawn.update(end.task for end in message.ends if end.error == WITHDRAWN)
            for end in message.ends if self._uploads.busy else ():
                self._uploads.ended(end.task)
            if not self._unacknowledged_bytes:
                self._loop.call_later(ACK_DELAY_MS / 1000, self._acknowledge_events)
            self._unacknowledged_bytes += size
            if self._unacknowledged_bytes >= ACK_BYTES:
                self._acknowledge_events()
        self._changed.set()
        if self._flushing is None:
            self._flush()

    def _with_limit_error(self, end: End) -> End:
        """Return the outcome with the real reason if `start` made the cluster refuse the call."""
        if end.task not in self._unlimitable:
            return end
        self._unlimitable.remove(end.task)
        return msgspec.structs.replace(end, error=f"refused: {NO_LIMITS}")

    def _end(self, reason: str) -> None:
        if not self._over:
            if reason.endswith(CALLER_GONE):
                grace_s = self._spec.grace_ms / 1000
                reason += ": " + (
                    "the tunnel to the cluster was closed or interrupted. An Executor with a `name` survives that"
                    if self._connection.tunnels
                    else f"its connection was closed, or this process was silent for {grace_s:g} s (the grace time)"
                )
            self._over = reason
            self._changed.set()
            self._opened.set()
            self._link_failed.set()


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
