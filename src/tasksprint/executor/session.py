"""An Executor's session: it creates and connects the parts, starts them, and shuts them down.

Each class says which thread owns its attributes. Those that it lists under no thread never change. "The lock" is
`SessionThread.lock`, and "the session's thread" runs the event loop, which owns the connection to the cluster.
"""

import asyncio
import contextlib
import itertools
import logging
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from concurrent.futures.process import BrokenProcessPool
from typing import TYPE_CHECKING, Any, cast

from tasksprint.basics import refusals
from tasksprint.basics.once import Once
from tasksprint.executor.actors.future_arguments import FutureArguments
from tasksprint.executor.futures import Call, CallRequest, Ticket
from tasksprint.executor.kept_results import KeptResults
from tasksprint.executor.ranges.call_queue import CallQueue
from tasksprint.executor.reports.report_relay import ReportRelay
from tasksprint.executor.runtime.backends import Backend, OpenBackend
from tasksprint.executor.runtime.call_runner import CallRunner
from tasksprint.executor.runtime.departure import Departure
from tasksprint.executor.runtime.job import ExecutorJob
from tasksprint.executor.runtime.limit_warning import watch_limit
from tasksprint.executor.runtime.named_calls import NamedCalls
from tasksprint.executor.runtime.open_calls import Failure, OpenCalls
from tasksprint.executor.runtime.passed_files import PassedFiles
from tasksprint.executor.runtime.returned_files import ReturnedFiles
from tasksprint.executor.runtime.script_directory import ScriptDirectory
from tasksprint.executor.runtime.stall_warnings import StallWarnings, report_stalls
from tasksprint.executor.runtime.stored_data import StoredData
from tasksprint.executor.runtime.stranded_calls import StrandedCalls
from tasksprint.executor.runtime.thread import SessionThread
from tasksprint.executor.runtime.worker_ends import WorkerEnds
from tasksprint.executor.settings import ExecutorSettings
from tasksprint.local.errors import LocalError
from tasksprint.submitter.caller_job import End
from tasksprint.submitter.errors import ClusterError
from tasksprint.transport.secret import SecretError
from tasksprint.wire.channel import Reported
from tasksprint.wire.direct_calls import DirectReply
from tasksprint.wire.letters import Posted
from tasksprint.wire.messages import Pong

if TYPE_CHECKING:
    from tasksprint.executor.actors.method_call import MethodCall
    from tasksprint.executor.actors.residents import Residents
    from tasksprint.executor.runtime.lent_paths import Reply
    from tasksprint.executor.runtime.queues import LentQueues
    from tasksprint.worker.letters.sending import Letter

EXIT_POLL_S = 0.02  # How often an ending script checks for progress that no call's end announces.
_logger = logging.getLogger("concurrent.futures")


class Session:
    """The parts of one Executor. Call `start` to start its thread."""

    def __init__(self, backend: Backend, settings: ExecutorSettings) -> None:
        self.thread = SessionThread(backend.new_loop(), self._on_internal_error)
        self.job = job = ExecutorJob(backend, settings, self.thread, self._on_unwritable)
        self.open_calls = open_calls = OpenCalls(self, self.thread, self._on_call_end, self._explain)
        self.data = StoredData(job, open_calls)
        self.data.queues = Once(self._new_queues)
        directory = ScriptDirectory(job, self.data)
        self.files, self._passed = ReturnedFiles(job, directory), PassedFiles(job, directory)
        self._arguments = FutureArguments(job)
        self.runner = CallRunner(
            job, open_calls, self._arguments, self.files, self._passed, self.data, self._on_task_end, self._break
        )
        self.named = NamedCalls(job, open_calls, self.runner)
        self.queue = CallQueue(job, open_calls, self.runner)
        self.kept = KeptResults(job, open_calls, self.runner)
        self.reports = ReportRelay(job, open_calls, self.runner.running)
        self.residents = Once(self._new_residents)  # Most scripts have no actors, and get no letters.
        stranded = StrandedCalls(job, directory, self._expects_reports)
        self._departure = Departure(job, open_calls, self.files.failures, stranded, _is_unsent)
        self.opened: Future[None] = Future()  # Resolved when the cluster has accepted the job.
        self.delays_exit = True  # Whether the end of the script waits for the calls.
        # The session's thread:
        self._closing = asyncio.Event()
        self._hurried = asyncio.Event()  # Set if the workers have only a limited time to exit.
        self._main_task: asyncio.Task[Any] | None
        self._shutdown_task: asyncio.Task[None]

    # --- Any thread ---

    def start(self) -> None:
        self.thread.start(self._main(), self._clean_up)

    def _new_residents(self) -> Residents:
        from tasksprint.executor.actors.residents import Residents
        from tasksprint.executor.runtime.package_sender import PackageSender
        from tasksprint.worker.letters.sending import BORROW, NESTED, PACKAGE, PUT, SOURCE

        residents = Residents(self.job, self.open_calls, self.data, self._arguments, self.files)
        send_files = PackageSender(self.thread).receive
        residents.post_office.receivers |= {NESTED: self.runner.nested.receive, PACKAGE: send_files, SOURCE: send_files}
        residents.post_office.receivers[PUT] = lambda letter, answer: self.data.queues().receive(letter, answer)
        residents.post_office.receivers[BORROW] = self._lend
        self.thread.post(self._connect, residents)
        return residents

    def _new_queues(self) -> LentQueues:
        from tasksprint.executor.runtime.queues import LentQueues

        self.thread.post(self.residents().post_office.listen)
        return LentQueues(self.thread, is_named=bool(self.job.settings.name))

    @property
    def directory(self) -> ScriptDirectory:
        return self.files.directory

    @property
    def unfinished(self) -> int:
        """The number of the user's calls that have no outcome yet."""
        with self.thread.lock:
            return sum(not call.is_internal for call in self.open_calls.calls) + self.queue.unfinished

    def has_former_entries(self) -> bool:
        """Legacy: wait for the job, and return whether the cluster's cache has entries of a release before 0.8."""
        is_new = self.job.backend.is_temporary
        return not is_new and self.opened.exception() is None and self.job.calls.has_former_entries

    def submit(self, name: str, request: CallRequest, number: int = 0, ticket: Ticket | None = None) -> Call[Any]:
        with self.thread.lock:
            self.open_calls.check_open()
            number = number or (next(self.open_calls.numbers) if ticket is None else ticket.number)
            call: Call[Any] = Call(self, number, name, request)
            call.weight, call.ticket = request.items.weight, ticket
            self.named.add(call)
            self.thread.post(self.queue.add, call)
        return call

    def kill(self, call: Call[Any]) -> None:
        self.thread.post(self.residents().kill if call.is_method else self.queue.kill, call)

    def run(self, work: Callable[[OpenBackend], Coroutine[Any, Any, Any]]) -> Any:
        """Run another job on the same cluster, and wait for its result."""
        self.opened.result()
        self.open_calls.check_open()
        self.job.leaves_traces = True
        running = asyncio.run_coroutine_threadsafe(work(self.job.cluster.result()), self.thread.loop)
        try:
            return running.result()
        except BaseException:
            running.cancel()
            raise

    def close(
        self, *, wait: bool, cancel: bool = False, at_once: bool = False, waits_for_threads: bool = False
    ) -> None:
        """Stop accepting calls, and begin `_shut_down`.

        With `cancel`, cancel the calls that have not started. With `at_once`, close without waiting for any call,
        and unless it `waits_for_threads`, give the workers only a limited time to exit.
        """
        if self.thread.is_forked:
            return
        with self.thread.lock:
            self.open_calls.is_closing = True
            self.thread.post(self._begin_shutdown, at_once, waits_for_threads or not at_once)
            # As in `ProcessPoolExecutor`, the calls that the workers are about to start are not cancelled.
            waiting = [call for call in self.open_calls.calls if not call.is_internal] if cancel else []
        if cancel:
            self.runner.cancellation.cancel(waiting[self.job.workers if self.job.is_local else 0 :], wait=True)
            self.queue.cancel_all()
        if at_once:
            self.thread.interrupt(self._abort_startup)
        if wait:
            self.thread.join(None)

    def wait_before_exit(self) -> None:
        """Wait for the calls that the end of the script must not stop or lose."""
        if self.delays_exit:
            self.thread.in_loop(self._until_script_may_end())

    def leave(self) -> None:
        """Close the session as the end of the script does."""
        try:
            self.wait_before_exit()
        except KeyboardInterrupt:
            self.close(wait=True, at_once=True)
            raise
        self.close(wait=True, at_once=True, waits_for_threads=True)

    def end(self) -> None:
        """Cancel the job and close the session."""
        self.opened.result()
        self.thread.in_loop(self.job.cancel())
        self.close(wait=True, at_once=True)
        self.files.forget_applied()
        self.files.failures.take()

    # --- Any thread: the methods of `CallOwner` ---

    def cancel(self, call: Call[Any]) -> bool:
        self.runner.cancellation.cancel([call], wait=True)
        return call.cancelled()

    def has_started(self, call: Call[Any]) -> bool:
        return self.runner.cancellation.has_started(call)

    def run_callbacks(self, invoke: Callable[[], None]) -> None:
        self.thread.run_callbacks(invoke)

    def dropped(self, task: int, size: int) -> None:
        self.data.dropped(task, size)

    def reports_of(self, call: Call[Any], *, only_last: bool) -> list[dict[str, Any]]:
        return [] if call.is_method else self.reports.read(call, only_last=only_last)

    def kept_result(self, call: Call[Any], timeout_s: float | None) -> Any:
        return self.kept.result(call, timeout_s)

    def on_read(self, error: BaseException) -> None:
        self.files.failures.on_read(error)

    # --- The session's thread: events that several parts may need ---

    def _on_task_end(self, call: Call[Any], end: End) -> None:
        """Handle the end of one of the tasks of an ordinary call, before its future is resolved."""
        self.queue.on_task_end(call, end)
        if not call.is_internal:
            self.reports.on_task_end(call, end)

    def _on_call_end(self, call: Call[Any]) -> None:
        """Handle a call that `OpenCalls` has removed. A cancelled one may be reported twice."""
        self._arguments.on_end(call)
        self._passed.on_end(call)
        self.queue.on_call_end(call)

    def _explain(self, error: BaseException, call: object) -> None:
        if self.files.failures.counts(error) and not getattr(call, "is_method", False):  # That logs it if unread.
            refusals.marked(error)
        if not (self.open_calls.broken and getattr(call, "is_internal", False)):  # Its items get their own.
            self.files.explain(error, call)
        self._departure.on_rejected(error, call)

    def _on_unwritable(self, error: OSError) -> None:
        """Stop the calls with the exception that their `print` would have raised in a pool."""
        self.files.failures.add(error, "the script", "%s cannot write what its calls have printed")
        self._break(f"what the calls have printed cannot be written: {error}", lambda _: error)

    def _on_letter(self, client: str, message: Posted) -> None:
        self.residents().post_office.receive(client, message)

    def _lend(self, letter: Letter, reply: Reply) -> None:
        self.files.lent().receive(self.runner.by_task, self._passed, letter, reply)

    def _expects_reports(self) -> bool:
        return self.residents.made is not None and self.residents.made.expects_reports()

    # --- The session's thread: startup ---

    def _connect(self, residents: Residents) -> None:
        self.job.calls.restart_listeners.append(residents.on_restart)
        self.job.channels.receivers |= {Pong: residents.post_office.on_heard, DirectReply: residents.replies.receive}

    async def _main(self) -> None:
        reason, self._main_task = "", asyncio.current_task()
        try:
            if (nodes := self.job.nodes) is not None:
                self.thread.loop.add_reader(nodes.records.fileno(), nodes.handle_records)
            async with self.job.backend.open() as cluster:
                self.job.cluster.set_result(cluster)
                try:
                    await cluster.unless_failed(asyncio.create_task(self._serve(cluster)))
                except (ClusterError, LocalError) as error:
                    self._break(str(error))  # A call that then misses the session's directory must find the reason.
                    raise
        except (ClusterError, LocalError, SecretError, OSError) as error:
            reason = str(error)
        except asyncio.CancelledError:
            pass
        except BaseException as error:
            reason = _internal_error(error)
            raise
        finally:
            self._break(reason or "the Executor was closed", None if reason else BrokenProcessPool)

    async def _serve(self, cluster: OpenBackend) -> None:
        """Open the job, handle the ends of its tasks until `_shut_down` has finished, and close it."""
        job, runner, tasks = self.job, self.runner, list[asyncio.Task[Any]]()
        await job.open(cluster)
        counter = self.open_calls.counter
        job.calls.account.count, job.calls.account.failures = counter.report, counter.failures.listed
        counter.slots = job.workers if job.is_local else 0
        try:
            if not job.settings.workers:
                await job.count_slots()
                tasks.append(asyncio.create_task(job.follow_slots(lambda: bool(self.open_calls.calls))))
            # A job that has tasks continues their numbering. For a new job, the counters may already be in use.
            if (first := job.first_task) > 1:
                self.open_calls.numbers, self.data.numbers = itertools.count(first), itertools.count(first)
                self.residents().find_earlier(self.named.changes.have_arrived)
            self.named.adopt_running()
            job.calls.on_waiting = lambda: self.residents().post_office.listen()
            job.calls.restart_listeners += runner.on_restart, self.queue.ranges.on_restart, self.directory.on_restart
            job.channels.receivers |= {Posted: self._on_letter, Reported: self.reports.receive}
            kind = {"is_local": job.is_local, "is_own": job.is_own}
            warnings = StallWarnings(runner.by_task, runner.fail_same_options, self._break, **kind)
            stalls = report_stalls(job, warnings, self.directory.supply_for, counter.waits)
            self._shutdown_task = asyncio.create_task(self._shut_down())
            tasks += [self._shutdown_task, asyncio.create_task(self._receive_ends()), asyncio.create_task(stalls)]
            if job.settings.in_flight_max:
                self.thread.in_background(watch_limit(job, runner.by_task, lambda: self.unfinished))
            self.opened.set_result(None)
            self.thread.resume()
            await _first_of(tasks)
            if self._waits_for_workers():
                ends = WorkerEnds(job, self.files)
                tasks += map(
                    asyncio.create_task, (self._end_workers(ends), ends.until_unreachable(), self._hurried.wait())
                )
                await _first_of([each for each in tasks if not each.done()])
        finally:
            for task in tasks:
                task.cancel()
            self.queue.ranges.ignore_idle()
            is_clean = not (job.unfinished or job.leaves_traces or self.open_calls.broken)
            await job.close()
        # A named job keeps running, so its nodes do not exit.
        if job.nodes is not None and not job.settings.name and await job.nodes.exited() and is_clean:
            cluster.mark_clean()

    async def _receive_ends(self) -> None:
        while True:
            ends = await self.job.calls.ends(or_history=not self.named.loaded.done())
            if self.job.nodes is not None:
                self.job.nodes.handle_records()  # Deliver a call's log records before its result.
            for end in ends:
                self._departure.on_end(end)
                self.named.adopt_ended(end)
                self.job.deliver(end)
            self.named.check_loaded()

    # --- The session's thread: shutdown ---

    def _waits_for_workers(self) -> bool:
        """The workers of a long-running cluster stay if a named Executor leaves calls there."""
        leaves_calls = self._departure.applies and not self.job.is_local and bool(self.open_calls.calls)
        return not (self._hurried.is_set() or self.open_calls.broken or leaves_calls)

    async def _end_workers(self, ends: WorkerEnds) -> None:
        while self.queue.release():
            await self.thread.changed()
        await self.named.changes.wait()
        await ends.end_all()

    def _begin_shutdown(self, at_once: bool, waits_for_threads: bool) -> None:
        if not waits_for_threads:
            self._hurried.set()
        self._closing.set()
        if at_once:
            self._shutdown_task.cancel()
        self._close_residents(at_once=at_once)

    def _close_residents(self, *, at_once: bool) -> None:
        if self.residents.made is not None:
            self.residents.made.close(at_once=at_once)

    async def _until_script_may_end(self) -> None:
        if self._departure.applies:
            await self._departure.wait()
            return
        while not self.open_calls.broken and self._needs_script():
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(EXIT_POLL_S):
                    await self.thread.changed()

    def _needs_script(self) -> bool:
        with self.thread.lock:
            calls = [call for call in self.open_calls.calls if not call.is_range]
        return bool(self.queue.unfinished) or not all(each.is_suspended for each in calls)

    async def _shut_down(self) -> None:
        """Finish the work that needs the cluster. `close(at_once=True)` cancels this.

        Afterwards `_serve` ends the workers and closes the job, `_main` leaves the cluster, `_break` fails whatever is
        left, and `_clean_up` removes the files.
        """
        await self._closing.wait()
        self.named.release()
        wait = self._departure.stranded.unless_stranded
        await wait(self._calls_ended())
        self.kept.fetch_wanted()
        await self.reports.fetch_last()
        if await wait(self._calls_ended()):  # The transfer of a kept result counts as a call.
            self._close_residents(at_once=True)
            await self._departure.wait()
        if self.residents.made is not None:
            await wait(self.residents.made.save_named())
        if reason := await wait(self._calls_ended()):  # The user may have asked for another kept result meanwhile.
            reason = f"the Executor was closed, and has left its unfinished calls on the cluster: {reason}"
            logging.getLogger("tasksprint").warning("%s", reason)
            self._break(reason)

    async def _calls_ended(self) -> None:
        calls = self.open_calls
        while not calls.broken and (calls.calls or self.queue.unfinished or not self.named.loaded.done()):
            self.queue.release()
            await self.thread.changed()

    def _abort_startup(self) -> None:
        if not self.opened.done():
            assert self._main_task is not None
            self._main_task.cancel()

    def _on_internal_error(self, error: Exception) -> None:
        _logger.error("internal error in the Executor", exc_info=error)
        self._break(_internal_error(error))

    def _break(self, reason: str, failure: Failure | None = None) -> None:
        """Mark the session as broken, and fail everything that waits for it.

        By default, the calls' exceptions must not stay unread, unless the calls continue without the script.
        """
        self._departure.before_break()
        self.open_calls.fail_all(reason, failure or (BrokenProcessPool if self._departure.applies else _lost_call))
        self.thread.abandon()
        for waited in (self.job.cluster, self.opened, self.named.loaded):
            if not waited.done():
                waited.set_exception(BrokenProcessPool(reason))
        self.queue.fail_all(reason)
        self.reports.close()
        if self.residents.made is not None:
            self.residents.made.fail_all(reason)
        self.thread.notify()

    def _clean_up(self) -> None:
        self.files.close()
        for clean_up in self.data.cleanups:
            clean_up()
        if self.job.nodes is not None:
            with self.thread.lock:
                self.job.nodes.close()


async def _first_of(tasks: list[asyncio.Task[Any]]) -> None:
    for task in (await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED))[0]:
        if not task.cancelled():
            task.result()


def _is_unsent(call: Call[Any]) -> bool:
    """Return whether a call needs the script. An actor's queue is sent at the end, unless it has to wait."""
    if not call.is_method:
        return not call.task
    from tasksprint.executor.actors.chain import ActorChain

    if isinstance(target := cast("MethodCall", call).target, ActorChain) and target.adoption.is_pending:
        return True
    return call.request is not None and any(isinstance(each, Call) for each in call.request.inputs.values())


def _lost_call(text: str) -> Exception:
    return refusals.marked(BrokenProcessPool(text))


def _internal_error(error: BaseException) -> str:
    return f"internal error in the Executor: {type(error).__name__}: {error}"
