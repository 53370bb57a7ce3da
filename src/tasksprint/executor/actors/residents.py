"""The part of the Executor's session that serves actors and streams (see `executor.actors`).

It routes the ends of steps to their actors, and stops or saves the actors at shutdown.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
import itertools
import math
import os
from collections.abc import Callable, Coroutine, Sequence
from concurrent.futures.process import BrokenProcessPool
from functools import partial
from pathlib import Path
from typing import Any

from tasksprint import codec
from tasksprint.executor import outcomes
from tasksprint.executor.actors import definition
from tasksprint.executor.actors.chain import ActorChain
from tasksprint.executor.actors.future_arguments import FutureArguments
from tasksprint.executor.actors.held_outcome import HeldOutcome
from tasksprint.executor.actors.method_call import FIRST_NUMBER, CallTarget, MethodCall
from tasksprint.executor.actors.pool import PoolQueue
from tasksprint.executor.actors.resident import Resident, SentStep
from tasksprint.executor.actors.step_tasks import PREFIX
from tasksprint.executor.actors.watcher import Watcher
from tasksprint.executor.futures import Call, CallRequest
from tasksprint.executor.kept_results import FullSession
from tasksprint.executor.runtime.backends import Backend
from tasksprint.executor.settings import ExecutorSettings
from tasksprint.submitter.caller_job import End
from tasksprint.submitter.errors import ClusterError
from tasksprint.view.operations import StartTask
from tasksprint.worker.actors import steps

# A new cluster switches to the current rules as soon as all its coordinators are up. An actor waits this long for that.
RULES_S, RULES_POLL_S = 5.0, 0.1
LAST_SAVE_S = 30.0  # How long the shutdown of a local cluster waits for its named actors to be saved.
OLD_CLUSTER = "actors and streams need a cluster whose coordinators all have TaskSprint 0.3 or later"


class ActorSession(FullSession):
    """An Executor's session that also has actors and streams."""

    def __init__(self, backend: Backend, settings: ExecutorSettings) -> None:
        self.residents: dict[Resident, None] = {}  # The actors and streams that have not stopped.
        self.arguments = FutureArguments(self)
        self._watcher = Watcher(self)
        self.gate = backend.nodes.gate_name if backend.nodes is not None else ""
        self._steps: dict[int, tuple[Resident, SentStep]] = {}  # The steps on the cluster, by task number.
        self._method_numbers = itertools.count(FIRST_NUMBER + 1)
        # The uploads and outcomes that only steps use. Even a named Executor releases them when they are dropped.
        self._step_data: set[int] = set()
        self._file_numbers = itertools.count(1)
        self._earlier: asyncio.Task[dict[str, int]] | None = None  # The named actors of earlier Executors.
        self._has_actor_rules: bool | None = False  # None while the cluster is being asked.
        self._last_save_until_s = 0.0
        super().__init__(backend, settings)

    # --- Methods for the user's threads ---

    def post(self, action: Callable[[], None]) -> None:
        """Run the action in the session's thread, after everything that was submitted before it."""
        if os.getpid() == self._process:
            self._post(_call, action)

    def add_resident(self, resident: Resident, start: Callable[[], None]) -> None:
        with self.lock:
            self.check_open()
            self.residents = {**self.residents, resident: None}  # The session's thread may be iterating.
            self.post(start)

    def submit_method(self, target: CallTarget, op: str, method: str, request: CallRequest | None) -> MethodCall:
        with self.lock:
            self.check_open()
            call = MethodCall(self, next(self._method_numbers), target, op, method, request)
            self._open[call.number] = call
            self._post(target.enqueue, call)
        return call

    def next_seed(self) -> int:
        return self.seed_of(next(self._method_numbers))

    def seed_of(self, number: int) -> int:
        # The first task's number keeps the scripts of a named Executor apart. Integers in JSON have at most 53 bits.
        return codec.seed64(self.settings.seed, "actor", self._first_task, number) >> 11

    def earlier_actor(self, name: str) -> dict[str, Any] | None:
        """Return the full description of the actor that an earlier Executor has left under this name, only once."""

        async def look_up() -> dict[str, Any] | None:
            number = (await self._earlier).get(name) if self._earlier is not None else None
            rows = await self.calls.actors(number) if number else None
            row = next((row for row in rows or () if row["actor"] == number), None)
            if row is not None:
                definition.check_version(row["class"], row["description"])
            if self._earlier is not None:
                self._earlier.result().pop(name, None)
            return row

        return self.in_loop(look_up())

    def reports_of(self, call: Call[Any], *, only_last: bool) -> list[dict[str, Any]]:
        return [] if isinstance(call, MethodCall) else super().reports_of(call, only_last=only_last)

    def close(self, *, wait: bool, cancel: bool = False, at_once: bool = False) -> None:
        if os.getpid() == self._process:
            with self.lock:
                self.is_closing = True
                self.post(partial(self._close_residents, at_once))
        super().close(wait=wait, cancel=cancel, at_once=at_once)

    # --- Services for actors and streams ---

    def now_s(self) -> float:
        return self._loop.time()

    def soon(self, action: Callable[[], None]) -> None:
        self._loop.call_soon(self._guarded, action)

    def later(self, delay_s: float, action: Callable[[], None]) -> None:
        self._loop.call_later(delay_s, self._guarded, action)

    def _guarded(self, action: Callable[[], None]) -> None:
        try:
            if not self.broken:
                action()
        except Exception as error:
            self._post(_raise, error)  # This breaks the session, so that no future is left unresolved.

    def in_background(self, work: Coroutine[Any, Any, None]) -> None:
        self._in_background(work)

    def can_have_actors(self) -> bool:
        """Return whether the cluster is known to support actors. If it is not, find out and then call the actors."""
        if not self._has_actor_rules and self.calls.has_new_rules:
            self._has_actor_rules = True
        elif self._has_actor_rules is False:
            self._has_actor_rules = None
            self.in_background(self._await_rules())
        return bool(self._has_actor_rules)

    async def _await_rules(self) -> None:
        rows = None
        with contextlib.suppress(ClusterError):  # A leader of release 0.2 refuses the query.
            for _ in range(round(RULES_S / RULES_POLL_S)):
                if (rows := await self.calls.actors()) is not None:
                    break
                await asyncio.sleep(RULES_POLL_S)
        self._has_actor_rules = rows is not None
        for resident in self.residents:
            if rows is None:
                resident.fail(OLD_CLUSTER)
            resident.send_soon()

    def request_report(self) -> None:
        """Ask the cluster soon about the actors whose `awaits_report` is true."""
        self._watcher.wake()

    def start_step(self, resident: Resident, step: SentStep, task: StartTask) -> None:
        self._steps[step.task] = resident, step
        if resident.options["prints"]:
            self._output.begin(step.calls[0] if step.calls else resident, step.task)
        for request in step.requests:
            own = (each for each in request.arguments.given.values() if _is_private(each, request))
            self._step_data.update(each.task for each in own if each.task)
        self.calls.start(task)
        self._watcher.watch()

    def forget_step(self, task: int) -> None:
        self._steps.pop(task, None)

    def remove_resident(self, resident: Resident) -> None:
        with self.lock:
            self.residents = {each: None for each in self.residents if each is not resident}

    def begin(self, calls: list[MethodCall]) -> list[MethodCall]:
        """Make it too late to cancel the calls, and return those that have not been cancelled."""
        with self.lock:
            for call in calls:
                call.begun = not call.withdrawn
        return [call for call in calls if call.begun]

    def without_killed(self, calls: Sequence[MethodCall]) -> list[MethodCall]:
        """End the calls that the user has killed, and return the others."""
        for call in calls:
            if call.is_killed:
                self.reject(call, outcomes.CallKilled(f"{call} was killed"))
        return [call for call in calls if not call.is_killed]

    def resolve(self, call: MethodCall, value: Any) -> None:
        self._finish(call, call.set_result, value)

    def reject(self, call: MethodCall, error: BaseException) -> None:
        if isinstance(error, outcomes.ActorFailed):  # Each future needs its own, because raising adds to a traceback.
            cause, error = error.__cause__, copy.copy(error)
            error.__cause__ = cause
        self._finish(call, call.set_exception, error)

    # --- Futures as arguments ---

    def new_path(self) -> Path:
        """Return the path for a new temporary file."""
        return self._backend_opened.result().folder / f"outcome-{next(self._file_numbers)}"

    def _awaits_inputs(self, call: Call[Any], request: CallRequest) -> bool:
        if not self.arguments.awaits(request, partial(self._post, self._unpark, call), is_step=False):
            return False
        self.arguments.parked.add(call)
        return True

    def _unpark(self, call: Call[Any]) -> None:
        self.arguments.parked.discard(call)
        self._start(call)

    def _register_task(self, call: Call[Any], task: int) -> None:
        super()._register_task(call, task)
        self.arguments.on_task(call)

    def _settle(self, call: Call[Any], piece: Path | bytearray | bytes) -> None:
        self.arguments.on_result(call, piece)
        super()._settle(call, piece)

    def _forget(self, call: Call[Any]) -> None:
        super()._forget(call)
        if not self.broken:
            self.arguments.on_end(call)
        if isinstance(call, MethodCall) and call.withdrawn:
            call.target.send_soon()

    # --- Hooks of the base classes ---

    def _on_task_end(self, end: End) -> None:
        found = self._steps.pop(end.task, None)
        if found is None:
            super()._on_task_end(end)
            return
        resident, step = found
        has_value = end.state == "done" and step.op != steps.SAVE and not {"broken", "diverged"} & end.values.keys()
        resident.on_end(step, end, has_value=has_value)
        self._end_if_over()

    def _kill(self, call: Call[Any]) -> None:
        if not isinstance(call, MethodCall):
            super()._kill(call)
        elif not call.done() and not call.target.kill(call):
            self.reject(call, outcomes.CallKilled(f"{call} was killed"))
            call.target.send_soon()

    def _release_data(self, upload: tuple[int, int]) -> None:
        if upload[0] in self._step_data:
            self._step_data.remove(upload[0])
            self.calls.release([upload[0]])
        else:
            super()._release_data(upload)

    def _may_release(self, task: int) -> bool:
        is_step_data = task in self._step_data
        self._step_data.discard(task)
        return is_step_data or super()._may_release(task)

    def _is_call(self, task_name: str) -> bool:
        return super()._is_call(task_name) and not task_name.startswith(PREFIX)

    def _adopt(self) -> None:
        super()._adopt()
        if self._first_task > 1 and self.calls.has_new_rules:
            self._earlier = self._loop.create_task(self._list_earlier())
            self._earlier.add_done_callback(lambda task: task.cancelled() or task.exception())

    async def _list_earlier(self) -> dict[str, int]:
        rows = [row for row in await self.calls.actors() or () if row["actor"] < self._first_task]
        self._watcher.orphans = {row["actor"] for row in rows if not row["name"]}
        if self._watcher.orphans:
            self._watcher.wake()
        return {row["name"]: row["actor"] for row in rows if row["name"]}

    # --- Shutdown ---

    def _close_residents(self, at_once: bool) -> None:
        """Stop each actor once its calls have ended, which may free a slot that other calls are waiting for."""
        chains = [each for each in self.residents if isinstance(each, ActorChain)]
        for stream in [each for each in self.residents if not isinstance(each, ActorChain)]:
            stream.stop(RuntimeError(f"the Executor was shut down before the end of the {stream}"))
        for pool in dict.fromkeys(chain.pool for chain in chains if isinstance(chain.pool, PoolQueue)):
            (pool.hand_out_all if at_once and self.settings.name else pool.drop)()
        for chain in chains:
            if at_once and self.settings.name and self.can_have_actors():
                chain.send(ahead=math.inf)  # The calls of a named Executor continue without it.
                chain.save_now()
            if chain.pool is None and not chain.is_persistent:
                chain.drop()

    def _is_over(self) -> bool:
        if not super()._is_over():
            return False
        if self._at_once or self.broken or not self.settings.name:
            return True
        # Save the named actors, so that they do not depend on arguments that only this process has.
        for resident in self.residents:
            if isinstance(resident, ActorChain) and resident.is_persistent:
                resident.save_now()
            else:
                resident.stop(outcomes.ActorFailed(f"{resident} has been stopped"))
        if not self._last_save_until_s:
            self._last_save_until_s = self.now_s() + LAST_SAVE_S
            self.later(LAST_SAVE_S, self._end_if_over)
        is_waiting = any(isinstance(each, ActorChain) and each.is_unsettled for each in self.residents)
        return not is_waiting or self.now_s() >= self._last_save_until_s - 0.01

    def _break(self, reason: str) -> None:
        super()._break(reason)
        for resident in self.residents:
            resident.stop(BrokenProcessPool(f"{resident} cannot continue: {reason}"))


def _is_private(given: Any, request: CallRequest) -> bool:
    """Return whether an input of a method's call is one that no ordinary call can use too."""
    return given is request.arguments.shared or type(given) is HeldOutcome


def _call(action: Callable[[], None]) -> None:
    action()


def _raise(error: Exception) -> None:
    raise error
