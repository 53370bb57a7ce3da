"""Collects the values that calls pass to `tasksprint.report`, by polling the clients.

Reports never pass through the coordinators, so they cost the log nothing and a change of leader loses none. Each client
buffers the reports of its nodes. The relay polls only when it has a reason to:

- The user has asked for reports. Polling then continues until no call is unfinished.
- A call has returned or raised, and its result says that it has reported.
- The Executor shuts down, and the user still holds the future of a call that was killed or has failed.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import threading
import time
from collections.abc import Callable, Coroutine, Iterable, Iterator
from typing import Any, NamedTuple, Protocol
from weakref import WeakKeyDictionary, WeakSet, WeakValueDictionary

import msgspec

from tasksprint.executor.futures import Call
from tasksprint.executor.reports.history import ReportHistory, trim_histories
from tasksprint.limits import MIB
from tasksprint.submitter.caller_job import CallerJob, End
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.errors import ClusterError
from tasksprint.submitter.job_logs import ClientLogReader
from tasksprint.view.vocabulary import stretch_for
from tasksprint.wire import call_reports, queries
from tasksprint.wire.call_reports import REPORTS_KEPT, CallReport

INTERVAL_S = 0.1  # The pause between two rounds of polls.
INTERVAL_PER_CLIENT_S = 0.002  # The pause is at least this long for each client, which bounds the rate of requests.
# How long a round waits for its requests. A slower request continues, and later rounds do not wait for it.
ROUND_S = 2.0
REQUEST_S = 30.0  # The timeout of a request.
CLIENT_REFRESH_S = 1.0  # How often the leader is asked for the list of clients.
LEADER = ""  # The key of the request to the leader, among the addresses of the clients.
LAST_REPORTS_S = 5.0  # How long an ended call waits for the answer that has its last reports.
HISTORIES_BYTES = 128 * MIB  # The memory for the reports of all calls that have more than REPORTS_KEPT.
_logger = logging.getLogger("tasksprint")


class _Ending(NamedTuple):
    """The end of a call whose last reports have not been fetched yet."""

    client: str  # The client that has the result, or "" if that is not known, as after a failure.
    round: int  # Only the requests of later rounds are certain to return the last reports.
    deadline_s: float
    has_reported: bool


class RelayOwner(Protocol):
    """The parts of the Executor's session that `ReportRelay` uses."""

    calls: CallerJob
    _by_task: dict[int, Call[Any]]
    _loop: asyncio.AbstractEventLoop

    @property
    def connection(self) -> ClusterConnection: ...

    @property
    def unfinished(self) -> int: ...

    def _post(self, action: Callable[[Any], None], argument: Any) -> None: ...

    def _end_if_over(self, _: object = None) -> None: ...


class ReportRelay:
    """Polls the clients for reports, and adds them to the history of their calls."""

    def __init__(self, session: RelayOwner) -> None:
        self._session = session
        self._changed = threading.Condition()  # Guards the histories and the next six attributes.
        self._is_following = False  # Whether the user has asked for reports, and polling has continued since then.
        self._is_current = False  # Whether a whole round has run since following began.
        self._is_closed = False
        self._incomplete: WeakKeyDictionary[Call[Any], _Ending] = WeakKeyDictionary()
        self._has_warned_of_end = False
        self._long: WeakSet[ReportHistory] = WeakSet()  # The histories that have had more than REPORTS_KEPT reports.
        self._ended: WeakValueDictionary[int, Call[Any]] = WeakValueDictionary()  # The calls of ended tasks.
        self._addresses: dict[str, str] = {}  # The address of each client, by client id.
        self._rounds = 0
        self._answered: dict[str, int] = {}  # For each address, the round of the latest request that it has answered.
        # Reports are added to the histories at the end of a round, so that a retry's reports cannot overtake those of
        # the earlier attempt on another client.
        self._arrived: list[CallReport] = []
        self._outdated: set[str] = set()  # The addresses of clients of release 0.2, which have no reports.
        self._offsets: dict[str, int] = {}
        self._refresh_due_s = 0.0
        self._requests: dict[str, asyncio.Task[None]] = {}
        self._reader: ClientLogReader | None = None
        self._poller: asyncio.Task[None] | None = None

    # --- Methods for the user's threads ---

    def read(self, call: Call[Any], *, only_last: bool) -> list[dict[str, Any]]:
        """Return the call's reports. Wait for a round of polls first if they are not being kept up to date."""
        with self._changed:
            while not (self._is_closed or self._is_complete(call) or (self._is_current and not call.done())):
                self._follow()
                self._changed.wait()
            history = call.history or ReportHistory()
            self._warn_if_end_is_missing(call)
            return history.after(max(history.count - (1 if only_last else REPORTS_KEPT), 0))

    def stream(self, calls: Iterable[Call[Any]], timeout_s: float | None) -> Iterator[tuple[Call[Any], dict[str, Any]]]:
        """Yield each report of the calls once, until all of them have ended."""
        # This thread cannot use the event loop's clock, which is not updated while the loop is idle.
        counts, began_s = dict.fromkeys(calls, 0), time.monotonic()
        has_warned = False
        while counts:
            with self._changed:
                found, skipped = self._take_new(counts)
                if counts and not found:
                    left_s = None if timeout_s is None else began_s + timeout_s - time.monotonic()
                    if left_s is not None and left_s <= 0:
                        raise TimeoutError(f"{len(counts)} of the calls are still unfinished after {timeout_s:g} s")
                    self._follow()
                    self._changed.wait(left_s)
            if skipped and not has_warned:
                has_warned = True
                _logger.warning(
                    "as_reported skips %s, and may skip more: too many were unread, or their machine died",
                    " and ".join(skipped[:3]),
                )
            yield from found

    def _take_new(self, counts: dict[Call[Any], int]) -> tuple[list[tuple[Call[Any], dict[str, Any]]], list[str]]:
        """Return the reports beyond each call's count, and a phrase for each call of which some are missing.

        Update the counts, and remove the calls that are complete.
        """
        found, skipped = [], []
        for call, count in list(counts.items()):
            if (history := call.history) is not None and history.count > count:
                new = history.after(count)
                found += [(call, values) for values in new]
                if missing := history.count - count - len(new):
                    skipped.append(f"{missing:,} report{'s' * (missing > 1)} of {call}")
                counts[call] = history.yielded = history.count
            if self._is_closed or self._is_complete(call):
                self._warn_if_end_is_missing(call)
                del counts[call]
        return found, skipped

    def _warn_if_end_is_missing(self, call: Call[Any]) -> None:
        if call.history is not None and call.history.may_lack_end and not self._has_warned_of_end:
            self._has_warned_of_end = True
            _logger.warning(
                "reports of %s may be missing, because they could not be fetched from its client: the client has died "
                "or dropped them, or this script cannot reach it",
                call,
            )

    def _is_complete(self, call: Call[Any]) -> bool:
        return call.done() and call not in self._incomplete

    def _follow(self) -> None:
        if not self._is_following:
            self._is_following = True
            self._session._post(self._start, None)

    # --- The session's thread ---

    def on_task_end(self, call: Call[Any], end: End, *, may_have_reported: bool) -> None:
        """Record the end of one of the call's tasks. This must precede the resolution of the call's future."""
        has_reported = "reported" in end.values
        if not (has_reported or may_have_reported):
            return
        self._ended[end.task] = call
        with self._changed:
            deadline_s = self._session._loop.time() + LAST_REPORTS_S
            self._incomplete[call] = _Ending(end.client, self._rounds, deadline_s, has_reported)
            if has_reported:
                call.history = call.history or ReportHistory()
                call.history.winner = None if "left" in end.values else (end.task, end.attempt)
        if has_reported:
            self._start()

    def finish(self) -> bool:
        """Collect the last reports of the ended calls. Return whether that is done, so that the session may end."""
        if self._incomplete:
            self._start()
        return not self._incomplete

    def close(self) -> None:
        with self._changed:
            self._is_closed = True
            self._changed.notify_all()
        for task in filter(None, [self._poller, *self._requests.values()]):
            task.cancel()
        if self._reader is not None:
            self._reader.close()

    def _start(self, _: None = None) -> None:
        if self._poller is None and not self._is_closed:
            self._poller = self._session._loop.create_task(self._poll())

    async def _poll(self) -> None:
        while True:
            await self._round()
            self._session._end_if_over()
            await asyncio.sleep(max(INTERVAL_S, INTERVAL_PER_CLIENT_S * len(self._addresses)))
            with self._changed:
                is_wanted = self._is_following and (self._session.unfinished or not self._is_current)
                if not (is_wanted or self._incomplete):
                    self._is_following = self._is_current = False
                    self._poller = None
                    self._changed.notify_all()
                    break
        self._session._end_if_over()

    async def _round(self) -> None:
        """Poll all clients once, and complete the ended calls whose clients have answered."""
        self._rounds += 1
        with self._changed:
            was_following = self._is_following
            # A call may have run on a client that has joined since the list was refreshed.
            is_stale = not self._addresses or any(
                ending.client not in self._addresses for ending in self._incomplete.values()
            )
        if is_stale or self._session._loop.time() >= self._refresh_due_s:
            await self._ask([LEADER], lambda _: self._refresh_clients())
        listed_round = self._answered.get(LEADER, 0)
        await self._ask(sorted({*self._addresses.values()} - self._outdated), self._read_client)
        with self._changed:
            self._add_arrived()
            self._complete_calls(listed_round)
            self._is_current = was_following
            self._changed.notify_all()

    def _add_arrived(self) -> None:
        arrived, self._arrived = self._arrived, []
        for report in arrived:
            if (call := self._session._by_task.get(report.task) or self._ended.get(report.task)) is not None:
                call.history = call.history or ReportHistory()
                call.history.add(report)
                if report.number > REPORTS_KEPT:
                    self._long.add(call.history)
        if arrived:
            trim_histories(self._long, HISTORIES_BYTES)

    def _complete_calls(self, listed_round: int) -> None:
        """Stop waiting for the calls that will get no more reports. `listed_round` has requested the client list."""
        now_s = self._session._loop.time()
        for call, ending in list(self._incomplete.items()):
            if (address := self._addresses.get(ending.client)) is None:
                is_fetched = listed_round > ending.round
            else:
                is_fetched = address in self._outdated or self._answered.get(address, 0) > ending.round
            if is_fetched or (now_s > ending.deadline_s and self._rounds > ending.round):
                del self._incomplete[call]
                if ending.has_reported and call.history is not None:
                    has_died = bool(ending.client) and address is None
                    call.history.may_lack_end = has_died or not (is_fetched and call.history.count)

    async def _ask(self, addresses: list[str], request: Callable[[str], Coroutine[Any, Any, None]]) -> None:
        """Send a request to each address that has none pending, and wait a limited time for the answers."""

        async def send(address: str, number: int) -> None:
            try:
                with contextlib.suppress(ClusterError, TimeoutError):  # The next round tries again.
                    async with asyncio.timeout(REQUEST_S):
                        await request(address)
                    self._answered[address] = number
            finally:
                del self._requests[address]

        loop = self._session._loop
        new = {each: loop.create_task(send(each, self._rounds)) for each in addresses if each not in self._requests}
        self._requests |= new
        if new:
            await asyncio.wait(new.values(), timeout=ROUND_S)

    async def _refresh_clients(self) -> None:
        clients = (await self._session.connection.query(queries.ClusterStatus()))["clients"]
        self._addresses = {client["client"]: client["address"] for client in clients if client["address"]}
        self._outdated &= {*self._addresses.values()}
        self._refresh_due_s = self._session._loop.time() + CLIENT_REFRESH_S * stretch_for(len(clients))

    async def _read_client(self, address: str) -> None:
        self._reader = self._reader or ClientLogReader(self._session.connection.identity)
        data = await self._reader.read(address, self._session.calls.job_id, "reports", self._offsets.get(address, 0))
        try:
            recent = call_reports.decode(data)
        except msgspec.DecodeError:
            # Release 0.2 answers with the job's printed output, which would be costly to fetch in every round.
            if data:
                self._outdated.add(address)
            return
        self._offsets[address] = recent.next_offset
        self._arrived += recent.reports
