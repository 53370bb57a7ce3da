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
import threading
import time
from collections.abc import Callable, Coroutine, Iterable, Iterator
from typing import Any, Protocol
from weakref import WeakSet, WeakValueDictionary

import msgspec

from tasksprint.executor.futures import Call
from tasksprint.executor.reports import ReportHistory
from tasksprint.submitter.caller_job import CallerJob, End
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.errors import ClusterError
from tasksprint.submitter.job_logs import ClientLogReader
from tasksprint.view.clients.pacing import stretch_for
from tasksprint.wire import call_reports, queries

INTERVAL_S = 0.1  # The pause between two rounds of polls.
INTERVAL_PER_CLIENT_S = 0.002  # The pause is at least this long for each client, which bounds the rate of requests.
# How long a round waits for its requests. A slower request continues, and later rounds do not wait for it.
ROUND_S = 2.0
REQUEST_S = 30.0  # The timeout of a request.
CLIENT_REFRESH_S = 1.0  # How often the leader is asked for the list of clients.
LEADER = ""  # The key of the request to the leader, among the addresses of the clients.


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
        self._changed = threading.Condition()  # Guards the histories and the next four attributes.
        self._is_following = False  # Whether the user has asked for reports, and polling has continued since then.
        self._is_current = False  # Whether a whole round has run since following began.
        self._is_closed = False
        self._incomplete: WeakSet[Call[Any]] = WeakSet()  # The ended calls whose last reports may be missing.
        self._ended: WeakValueDictionary[int, Call[Any]] = WeakValueDictionary()  # The calls of ended tasks.
        self._addresses: set[str] = set()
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
            return history.after(history.count - 1 if only_last else 0)

    def stream(self, calls: Iterable[Call[Any]], timeout_s: float | None) -> Iterator[tuple[Call[Any], dict[str, Any]]]:
        """Yield each report of the calls once, until all of them have ended."""
        # The loop's clock is of no use in this thread, because it stands still while the loop is idle.
        counts, began_s = dict.fromkeys(calls, 0), time.monotonic()
        while counts:
            with self._changed:
                found = self._take_new(counts)
                if counts and not found:
                    left_s = None if timeout_s is None else began_s + timeout_s - time.monotonic()
                    if left_s is not None and left_s <= 0:
                        raise TimeoutError(f"{len(counts)} of the calls are still unfinished after {timeout_s:g} s")
                    self._follow()
                    self._changed.wait(left_s)
            yield from found

    def _take_new(self, counts: dict[Call[Any], int]) -> list[tuple[Call[Any], dict[str, Any]]]:
        """Return the reports beyond each call's count, update the counts, and remove the calls that are complete."""
        found = []
        for call, count in list(counts.items()):
            if call.history is not None and call.history.count > count:
                found += [(call, values) for values in call.history.after(count)]
                counts[call] = call.history.count
            if self._is_closed or self._is_complete(call):
                del counts[call]
        return found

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
            self._incomplete.add(call)
            if has_reported:
                call.history = call.history or ReportHistory()
                call.history.winner = None if "left" in end.values else (end.task, end.attempt)
        if end.address:  # This client may have joined since the list was refreshed.
            self._addresses.add(end.address)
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
        """Poll all clients once. Afterwards, the calls that had ended before have all of their reports."""
        with self._changed:
            ended, was_following = WeakSet(self._incomplete), self._is_following
        if self._session._loop.time() >= self._refresh_due_s:
            await self._ask([LEADER], lambda _: self._refresh_clients())
        await self._ask(sorted(self._addresses - self._outdated), self._read_client)
        with self._changed:
            self._incomplete -= ended
            self._is_current = was_following
            self._changed.notify_all()

    async def _ask(self, addresses: list[str], request: Callable[[str], Coroutine[Any, Any, None]]) -> None:
        """Send a request to each address that has none pending, and wait a limited time for the answers."""

        async def send(address: str) -> None:
            try:
                with contextlib.suppress(ClusterError, TimeoutError):  # The next round tries again.
                    async with asyncio.timeout(REQUEST_S):
                        await request(address)
            finally:
                del self._requests[address]

        new = {each: self._session._loop.create_task(send(each)) for each in addresses if each not in self._requests}
        self._requests |= new
        if new:
            await asyncio.wait(new.values(), timeout=ROUND_S)

    async def _refresh_clients(self) -> None:
        clients = (await self._session.connection.query(queries.ClusterStatus()))["clients"]
        self._addresses = {client["address"] for client in clients} - {LEADER}
        self._outdated &= self._addresses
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
        with self._changed:
            for report in recent.reports:
                if (call := self._session._by_task.get(report.task) or self._ended.get(report.task)) is not None:
                    call.history = call.history or ReportHistory()
                    call.history.add(report)
