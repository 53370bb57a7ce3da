"""Runs ordinary calls: starts the task of each, and resolves its future when the task has ended."""

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import CancelledError
from contextlib import AbstractAsyncContextManager, nullcontext, suppress
from functools import partial
from typing import Any, Protocol

from msgspec.structs import replace

from tasksprint.basics import refusals
from tasksprint.executor import outcomes
from tasksprint.executor.futures import Call, CallRequest
from tasksprint.executor.pickling import result_memory
from tasksprint.executor.pickling.pickles import Owner, plain, travelling
from tasksprint.executor.runtime import crashed_files, task_builder
from tasksprint.executor.runtime.cancellation import Cancellation
from tasksprint.executor.runtime.fetch_order import FetchOrder
from tasksprint.executor.runtime.job import ExecutorJob
from tasksprint.executor.runtime.nested_calls import NestedCalls, Outer
from tasksprint.executor.runtime.open_calls import OpenCalls
from tasksprint.executor.runtime.passed_files import PassedFiles
from tasksprint.executor.runtime.repeated_calls import RepeatedCalls
from tasksprint.executor.runtime.returned_files import Result, ReturnedFiles
from tasksprint.limits import ANNOUNCED_BYTES, MIB, PERMITS_MAX
from tasksprint.pickling import blobs
from tasksprint.pickling.file_memory import MAP_BYTES
from tasksprint.submitter.caller_job import CallerJob, End
from tasksprint.submitter.errors import ClusterError
from tasksprint.trees.errors import MustRepeat
from tasksprint.view.operations import WITHDRAWN, StartTask
from tasksprint.view.vocabulary import Restart, split_failure, tries_text
from tasksprint.wire import ranges
from tasksprint.wire.results import Piece
from tasksprint.worker.file_requests import NEEDS_COPY

FETCHES = 64  # The maximum number of concurrent result fetches. Each needs a request to the leader and an open file.
NOT_CACHED = (
    "the result of %s (%s bytes) is not cached, so the same call will be computed again. Its client has no room for it "
    "(see `tasksprint client --cache` and TASKSPRINT_CACHE)"
)
_RETURNED = b'"' + blobs.RETURNED.encode()
_logger = logging.getLogger("concurrent.futures")


class Arguments(Protocol):
    """Supplies the futures that a task cannot refer to directly. `actors.future_arguments` documents the methods."""

    def holds_back(self, call: Call[Any], retry: Callable[[], None]) -> bool: ...

    def park(self, call: Call[Any]) -> None: ...

    def unpark(self, call: Call[Any], retry: Callable[[], None]) -> None: ...

    def missing(self, request: CallRequest) -> str: ...

    def new_copy(self, call: Call[Any]) -> Call[Any]: ...

    def on_task(self, call: Call[Any]) -> None: ...

    def on_result(self, call: Call[Any], piece: Piece, data: memoryview | None) -> memoryview | None: ...


class CallRunner:
    """The calls that are on the cluster, or wait to be sent. Only `cancellation` is for the user's threads too."""

    on_full: Callable[[int], None]  # It gets the number of calls that wait for `settings.in_flight_max`.
    call_in: Callable[[Call[Any]], Call[Any] | None]  # It returns the call that a range is running.

    def __init__(
        self,
        job: ExecutorJob,
        open_calls: OpenCalls,
        arguments: Arguments,
        files: ReturnedFiles,
        passed: PassedFiles,
        data: Owner,
        on_task_end: Callable[[Call[Any], End], None],
        on_broken: Callable[[str], None],
    ) -> None:
        """`on_task_end` sees the end of a call's task first. `on_broken` gets the initializer's failure."""
        self._job, self._open, self._arguments, self.files = job, open_calls, arguments, files
        self._passed, self._data, self._observe, self._on_broken = passed, data, on_task_end, on_broken
        self.cancellation = Cancellation(job, partial(job.thread.post, self._on_withdrawn))
        self.by_task: dict[int, Call[Any]] = {}  # The calls that are on the cluster, by task number.
        self._held_back: deque[Call[Any]] = deque()  # The calls that wait for `settings.in_flight_max`.
        # For a named Executor, the cluster enforces that limit if it can, so that the script need not stay.
        self._is_limited_here = not job.settings.name
        self._repeated = RepeatedCalls(job, passed, self.by_task, self._start_first)
        files.on_header, passed.on_room = self._repeated.on_header, self._start_held_back
        self.nested = NestedCalls(job, self._outer, self._load)
        self._fetch_slots = asyncio.Semaphore(FETCHES)
        self._fetch_order = FetchOrder(lambda: job.calls.results.bytes_received)
        self._not_cached: set[str] = set()  # The functions whose results the user knows to be missing from the cache.
        # With `resume=`, it returns whether a new call waits for the task of an earlier script instead of being sent.
        self.takes_over: Callable[[Call[Any]], bool] = lambda _: False
        self._waiting: set[Call[Any]] = set()  # Those calls.

    @property
    def is_serial(self) -> bool:
        """Whether each call in a copy sees the files of those before it."""
        return self._passed.is_serial

    # --- Starting and killing ---

    def start(self, call: Call[Any]) -> None:
        request = call.request
        if request is None or call.withdrawn or call not in self._open.calls:
            return
        if self.takes_over(call) or self._arguments.holds_back(call, partial(self.start, call)):
            return
        self._is_limited_here |= not _takes_limit(request)
        if self._is_full():
            self._held_back.append(call)
            if not call.is_range:
                self.on_full(len(self._held_back))
            return
        if self.files.directory.is_relevant and self._awaits_files(call):
            return
        if reason := self._arguments.missing(request):
            self._open.reject(call, CancelledError(reason))
            return
        if call in self._repeated.returned:
            if lost := next((it for it in _argument_calls(call) if it in self._repeated.returned and it.done()), None):
                reason = f"{call} failed: it needs the result of {lost}, which has none"
                self._open.reject(call, outcomes.CallFailed(reason))
                return
            self._repeated.returned.discard(call)
        task = self._build_task(call)
        with self._job.thread.lock:
            if call.withdrawn:
                return
            call.task, call.size = task.task, len(task.args)
        if call.ticket is not None and self._job.settings.name:
            with suppress(outcomes.RecordFailed):  # It fails again with the call's result.
                call.ticket.on_sent(self._job.calls.job_id, task.task)
        if self._job.settings.name and request.files is not None and not request.files.is_view:
            with suppress(OSError):  # A later script then sends none of the paths, and the call names what it lacks.
                self.files.lent().before_sending(request)
        self.by_task[call.task] = call
        prints = None if call.is_range else request.options["prints"]
        self._job.start(task, call.on_task_end or self._on_task_end, prints, call)
        self._arguments.on_task(call)

    def _is_full(self) -> bool:
        most = self._job.settings.in_flight_max if self._is_limited_here else 0
        return bool(most and len(self.by_task) + self._passed.reserved >= most)

    def _start_first(self, calls: Sequence[Call[Any]]) -> None:
        self._held_back.extendleft(reversed(calls))
        self._start_held_back()

    def _start_held_back(self) -> None:
        while self._held_back and not self._is_full():
            self.start(self._held_back.popleft())

    def _awaits_files(self, call: Call[Any]) -> bool:
        """Return whether the call cannot be sent now, because of an argument's files or a new version's upload."""
        try:
            is_held = self._passed.holds_back(call, partial(self.start, call))
        except (OSError, ValueError) as error:
            is_held, call.files_error = True, error
        if call.files_error is not None:
            self._open.reject(call, call.files_error)
        return is_held

    def _build_task(self, call: Call[Any]) -> StartTask:
        job, place = self._job, self._place
        task = task_builder.task_of(call, job.calls.next_task, place)
        if place.is_named and (most := job.settings.in_flight_max) and call.request and _takes_limit(call.request):
            return replace(task, limit=(f"max_workers of {job.calls.job_id}", min(most, PERMITS_MAX)))
        return task

    @property
    def _place(self) -> task_builder.Place:
        return task_builder.Place(self._job.workers, bool(self._job.settings.name), self._job.gate, self.is_serial)

    def common_arguments(self, of_range: Call[Any]) -> bytes:
        return task_builder.common_arguments(of_range, self._place)

    def running(self, task: int) -> Call[Any] | None:
        """Return the call that a task is running."""
        call = self.by_task.get(task)
        return self.call_in(call) if call is not None and call.is_range else call

    def _outer(self, task: int) -> Outer | None:
        call = self.running(task)
        return None if call is None or call.request is None else (call, self._build_task(call))

    async def _load(self, end: End) -> tuple[str, Any]:
        if "value" in end.values:
            return blobs.read_text(end.values["value"][1:-1].decode())
        async with self._fetch_slots:
            piece, data = await fetch_copy(self._job.calls, end, "value")
        if piece.path is not None:
            piece.path.unlink()
        return _loaded(piece, data)

    def kill(self, call: Call[Any]) -> None:
        if call.task in self.by_task and call not in self._waiting:
            self._job.calls.kill(call.task)
        # The call has no task on the cluster: it has not been sent yet, or its result is being fetched.
        elif not call.done():
            self.reject_killed(call)

    def reject_killed(self, call: Call[Any]) -> None:
        self._open.reject(call, outcomes.CallKilled(f"{call} was killed"))

    def fail_same_options(self, call: Call[Any], reason: str) -> None:
        """Fail a call that can never run, and all other calls with the same options."""
        options = call.request.options if call.request is not None else None
        for each in list(self.by_task.values()):
            if each is call or (options is not None and each.request is not None and each.request.options == options):
                self._job.calls.kill(each.task)
                self._open.reject(each, outcomes.CallFailed(f"{each} {reason}"))

    def _on_withdrawn(self, call: Call[Any]) -> None:
        if call.task in self.by_task and call in self._open.calls:
            self._job.calls.kill(call.task)
        call.request = None
        self._open.remove(call)

    def on_restart(self, restart: Restart) -> None:
        self.nested.on_restart(restart)
        if (call := self.by_task.get(restart.task)) is not None and not call.is_range:
            self._job.restarts.add(call, restart)
            self._job.left_out.follow(restart.task, call)

    # --- The tasks of earlier scripts ---

    def adopt(self, call: Call[Any], holder: Callable[[End], None] | None) -> None:
        """Resolve a call whose task an earlier process has started. With a holder, that is left to `conclude`."""
        self.by_task[call.task] = call
        self._job.adopt(call.task, partial(self._on_task_end, holder=holder))

    async def pickled_value(self, end: End) -> bytes | memoryview | None:
        """Return the pickle of the value that a task has returned, or None if it has none that can be fetched."""
        if end.state != "done":
            return None
        if (text := end.values.get("value")) is not None:
            piece, data = Piece(len(text), b"", False, text), None
        else:
            try:
                async with self._fetch_slots:
                    piece, data = await fetch_copy(self._job.calls, end, "value")
            except ClusterError, OSError:
                return None
            if piece.path is not None:
                piece.path.unlink(missing_ok=True)
        kind, pickled, _ = _parts(piece, data)
        return pickled if kind == blobs.VALUE else None

    def after(self, call: Call[Any], action: Callable[[], None]) -> None:
        """Run the action once the call has ended."""
        self._passed.after([call], action)

    def wait(self, call: Call[Any], task: int) -> None:
        """Keep a call, and all that need it, in the script until `resolve_like` or `send_instead`.

        `task` is that of the earlier call, or 0 if that has ended, so that it is too late to cancel.
        """
        self._waiting.add(call)
        self._arguments.park(call)
        with self._job.thread.lock:
            call.task, call.begun = task, not (task or call.withdrawn)

    def resolve_like(self, call: Call[Any], earlier: Call[Any]) -> None:
        """Give a waiting call the task and the result of an earlier one. It does not count as one that has run."""
        self._waiting.remove(call)
        call.task, call.has_files = earlier.task, earlier.has_files
        self._open.uncount(call)
        self._open.resolve(call, earlier.result())

    def send_instead(self, call: Call[Any]) -> None:
        """Give a waiting call a task of its own, unless it has ended."""
        self._waiting.remove(call)
        with self._job.thread.lock:
            call.task, call.begun = 0, call.done()
        self._arguments.unpark(call, partial(self.start, call))

    # --- Tasks that have ended ---

    def _on_task_end(self, end: End, holder: Callable[[End], None] | None = None) -> None:
        call = self.by_task.pop(end.task)
        self.nested.on_end(end.task)
        self._observe(call, end)
        if holder is not None:
            holder(end)
        elif call in self._open.calls:
            self.conclude(call, end)
        self._start_held_back()

    def end_range(self, ended: Call[Any], end: End, last: Call[Any] | None) -> None:
        """Handle the end of a range's task, which is that of its `last` call if it has one."""
        ended.size += end.size
        if last is not None and last.request is not None and ended.request is not None:
            last.request.files, last.is_copied, last.is_ranged = ended.request.files, ended.is_copied, True
            if not last.is_internal:
                last.stand_in = last.stand_in or self._arguments.new_copy(last)
            with self._job.thread.lock:
                last.task, last.begun, ended.task = end.task, True, 0
            self.by_task[end.task] = last
        self._open.remove(ended)
        self._on_task_end(end)

    def _send_again(self, call: Call[Any], checkpoint: str | bytes = b"", tries: int = 0) -> None:
        """Give a task of its own to a call whose range has lapsed, after that many of its tries."""
        with self._job.thread.lock:
            call.task = 0
        if (request := call.request) is not None and tries:
            retries = max(request.options["retries"] - tries, 0)
            request.options, call.tries = {**request.options, "retries": retries}, tries
        if checkpoint and request is not None:
            request.checkpoint = travelling(plain(checkpoint), self._data)
            self._job.thread.post(self.start, call)  # The upload of the checkpoint comes first.
        else:
            self.start(call)

    def conclude(self, call: Call[Any], end: End) -> None:
        """Resolve a call's future with the outcome of its task, or resubmit the call."""
        if self._repeated.takes(call, end):
            return
        request = call.request
        call.size, call.name = call.size + end.size, call.name or end.name
        if request is not None and request.needs_end:
            call.end = end
        if not task_builder.is_call(end.name):  # The task was adopted before its name was known.
            self._open.remove(call)
        elif call.withdrawn or (end.state == "killed" and end.error == WITHDRAWN):
            self.cancellation.mark_withdrawn(call)
        elif end.state == "done":
            call.begun = True
            if call.identity:
                self._check_cached(call, end)
            stays = request is not None and request.stays and "raised" not in end.values
            is_unlisted = request is None or bool(request.identity) or request.options["quorum"] > 1
            has_files = self.files.are_in(end, may_be_unlisted=is_unlisted)
            if has_files or self._passed.awaits_files(call):
                before = self._passed.begin_arrival(call)
                self._job.thread.transfer(self._fetch_with_files(call, end, before, stays, has_files))
            elif stays:
                self._open.resolve(call, None)
            elif "value" in end.values:
                self._settle_text(call, end.values["value"])
            else:
                self._job.thread.transfer(self.fetch(call, end, is_new=True))
        elif end.state == "killed":
            self.reject_killed(call)
        elif (source := self._restarted_argument(call, end)) is not None:
            self._repeated.returned.add(call)
            source.add_done_callback(lambda _: self._job.thread.post(self.start, call))
        elif self._may_have_copy(call) and crashed_files.may_be_left(self.files, end):
            self._job.thread.transfer(self._fail_with_files(call, end, self._passed.begin_arrival(call)))
        else:
            self._open.reject(call, _failure(call, end))

    def _may_have_copy(self, call: Call[Any]) -> bool:
        if (request := call.request) is None:
            return self.files.directory.is_relevant
        return request.files is not None and not request.files.is_view

    async def _fail_with_files(self, call: Call[Any], end: End, before: list[Call[Any]]) -> None:
        error = _failure(call, end)
        try:
            await self._passed.wait_for(before)
            if self._repeated.takes(call, end):
                return
            if not any(each.files_error for each in before):
                await crashed_files.recover(self._job, self.files, end, call, error)
            call.has_files = True
            self._open.reject(call, error)
        finally:
            self._passed.end_arrival(call)

    def _check_cached(self, call: Call[Any], end: End) -> None:
        """Warn, once for each function, if neither the coordinators nor a client keep the result of a cached call."""
        if not (end.is_cached or "value" in end.values or "raised" in end.values or call.name in self._not_cached):
            self._not_cached.add(call.name)
            logging.getLogger("tasksprint").warning(NOT_CACHED, call, f"{end.size:,}")

    def _restarted_argument(self, call: Call[Any], end: End) -> Call[Any] | None:
        """Return a future among the call's arguments whose own call is sent again as a new task, or None.

        If there is such a future, `call` depends on the old task and must be resubmitted.
        """
        # A client can find that an argument's task has returned no value before the end of that task is reported.
        lacks_value = split_failure(end.error)[0] == "missing_key"
        for source in _argument_calls(call):
            if source in self._repeated.returned or source.task > call.task or (lacks_value and not source.done()):
                return source
        return None

    async def fetch(self, call: Call[Any], end: End, *, is_new: bool = False) -> None:
        """Resolve a future with the result of a task that has succeeded. Fetch the result if `end` lacks it."""
        if call.key in end.values:
            self._settle_text(call, end.values[call.key])
            return
        try:
            async with self._turn(call, end), self._fetch_slots:
                piece, data = await fetch_copy(self._job.calls, end, call.key, is_new=is_new)
            self._settle(call, piece, data)
            if piece.path is not None:
                piece.path.unlink()
        except Exception as error:
            self._open.reject(call, outcomes.failure(call, str(error)))

    def _turn(self, call: Call[Any], end: End) -> AbstractAsyncContextManager[None]:
        """Return the context in which a result is fetched. Clients send small ones unasked, so those never wait."""
        is_mapped = call.request is not None and call.request.is_mapped
        waits = is_mapped and end.size > ANNOUNCED_BYTES and not self._job.is_local
        return self._fetch_order.turn(call.number, end.size) if waits else nullcontext()

    async def _fetch_with_files(
        self, call: Call[Any], end: End, before: list[Call[Any]], stays: bool, has_files: bool
    ) -> None:
        """Apply the change of a task that has succeeded, after those of the calls `before`, and resolve its future."""
        piece, request, is_recorded = None, call.request, False
        try:
            await self._passed.wait_for(before)
            async with self._turn(call, end), self._fetch_slots:
                call.arrival, piece = await self.files.fetch(end, with_value=not stays, with_files=has_files)
                data = None if piece is None else await _in_memory(piece, is_verified=True)
            if call not in self._open.calls:  # It has been killed meanwhile.
                return
            if self._repeated.takes(call, end) or (piece is not None and self._resend_if_lapsed(call, piece, data)):
                return
            call.has_files |= bool(call.arrival) or any(each.has_files for each in before)
            if request is not None:  # The call has seen files that have been refused.
                call.files_error = next(filter(None, (each.files_error for each in before)), None)
            if not call.files_error:
                result = _to_record(call, piece, data) if call.arrival and piece is not None else None
                may_repeat = partial(self._repeated.may_repeat, call)
                call.files_error = self.files.commit(
                    call.arrival,
                    call,
                    result,
                    may_be_passed=not (call.is_internal or call.is_ranged),
                    may_repeat=may_repeat,
                )
                is_recorded = result is not None
                if call.files_error is not None and piece is not None:
                    outcomes.add_cause(call.files_error, *_parts(piece, data))
            if call.has_files:
                self._passed.after_dependents(call, partial(self.files.drop, end))
            if call.files_error is not None:
                self._open.reject(call, call.files_error)
            elif piece is None:
                self._open.resolve(call, None)
            else:
                self._settle(call, piece, data, is_recorded=is_recorded)
        except MustRepeat:
            self._repeated.repeat(call)
        except Exception as error:
            self._open.reject(call, outcomes.failure(call, str(error)))
        finally:
            self._passed.end_arrival(call)
            self.files.discard(call.arrival)
            call.arrival = None
            if piece is not None and piece.path is not None:
                piece.path.unlink(missing_ok=True)

    def _settle_text(self, call: Call[Any], text: bytes) -> None:
        self._settle(call, Piece(len(text), b"", False, text), None)

    def _settle(self, call: Call[Any], piece: Piece, data: memoryview | None, *, is_recorded: bool = False) -> None:
        """Load a call's result from the contents of its file (`data`) or from JSON text, and resolve its future."""
        if data is None and piece.read().startswith(_RETURNED):
            self._send_with_copy(call)
            return
        if self._resend_if_lapsed(call, piece, data):
            return
        data = self._arguments.on_result(call, piece, data)
        if call.ticket is not None and not is_recorded and (result := _to_record(call, piece, data)) is not None:
            try:
                call.ticket.add(*result[1:])
                call.ticket.commit()
            except outcomes.RecordFailed as error:
                self._open.reject(call, refusals.marked(error))
                return
        try:
            kind, value = _loaded(piece, data)
            outcome = value if kind == blobs.VALUE else outcomes.exception(value)
        except BaseException as fault:  # Unpickling runs user code, which may raise anything.
            self._open.reject(call, outcomes.unloadable(call, fault))
            return
        if kind == blobs.BROKEN:
            self.files.explain(outcome, "the initializer")
            _logger.critical("Exception in initializer:", exc_info=outcome)
            self._on_broken("the initializer has failed, so no call can be made: " + value[1])
        else:
            (self._open.resolve if kind == blobs.VALUE else self._open.reject)(call, outcome)

    def _resend_if_lapsed(self, call: Call[Any], piece: Piece, data: memoryview | None) -> bool:
        """If the result only says that the call's range has lapsed, send the call again and return True."""
        if not call.is_ranged or (piece.read()[1:2] if data is None else data[:1]) != blobs.LAPSED.encode():
            return False
        self._open.owner.dropped(call.task, call.size)
        self._send_again(call, *(() if piece.value == ranges.LAPSED else _loaded(piece, data)[1]))
        return True

    def _send_with_copy(self, call: Call[Any]) -> None:
        """Send a call again that a machine has returned, after its arguments, which may have been returned too."""
        self.files.directory.needs_copy()
        if call.request is None:
            self._open.reject(call, outcomes.CallFailed(f"{call} failed: {NEEDS_COPY}"))
            return
        call.request.files, call.end = None, None
        self._repeated.returned.add(call)
        self._passed.after(call.request.pending_arguments(), partial(self.start, call))


def _loaded(piece: Piece, data: memoryview | None) -> tuple[str, Any]:
    return blobs.read_text(piece.read()[1:-1].decode()) if data is None else blobs.loads(data)


def _parts(piece: Piece, data: memoryview | None) -> tuple[str, bytes | memoryview, Sequence[Any]]:
    return (*blobs.unpacked(piece.read()[1:-1].decode()), []) if data is None else blobs.split(data)


def _to_record(call: Call[Any], piece: Piece, data: memoryview | None) -> Result | None:
    """Return what `resume=` records of a call, if it has returned a value."""
    if call.ticket is None:
        return None
    kind, pickled, buffers = _parts(piece, data)
    return (call.ticket, pickled, buffers) if kind == blobs.VALUE else None


def _takes_limit(request: CallRequest) -> bool:
    """A task has at most one limit, and none if it has replicas."""
    return not request.options["limit"] and request.options["replicas"] == 1


def is_lapsed(end: End) -> bool:
    return end.values.get("value", b"").startswith(ranges.LAPSED[:-1])


def _failure(call: Call[Any], end: End) -> Exception:
    """Return the exception for a call whose task has failed. The cluster has not counted its tries in a range."""
    own = 1 if call.request is None else call.request.options["retries"] + 1
    return outcomes.failure(call, end.error.replace(tries_text(own), tries_text(own + call.tries)))


def _argument_calls(call: Call[Any]) -> list[Call[Any]]:
    """Return the futures among the call's arguments."""
    inputs = call.request.inputs.values() if call.request is not None else ()
    return [each for each in inputs if isinstance(each, Call)]


# --- Bringing a result into the script's own memory ---

IN_THREAD_BYTES = 16 * MIB  # A larger file is read in a thread, so that the session keeps sending heartbeats.
TRIES = 3


async def fetch_copy(calls: CallerJob, end: End, key: str, *, is_new: bool = False) -> tuple[Piece, memoryview | None]:
    """Fetch a piece. Return it, with its writable contents if it is a file. Raises ClusterError or OSError.

    If the piece has a path, the caller must remove that file. With `is_new`, the task has just ended, so that the
    file's client would have noticed damage.
    """
    piece, tries = await calls.results.read_only_piece(end, key, MAP_BYTES), 1
    while True:
        try:
            return piece, await _in_memory(piece, is_verified=is_new)
        except OSError:
            if piece.path is not None:
                piece.path.unlink(missing_ok=True)
            if tries == TRIES:
                raise
        piece, tries = await calls.results.intact_piece(end, key), tries + 1


async def _in_memory(piece: Piece, *, is_verified: bool = False) -> memoryview | None:
    if piece.path is None:
        return memoryview(bytearray(piece.read())) if piece.is_file else None
    load = partial(result_memory.load, piece.path, piece, is_verified=is_verified)
    return await asyncio.to_thread(load) if piece.size > IN_THREAD_BYTES else load()
