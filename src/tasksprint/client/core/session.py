"""The client's session with the coordinators: connecting, registering, polling and sending reports exactly once.

A *report* tells the coordinators about an attempt or a result, for example that the attempt has finished. A *dial* is
one attempt to connect to a coordinator.

The client uses one connection at a time. Only the leader responds with anything other than `NotLeader`. If the
connection breaks, or the leader sends nothing for CLIENT_SWITCH_MS, the client switches to the leader that a follower
suggested, or to the next coordinator in its list. A dial that has not succeeded after CLIENT_SWITCH_MS continues
alongside the next dial, because its coordinator may just be far away.

In a large cluster, all these intervals are multiplied by a factor that the leader announces, the *stretch* (see
`view.clients.pacing`).

No report is lost in a switch: unacknowledged reports are resent in order, and the replicated state applies each
sequence number once.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from tasksprint import limits
from tasksprint.client.core.effects import Dial, Effect, SendCoordinator
from tasksprint.client.core.lease import Lease
from tasksprint.client.core.records import AttemptId
from tasksprint.client.core.redial import Overload, Redial
from tasksprint.view.operations import AnyReport, Copied, Done, Failed, Held, Lost, Returned, Running, pack
from tasksprint.wire import messages as wire

BATCHES_IN_FLIGHT = 4


class _OpenDial(NamedTuple):
    """A connection attempt that may still succeed."""

    address: str
    started_ms: int


class _Batch(NamedTuple):
    """Reports that were sent in one message."""

    sequence: int
    reports: list[AnyReport]


class ClientSession:
    """The state of the client's connection and registration, and its queue of reports."""

    def __init__(
        self, client: str, nonce: int, address: str, slots: int, labels: list[str], coordinators: list[str], now_ms: int
    ) -> None:
        self.client = client
        self.nonce = nonce
        self.address = address
        self.slots = slots
        self.labels = labels
        self.memory = 0  # The machine's memory in bytes.
        self.processor = ""  # The CPU model of this machine.
        self.coordinators = coordinators
        self.effects: list[Effect] = []
        self.incarnation = 0  # The number that identifies the session, or 0 while the client is not registered.
        self.known = 0  # The number of the latest update from the leader that this client has applied.
        # Whether the next poll must request the client's whole state, instead of only the changes since update `known`.
        self.needs_full_update = False
        self.leaving = False
        self.link_up = False
        self.switches = 0
        # The factor by which a large cluster lengthens heartbeat intervals and timeouts. It is kept when the client
        # reconnects.
        self.stretch = 1
        # The factor for heartbeat intervals and timeouts that the leader announced on the current connection. The lease
        # for tasks with side effects must use this value rather than `stretch`, because a new leader may not honour a
        # factor that was announced on an earlier connection.
        self._announced = 1
        # The timeouts for a silent leader and for a connection attempt, which follow the cluster's timing options.
        self.switch_ms, self.connect_ms = limits.CLIENT_SWITCH_MS, limits.CONNECT_MS
        self.update_ms = limits.FETCH_UNKNOWN_MS  # Likewise, how long an update from the leader may take to arrive.
        self._target = 0
        # The number of the connection attempt that the client is waiting for, or whose connection it is using.
        self.current = 0
        self._dials = 0  # The number of connection attempts so far.
        self._open: dict[int, _OpenDial] = {}  # The connection attempts that may still succeed, by number.
        # How many times the client has switched to another coordinator since it last received a message from a leader.
        self._refusals = 0
        self._redial = Redial(client)
        # For each coordinator's index, the time at which the client last gave up waiting for that coordinator.
        self._silent: dict[int, int] = {}
        self._answered_ms = now_ms  # When a connection to a coordinator last succeeded.
        self._fresh_ms = now_ms
        # How long to wait for a message before trying the next coordinator.
        self._silence_ms = limits.CLIENT_SWITCH_MS
        # How long to wait for the first response on a new connection, and for the response to a registration. This may
        # be longer than the usual timeout.
        self._first_ms = limits.CLIENT_SWITCH_MS
        self._alive_ms = now_ms
        # The factor for heartbeat intervals (`stretch`) that applied when the last heartbeat was sent.
        self._alive_stretch = 1
        # For each attempt, its progress in thousandths, if that has not been sent to the leader yet.
        self.progress: dict[AttemptId, int] = {}
        self._outbox: deque[AnyReport] = deque()
        self._outbox_ms = now_ms
        self._may_delay_reports = True  # Whether the queued reports may be delayed in order to send a larger batch.
        # The batches of reports that were sent but have not been acknowledged.
        self._batches: deque[_Batch] = deque()
        self._sequence = 0
        self.lease = Lease()
        # The jobs that have tasks waiting on this client because none of the job's nodes has finished starting.
        self.starting: list[int] = []
        # Whether the leader must confirm each heartbeat. That is needed to renew the lease while this client has tasks
        # with side effects.
        self.urgent = False
        # When the client first sent its current registration request (which `nonce` identifies), or -1 if it has not
        # sent it yet.
        self._registering_ms = -1
        # The attempts that finished in an earlier session and whose reports were not acknowledged.
        self._finished: dict[AttemptId, Running] = {}

    # --- Connecting ---

    def dial(self, now_ms: int, *, delay_ms: int = 0) -> None:
        self.current = self._dials = self._dials + 1
        self.link_up = False
        self._fresh_ms, self._silence_ms = now_ms + delay_ms, self.switch_ms
        address = self.coordinators[self._target]
        self._open = {
            number: dial for number, dial in self._open.items() if now_ms - dial.started_ms <= self.connect_ms
        }
        self._open[self.current] = _OpenDial(address, self._fresh_ms)
        self.effects.append(Dial(self.current, address, delay_ms))

    def learn(self, coordinators: list[str]) -> list[str]:
        """Adopt a new list of coordinator addresses, and return the resulting list.

        The address in use stays in the list even if the new list omits it, because it is known to work.
        """
        current = self.coordinators[self._target]
        self.coordinators[:] = dict.fromkeys([*coordinators, current])
        self._target = self.coordinators.index(current)
        self._silent.clear()
        return self.coordinators

    def connected(self, number: int, now_ms: int) -> bool:
        """Handle the success of connection attempt `number`, and return whether to use the new connection.

        If the result is true, the caller must call `register` or `resume` next.
        """
        address, dialled_ms = self._open.pop(number, ("", 0))
        # If two connections are open and no leader has responded on either, use the one that was started first.
        # Otherwise nearby followers, which accept quickly, could keep the client from ever reaching a distant leader.
        if address not in self.coordinators or (self.link_up and number > self.current):
            return False
        self.current, self._target = number, self.coordinators.index(address)
        # Discard the queued connection attempts and messages, which were meant for another connection.
        self.effects[:] = [each for each in self.effects if not isinstance(each, Dial | SendCoordinator)]
        # Use the time that it took to connect as the timeout for the first response. That is long enough, because
        # connecting takes more round trips than a request does.
        self._silence_ms = self._first_ms = min(max(now_ms - dialled_ms, self.switch_ms), self.connect_ms)
        if all(self._silent.get(each, -1) > self._answered_ms for each in range(len(self.coordinators))):
            self._silent.clear()  # All coordinators timed out, so there is no reason to avoid any of them.
        self._answered_ms = now_ms
        self._redial.connected()
        self.link_up, self._announced = True, 1
        self._fresh_ms = now_ms
        return True

    def register(self, held: list[Held], running: list[Running]) -> None:
        """Request a new session.

        `running` lists the attempts that are still running from the previous session. Finished attempts whose reports
        were not acknowledged are added to it.
        """
        if self._registering_ms < 0:
            self._registering_ms = self._fresh_ms  # `_fresh_ms` is the current time at this point.
        # Allow the longer timeout, because the leader responds only after it has replicated the registration.
        self._silence_ms = self._first_ms
        continuing = [*running, *self._finished.values()][: limits.RUNNING_MAX]
        who = (self.client, self.nonce, self.address, self.slots, self.labels)
        self._send(wire.RegisterClient(*who, held, continuing, self.memory, self.processor))

    def resume(self) -> None:
        """Continue the current session on a new connection, resending all unacknowledged reports."""
        for sequence, reports in self._batches:
            self._send(wire.SendReports(self.client, self.incarnation, sequence, reports))
        if self.leaving:
            self._send(wire.LeaveCluster(self.client, self.incarnation))
        self.poll()

    def disconnected(self, number: int, now_ms: int, overload: Overload | None = None) -> None:
        """Handle the failure of connection attempt `number`, or the closing of the connection that it opened."""
        if number != self.current:
            return
        wait_ms = 0
        if overload is not None:
            wait_ms = self._redial.after_overload(overload, self.stretch, has_session=bool(self.incarnation))
        elif self.link_up and not self._refusals:
            wait_ms = self._redial.after_loss(self.stretch)
        self.next_coordinator(now_ms, wait_ms=wait_ms)

    def next_coordinator(self, now_ms: int, address: str = "", *, wait_ms: int = 0) -> None:
        """Connect to the suggested leader at `address`, or else to the next coordinator in the list.

        Once all coordinators have been tried without success, each further round is delayed a little longer.
        """
        self.switches += 1
        self._refusals += 1
        self._target = self._choose(now_ms, address)
        rounds = self._refusals // len(self.coordinators)
        delay = min(limits.RECONNECT_MIN_MS * rounds, limits.RECONNECT_MAX_MS // 5) * self.stretch + wait_ms
        self.dial(now_ms, delay_ms=delay)

    def _choose(self, now_ms: int, address: str) -> int:
        """Return the index of the coordinator to try next, skipping coordinators that timed out recently.

        Followers keep suggesting a stalled leader until they have elected a new one. If the client did not skip that
        leader, it would wait CLIENT_SWITCH_MS for it again and again.
        """
        count = len(self.coordinators)
        order = [(self._target + step) % count for step in range(1, count + 1)]
        if address in self.coordinators and address != self.coordinators[self._target]:
            order.insert(0, self.coordinators.index(address))
        cutoff_ms = now_ms - 2 * self.switch_ms * self.stretch
        answering = [each for each in order if self._silent.get(each, cutoff_ms) <= cutoff_ms]
        return (answering or order)[0]

    def fresh(self, now_ms: int) -> None:
        """Record that the leader has sent a message. This resets the response timeout and the reconnection backoff."""
        self._fresh_ms, self._silence_ms = now_ms, self.switch_ms
        self._refusals = 0
        self._open.clear()

    def paced(self, message: wire.Pace) -> None:
        """Adopt the factor by which the leader lengthens heartbeat intervals and timeouts in a large cluster.

        A longer interval takes effect only after the next heartbeat, so the next heartbeat is never sent later than
        planned.
        """
        self.stretch = self._announced = message.stretch

    def confirmed(self, view: wire.View) -> bool:
        """Renew the lease from the heartbeat that the leader's update confirms. Return whether the lease was extended.

        The client also adopts the factor for heartbeat intervals and timeouts (`stretch`) that the leader announced on
        this connection, because the update assumes that factor.
        """
        self.stretch = self._announced
        return self.lease.extend(view.heartbeat_ms, self._announced)

    @property
    def _switch_ms(self) -> int:
        """The time at which to give up on the current coordinator, unless it sends a message."""
        return self._fresh_ms + self._silence_ms + (self.stretch - 1) * limits.CLIENT_SWITCH_MS

    @property
    def heartbeat_interval_ms(self) -> int:
        """The time between the last heartbeat and the next."""
        return limits.ALIVE_MS * min(self.stretch, self._alive_stretch)

    def advance(self, now_ms: int) -> None:
        if now_ms >= self._switch_ms:
            self._silent[self._target] = now_ms
            self.next_coordinator(now_ms)
        if now_ms - self._alive_ms >= self.heartbeat_interval_ms:
            self.send_heartbeat(now_ms)
        self.flush(now_ms)

    def send_heartbeat(self, now_ms: int) -> None:
        if self.link_up and self.incarnation:
            self._send(self._heartbeat(now_ms))

    def due_heartbeat(self, now_ms: int) -> wire.Alive | None:
        """Return a heartbeat if one is due, so that the caller can send it ahead of the queued effects."""
        if not (self.link_up and self.incarnation) or now_ms - self._alive_ms < self.heartbeat_interval_ms:
            return None
        return self._heartbeat(now_ms)

    def _heartbeat(self, now_ms: int) -> wire.Alive:
        self._alive_ms, self._alive_stretch = now_ms, self.stretch
        return wire.Alive(self.client, self.incarnation, self._progress(), now_ms, self.urgent, self.starting)

    def _progress(self) -> list[tuple[int, int, int, int]]:
        """Remove and return as many of the unsent progress values as fit in one heartbeat."""
        attempts = list(self.progress)[: limits.PROGRESS_ROWS]
        return [(*attempt_id, self.progress.pop(attempt_id)) for attempt_id in attempts]

    def next_wake(self) -> int:
        wake = self._switch_ms
        if self.link_up and self.incarnation:
            wake = min(wake, self._alive_ms + self.heartbeat_interval_ms)
        if self._outbox and len(self._batches) < BATCHES_IN_FLIGHT and self.link_up:
            wake = min(wake, self._outbox_ms + self._gather_ms)
        return wake

    # --- Registration ---

    def registered(self, message: wire.Registered) -> bool:
        """Handle a `Registered` message, and return whether it begins a new session."""
        if message.nonce != self.nonce or self.incarnation == message.incarnation:
            return False
        self.incarnation = message.incarnation
        self.lease.begin(self._registering_ms, message.timeout_ms)
        self.known = 0
        self.needs_full_update = False
        self._finished.clear()
        self.poll()
        return True

    def expired(self, job_ids: Mapping[int, str]) -> None:
        """Reset the session after the cluster has declared this client dead.

        Unacknowledged `Done` reports are queued again. The coordinators accept such a report only if the new
        registration restores its attempt and they have not applied the report before. All other reports are discarded.
        """
        reports = [report for _, batch in self._batches for report in batch] + list(self._outbox)
        lost = {(one.job, one.task, one.attempt) for one in reports if isinstance(one, Lost)}
        done = [
            one
            for one in reports
            if isinstance(one, Done) and one.job in job_ids and (one.job, one.task, one.attempt) not in lost
        ]
        self._finished = {
            (one.job, one.task, one.attempt): Running(job_ids[one.job], one.task, one.attempt) for one in done
        }
        self.nonce += 1
        self._registering_ms = -1
        self.lease.end()
        self.incarnation = 0
        self.known = 0
        self._sequence = 0
        self._outbox = deque(done)
        self._batches.clear()
        self.progress.clear()

    # --- Polling and reports ---

    def poll(self) -> None:
        self._send(wire.Poll(self.client, self.incarnation, 0 if self.needs_full_update else self.known))

    def offer(self, parts: Iterable[tuple[int, list[Held]]]) -> None:
        """Send the list of this client's stored results in numbered batches.

        The leader acknowledges each batch with an `Offered` message.
        """
        for part, held in parts:
            self._send(wire.OfferResults(self.client, self.incarnation, part, held))

    def acknowledged(self, sequence: int) -> None:
        while self._batches and self._batches[0].sequence <= sequence:
            self._batches.popleft()

    def given_up(self) -> set[AttemptId]:
        """Return the attempts that ended here without a result and whose reports the leader has not acknowledged."""
        return self._unacknowledged_attempts(Failed, Returned, Lost)

    def copied(self) -> set[AttemptId]:
        """Return the results copied from other clients whose `Copied` reports the leader has not acknowledged."""
        return self._unacknowledged_attempts(Copied)

    def _unacknowledged_attempts(self, *kinds: type[Failed | Returned | Lost | Copied]) -> set[AttemptId]:
        reports = [*self._outbox, *(report for _, batch in self._batches for report in batch)]
        return {(one.job, one.task, one.attempt) for one in reports if isinstance(one, kinds)}

    def report(self, report: AnyReport, now_ms: int, *, waiting: int = 0) -> None:
        """Queue a report for the leader. `waiting` is the number of short tasks that are queued on this client.

        While more short tasks than reports are queued, the client has enough work and does not need new tasks soon. It
        then delays the reports and sends them in larger batches, which saves log entries.
        """
        if not self._outbox:
            self._outbox_ms, self._may_delay_reports = now_ms, True
        self._outbox.append(report)
        self._may_delay_reports = self._may_delay_reports and waiting > len(self._outbox)

    @property
    def _gather_ms(self) -> int:
        """How long to collect reports before sending them as a batch. This is 0 for an idle client."""
        if self._may_delay_reports:
            return limits.REPORT_MS
        return limits.GATHER_MS if self._batches else 0

    def flush(self, now_ms: int) -> None:
        """Send the queued reports that are due, in batches of bounded size."""
        if not (self.link_up and self.incarnation):
            return
        while self._outbox and len(self._batches) < BATCHES_IN_FLIGHT:
            if len(self._outbox) < limits.REPORTS_PER_BATCH and now_ms - self._outbox_ms < self._gather_ms:
                return
            batch: list[AnyReport] = []
            size = 0
            while self._outbox and len(batch) < limits.REPORTS_PER_BATCH:
                size += len(pack(self._outbox[0]))
                if batch and size > limits.SLOT_BYTES // 4:
                    break
                batch.append(self._outbox.popleft())
            self._sequence += 1
            self._batches.append(_Batch(self._sequence, batch))
            self._outbox_ms = now_ms
            self._send(wire.SendReports(self.client, self.incarnation, self._sequence, batch))

    def leave(self) -> None:
        self.leaving = True
        # The cluster reassigns this client's tasks as soon as it learns that the client is leaving. End the lease
        # first, so that tasks with side effects are stopped before they can start elsewhere.
        self.lease.end()
        if self.incarnation and self.link_up:
            self._send(wire.LeaveCluster(self.client, self.incarnation))

    @property
    def unacknowledged(self) -> int:
        return len(self._outbox) + sum(len(reports) for _, reports in self._batches)

    def _send(self, message: wire.ToCoordinator) -> None:
        if self.link_up:
            self.effects.append(SendCoordinator(message))
