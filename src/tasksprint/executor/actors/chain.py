"""Turns the calls of one actor into a chain of steps, and resolves their futures in order.

The cluster replays the chain by itself after a failure, even while no caller is connected. This module decides only
what the steps are. If a step fails for good, because a call is killed, times out or keeps crashing its process, the
later steps fail with it. Their calls are then sent again on top of the last good step, so the failed call has no effect
on the object.
"""

from __future__ import annotations

import json
import logging
import math
from collections import deque
from collections.abc import Sequence
from concurrent.futures import CancelledError
from itertools import takewhile
from pickle import PicklingError
from typing import Any, NamedTuple, Protocol

from tasksprint.executor import outcomes
from tasksprint.executor.actors.batching import Batcher
from tasksprint.executor.actors.definition import Definition
from tasksprint.executor.actors.held_outcome import Encoded, decoded
from tasksprint.executor.actors.method_call import MethodCall
from tasksprint.executor.actors.resident import Resident, SentStep, Services
from tasksprint.executor.actors.saving import SavedStates, SaveSchedule
from tasksprint.executor.actors.step_tasks import Inputs, Setups
from tasksprint.executor.futures import CallRequest
from tasksprint.submitter.caller_job import End
from tasksprint.view.operations import ACTOR_FAILED
from tasksprint.view.vocabulary import ActorState, split_failure
from tasksprint.worker.actors import steps
from tasksprint.worker.pickling import blobs

# The number of steps that may be on the cluster at a time. A step that has room for more calls is sent only if fewer
# than SMALL_AHEAD are there. The steps of a named Executor continue without it, so it sends many more.
SMALL_AHEAD, AHEAD, NAMED_AHEAD = 2, 4, 1_000
UNSAFE_S = 2.0  # A state that the user waits for and that is not safe after this time may have been lost.
UNSAVED_ADVICE = (
    "After a failure, all its calls will be repeated. Mark the methods that do not change the object with "
    "@tasksprint.read_only, or define __getstate__ and __setstate__."
)
_logger = logging.getLogger("tasksprint")


class Link(NamedTuple):
    """A step that later steps can build on."""

    task: int
    may_have_state: bool  # Whether the step tries to save the object.


class Pool(Protocol):
    """The pool that an actor belongs to, as the actor sees it."""

    @property
    def is_stuck(self) -> bool: ...

    def send_soon(self) -> None: ...

    def put_back(self, calls: Sequence[MethodCall]) -> None: ...

    def on_member_stopped(self, member: ActorChain, calls: list[MethodCall]) -> None: ...


class ActorChain(Resident):
    """The calls and steps of one actor."""

    def __init__(self, residents: Services, definition: Definition, name: str = "") -> None:
        super().__init__(residents, definition.kind, definition.options, name)
        self.definition = definition
        self.pool: Pool | None = None
        self.queue: deque[MethodCall] = deque()
        self.batcher = Batcher(is_enabled=not (definition.options["timeout_s"] or definition.options["prints"]))
        self.is_ready = False  # Whether the object is known to exist, or to be rebuilt without delay.
        self.is_dropped = False  # Whether no more calls can come.
        self._constructor: tuple[CallRequest, int] | None = None  # The constructor's request and seed, until sent.
        self._is_adopting = False  # Whether the steps of an earlier Executor must end first.
        self._tail = self._confirmed = Link(0, False)  # The latest step that was sent, and the latest that succeeded.
        self._schedule, self._states = SaveSchedule(), SavedStates()
        self._has_warned = False

    def __str__(self) -> str:
        return f"actor {self.name!r} ({self.tasks.kind})" if self.name else f"actor {self.tasks.kind}"

    @property
    def is_persistent(self) -> bool:
        """Whether the actor outlives this Executor."""
        return bool(self.name and self.residents.job.settings.name)

    @property
    def has_calls(self) -> bool:
        return bool(self.queue or self._states.awaited) or any(step.calls for step in self.flight)

    @property
    def is_needed(self) -> bool:
        return self.has_calls if self.pool is None else self.pool.is_stuck

    # --- Requests from the user ---

    def construct(self, request: CallRequest, seed: int) -> None:
        self._constructor = request, seed
        self.send_soon()

    def adopt(self, number: int, setups: Setups) -> None:
        """Take over an actor that an earlier Executor has created."""
        self.number, self.tasks.setups, self._is_adopting = number, setups, True
        self.residents.request_report()

    def enqueue(self, call: MethodCall) -> None:
        if self.error is not None:
            self.residents.reject(call, self.error)
            return
        self.queue.append(call)
        self.send_soon()

    def kill(self, call: MethodCall) -> bool:
        """Kill the step that has the call. Return False if the call is in no step."""
        step = next((step for step in self.flight if any(each is call for each in step.calls)), None)
        if step is not None:
            call.is_killed = True
            self.calls.kill(step.task)
        return step is not None

    def drop(self) -> None:
        """Stop the actor once its calls have ended."""
        self.is_dropped = True
        self.send_soon()

    def save_now(self) -> None:
        """Save the object after the calls that have been sent, if they have changed it."""
        if self._schedule.has_changes and self.error is None:
            self._send_save([])

    @property
    def is_unsettled(self) -> bool:
        """Whether the actor has work left that cannot finish once this process has exited."""
        has_uploads = any(step.requests for step in self.flight) or any(
            requests for _, requests in self._states.history
        )
        return self._constructor is not None or (bool(self.flight) and (self.residents.job.is_local or has_uploads))

    # --- Sending ---

    def send(self, ahead: float = 0) -> None:
        """Send the calls that can be sent, until `ahead` steps are on the cluster."""
        if self.is_dropped and not self.has_calls:
            self.stop(outcomes.ActorFailed(f"{self} has been stopped"))
            return
        if self._is_adopting or (self._constructor is not None and not self._send_constructor(*self._constructor)):
            return
        if not (self.is_ready or self.flight):
            self._send_calls([], self._tail)  # An empty step, which succeeds once the object has been rebuilt.
        most = ahead or (NAMED_AHEAD if self.residents.job.settings.name else AHEAD)
        while len(self.flight) < most and self._is_next_ready():
            count, is_full = self.batcher.size(takewhile(self._is_plain, self.queue))
            if not (is_full or ahead or count < len(self.queue)) and len(self.flight) >= SMALL_AHEAD:
                break
            calls = self.residents.begin([self.queue.popleft() for _ in range(count or 1)])
            if calls and calls[0].op == steps.SAVE:
                self._send_save(calls)
            elif calls:
                self._send_calls(calls, self._tail)
                self._save_if_due()
        self._save_if_due()

    def _is_plain(self, call: MethodCall) -> bool:
        """Return whether the call can be sent without looking at its arguments again."""
        request = call.request
        return request is not None and not self.residents.arguments.awaits(request, self.send_soon)

    def _is_next_ready(self) -> bool:
        """Return whether the first call in the queue can be sent. Calls that have been cancelled are removed."""
        while self.queue:
            call = self.queue[0]
            if call.withdrawn or call.done():
                self.queue.popleft()
            elif call.request is None:
                return True
            elif self.residents.arguments.awaits(call.request, self.send_soon):
                return False
            elif reason := self.residents.arguments.missing(call.request):
                self.residents.reject(self.queue.popleft(), CancelledError(reason))
            else:
                return True
        return False

    def _send_constructor(self, request: CallRequest, seed: int) -> bool:
        if self.residents.arguments.awaits(request, self.send_soon):
            return False
        if reason := self.residents.arguments.missing(request):
            self.fail(reason)
            return False
        self._constructor = None
        self.tasks.setups.add(request)
        self._describe()
        inputs = Inputs()
        inputs.add(request.inputs)
        step = steps.Step(op=steps.CREATE, calls=[[request.function.blob, seed, request.arguments.blob]])
        task = self.tasks.task((self.number, self.number), "__init__", step, inputs, (), with_setups=True)
        self._tail = Link(self.number, False)
        self.start(SentStep(self.number, steps.CREATE, [], [request] if _has_inputs(request) else []), task)
        return True

    def _describe(self) -> None:
        self.define(self.definition.description(self.tasks.setups) if self.is_persistent else b"")

    def _send_calls(
        self, calls: list[MethodCall], after: Link, *, is_oldest: bool = False, op: str = steps.READ
    ) -> None:
        """Send a step with these calls. `op` applies only if there are none."""
        op = calls[0].op if calls else op
        inputs, rows, requests = Inputs(), [], []
        for call in calls:
            request = call.request
            assert request is not None
            row = [call.method, self.residents.seed_of(call.number), request.arguments.blob]
            if request.table.blob or not request.modules <= self.definition.modules:
                row += [request.context.blob, request.table.blob]
                inputs.add(request.inputs)
                if self.tasks.setups.add(request) and self.is_persistent:
                    self._describe()
            elif request.arguments.given:
                inputs.add(request.arguments.given)
            rows.append(row)
            if _has_inputs(request):
                requests.append(request)
        sent = SentStep(self.calls.next_task, op, calls, requests)
        self._start(sent, calls[0].method if calls else "", steps.Step(op=op, calls=rows), inputs, after, is_oldest)
        if op == steps.CHANGE:
            self._tail = Link(sent.task, False)
            self._schedule.changed(self.now_s, self.batcher.seconds(calls))

    def _send_save(self, calls: list[MethodCall]) -> None:
        if self._tail.may_have_state:
            # The step after a save carries the actor's code. Such large arguments would keep a state out of the log.
            self._send_calls([], self._tail, op=steps.CHANGE)
        sent = SentStep(self.calls.next_task, steps.SAVE, calls)
        self._start(sent, "(save)", steps.Step(op=steps.SAVE), Inputs(), self._tail, False)
        self._tail = Link(sent.task, True)
        self._schedule.sent()

    def _start(
        self, sent: SentStep, method: str, step: steps.Step, inputs: Inputs, after: Link, is_oldest: bool
    ) -> None:
        chain = [(after.task, "token"), *([(after.task, "state")] if after.may_have_state else [])]
        task = self.tasks.task((sent.task, self.number), method, step, inputs, chain, with_setups=after.may_have_state)
        self.start(sent, task, is_oldest=is_oldest)

    def _save_if_due(self) -> None:
        due_s, now_s = self._schedule.due_s(), self.now_s
        if due_s <= now_s:
            self._send_save([])
        elif due_s < self._schedule.timer_s:
            self._schedule.timer_s = due_s
            self.residents.thread.later(due_s - now_s, self._on_save_timer)

    def _on_save_timer(self) -> None:
        self._schedule.timer_s = math.inf
        self.send_soon()

    # --- Steps that have ended ---

    def handle(self, step: SentStep, end: End) -> None:
        kind, description = split_failure(end.error)
        if kind == ACTOR_FAILED or "broken" in end.values or (step.op == steps.CREATE and end.state != "done"):
            self.flight.appendleft(step)
            if "broken" in end.values:
                description = f"its constructor raised {json.loads(end.values['broken'])}"
            elif kind != ACTOR_FAILED:
                description = str(outcomes.failure("its constructor", end.error))
            self.fail(description)
        elif end.state == "failed" and step.op != steps.SAVE and not step.calls:
            self.fail(str(outcomes.failure("rebuilding it", end.error)))
        elif end.state != "done":
            self._repair(step, end)
        else:
            self._confirm(step)
            {steps.CREATE: self._created, steps.SAVE: self._saved}.get(step.op, self._returned)(step, end)
        if self.pool is not None:
            self.pool.send_soon()

    def _confirm(self, step: SentStep) -> None:
        """Make a step that has succeeded the one that a repair builds on, and release what it replaces."""
        self.is_ready, self._states.confirmed_s = True, self.now_s
        if step.op == steps.READ:
            self.residents.release(step.task)
            return
        if self._confirmed.task and self._confirmed.task not in self._states.tasks:
            self.residents.release(self._confirmed.task)
        self._confirmed = Link(step.task, step.op == steps.SAVE)
        self._states.history.append((step.task, step.requests))

    def _created(self, step: SentStep, end: End) -> None:
        kind, value = self._decode(step, step.value, "its constructor")
        if kind != blobs.VALUE:
            self.fail(f"its constructor raised {type(value).__name__}: {value}", value)

    def _returned(self, step: SentStep, end: End) -> None:
        calls = step.calls
        if calls:
            self.batcher.measure(json.loads(end.values["took_s"]), end.size / len(calls))
        if len(calls) == 1:
            self._resolve(step, calls[0], step.value)
            return
        kind, found = self._decode(step, step.value, self)
        for call, outcome in zip(calls, found if kind == blobs.VALUE else [None] * len(calls), strict=True):
            if kind != blobs.VALUE:
                self.residents.reject(call, found)
            elif type(outcome) is tuple:
                self._resolve(step, call, outcome)
            else:
                self.residents.open_calls.resolve(call, outcome)

    def _resolve(self, step: SentStep, call: MethodCall, encoded: Encoded | None) -> None:
        kind, value = self._decode(step, encoded, call)
        if kind != blobs.VALUE or type(value) not in blobs.SIMPLE:
            call.encoded = encoded
        (self.residents.open_calls.resolve if kind == blobs.VALUE else self.residents.reject)(call, value)

    def _decode(self, step: SentStep, encoded: Encoded | None, what: object) -> tuple[str, Any]:
        if encoded is None:
            return blobs.ERROR, outcomes.CallFailed(f"{what} has ended, but its result is lost: {step.fetch_error}")
        try:
            return decoded(encoded)
        except BaseException as fault:  # Unpickling runs user code, which may raise anything.
            return blobs.ERROR, outcomes.unloadable(what, fault)

    def _saved(self, step: SentStep, end: End) -> None:
        took_s = json.loads(end.values["took_s"])[""]
        if "saved" not in end.values:
            self._schedule.failed(took_s)
            problem = f"{self} cannot be saved: {json.loads(end.values['unsaved'])}"
            for call in step.calls:
                self.residents.reject(call, PicklingError(problem))
            if not (step.calls or self._has_warned):
                self._has_warned = True
                _logger.warning("%s. %s", problem, UNSAVED_ADVICE)
            return
        self._schedule.saved(took_s, end.size)
        self._states.tasks.append(step.task)
        self._states.awaited += [(step.task, call) for call in step.calls]
        if json.loads(end.values["saved"]) == "logged":
            self._mark_safe(step.task)
        else:
            self.residents.request_report()

    def _mark_safe(self, task: int) -> None:
        older, calls = self._states.mark_safe(task)
        for each in older:
            self.residents.release(each)
        for call in calls:
            self.residents.open_calls.resolve(call, None)

    def _repair(self, step: SentStep, end: End) -> None:
        """Fail the call that made a step fail, and send the other calls again."""
        self.residents.release(step.task)
        is_killed = end.state == "killed"
        again = []
        for call in step.calls:
            if call.is_killed:
                self.residents.reject(call, outcomes.CallKilled(f"{call} was killed"))
            elif len(step.calls) == 1 and not is_killed:
                self.residents.reject(call, outcomes.failure(call, end.error))
            else:
                call.is_alone = call.is_alone or not is_killed
                again.append(call)
        if step.op == steps.READ and self.pool is None:
            for call in reversed(again):
                self._send_calls([call], self._confirmed, is_oldest=True)
            return
        if step.op == steps.SAVE:
            self._schedule.failed(0.0)
        if step.op != steps.READ:
            again += self._rewind()
        (self if self.pool is None else self.pool).put_back(again)

    def _rewind(self) -> list[MethodCall]:
        """Abandon the steps after a failed one, all of which depend on it, and return their calls."""
        calls: list[MethodCall] = []
        while self.flight:
            step = self.flight.popleft()
            self.abandon(step)
            calls += step.calls
        self._tail, self._schedule.in_flight = self._confirmed, 0
        self._schedule.changed(self.now_s, 0.0)
        return calls

    def put_back(self, calls: Sequence[MethodCall]) -> None:
        self.queue.extendleft(reversed(self.residents.without_killed(calls)))

    # --- Reports from the cluster ---

    @property
    def awaits_report(self) -> bool:
        return self._is_adopting or (bool(self._states.tasks) and self._states.tasks[-1] > self._states.safe)

    def on_report(self, row: dict[str, Any]) -> None:
        if row["safe"] > self._states.safe and row["safe"] in self._states.tasks:
            self._mark_safe(row["safe"])
            self.send_soon()
        if self._is_adopting and not row["steps"]:
            self._finish_adoption(row)
        elif self.pool is not None and self.is_ready and row["state"] in (ActorState.WAITING, ActorState.UNPLACEABLE):
            self._hand_back()
        elif self._states.awaited and not self.flight and self.now_s > self._states.confirmed_s + UNSAFE_S:
            # The state may have been lost before it was copied. The cluster recomputes it only if a step needs it.
            self._send_calls([], self._tail)

    def _finish_adoption(self, row: dict[str, Any]) -> None:
        self._is_adopting, self.is_ready = False, True
        if not row["last"]:
            self.fail("its constructor did not finish")
            return
        if row["broken_at"] > row["last"]:
            _logger.warning(
                "a call of %s failed while no script was connected, and the calls after it were dropped: %s",
                self,
                row["broken_by"],
            )
        self._states.tasks, self._states.safe = row["saves"], row["safe"]
        self._tail = self._confirmed = Link(row["last"], row["last"] in self._states.tasks)
        if not self._tail.may_have_state and row["last"] != self.number:
            self._schedule.changed(self.now_s, 0.0)
        self.send_soon()

    def _hand_back(self) -> None:
        """Return the calls to the pool, because this actor has lost its host and cannot get another."""
        assert self.pool is not None
        self.is_ready = False
        for step in self.flight:
            if step.end is None:
                self.calls.kill(step.task)
        self.pool.put_back([self.queue.popleft() for _ in range(len(self.queue))])

    def on_stopped(self, error: BaseException) -> None:
        calls = [*(call for step in self.flight for call in step.calls), *self.queue]
        waiting = [call for _, call in self._states.awaited]
        for task in {*self._states.tasks, self._confirmed.task} - {0}:
            self.residents.release(task)
        self._constructor, self._states.awaited = None, []
        self.queue.clear()
        self._states.history.clear()
        if self.pool is not None:
            self.pool.on_member_stopped(self, calls)
            return
        for call in (*waiting, *calls):
            self.residents.reject(call, error)


def _has_inputs(request: CallRequest) -> bool:
    """Return whether the request keeps data available that is not part of its step."""
    return bool(request.arguments.given or request.arguments.spooled or request.function.given or request.table.blob)
