"""The Executor's background thread: an event loop that owns the job, sends calls and resolves their futures.

The user's threads post actions to the loop, which performs them in order.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
import os
import threading
import weakref
from collections import deque
from collections.abc import Callable, Coroutine, Sequence
from concurrent.futures import BrokenExecutor, CancelledError, Future
from concurrent.futures.process import BrokenProcessPool
from pathlib import Path
from typing import Any, TypeVar

from tasksprint.executor import outcomes
from tasksprint.executor.futures import Call, CallRequest, settle
from tasksprint.executor.pickling.pickles import Pickled, Shared
from tasksprint.executor.pickling.spool import Spool
from tasksprint.executor.runtime import call_runner, stored_data, task_builder
from tasksprint.executor.runtime.backends import NODE_MODULE, Backend, OpenBackend
from tasksprint.executor.runtime.callbacks import Callbacks
from tasksprint.executor.runtime.cancellation import Cancellation
from tasksprint.executor.runtime.nested_calls import NestedCallTracker
from tasksprint.executor.runtime.output_relay import OutputRelay
from tasksprint.executor.runtime.spare_uploads import SpareUploads, remove_file
from tasksprint.executor.runtime.stall_warnings import report_stalls
from tasksprint.executor.script_name import script_name
from tasksprint.executor.settings import ExecutorSettings
from tasksprint.local.errors import LocalError
from tasksprint.submitter.caller_job import CallerJob, End
from tasksprint.submitter.errors import ClusterError
from tasksprint.transport.secret import SecretError
from tasksprint.view.operations import GIVEN, WITHDRAWN, JobSpec, StartTask
from tasksprint.view.vocabulary import split_failure, stretch_for
from tasksprint.wire import queries
from tasksprint.wire.messages import CancelRequest
from tasksprint.worker.pickling import blobs
from tasksprint.worker.pickling.file_memory import MAP_BYTES

NODE = ["@python", "-m", "tasksprint.sdk", NODE_MODULE, "node"]
DATA_TASK_NAMES = (GIVEN, task_builder.MODULES)  # The names of tasks that hold data instead of running a call.
SLOTS_S = 3.0  # How often a remote cluster's slots are recounted while calls are unfinished.
# The number of retries for a call that failed because its client runs release 0.2. Each retry prefers another client.
OLDER_NODE_RETRIES = 8
MISSING_INPUT = "an argument is missing: the call that computes it was cancelled, or its data could not be uploaded"
_logger = logging.getLogger("concurrent.futures")
_T = TypeVar("_T")


class ExecutorSession:
    """The state of an Executor's calls, and the thread that exchanges them with the cluster."""

    def __init__(self, backend: Backend, settings: ExecutorSettings) -> None:
        self.settings = settings
        self.is_local = backend.nodes is not None
        self.is_temporary = backend.is_temporary
        self.spool = Spool(lambda: self._new_file()[1]) if self.is_temporary else None
        self.broken = ""  # The reason why the session cannot run calls any more, or "".
        self.opened: Future[None] = Future()  # Resolved when the cluster has accepted the job.
        self.workers = settings.workers or 1
        self._recount_s = SLOTS_S
        self.lock = threading.RLock()  # The lock is reentrant, because a finalizer may cancel calls at any time.
        self.is_closing = False
        self.calls: CallerJob
        self._backend = backend
        self._local = backend.nodes
        self._process = os.getpid()
        self._numbers = itertools.count(1)
        self._data_numbers = itertools.count(1)
        self._open: dict[int, Call[Any]] = {}  # The submitted calls whose futures are unresolved, by call number.
        self._by_task: dict[int, Call[Any]] = {}  # The calls that are on the cluster, by task number.
        self._held_back: deque[Call[Any]] = (
            deque()
        )  # The calls that wait because `settings.in_flight_max` has been reached.
        # The calls whose task has failed because an argument's call was restarted, and that have no new task yet.
        self._to_resend: weakref.WeakSet[Call[Any]] = weakref.WeakSet()
        self._named_calls: dict[int, Call[Any]] = {}  # All calls of a named Executor, by call number.
        # For a named Executor, the number of tasks that ended before this process attached, and whose outcomes may
        # still arrive. Those of actors' steps never do.
        self._missing_outcomes = 0
        self._first_task = 1  # The number of the first task of this process.
        self._adopted: set[int] = set()  # The earlier tasks that were unfinished then.
        self._history_loaded: Future[None] = Future()  # Resolved when the missing outcomes have arrived.
        self._posted: deque[tuple[Callable[..., None], Any]] = deque()
        self._posting = False  # Whether the loop is already scheduled to process `_posted`.
        self._at_once = False  # Whether to close without waiting for the calls.
        self._dropped: deque[int] = deque()  # The tasks whose futures have been garbage collected.
        self._dropped_bytes = 0
        self._spare_uploads = SpareUploads()
        self._callbacks = Callbacks()
        self._cancellation = Cancellation(self, self._local, lambda call: self._post(self._withdrawn, call))
        self._backend_opened: Future[OpenBackend] = Future()
        self._output: OutputRelay
        self._nested: NestedCallTracker
        self._receiver: asyncio.Task[None] | None = None
        self._upload: asyncio.Task[None] | None = None
        self._fetching: set[asyncio.Task[None]] = set()
        self._fetch_slots = asyncio.Semaphore(call_runner.FETCHES)
        self._main_task: asyncio.Task[None]
        self._loop = backend.new_loop()
        self._is_stopped = False  # Whether the loop has stopped accepting coroutines.
        self._thread = threading.Thread(target=self._run, name="tasksprint-executor", daemon=True)
        self._thread.start()

    # --- Methods for the user's threads ---

    @property
    def folder(self) -> Path:
        return self._backend_opened.result().folder

    def check_open(self) -> None:
        """Raise an exception if the Executor cannot accept calls."""
        if self.is_closing:
            raise RuntimeError("cannot schedule new futures after shutdown")
        if self.broken:
            raise BrokenProcessPool(self.broken)
        if os.getpid() != self._process:
            raise BrokenExecutor("an Executor belongs to the process that created it: create a new one after a fork")

    def submit(self, name: str, request: CallRequest) -> Call[Any]:
        with self.lock:
            self.check_open()
            call: Call[Any] = Call(self, next(self._numbers), name, request)
            self._open[call.number] = call
            if self.settings.name:
                self._named_calls[call.number] = call
            self._post(self._start, call)
        return call

    def failed(self, name: str, error: Exception) -> Call[Any]:
        """Return a future that has already failed with `error`, for a call that cannot be submitted."""
        call: Call[Any] = Call(self, 0, name, None)
        call.set_exception(error)
        return call

    @property
    def unfinished(self) -> int:
        return len(self._open)

    def cancel(self, call: Call[Any]) -> bool:
        self._cancellation.cancel([call], wait=True)
        return call.cancelled()

    def cancel_soon(self, calls: Sequence[Any]) -> None:
        """Cancel the calls that have not started, without waiting for the cluster."""
        if os.getpid() == self._process:
            self._cancellation.cancel(calls, wait=False)

    def has_started(self, call: Call[Any]) -> bool:
        return self._cancellation.has_started(call)

    def kill(self, call: Call[Any]) -> None:
        self._post(self._kill, call)

    def run_callbacks(self, invoke: Callable[[], None]) -> None:
        if threading.current_thread() is self._thread:
            self._callbacks.add(invoke)
        else:
            invoke()

    def dropped(self, task: int, size: int) -> None:
        if self._may_release(task):
            self._dropped.append(task)
            self._dropped_bytes += size

    def give(self, pickled: Pickled) -> Shared:
        """Upload data to the cluster. It is written to a file immediately, so the caller may modify the original."""
        shared = self._new_data(pickled)
        pickled.write(shared.path)
        self._post(self._start_upload, shared)
        return shared

    def log(self, pickled: Pickled) -> Shared:
        """Send data through the replicated log, so that the cluster can recover it without the caller."""
        shared = self._new_data(pickled)
        self._post(self._log, (shared, pickled.blob))
        return shared

    def write(self, pickled: Pickled) -> str:
        """Write data to a file that the nodes of a temporary local cluster can read, and return its location."""
        path = self._new_file()[1]
        pickled.write(path)
        return blobs.location(str(path), 0, path.stat().st_size, pickled.digest())

    def _new_data(self, pickled: Pickled) -> Shared:
        number, path = self._new_file()
        return Shared(self, -number, path, pickled)

    def _new_file(self) -> tuple[int, Path]:
        self.check_open()
        number = next(self._data_numbers)
        return number, self._backend_opened.result().folder / str(number)

    def forget(self, shared: Shared) -> None:
        """Release uploaded data that no call needs any more."""
        if os.getpid() == self._process:
            self._post(self._release_data, (shared.task, remove_file(shared.path)))

    def run(self, work: Callable[[OpenBackend], Coroutine[Any, Any, Any]]) -> Any:
        """Run another job on the same cluster, and wait for its result."""
        self.opened.result()
        self.check_open()
        running = asyncio.run_coroutine_threadsafe(work(self._backend_opened.result()), self._loop)
        try:
            return running.result()
        except BaseException:
            running.cancel()
            raise

    def in_loop(self, work: Coroutine[Any, Any, _T], *, wait: bool = True) -> _T | None:
        """Run a coroutine in the loop and return its result.

        Return None if the session ends first, if `wait` is False, or if this is the loop's own thread.
        """
        with self.lock:
            if self._is_stopped or os.getpid() != self._process:
                work.close()
                return None
            running = asyncio.run_coroutine_threadsafe(work, self._loop)
        if wait and threading.current_thread() is not self._thread:
            with contextlib.suppress(CancelledError):
                return running.result()
        return None

    def all_calls(self) -> list[Call[Any]]:
        """Return all calls of a named Executor, including those of earlier processes."""
        self._history_loaded.result()
        with self.lock:
            return [self._named_calls[number] for number in sorted(self._named_calls)]

    def close(self, *, wait: bool, cancel: bool = False, at_once: bool = False) -> None:
        """Stop accepting calls.

        With `cancel`, cancel the calls that have not started. With `at_once`, close without waiting for any call.
        """
        if os.getpid() != self._process:
            return
        with self.lock:
            self.is_closing = True
            self._at_once = self._at_once or at_once
            # As in `ProcessPoolExecutor`, the calls that the workers are about to start are not cancelled.
            waiting = list(self._open.values())[self.workers if self.is_local else 0 :] if cancel else []
        self._cancellation.cancel(waiting, wait=True)
        self._post(self._end_if_over, None)
        if at_once:
            with contextlib.suppress(RuntimeError):  # The loop is already closed.
                self._loop.call_soon_threadsafe(self._abort_startup)
        if wait:
            self.join(None)

    def end(self) -> None:
        """Cancel the job and close the session."""
        self.opened.result()
        self.in_loop(self._cancel_job())
        self.close(wait=True, at_once=True)

    def join(self, timeout_s: float | None) -> None:
        if threading.current_thread() is not self._thread:
            self._thread.join(timeout_s)
            self._callbacks.join(timeout_s)

    def _post(self, action: Callable[[Any], None], argument: Any) -> None:
        self._posted.append((action, argument))
        if not self._posting:
            self._posting = True
            with contextlib.suppress(RuntimeError):  # The loop is already closed.
                self._loop.call_soon_threadsafe(self._process_posted)

    # --- The session's thread: startup and shutdown ---

    def _run(self) -> None:
        self._main_task = self._loop.create_task(self._main())
        try:
            with contextlib.suppress(asyncio.CancelledError):
                self._loop.run_until_complete(self._main_task)
        finally:
            with self.lock:
                self._is_stopped = True
            self._loop.run_until_complete(_end_other_tasks())
            self._loop.close()
            self._callbacks.close()
            if self.spool is not None:
                self.spool.close()
            if self._local is not None:
                with self.lock:
                    self._local.close()

    async def _main(self) -> None:
        reason = "the Executor was closed"
        try:
            if self._local is not None:
                self._loop.add_reader(self._local.records.fileno(), self._local.handle_records)
            async with self._backend.open() as opened:
                self._backend_opened.set_result(opened)
                await opened.unless_failed(asyncio.create_task(self._serve(opened)))
        except (ClusterError, LocalError, SecretError, OSError) as error:
            reason = str(error)
        except asyncio.CancelledError:
            pass
        except BaseException as error:
            reason = _internal_error(error)
            raise
        finally:
            self._break(reason)

    async def _serve(self, opened: OpenBackend) -> None:
        settings, connection = self.settings, opened.connection
        if opened.listening is not None:
            await opened.listening()
        spec = JobSpec(settings.name or script_name(), [], NODE, b"null", settings.seed)
        self.calls = await CallerJob.open(connection, spec, settings.name, grace_s=settings.grace_s)
        self.calls.parent_folder = opened.folder
        self._nested = NestedCallTracker(self.calls, self._build_task, self._register_task)
        self._output = OutputRelay(connection, self.calls.job_id, self._on_task_end)
        background = []
        try:
            if not settings.workers:
                await self._count_slots()
                background.append(asyncio.create_task(self._follow_slots()))
            self._adopt()
            self._receiver = asyncio.create_task(self._receive_ends())
            fail = self._fail_same_options if self.is_local else None
            background.append(
                asyncio.create_task(report_stalls(connection, self.calls.job_id, self._state, self._by_task, fail))
            )
            self.opened.set_result(None)
            self._process_posted()
            await asyncio.wait([self._receiver])
            if not self._receiver.cancelled():
                self._receiver.result()
        finally:
            for task in background:
                task.cancel()
            await self._output.close()
            await self.calls.close()
        if self._local is not None and not settings.name:  # A named job keeps running, so its nodes do not exit.
            await self._local.exited()

    async def _count_slots(self) -> None:
        status = await self.calls.query(queries.ClusterStatus())
        self.workers = sum(client["slots"] for client in status["clients"]) or 1
        # Recount the slots less often in a large cluster, because the status query is then expensive for the leader.
        self._recount_s = SLOTS_S * stretch_for(len(status["clients"]))

    async def _follow_slots(self) -> None:
        while True:
            await asyncio.sleep(self._recount_s)
            if self._open:
                with contextlib.suppress(ClusterError):
                    await self._count_slots()

    def _abort_startup(self) -> None:
        if not self.opened.done():
            self._main_task.cancel()

    def _adopt(self) -> None:
        """Create futures for the unfinished calls that earlier processes submitted to the named Executor."""
        first = self._first_task = self.calls.next_task
        # The cluster sends only the first few names. The others arrive with the outcomes.
        names = dict(zip(self.calls.running, self.calls.names, strict=False))
        self._adopted = set(self.calls.running)
        for task in self.calls.running:
            self._adopt_call(task, names.get(task, ""))
        self._missing_outcomes = first - 1 - len(self.calls.running)
        # Continue the numbering only if the job already has tasks. For a new job, this process may already have used
        # the counters to number calls while the cluster was starting.
        if first > 1:
            self._numbers, self._data_numbers = itertools.count(first), itertools.count(first)
        if not self._missing_outcomes:
            self._history_loaded.set_result(None)

    def _adopt_call(self, task: int, name: str) -> None:
        if self._is_call(name):
            call: Call[Any] = Call(self, task, name, None)
            call.task, call.begun = task, True
            with self.lock:
                self._open[task] = self._named_calls[task] = self._by_task[task] = call

    def _state(self) -> tuple[int, int]:
        """Return the number of calls on the cluster and the latest task number. Any progress changes this pair."""
        return len(self._by_task), next(reversed(self._by_task), 0)

    async def _receive_ends(self) -> None:
        """Receive and handle the outcomes of tasks until the session is over."""
        while not self._is_over():
            ends = await self.calls.ends(or_history=not self._history_loaded.done())
            if self._local is not None:
                self._local.handle_records()  # Deliver a call's log records before its result.
            for end in ends:
                if end.task < self._first_task and end.task not in self._adopted:
                    self._missing_outcomes -= 1
                    self._adopt_call(end.task, end.name)
                if not self._output.holds_back(end):
                    self._on_task_end(end)
            if not self._history_loaded.done() and (self.calls.has_history or not self._missing_outcomes):
                self._history_loaded.set_result(None)
            self._release()

    def _is_over(self) -> bool:
        return self.is_closing and (self._at_once or (not self.unfinished and self._history_loaded.done()))

    def _end_if_over(self, _: object = None) -> None:
        if self._is_over() and self._receiver is not None:
            self._receiver.cancel()

    async def _cancel_job(self) -> None:
        connection = self._backend_opened.result().connection
        await connection.answer(lambda request: CancelRequest(request, self.calls.job_id))

    def _break(self, reason: str) -> None:
        """Mark the session as broken, and fail all unresolved futures."""
        with self.lock:
            self.broken = self.broken or reason
            calls = list(self._open.values())
            self._open.clear()
            for call in calls:
                call.begun = True
        for waited in (self._backend_opened, self.opened, self._history_loaded):
            if not waited.done():
                waited.set_exception(BrokenProcessPool(reason))
        for call in calls:
            self._finish(call, call.set_exception, BrokenProcessPool(f"{call} has no outcome: {reason}"))

    # --- The session's thread: posted actions ---

    def _process_posted(self) -> None:
        """Run the functions that other threads have queued with `_post`, in order.

        They stay queued while the job is not open yet or an upload is in progress.
        """
        if self._receiver is None or self._upload is not None:
            return
        self._posting = False
        while self._posted and self._upload is None:
            action, argument = self._posted.popleft()
            try:
                action(argument)
            # Mark the session as broken, which fails all futures, so that none is left unresolved.
            except Exception as error:
                _logger.exception("internal error in the Executor")
                self._break(_internal_error(error))
        self._release()

    def _start(self, call: Call[Any]) -> None:
        request = call.request
        if request is None or call.withdrawn or call.number not in self._open:
            return
        if self._awaits_inputs(call, request):
            return
        if self.settings.in_flight_max and len(self._by_task) >= self.settings.in_flight_max:
            self._held_back.append(call)
            return
        if not all(each.task for each in request.inputs.values()):
            self._finish(call, call.set_exception, CancelledError(MISSING_INPUT))
            return
        if call in self._to_resend:
            if lost := next((it for it in _argument_calls(call) if self._has_obsolete_task(it) and it.done()), None):
                reason = f"{call} failed: it needs the result of {lost}, which has none"
                self._finish(call, call.set_exception, outcomes.CallFailed(reason))
                return
            self._to_resend.discard(call)
        start = self._build_task(call)
        with self.lock:
            if call.withdrawn:
                return
            call.task, call.arguments_size = start.task, len(start.args)
        self._register_task(call, call.task)
        self.calls.start(start)

    def _awaits_inputs(self, call: Call[Any], request: CallRequest) -> bool:
        """Return whether an input of the call cannot be referred to yet. If so, this method starts the call later."""
        return False

    def _is_call(self, task_name: str) -> bool:
        """Return whether a task with this name is one of the calls that a named Executor lists."""
        return task_name not in DATA_TASK_NAMES

    def _build_task(self, call: Call[Any]) -> StartTask:
        gate = self._local.gate_name if self._local is not None else ""
        task, is_named = self.calls.next_task, bool(self.settings.name)
        return task_builder.order(call, task, workers=self.workers, is_named=is_named, gate=gate)

    def _register_task(self, call: Call[Any], task: int) -> None:
        self._by_task[task] = call
        if call.request is not None and call.request.options["prints"]:
            self._output.begin(call, task)

    def _log(self, what: tuple[Shared, str]) -> None:
        shared, blob = what
        shared.task = self.calls.next_task
        self.calls.start(task_builder.data_task(shared.task, blob))

    def _start_upload(self, shared: Shared) -> None:
        """Start an upload.

        Functions that are queued later with `_post` wait until it has finished, because they may need the upload's task
        number.
        """

        async def put() -> None:
            with contextlib.suppress(ClusterError, OSError):  # The calls that need this data will fail.
                shared.task, _ = await self.calls.put(shared.path)

        def given(_: object) -> None:
            self._upload = None
            self._process_posted()

        self._upload = self._loop.create_task(put())
        self._upload.add_done_callback(given)

    def _release_data(self, upload: tuple[int, int]) -> None:
        task, size = upload
        if task and not self.settings.name:
            # A local cluster has only one client, so its results are not lost with a machine.
            self.calls.release([task] if self.is_local else self._spare_uploads.add(task, size))

    def _may_release(self, task: int) -> bool:
        """Return whether to release a result that this process has dropped. A later Executor may still need it."""
        return not self.settings.name

    def _withdrawn(self, call: Call[Any]) -> None:
        if call.task in self._by_task and call.number in self._open:
            self._kill_task(call)
        call.request = None
        self._forget(call)

    def _kill(self, call: Call[Any]) -> None:
        if call.task in self._by_task or call.is_suspended:
            self._kill_task(call)
        # The call has no task on the cluster: it has not been sent yet, or its result is being fetched.
        elif not call.done():
            self._finish(call, call.set_exception, outcomes.CallKilled(f"{call} was killed"))

    def _kill_task(self, call: Call[Any]) -> None:
        if call.is_suspended:
            self._nested.kill(call)
            self._by_task[call.task] = call
            self._on_call_end(End(call.task, "killed", {}, "", 0, ""))
        elif call.task:
            self.calls.kill(call.task)

    def _fail_same_options(self, call: Call[Any], reason: str) -> None:
        """Fail a call that can never run, and all other calls with the same options."""
        options = call.request.options if call.request is not None else None
        for each in list(self._by_task.values()):
            if each is call or (options is not None and each.request is not None and each.request.options == options):
                self._kill_task(each)
                self._finish(each, each.set_exception, outcomes.CallFailed(f"{each} {reason}"))

    def _release(self) -> None:
        """Release the results of garbage-collected futures, if enough have accumulated."""
        if self._dropped_bytes > stored_data.DROPPED_BYTES or len(self._dropped) > stored_data.DROPPED:
            self._dropped_bytes = 0
            self.calls.release([self._dropped.popleft() for _ in range(len(self._dropped))])

    # --- The session's thread: finished tasks ---

    def _on_task_end(self, end: End) -> None:
        """Handle the end of any task: a user's call, a group of nested calls, or a call that must be restarted."""
        call = self._by_task.get(end.task)
        ended = self._nested.handle_end(end, call)
        if ended is not end:
            self._by_task.pop(end.task, None)
            if ended is not None and call is not None:
                self._by_task[ended.task] = call
        if ended is not None:
            self._on_call_end(ended)

    def _on_call_end(self, end: End) -> None:
        call = self._by_task.pop(end.task, None)
        if call is not None and call.number in self._open:
            self._conclude(call, end)
        while self._held_back and len(self._by_task) < self.settings.in_flight_max:
            self._start(self._held_back.popleft())

    def _conclude(self, call: Call[Any], end: End) -> None:
        """Resolve a call's future with the outcome of its task, or resubmit the call."""
        request = call.request
        call.size, call.name = end.size, call.name or end.name
        if not self._is_call(end.name):
            self._named_calls.pop(call.number)
            self._forget(call)
        elif call.withdrawn or (end.state == "killed" and end.error == WITHDRAWN):
            self._cancellation.mark_withdrawn(call)
        elif end.state == "done":
            call.begun = True
            self._receive(call, end)
        elif end.state == "killed":
            self._finish(call, call.set_exception, outcomes.CallKilled(f"{call} was killed"))
        elif (source := self._restarted_argument(call, end)) is not None:
            self._to_resend.add(call)
            source.add_done_callback(lambda _: self._post(self._start, call))
        elif request is not None and self._may_try_newer_node(request, end.error):
            request.crash_retries = OLDER_NODE_RETRIES
            self._start(call)
        else:
            self._finish(call, call.set_exception, outcomes.failure(call, end.error))

    def _restarted_argument(self, call: Call[Any], end: End) -> Call[Any] | None:
        """Return a future among the call's arguments whose own call restarts as a new task, or None.

        If there is such a future, `call` depends on the old task and must be resubmitted.
        """
        # A client can find that an argument's task has returned no value before the end of that task is reported.
        lacks_value = split_failure(end.error)[0] == "missing_key"
        for source in _argument_calls(call):
            if self._has_obsolete_task(source) or source.task > call.task or (lacks_value and not source.done()):
                return source
        return None

    def _has_obsolete_task(self, call: Call[Any]) -> bool:
        """Return whether the call's task has ended without the call's result, and no new task has replaced it."""
        return call.is_suspended or call in self._to_resend

    def _may_try_newer_node(self, request: CallRequest, error: str) -> bool:
        """Return whether to resubmit a call that failed on a node of release 0.2.

        A named Executor never resubmits, because a later Executor would list both tasks as calls.
        """
        is_first = request.crash_retries < OLDER_NODE_RETRIES
        return is_first and not self.settings.name and outcomes.is_from_older_node(error)

    def _receive(self, call: Call[Any], end: End) -> None:
        if call.request is not None and call.request.stays and "raised" not in end.values:
            self._finish(call, call.set_result, None)
        elif "value" in end.values:
            self._settle(call, end.values["value"])
        else:
            fetching = self._loop.create_task(self._fetch(call, end))
            self._fetching.add(fetching)
            fetching.add_done_callback(self._fetching.discard)

    async def _fetch(self, call: Call[Any], end: End) -> None:
        """Fetch a result that was not delivered through the log."""
        try:
            async with self._fetch_slots:
                piece = await self.calls.read_only_piece(end, "value", MAP_BYTES)
            if piece.value is not None:
                self._settle(call, bytearray(piece.value) if piece.is_file else piece.value)
            elif piece.path is not None:
                self._settle(call, piece.path)
                piece.path.unlink()  # A memory map of the file stays valid after unlinking.
        except Exception as error:
            self._finish(call, call.set_exception, outcomes.failure(call, str(error)))

    def _settle(self, call: Call[Any], piece: Path | bytearray | bytes) -> None:
        """Load a call's result from a file, from the contents of a file or from JSON text, and resolve its future."""
        try:
            if isinstance(piece, Path):
                kind, value = blobs.read_file(piece, own=True)
            elif isinstance(piece, bytearray):
                kind, value = blobs.loads(memoryview(piece))
            else:
                kind, value = blobs.read_text(piece[1:-1].decode())
            outcome = value if kind == blobs.VALUE else outcomes.exception(value)
        except BaseException as fault:  # Unpickling runs user code, which may raise anything.
            self._finish(call, call.set_exception, outcomes.unloadable(call, fault))
            return
        if kind == blobs.BROKEN:
            _logger.critical("Exception in initializer:", exc_info=outcome)
            self._break("the initializer has failed, so no call can be made: " + value[1])
        else:
            self._finish(call, call.set_result if kind == blobs.VALUE else call.set_exception, outcome)

    def _finish(self, call: Call[Any], set_outcome: Callable[[Any], None], outcome: Any) -> None:
        with self.lock:
            call.begun = not call.withdrawn
        call.request = None  # This allows the call's input data to be released.
        if call.withdrawn:
            call.set_cancelled()
        else:
            settle(set_outcome, outcome)
        self._forget(call)

    def _forget(self, call: Call[Any]) -> None:
        with self.lock:
            self._open.pop(call.number, None)
        self._end_if_over()


async def _end_other_tasks() -> None:
    """Cancel the loop's remaining tasks and wait for them, so that they close their resources."""
    await asyncio.sleep(0)  # Let coroutines that other threads have just submitted become tasks.
    others = asyncio.all_tasks() - {asyncio.current_task()}
    for task in others:
        task.cancel()
    await asyncio.gather(*others, return_exceptions=True)


def _internal_error(error: BaseException) -> str:
    return f"internal error in the Executor: {type(error).__name__}: {error}"


def _argument_calls(call: Call[Any]) -> list[Call[Any]]:
    """Return the futures among the call's arguments."""
    inputs = call.request.inputs.values() if call.request is not None else ()
    return [each for each in inputs if isinstance(each, Call)]
