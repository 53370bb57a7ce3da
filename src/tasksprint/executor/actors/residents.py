"""The actors and streams of one Executor, and the services that they share."""

import asyncio
import contextlib
import copy
import itertools
import math
from collections.abc import Callable, MutableMapping, Sequence
from concurrent.futures import CancelledError
from concurrent.futures.process import BrokenProcessPool
from functools import partial
from typing import Any
from weakref import WeakValueDictionary

from tasksprint.basics import codec
from tasksprint.executor import outcomes
from tasksprint.executor.actors import definition
from tasksprint.executor.actors.chain import ActorChain
from tasksprint.executor.actors.direct_replies import Replies
from tasksprint.executor.actors.future_arguments import FutureArguments
from tasksprint.executor.actors.held_outcome import HeldOutcome
from tasksprint.executor.actors.method_call import RESTART, MethodCall, Restart
from tasksprint.executor.actors.pool import PoolQueue
from tasksprint.executor.actors.post_office import PostOffice
from tasksprint.executor.actors.resident import Resident, SentStep
from tasksprint.executor.actors.watcher import Watcher
from tasksprint.executor.futures import FIRST_METHOD, CallRequest
from tasksprint.executor.runtime.job import ExecutorJob
from tasksprint.executor.runtime.open_calls import OpenCalls
from tasksprint.executor.runtime.returned_files import ReturnedFiles
from tasksprint.executor.runtime.stored_data import StoredData
from tasksprint.limits import GRACE_S
from tasksprint.view import vocabulary
from tasksprint.view.operations import StartTask

LAST_SAVE_S = 30.0  # Shutdown waits for the named actors to be saved for `grace_s`, and at least this long.
RELEASE_S = 0.2  # Releases wait this long for a step that they can share a log entry with.
Relayed = tuple[int, Callable[[Any], None]]  # The number of a call that another has made, and what gets it at its end.
_ASKED_FOR = (outcomes.CallKilled, CancelledError)


class Residents:
    """Starts the steps of actors and streams, and stops or saves the actors at shutdown."""

    def __init__(
        self,
        job: ExecutorJob,
        open_calls: OpenCalls,
        data: StoredData,
        arguments: FutureArguments,
        files: ReturnedFiles,
    ) -> None:
        self.files = files
        self.job, self.thread, self.open_calls = job, job.thread, open_calls
        self._data, self.arguments = data, arguments
        # Under the lock:
        self.live: dict[Resident, None] = {}  # Those that have not stopped. It is replaced, so any thread may iterate.
        self._method_numbers = itertools.count(FIRST_METHOD + 1)
        # The session's thread:
        self._watcher = Watcher(self)
        self.post_office, self.replies = PostOffice(self), Replies()
        self._earlier: asyncio.Task[dict[str, int]] | None = None  # The named actors of earlier Executors.
        # The errors of the failed actors, by `id`, until a call raises one.
        self.failures: MutableMapping[int, BaseException] = WeakValueDictionary()
        self.warned: set[tuple[object, ...]] = set()
        # Whether the changes up to that of an earlier script's step have been applied.
        self.has_files_of: Callable[[int], bool] = lambda task: True
        self._releases: list[int] = []
        self._is_release_scheduled = False

    # --- Any thread ---

    def add(self, resident: Resident, start: Callable[[], None]) -> None:
        with self.thread.lock:
            self.open_calls.check_open()
            self.live = {**self.live, resident: None}
            self.thread.post(start)

    def submit_method(
        self,
        target: ActorChain | PoolQueue,
        op: str,
        method: str,
        request: CallRequest | None,
        relayed: Relayed | None = None,
    ) -> MethodCall:
        with self.thread.lock:
            self.open_calls.check_open()
            number, on_end = relayed or (next(self._method_numbers), _skip_if_cancelled)
            call = MethodCall(self.open_calls.owner, number, target, op, method, request)
            self.open_calls.add(call, on_end)
            self.thread.post(target.enqueue, call)
        return call

    def submit_restart(self, chain: ActorChain, new: definition.Definition, request: CallRequest | None) -> Restart:
        with self.thread.lock:
            self.open_calls.check_open()
            call = Restart(self.open_calls.owner, next(self._method_numbers), chain, RESTART, "(restart)", request)
            call.definition = new
            self.open_calls.add(call)
            self.thread.post(chain.enqueue, call)
        return call

    def drop(self, target: ActorChain | PoolQueue) -> None:
        """Stop an actor or pool once its calls have ended, unless other calls may hold a handle to it."""
        if not self.is_shared(target):
            target.drop()

    @property
    def has_handles(self) -> bool:
        """Whether the handle of any actor has been pickled."""
        return self.post_office.is_open

    def is_shared(self, target: object) -> bool:
        """Return whether other calls may hold a handle to the actor or pool."""
        return self.post_office.has(target)

    def next_seed(self) -> int:
        return self.seed_of(next(self._method_numbers))

    def seed_of(self, number: int) -> int:
        # The first task's number keeps the scripts of a named Executor apart. Integers in JSON have at most 53 bits.
        return codec.seed64(self.job.settings.seed, "actor", self.job.first_task, number) >> 11

    def earlier_actor(self, name: str) -> dict[str, Any] | None:
        """Return the full description of the actor that an earlier Executor has left under this name, only once."""

        async def look_up() -> dict[str, Any] | None:
            number = (await self._earlier).get(name) if self._earlier is not None else None
            rows = await self.job.calls.actors(number) if number else None
            row = next((row for row in rows or () if row["actor"] == number), None)
            if row is not None:
                definition.check_version(row["class"], row["description"])
            if self._earlier is not None:
                self._earlier.result().pop(name, None)
            return row

        return self.thread.in_loop(look_up())

    # --- The session's thread: steps ---

    def request_report(self) -> None:
        """Ask the cluster soon about the actors whose `awaits_report` is true."""
        self._watcher.wake()

    def expects_reports(self) -> bool:
        """Return whether an actor awaits a report that will come without a change of the machines."""
        return any(each.awaits_report and each.number not in self._watcher.stranded for each in self.live)

    def start_step(self, resident: Resident, step: SentStep, task: StartTask) -> None:
        """Start the task of a step. `resident.sent.on_end` receives its end."""
        for request in step.requests:
            own = (each for each in request.arguments.given.values() if _is_private(each, request))
            self._data.mark_private(each.task for each in own if each.task)
        name = step.calls[0] if step.calls else resident
        self.job.start(task, partial(resident.sent.on_end, step), resident.tasks.options["prints"], name)
        self._watcher.watch()
        self._flush_releases()

    def on_restart(self, restart: vocabulary.Restart) -> None:
        for resident, step in ((it, step) for it in self.live for step in it.flight if step.task == restart.task):
            self.job.restarts.add(step.calls[0] if step.calls else resident, restart, len(step.calls) or 1)

    def task_without_slot(self, task: int) -> int:
        return self._data.task_without_slot(task)

    def release(self, task: int) -> None:
        """Release a result with the next step, or after RELEASE_S, so that it needs no log entry of its own."""
        self._releases.append(task)
        if not self._is_release_scheduled:
            self._is_release_scheduled = True
            self.thread.later(RELEASE_S, self._release_now)

    def _release_now(self) -> None:
        self._is_release_scheduled = False
        self._flush_releases()

    def _flush_releases(self) -> None:
        """A step whose change has not been applied stays, in case this script is killed."""
        calls, tasks, self._releases = self.job.calls, self._releases, []
        calls.release([each for each in tasks if not calls.is_held_back(each)])
        for each in filter(calls.is_held_back, tasks):
            self.release(each)

    def add_again(self, resident: Resident) -> None:
        with self.thread.lock:
            self.live = {**self.live, resident: None}

    def remove(self, resident: Resident) -> None:
        with self.thread.lock:
            self.live = {each: None for each in self.live if each is not resident}
        self.offer_slots()
        self.thread.notify()

    def offer_slots(self) -> None:
        """Let the actors that have not started check again whether they must wait for a slot."""
        for each in self.live:
            if not each.number:
                each.send_soon()

    # --- The session's thread: the calls of methods ---

    def begin(self, calls: list[MethodCall]) -> list[MethodCall]:
        """Make it too late to cancel the calls, and return those that have not been cancelled."""
        with self.thread.lock:
            for call in calls:
                call.begun = not call.withdrawn
        return [call for call in calls if call.begun]

    def without_killed(self, calls: Sequence[MethodCall]) -> list[MethodCall]:
        """End the calls that the user has killed, and return the others."""
        for call in calls:
            if call.is_killed:
                self.reject(call, outcomes.CallKilled(f"{call} was killed"))
        return [call for call in calls if not call.is_killed]

    def reject(self, call: MethodCall, error: BaseException) -> None:
        is_news = not (call.is_killed or call.withdrawn or self.open_calls.broken or isinstance(error, _ASKED_FOR))
        if error is call.target.error:  # A failed actor is logged once, and one that was stopped not at all.
            is_news = is_news and self.failures.pop(id(error), None) is not None
        if isinstance(error, outcomes.ActorFailed):  # Each future needs its own, because raising adds to a traceback.
            cause, error = error.__cause__, copy.copy(error)
            error.__cause__ = cause
        if is_news and not call.done():
            call.log_unless_read(error)
        self.open_calls.reject(call, error)

    def kill(self, call: MethodCall) -> None:
        if not call.done() and not call.target.kill(call):
            self.reject(call, outcomes.CallKilled(f"{call} was killed"))
            call.target.send_soon()

    # --- The session's thread: startup and shutdown ---

    def find_earlier(self, has_files_of: Callable[[int], bool]) -> None:
        """Look for the actors that earlier Executors of this name have left."""
        self.has_files_of = has_files_of
        self._earlier = asyncio.create_task(self._list_earlier())
        self._earlier.add_done_callback(lambda task: task.cancelled() or task.exception())

    async def _list_earlier(self) -> dict[str, int]:
        rows = [row for row in await self.job.calls.actors() if row["actor"] < self.job.first_task]
        self._watcher.orphans = {row["actor"] for row in rows if not row["name"]}
        if self._watcher.orphans:
            self._watcher.wake()
        return {row["name"]: row["actor"] for row in rows if row["name"]}

    def close(self, *, at_once: bool) -> None:
        """Stop each actor once its calls have ended, which may free a slot that other calls are waiting for."""
        chains = [each for each in self.live if isinstance(each, ActorChain)]
        for stream in [each for each in self.live if not isinstance(each, ActorChain)]:
            stream.stop(RuntimeError(f"the Executor was shut down before the end of the {stream}"))
        for pool in dict.fromkeys(chain.queue.pool for chain in chains if isinstance(chain.queue.pool, PoolQueue)):
            if at_once and self.job.settings.name:
                pool.hand_out_all()
            else:
                self.drop(pool)
        for chain in chains:
            if at_once and self.job.settings.name:
                chain.send(ahead=math.inf)  # The calls of a named Executor continue without it.
                chain.save_now()
            if chain.queue.pool is None and not chain.is_persistent:
                self.drop(chain)

    async def save_named(self) -> None:
        """Save the actors that outlive a named Executor, so that they need no arguments that only this process has."""
        grace_s = GRACE_S if self.job.is_local else self.job.settings.grace_s  # A local cluster has no such option.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(max(LAST_SAVE_S, grace_s)):
                while self.job.settings.name:
                    for resident in self.live:
                        if isinstance(resident, ActorChain) and resident.is_persistent:
                            resident.save_now()
                        else:
                            resident.stop(outcomes.ActorFailed(f"{resident} has been stopped"))
                    if not any(isinstance(each, ActorChain) and each.is_unsettled for each in self.live):
                        break
                    await self.thread.changed()

    def fail_all(self, reason: str) -> None:
        for resident in self.live:
            resident.stop(BrokenProcessPool(f"{resident} cannot continue: {reason}"))


def _is_private(given: Any, request: CallRequest) -> bool:
    """Return whether an input of a method's call is one that no ordinary call can use too."""
    return given is request.arguments.shared or type(given) is HeldOutcome


def _skip_if_cancelled(call: MethodCall) -> None:
    if call.withdrawn:
        call.target.send_soon()
