"""The thread behind an Executor: an event loop that holds the job, sends calls out and settles their futures.

Threads of the user post to it and never wait for it.  It takes what was posted in that order.  Callbacks of futures run
in it, as `concurrent.futures` has it.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import logging
import os
import threading
from collections import deque
from collections.abc import Callable, Coroutine
from concurrent.futures import BrokenExecutor, CancelledError, Future
from pathlib import Path
from typing import Any

import uvloop

from tasksprint import limits
from tasksprint.apps.calls import blobs
from tasksprint.executor import outcomes
from tasksprint.executor.futures import Call, Request, settle
from tasksprint.executor.inner_calls import InnerCalls
from tasksprint.executor.orders import MODULES, Orders
from tasksprint.executor.pickling import Pickled, Shared
from tasksprint.executor.places import Opened, Place
from tasksprint.executor.printing import Printing
from tasksprint.executor.settings import Settings
from tasksprint.executor.waiting import explain
from tasksprint.local.errors import LocalError
from tasksprint.submitter.calls import Calls, End
from tasksprint.submitter.errors import SubmitterError
from tasksprint.transport.secret import SecretError
from tasksprint.view.operations import GIVEN, JobSpec
from tasksprint.wire.messages import CancelRequest, StatusRequest

NODE = ["@python", "-m", "tasksprint.sdk", "tasksprint.apps.calls.node", "node"]
NO_CALLS = (GIVEN, MODULES)  # names of tasks that hold data for calls
# Each release costs an action. So dropped calls wait until they are so many, or their arguments and results so large.
DROPPED, DROPPED_BYTES = 20_000, 4 * limits.MIB
FETCHES = 64  # results that are fetched at a time; each needs a request to the leader and an open file
_logger = logging.getLogger("concurrent.futures")


class Session:
    def __init__(self, place: Place, settings: Settings) -> None:
        self.settings = settings
        self.broken = ""  # why no call can be made any more
        self.opened: Future[None] = Future()  # the cluster has taken the job
        self._place = place
        self._numbers = itertools.count(1)
        self._lock = threading.Lock()
        self._process = os.getpid()
        self.workers = settings.workers or 1
        self._running = 0  # calls that are marked as running
        self._pending: deque[Call] = deque()  # in the order of their numbers; some have ended
        self._open: dict[int, Call] = {}  # by number: submitted, and not settled
        self._posted: deque[tuple[Callable[..., None], Any]] = deque()
        self._posting = False  # the loop will look at what was posted
        self._closing = self._at_once = False
        self._loop = uvloop.new_event_loop()
        self._calls: Calls
        self._printing: Printing
        self._inner: InnerCalls
        self._by_task: dict[int, Call] = {}
        self._dropped: deque[int] = deque()  # tasks whose results nobody will ask for ...
        self._dropped_bytes = 0
        self._hearing: asyncio.Task[None]
        self._fetching: set[asyncio.Task[None]] = set()
        self._fetch_slots = asyncio.Semaphore(FETCHES)
        self._data_numbers = itertools.count(1)
        self._orders: Orders
        self._place_opened: Future[Opened] = Future()
        self._held_back: deque[Call] = deque()  # there may be no more at a time
        self._earlier: dict[int, Call] = {}  # all calls of a job with a name, by number
        self._untold: set[int] = set()  # those that had ended, and whose ends have not come again yet
        self._told: Future[None] = Future()  # they have
        self._giving: asyncio.Task[None] | None = None
        self._living: asyncio.Task[None]
        self._thread = threading.Thread(target=self._run, name="tasksprint-executor", daemon=True)
        self._thread.start()

    # --- in the threads of the user -------------------------------------------------------------------------

    def submit(self, name: str, request: Request) -> Call:
        with self._lock:
            if self._closing:
                raise RuntimeError("cannot schedule new futures after shutdown")
            if self.broken:
                raise BrokenExecutor(self.broken)
            if os.getpid() != self._process:
                raise BrokenExecutor("an Executor belongs to the process that made it: make another one after a fork")
            call = Call(self, next(self._numbers), name, request)
            self._open[call.number] = call
            if self.settings.name:
                self._earlier[call.number] = call
            self._pending.append(call)
            self._mark_running()
            self._post(self._start, call)
        return call

    def cancelled(self, call: Call) -> None:
        self._post(self._cancel, call)

    def dropped(self, task: int, size: int) -> None:
        if not self.settings.name:
            self._dropped.append(task)
            self._dropped_bytes += size

    def kill(self, call: Call) -> None:
        self._post(self._kill, call)

    def give(self, pickled: Pickled) -> Shared:
        """Data for calls: written into a file now, so that the caller may change his own."""
        with self._lock:
            number = next(self._data_numbers)
        path = self._place_opened.result().folder / str(number)
        pickled.write(path)
        shared = Shared(self, -number, path, pickled)
        self._post(self._give, shared)
        return shared

    def run(self, work: Callable[[Opened], Coroutine[Any, Any, Any]]) -> Any:
        """Something else with the same cluster; waits for its end."""
        self.opened.result()
        running = asyncio.run_coroutine_threadsafe(work(self._place_opened.result()), self._loop)
        try:
            return running.result()
        except BaseException:
            running.cancel()
            raise

    def forget(self, shared: Shared) -> None:
        """No call will need it any more."""
        shared.path.unlink(missing_ok=True)
        self._post(self._release_data, shared.task)

    def all_calls(self) -> list[Call]:
        """Of a job with a name, those of earlier processes too."""
        self._told.result()
        with self._lock:
            return list(self._earlier.values())

    def close(self, *, wait: bool, cancel: bool = False, at_once: bool = False) -> None:
        """No more calls.  `cancel`: those that have not begun.  `at_once`: those that run, too."""
        with self._lock:
            self._closing = True
            self._at_once = self._at_once or at_once
            waiting = list(self._open.values()) if cancel else []
        for call in waiting:
            call.cancel()
        self._post(self._end_if_over, None)
        if at_once and not self.opened.done():
            with contextlib.suppress(RuntimeError):
                self._loop.call_soon_threadsafe(self._give_up)
        if wait and threading.current_thread() is not self._thread:
            self._thread.join()

    def end(self) -> None:
        """The job is cancelled, and the session is over."""
        self.opened.result()
        ending = asyncio.run_coroutine_threadsafe(self._cancel_job(), self._loop)
        ending.result()
        self.close(wait=True, at_once=True)

    def join(self, timeout_s: float) -> None:
        self._thread.join(timeout_s)

    def _post(self, action: Callable[[Any], None], argument: Any) -> None:
        self._posted.append((action, argument))
        if not self._posting:
            self._posting = True
            with contextlib.suppress(RuntimeError):  # the loop is closed: nobody needs it any more
                self._loop.call_soon_threadsafe(self._take)

    # --- in the thread of the session: its life --------------------------------------------------------------

    def _run(self) -> None:
        asyncio.set_event_loop(self._loop)
        self._living = self._loop.create_task(self._live())
        try:
            with contextlib.suppress(asyncio.CancelledError):
                self._loop.run_until_complete(self._living)
        finally:
            self._end_tasks()
            self._loop.close()

    def _end_tasks(self) -> None:
        """Those that were cancelled have to see it, or what they hold stays open: a link that was being made, say."""
        left = asyncio.all_tasks(self._loop)
        for task in left:
            task.cancel()
        self._loop.run_until_complete(asyncio.gather(*left, return_exceptions=True))

    async def _live(self) -> None:
        reason = "the Executor was closed"
        try:
            async with self._place.open() as opened:
                self._place_opened.set_result(opened)
                asking = opened.asking
                spec = JobSpec(self.settings.name or "calls", [], NODE, b"null", self.settings.seed)
                self._calls = await Calls.open(asking, spec, self.settings.name)
                if not self.settings.workers:
                    said = await asking.answer(lambda request: StatusRequest(request, "cluster"))
                    self.workers = sum(client["slots"] for client in json.loads(said)["clients"]) or 1
                self._adopt()
                self._orders = Orders(self._calls, self.settings, self.workers, is_here=opened.is_here)
                self._inner = InnerCalls(self._calls, self._orders.order, self._begun)
                self._printing = Printing(asking, self._calls.job_id, self._heard)
                self.opened.set_result(None)
                self._hearing = asyncio.create_task(self._hear())
                fail = self._fail_alike if opened.is_here else None
                explaining = asyncio.create_task(explain(asking, self._calls.job_id, self._state, self._by_task, fail))
                self._take()
                try:
                    await asyncio.wait([self._hearing])
                    if not self._hearing.cancelled():
                        self._hearing.result()
                finally:
                    explaining.cancel()
                    await self._printing.close()
                    await self._calls.close()
        except (SubmitterError, LocalError, SecretError, OSError) as error:
            reason = str(error)
        except asyncio.CancelledError:
            pass
        except BaseException as error:
            reason = f"the Executor has a defect: {type(error).__name__}: {error}"
            raise
        finally:
            self._break(reason)

    def _give_up(self) -> None:
        if not self.opened.done():
            self._living.cancel()

    def _adopt(self) -> None:
        """The calls that earlier processes have made under this name."""
        first = self._calls.next_task
        names = dict(zip(self._calls.running, self._calls.names, strict=False))  # the others come with their ends
        with self._lock:
            for task in range(1, first):
                if names.get(task, "") in NO_CALLS:
                    continue
                call = Call(self, task, names.get(task, ""), None)
                call.task, call.begun = task, call.set_running_or_notify_cancel()
                self._open[task] = self._earlier[task] = self._by_task[task] = call
        self._untold = set(range(1, first)).difference(self._calls.running)
        if first > 1:  # else calls may have been numbered while the cluster started
            self._numbers, self._data_numbers = itertools.count(first), itertools.count(first)
        if not self._untold:
            self._told.set_result(None)

    def _state(self) -> tuple[int, int]:
        """How many calls are at work, and the latest of them: one of the two changes when anything moves."""
        return len(self._by_task), next(reversed(self._by_task), 0)

    async def _hear(self) -> None:
        """Until nobody wants anything any more."""
        while not self._is_over():
            for end in await self._calls.ends():
                if not self._printing.holds_back(end):
                    self._heard(end)
            self._release()

    def _is_over(self) -> bool:
        return self._closing and (self._at_once or not self._open)

    def _end_if_over(self, _: object = None) -> None:
        if self._is_over():
            self._hearing.cancel()

    async def _cancel_job(self) -> None:
        asking = self._place_opened.result().asking
        await asking.answer(lambda request: CancelRequest(request, self._calls.job_id))

    def _break(self, reason: str) -> None:
        with self._lock:
            self.broken = self.broken or reason
            calls = list(self._open.values())
            self._open.clear()
        for waited in (self._place_opened, self.opened, self._told):
            if not waited.done():
                waited.set_exception(BrokenExecutor(reason))
        for call in calls:
            settle(call.set_exception, BrokenExecutor(f"{call} has no outcome: {reason}"))

    # --- what was posted ------------------------------------------------------------------------------------

    def _take(self) -> None:
        if not self.opened.done() or self._giving is not None:
            return
        self._posting = False
        while self._posted and self._giving is None:
            action, argument = self._posted.popleft()
            action(argument)
        self._release()

    def _start(self, call: Call) -> None:
        request = call.request
        if request is None or call.cancelled():
            return
        if self.settings.most and len(self._by_task) >= self.settings.most:
            self._held_back.append(call)
            return
        inputs = request.function.given | request.arguments.given
        if any(not one.task for one in inputs.values()):
            reason = "an argument is missing: the call that makes it was cancelled, or its data could not be written"
            self._finish(call, call.set_exception, CancelledError(reason))
            return
        start = self._orders.order(call)
        call.task, call.arguments_size = start.task, len(start.args)
        self._begun(call, call.task)
        self._calls.start(start)

    def _begun(self, call: Call, task: int) -> None:
        self._by_task[task] = call
        if call.request is not None and call.request.options.prints:
            self._printing.begin(call, task)

    def _give(self, shared: Shared) -> None:
        """What was posted later waits: it may need this data."""

        async def put() -> None:
            with contextlib.suppress(SubmitterError, OSError):  # what needs the data fails
                shared.task, _ = await self._calls.put(shared.path)

        def given(_: object) -> None:
            self._giving = None
            self._take()

        self._giving = self._loop.create_task(put())
        self._giving.add_done_callback(given)

    def _release_data(self, task: int) -> None:
        if not self.settings.name:
            self._calls.release([task])

    def _cancel(self, call: Call) -> None:
        with self._lock:
            if not call.begun:
                call.begun = True
                call.set_running_or_notify_cancel()  # whoever waits for it is told
        self._kill_task(call)
        self._forget(call)

    def _kill(self, call: Call) -> None:
        if not call.done():
            self._kill_task(call)

    def _kill_task(self, call: Call) -> None:
        if call.is_away:
            self._inner.kill(call)
            self._by_task[call.task] = call
            self._ended(End(call.task, "killed", {}, "", 0, ""))
        elif call.task:
            self._calls.kill(call.task)

    def _fail_alike(self, call: Call, reason: str) -> None:
        """This call will never run, and neither will others that ask for the same."""
        options = call.request.options if call.request is not None else None
        for each in list(self._by_task.values()):
            if each is call or (options is not None and each.request is not None and each.request.options == options):
                self._kill_task(each)
                self._finish(each, each.set_exception, outcomes.CallFailed(f"{each} {reason}"))

    def _release(self) -> None:
        if self._dropped_bytes > DROPPED_BYTES or len(self._dropped) > DROPPED:
            self._dropped_bytes = 0
            self._calls.release([self._dropped.popleft() for _ in range(len(self._dropped))])

    # --- what ended -----------------------------------------------------------------------------------------

    def _heard(self, end: End) -> None:
        """It may be the end of an inner call, or a call that begins again."""
        call = self._by_task.get(end.task)
        ended = self._inner.takes(end, call)
        if ended is not end:
            self._by_task.pop(end.task, None)
            if ended is not None and call is not None:
                self._by_task[ended.task] = call
        if ended is not None:
            self._ended(ended)

    def _ended(self, end: End) -> None:
        call = self._by_task.pop(end.task, None)
        if self._untold:
            self._untold.discard(end.task)
            if not self._untold:
                self._loop.call_soon(self._told.set_result, None)  # when this end has been looked at
        while self._held_back and len(self._by_task) < self.settings.most:
            self._start(self._held_back.popleft())
        if call is None or call.number not in self._open:
            return
        if end.name in NO_CALLS:
            self._earlier.pop(call.number)
            self._forget(call)
            return
        call.size, call.name = end.size, call.name or end.name
        if end.state == "done" and call.request is not None and call.request.stays:
            self._finish(call, call.set_result, None)
        elif end.state == "done" and "value" in end.values:
            self._settle(call, lambda: blobs.read_text(end.values["value"][1:-1].decode()))
        elif end.state == "done":
            fetching = self._loop.create_task(self._fetch(call, end.task))
            self._fetching.add(fetching)
            fetching.add_done_callback(self._fetching.discard)
        elif end.state == "killed":
            self._finish(call, call.set_exception, outcomes.CallKilled(f"{call} was killed"))
        elif (source := _moved(call)) is not None:
            source.add_done_callback(lambda _: self._post(self._start, call))
        else:
            self._finish(call, call.set_exception, outcomes.failure(call, end.error))

    async def _fetch(self, call: Call, task: int) -> None:
        """A result that is too large for the log."""
        try:
            async with self._fetch_slots:
                path = await self._calls.piece(task, "value")
            assert isinstance(path, Path)
            self._settle(call, lambda: blobs.read_file(path, own=True))
            path.unlink()  # what is mapped stays
        except (SubmitterError, OSError) as error:
            self._finish(call, call.set_exception, outcomes.failure(call, str(error)))

    def _settle(self, call: Call, opened: Callable[[], tuple[str, Any]]) -> None:
        try:
            kind, value = opened()
        except (Exception, SystemExit) as fault:  # a class of the result may do anything
            reason = f"{call} has ended, but its result cannot be opened here: {type(fault).__name__}: {fault}"
            self._finish(call, call.set_exception, outcomes.CallFailed(reason))
            return
        if kind == blobs.VALUE:
            self._finish(call, call.set_result, value)
            return
        error = outcomes.exception(value)
        if kind == blobs.BROKEN:
            _logger.critical("Exception in initializer:", exc_info=error)
            self._break("the initializer has failed, so no call can be made: " + value[1])
        else:
            self._finish(call, call.set_exception, error)

    def _finish(self, call: Call, set_outcome: Callable[[Any], None], outcome: Any) -> None:
        call.request = None  # the data that it needed may go
        self._forget(call)
        settle(set_outcome, outcome)

    def _forget(self, call: Call) -> None:
        """It is over: the next one counts as running."""
        with self._lock:
            if self._open.pop(call.number, None) is not None and call.counted:
                self._running -= 1
                self._mark_running()
        self._end_if_over()

    def _mark_running(self) -> None:
        """The oldest calls count as running, as many as there are workers: nobody tells us when a call begins."""
        while self._pending and self._running < self.workers:
            call = self._pending.popleft()
            if call.number in self._open and not call.begun:
                call.begun = True
                call.counted = call.set_running_or_notify_cancel()
                self._running += call.counted


def _moved(call: Call) -> Call | None:
    """An argument of the call that is made by another one, which began again meanwhile: so the call has to, too."""
    request = call.request
    given = request.arguments.given.values() if request is not None else ()
    calls = (one for one in given if isinstance(one, Call))
    return next((one for one in calls if one.is_away or one.task > call.task), None)
