"""Turns the calls of one actor into a chain of steps, and resolves their futures in order.

The cluster replays the chain by itself after a failure, even while no caller is connected. This module decides only
what the steps are. If a step fails for good, because a call is killed, times out or keeps crashing its process, the
later steps fail with it. Their calls are then sent again on top of the last good step, so the failed call has no effect
on the object. If a replay differs but none of its answers has been given yet (see `saving`), the actor goes back to its
last save in the same way. Quick calls that the script waits for need no steps (see `leased_calls`).
"""

import copy
import json
import math
from collections import deque
from collections.abc import Sequence
from concurrent.futures import CancelledError
from functools import partial
from itertools import islice, takewhile
from pickle import PicklingError
from typing import Any, Protocol

from msgspec.structs import replace

from tasksprint.executor import outcomes
from tasksprint.executor.actors import answers
from tasksprint.executor.actors.batching import Batcher, may_differ
from tasksprint.executor.actors.definition import Definition
from tasksprint.executor.actors.earlier_calls import EarlierCall, FailedStep
from tasksprint.executor.actors.leased_calls import QUICK_S, LeasedCalls
from tasksprint.executor.actors.method_call import MethodCall, Restart, label_of
from tasksprint.executor.actors.resident import Resident, SentStep, Services
from tasksprint.executor.actors.saving import COSTLY_TOTAL_S, Link, SavedStates, SaveSchedule
from tasksprint.executor.actors.step_tasks import Inputs, Setups
from tasksprint.executor.actors.suspended import BLOCKED_S, SuspendedCalls
from tasksprint.executor.files.task_files import TaskFiles
from tasksprint.executor.futures import CallRequest
from tasksprint.executor.options import HAS_CORES
from tasksprint.limits import SAVING_ARGS_BYTES, SAVING_INPUTS
from tasksprint.pickling import blobs
from tasksprint.submitter.caller_job import End
from tasksprint.view.operations import ACTOR_FAILED
from tasksprint.view.vocabulary import ActorState, split_failure
from tasksprint.worker.actors import steps
from tasksprint.worker.file_requests import LACKS_OWN_FILES

# The number of steps that may be on the cluster at a time. A step that has room for more calls is sent only if fewer
# than SMALL_AHEAD are there. The steps of a named Executor continue without it, so it sends many more.
SMALL_AHEAD, AHEAD, NAMED_AHEAD = 2, 4, 1_000
UNSAFE_S = 2.0  # A state that the user waits for and that is not safe after this time may have been lost.
REPLAY_ADVICE = "To replay no call that has been answered, create it with options(saves='always')"
COSTLY = (
    "spends most of its time on saving its state, {:.0f} ms before each answer. If its methods are deterministic, "
    "create it with options(saves='periodic'), and otherwise with saves='always' to accept this"
)
BLOCKS = (
    "cannot start {}, because {} has not ended after {:.0f} s. An async call lets later calls run only while it waits "
    "for an event, queue, lock or semaphore of asyncio, and while its actor has no timer, connection or thread. It "
    "never does in a pool or with timeout_s. To limit a wait, pass the timeout to result() instead"
)
NOT_REPEATED = "No call that has changed the actor is repeated, because it cannot be saved"
GIVEN_UP = "restarts from its last save, without the calls that were waiting because its old code cannot run"
NAMED_ADVICE = "Executor.restart continues from its last save, and Executor.kill discards it"
POLL_S, POLL_MAX_S = 0.02, 0.25  # The time for which a step waits for overlapping calls doubles from the first value.


class Pool(Protocol):
    """The pool that an actor belongs to, as the actor sees it."""

    @property
    def is_stuck(self) -> bool: ...

    def send_soon(self) -> None: ...

    def put_back(self, calls: Sequence[MethodCall]) -> None: ...

    def on_member_stopped(self, member: ActorChain, calls: list[MethodCall], *, has_changes: bool) -> None: ...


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
        self._tail = Link(0, False)  # The latest step that was sent.
        self._schedule, self._states = SaveSchedule(definition.options["saves"]), SavedStates()
        self._suspended = SuspendedCalls(self, self._poll_suspended, lambda: not self.is_dropped or self._is_busy)
        self._leased = LeasedCalls(self, self._on_leased_end)  # Its call stays first in the queue.

    def __str__(self) -> str:
        return f"actor {self.name!r} ({self.tasks.kind})" if self.name else f"actor {self.tasks.kind}"

    @property
    def is_persistent(self) -> bool:
        """Whether the actor outlives this Executor."""
        return bool(self.name and self.residents.job.settings.name)

    @property
    def is_adopting(self) -> bool:
        """Whether no call can be sent yet, because the steps of an earlier Executor have not ended."""
        return self._is_adopting

    @property
    def has_calls(self) -> bool:
        return bool(self._suspended.calls) or self._is_busy

    @property
    def _is_busy(self) -> bool:
        return bool(self.queue or self._states.awaited or self._states.held) or any(step.calls for step in self.flight)

    @property
    def is_needed(self) -> bool:
        return self.has_calls if self.pool is None else self.pool.is_stuck

    # --- Requests from the user ---

    def construct(self, request: CallRequest, seed: int) -> None:
        self._constructor = request, seed
        self.send_soon()

    def adopt(self, number: int, setups: Setups, files: TaskFiles | None) -> None:
        """Take over an actor that an earlier Executor has created."""
        self.number, self.tasks.setups, self._is_adopting = number, setups, True
        self.use_files(files)
        self.residents.request_report()

    def enqueue(self, call: MethodCall) -> None:
        if self.error is not None and isinstance(call, Restart) and self._states.safe:
            self.error = None
            self.residents.add_again(self)
            self._go_back()
        if self.error is not None:
            self.residents.reject(call, self.error)
            return
        self.queue.append(call)
        self.residents.open_calls.counter.called_actors.add(self.number)
        self.send_soon()

    def kill(self, call: MethodCall) -> bool:
        """Kill the step that has the call. Return False if the call is in no step."""
        step = next((step for step in self.flight if any(each is call for each in step.calls)), None)
        # A call whose answer waits for a save keeps that answer, unless it turns out to be suspended.
        is_held = any(each is call for held in self._states.held for each in held.calls)
        call.is_killed |= step is not None or is_held or call.is_suspended
        if step is not None:
            self.calls.kill(step.task)
        elif call.is_suspended:
            self._poll_suspended()
        if call.was_leased and not is_held and self.error is None:
            self._stop_leased(call)
        return call.is_killed or isinstance(call, Restart)  # It is too late to kill a restart.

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
        is_tied = self.residents.job.is_local or has_uploads or self.tasks.files.has_written
        return self._constructor is not None or (bool(self.flight) and is_tied)

    # --- Sending ---

    def send(self, ahead: float = 0) -> None:
        """Send the calls that can be sent, until `ahead` steps are on the cluster."""
        if self.is_dropped and not self.has_calls:
            self.stop(outcomes.ActorFailed(f"{self} has been stopped"))
            return
        if self._is_adopting or (self._constructor is not None and not self._send_constructor(*self._constructor)):
            return
        if self._leased.call is not None or self._send_leased():
            return
        if not (self.is_ready or self.flight):
            self._send_calls([], self._tail)  # An empty step, which succeeds once the object has been rebuilt.
        most = ahead or (NAMED_AHEAD if self.residents.job.settings.name else AHEAD)
        while (sent := len(self.flight) - self._schedule.in_flight) < most and self._is_next_ready():
            if isinstance(first := self.queue[0], Restart):
                self._restart(first)
                return
            if not ahead and self._must_wait(first):
                break
            if first.request is not None and not self.has_files_for(first.request):
                break
            self._log_leased_state()
            count, is_full = self.batcher.size(takewhile(partial(self._may_join, first), self.queue))
            if not (is_full or ahead or count < len(self.queue)) and sent >= SMALL_AHEAD:
                break
            calls = self.residents.begin([self.queue.popleft() for _ in range(count or 1)])
            if calls and calls[0].op == steps.SAVE:
                self._send_save(calls)
            elif calls:
                self._send_calls(calls, self._tail, overlaps=calls[0].overlaps and not ahead)
                self._save_if_due()
        self._save_if_due()
        if self.is_dropped and not self.flight:  # Its calls may be waiting for an actor that waits for its slot.
            self.residents.offer_slots()

    def _must_wait(self, call: MethodCall) -> bool:
        """Return whether the steps on the cluster must end, or their state be safe, before the call is sent."""
        if self.flight and (self.flight[-1].overlaps or self.flight[-1].saves):
            return True
        if (call.overlaps or self.tasks.files.has_written) and (self.flight or self._states.held):
            return True
        # A large state that is not safe yet may be replaced by a different one, so no answer may depend on it.
        return self._awaits_copies and bool(self.flight or not self._states.is_safe)

    @property
    def _awaits_copies(self) -> bool:
        """Whether answers wait until a large state is safe. A temporary cluster has no second client to copy it to."""
        schedule = self._schedule
        return schedule.holds_answers and schedule.awaits_copies and not self.residents.job.backend.is_temporary

    def _may_join(self, first: MethodCall, call: MethodCall) -> bool:
        """Return whether the call can be sent with the first, without looking at its arguments again."""
        request = call.request
        if request is None or first.request is None or self.residents.arguments.awaits(request, self.send_soon):
            return False
        if call is first or request.files is None:
            return True
        has_arrived = any(each.has_files for each in request.awaited)
        return not has_arrived and self.tasks.files.serves(first.request.files, request.files)

    def _is_next_ready(self) -> bool:
        """Return whether the first call in the queue can be sent. Calls that have been cancelled are removed."""
        while self.queue:
            call = self.queue[0]
            if call.withdrawn or call.done():
                self.queue.popleft()
            elif call.request is None:
                return True
            elif self.residents.arguments.awaits(call.request, self.send_soon) or self.tasks.files.unsent:
                return False
            elif reason := self.residents.arguments.missing(call.request):
                self.residents.reject(self.queue.popleft(), CancelledError(reason))
            else:
                return True
        return False

    def _send_constructor(self, request: CallRequest, seed: int) -> bool:
        if self.residents.arguments.awaits(request, self.send_soon) or self._awaits_slot():
            return False
        if not self.has_files_for(request):
            return False
        if reason := self.residents.arguments.missing(request):
            self.fail(reason)
            return False
        self._constructor = None
        self.use_files(request.files)
        inputs = Inputs()
        inputs.add(request.inputs, self.residents.task_without_slot)
        self.tasks.setups.add(request, self.residents.task_without_slot)
        if not self.residents.job.settings.name:  # Otherwise the actor may outlive the only source of that data.
            self.tasks.setups.keep_put(request)
        self.tasks.setups.torch_seeds[0] = seed
        self.tasks.setups.may_have_handles = self.residents.has_handles
        self._describe()
        step = steps.Step(op=steps.CREATE, calls=[[request.function.blob, seed, request.arguments.blob]])
        if may_differ(request):
            step["may_differ"] = True
        task = self.tasks.task((self.number, self.number), "__init__", step, inputs, (), with_setups=True)
        self._tail = Link(self.number, False)
        self.start(SentStep(self.number, steps.CREATE, [], [request] if _has_inputs(request) else []), task)
        if self._schedule.holds_answers:
            self._send_save([], is_automatic=True)
        return True

    def _awaits_slot(self) -> bool:
        """Return whether the actor waits for a slot of a local cluster. If none will be free, it shares the cores."""
        residents = self.residents
        if not residents.job.is_local or HAS_CORES in self.definition.options:
            return False
        started = (each for each in residents.live if isinstance(each, ActorChain) and each.number)
        holders = list(islice((each for each in started if each.definition.options["cores"]), residents.job.workers))
        if sum(each.definition.options["cores"] for each in holders) < residents.job.workers:
            return False
        may_wait = not (self.is_persistent or self.pool or residents.is_shared(self))
        is_leaving = any(each.is_dropped and (each.flight or not each.has_calls) for each in holders)
        if may_wait and (is_leaving or not self.has_calls):
            return True
        self.tasks.share_cores()
        self.definition = replace(self.definition, options=self.tasks.options)
        return False

    def note_handles(self) -> None:
        """Record for later scripts that the actor may hold handles, whose calls they must carry."""
        self.tasks.setups.may_have_handles = True
        if self.is_persistent and self.number and not (self._is_adopting or self._is_restarting):
            self._describe()

    def _describe(self, **fields: Any) -> None:
        description = self.definition.description(self.tasks.setups) if self.is_persistent else b""
        holds_answers, mode = self._schedule.holds_answers, self._schedule.mode
        self.define(description, saves_calls=holds_answers, refuses_replays=mode != "periodic", **fields)

    def _store_code(self, after: Link) -> None:
        """Prepare for a step that may have to load a state. One follows every save, so it must be small."""

        def start(blob: str) -> int:
            self.calls.start(task := self.tasks.data(self.calls.next_task, self.number, blob))
            return task.task

        if after.may_have_state and self.tasks.setups.store(start) and not self._is_restarting:
            self._describe()

    def _send_calls(
        self, calls: list[MethodCall], after: Link, *, is_oldest: bool = False, overlaps: bool = False
    ) -> None:
        op = calls[0].op if calls else steps.READ
        inputs, rows, requests = Inputs(), [], []
        for call in calls:
            if isinstance(call, EarlierCall):  # The other calls of its step come from the same stored one.
                rows.append(call.row)
                inputs = call.step.inputs
                continue
            request = call.request
            assert request is not None
            if call is calls[0]:
                self.use_files(request.files)
            row = [call.method, self.residents.seed_of(call.number), request.arguments.blob]
            if request.table.blob or not request.modules <= self.definition.modules:
                row += [request.context.blob, request.table.blob]
                inputs.add(request.inputs, self.residents.task_without_slot)
                if self.tasks.setups.add(request, self.residents.task_without_slot) and self.is_persistent:
                    self._describe()
            elif request.arguments.given:
                inputs.add(request.arguments.given)
            rows.append(row)
            if _has_inputs(request):
                requests.append(request)
        self._store_code(after)
        sent = SentStep(self.calls.next_task, op, calls, requests, overlaps=overlaps)
        step = steps.Step(op=op, calls=rows)
        if any(map(may_differ, requests)) or any(isinstance(it, EarlierCall) and it.step.may_differ for it in calls):
            step["may_differ"] = True
        if op == steps.CHANGE and self._may_suspend:
            step["may_suspend"] = True
        if op == steps.CHANGE and self._may_save_with(calls):
            step["saves"] = sent.saves = True
        if overlaps:
            step["overlap_s"] = min(POLL_S * 2 ** min(10, *(call.polls for call in calls)), POLL_MAX_S)
        self._start(sent, calls[0].method if calls else "", step, inputs, after, is_oldest)
        if op == steps.CHANGE:
            self._tail, sent.is_held = Link(sent.task, False), self._schedule.holds_answers
            self._schedule.changed(self.now_s, self.batcher.seconds(calls))

    def _may_save_with(self, calls: list[MethodCall]) -> bool:
        """Return whether the step of these calls should save the object too, which spares an awaited call a task.

        The inputs of the next step depend on whether it has, so nothing can be sent until it ends. That rules out a
        named Executor, whose calls must reach the cluster at once. A time limit is only for calls.
        """
        schedule, is_alone = self._schedule, not (self.flight or self.queue or self.pool or self._suspended.calls)
        if self.residents.job.settings.name or self.definition.options["timeout_s"] or not is_alone:
            return False
        return schedule.holds_answers and schedule.may_join and self.batcher.result_bytes(calls) <= steps.JOINED_CHARS

    @property
    def _may_suspend(self) -> bool:
        """The call that would wake a call of a pool may go to another actor, and a time limit ends with its step."""
        definition = self.definition
        may_be_async = definition.methods is None or bool(definition.coroutines)
        return may_be_async and self.pool is None and not definition.options["timeout_s"]

    def _poll_suspended(self) -> None:
        if not (self.flight or self._states.held) and self.error is None:
            self._send_empty(steps.Step(op=steps.CHANGE, calls=[], may_suspend=True, cancels=self._suspended.killed()))

    def _send_empty(self, step: steps.Step) -> None:
        self._store_code(self._tail)
        sent = SentStep(self.calls.next_task, steps.CHANGE)
        self._start(sent, "", step, Inputs(), self._tail, False)
        self._tail = Link(sent.task, False)

    def _send_save(self, calls: list[MethodCall], *, is_automatic: bool = False) -> None:
        if self._tail.may_have_state:
            # The step after a save has the actor's code, which may be too much for a step that the log replaces.
            self._send_empty(steps.Step(op=steps.CHANGE, calls=[]))
        if_cheap = is_automatic and self._schedule.holds_answers and self._schedule.mode == "auto"
        sent = SentStep(self.calls.next_task, steps.SAVE, calls, if_cheap=if_cheap)
        step = steps.Step(op=steps.SAVE, if_small=if_cheap, if_cheap=if_cheap)
        self._start(sent, "(save)", step, Inputs(), self._tail, False)
        self._tail = Link(sent.task, True)
        self._schedule.sent()

    def _start(
        self, sent: SentStep, method: str, step: steps.Step, inputs: Inputs, after: Link, is_oldest: bool
    ) -> None:
        chain = [(after.task, "token"), *([(after.task, "state")] if after.may_have_state else [])]
        numbers, label = (sent.task, self.number), label_of(sent.calls) if "calls" in step else ""
        build = partial(self.tasks.task, numbers, method, step, inputs, chain, with_setups=after.may_have_state)
        task = build(label=label)
        if sent.saves and (len(task.args) >= SAVING_ARGS_BYTES or len(task.prerequisites) > SAVING_INPUTS):
            step["saves"] = sent.saves = False
            task = build(label=label)
        self.start(sent, task, is_oldest=is_oldest)

    def _save_if_due(self) -> None:
        if self.flight and self.flight[-1].saves:
            return
        due_s, now_s = self._schedule.due_s(), self.now_s
        if due_s <= now_s:
            self._send_save([], is_automatic=True)
        elif due_s < self._schedule.timer_s:
            self._schedule.timer_s = due_s
            self.residents.thread.later(due_s - now_s, self._on_save_timer)

    def _on_save_timer(self) -> None:
        self._schedule.timer_s = math.inf
        self.send_soon()

    # --- Leased calls ---

    def _send_leased(self) -> bool:
        """Send the only call that is waiting straight to the actor's node, if it is suitable. Return whether it is."""
        if self.flight or not self._is_next_ready() or len(self.queue) > 1 or not self._may_be_leased(self.queue[0]):
            return False
        self._save_if_due()
        if self.flight or not self.residents.begin([call := self.queue[0]]):
            return False
        assert call.request is not None
        self._leased.send(call, [call.method, self.residents.seed_of(call.number), call.request.arguments.blob])
        return True

    def _may_be_leased(self, call: MethodCall) -> bool:
        """The options that the cluster enforces need a task, and so do inputs and code that the node lacks."""
        options, request, states = self.definition.options, call.request, self._states
        if not self._leased.accepts(call) or self.name or self.pool or self.residents.job.settings.name:
            return False
        if not self.batcher.is_enabled or options["side_effects"] or options["memory"] or options["prints"] is not None:
            return False
        if request is None or request.arguments.given or request.table.blob:
            return False
        if request.files is not None and request.files is not self.tasks.files.version:
            return False
        is_saved = self._schedule.holds_answers and self._schedule.may_join and self._tail.task == states.safe
        if states.held or self._may_suspend or self._must_wait(call) or not (is_saved or call.op == steps.READ):
            return False
        is_small = self.batcher.result_bytes([call]) <= steps.JOINED_CHARS
        return is_small and self.batcher.seconds([call]) < QUICK_S and request.modules <= self.definition.modules

    def _on_leased_end(self, call: MethodCall, values: dict[str, bytes]) -> None:
        if values:
            times = json.loads(values["took_s"])
            if save_times := times.pop(steps.SAVE_TIME, None):
                self._leased.note_save(save_times.get("cpu", 0.0))
            self.batcher.measure(times, len(values["value"]))
            self.queue.popleft()
            answers.give(self, SentStep(0, call.op, value=values["value"][1:-1].decode()), [call])
        else:
            call.is_alone = True  # A node recognizes the call only in a step of its own.
        self._send_now()
        self.residents.thread.notify()

    def _log_leased_state(self) -> None:
        """Continue the chain from the state that leased calls have left."""
        if (step := self._leased.take_state(task := self.calls.next_task)) is not None:
            restore = self.tasks.task((task, self.number), "(restore)", step, Inputs(), (), with_setups=False)
            self.start(SentStep(task, steps.RESTORE), restore)
            self._tail = Link(task, True)

    def _stop_leased(self, call: MethodCall) -> None:
        """End a leased call that may still be running, and hold up the steps."""
        if call is self._leased.call:
            self._leased.forget()
        task = self.tasks.stop(self.calls.next_task, self.number, call.number)
        self.residents.job.start(task, lambda end: self.residents.release(end.task))

    # --- Restarts ---

    @property
    def _is_restarting(self) -> bool:
        """Whether the only step on the cluster tries the actor's new code."""
        return bool(self.queue) and isinstance(self.queue[0], Restart) and self.queue[0].undo is not None

    def _restart(self, call: Restart) -> None:
        """Take the next step of a restart, which stays first in the queue: save the object, and load it again."""
        if self.flight or not self._states.is_safe or not self.residents.begin([call]):
            return
        if self._tail.task != self._states.safe and not call.has_saved:
            call.has_saved = True
            self._send_save([])
        elif self._tail.task != self._states.safe:
            self.residents.reject(self.queue.popleft(), PicklingError(f"{self} cannot be saved, so it cannot restart"))
            self.send_soon()
        else:
            setups, request = self.tasks.setups, call.request
            call.undo = partial(self._use_code, self.definition, setups)
            self._use_code(
                call.definition, setups.successor(self.calls.next_task, request, self.residents.task_without_slot)
            )
            self._store_code(self._tail)
            step, inputs = steps.Step(op=steps.CHANGE, calls=[]), Inputs()
            if request is not None:
                step["new_class"] = request.function.blob
                inputs.add(request.inputs, self.residents.task_without_slot)
            sent = SentStep(self.calls.next_task, steps.CHANGE, [], [request] if request else [])
            self._start(sent, "(restart)", step, inputs, self._tail, False)

    def _make_way_for_restart(self, declined: list[int]) -> None:
        """End the calls that no machine can run with the old code, if new code is waiting behind them."""
        restarts = (at for at, call in enumerate(self.queue) if isinstance(call, Restart) and call.request)
        if (count := next(restarts, None)) is None:
            return
        self.warn("declined", GIVEN_UP)
        for call in [self.queue.popleft() for _ in range(count)]:
            self.residents.reject(call, outcomes.CallKilled(f"{call} was killed"))
        for call in (call for step in self.flight for call in step.calls):
            call.is_killed = True
        for task in sorted(declined, reverse=True):  # A step would otherwise fail with the one before it.
            self.calls.kill(task)
        if self._is_adopting:
            self.calls.release(declined)

    def _use_code(self, definition: Definition, setups: Setups) -> None:
        self.definition, self.tasks.setups = definition, setups

    def _restarted(self, step: SentStep, end: End) -> None:
        call = self.queue.popleft()
        assert isinstance(call, Restart) and call.undo is not None
        if end.state != "done":
            call.undo()
            self.residents.release(step.task)
            self.residents.reject(call, outcomes.failure(f"the restart of {self}", end.error))
            return
        self._confirm(step)
        self._tail, self._states.answered = self._states.confirmed, step.task
        self._schedule.changed(self.now_s, 0.0)
        self._describe()
        self.residents.open_calls.resolve(call, None)

    def _go_back(self) -> list[MethodCall]:
        """Continue from the last safe state after a failure, and return the calls that have not been answered."""
        states = self._states
        unanswered = [(step.task, call) for step in (*states.held, *self.flight) for call in step.calls]
        calls = [call for _, call in sorted(unanswered + states.awaited, key=lambda each: each[0])]
        self._kill_steps()
        for step in states.held:
            self.discard_change(step)
        for task in {*states.tasks, self._states.confirmed.task} - {states.safe}:
            self.residents.release(task)
        self._states, self._schedule = SavedStates(), SaveSchedule(self._schedule.mode)
        self._states.tasks, self._states.safe = [states.safe], states.safe
        self._states.answered = min(states.answered, states.safe)
        self._tail = self._states.confirmed = Link(states.safe, True)
        self._leased.go_back(states.safe)
        self._describe(resumes=states.safe)
        return calls

    def _kill_steps(self) -> None:
        while self.flight:
            if (step := self.flight.pop()).end is None:
                self.calls.kill(step.task)
            self.abandon(step)

    # --- Steps that have ended ---

    def handle(self, step: SentStep, end: End) -> None:
        kind, description = split_failure(end.error)
        self._leased.on_step(step, end)
        states = self._states
        if self._is_restarting:
            self._restarted(step, end)
        elif kind == ACTOR_FAILED and states.held and max(states.answered, 1) <= states.safe:
            self.flight.appendleft(step)
            self.put_back(self._go_back())
        elif kind == ACTOR_FAILED or "broken" in end.values or (step.op == steps.CREATE and end.state != "done"):
            self.flight.appendleft(step)
            if "broken" in end.values:
                description = f"its constructor raised {json.loads(end.values['broken'])}"
            elif kind != ACTOR_FAILED:
                description = str(outcomes.failure("its constructor", end.error))
            elif states.answered > states.safe and self._schedule.mode != "always" and not states.problem:
                description += f". {REPLAY_ADVICE}"
            self.fail(description)
        elif end.state == "failed" and step.op != steps.SAVE and not step.calls:
            self.fail(str(outcomes.failure("rebuilding it", end.error)))
        elif end.state != "done":
            self._repair(step, end)
        else:
            self._confirm(step)
            if step.op != steps.RESTORE:
                {steps.CREATE: self._created, steps.SAVE: self._saved}.get(step.op, self._returned)(step, end)
        if self.pool is not None:
            self.pool.send_soon()

    def _confirm(self, step: SentStep) -> None:
        """Make a step that has succeeded the one that a repair builds on, and release what it replaces."""
        self.is_ready, self._states.confirmed_s = True, self.now_s
        if step.op == steps.READ:
            self.residents.release(step.task)
            return
        if self._states.confirmed.task and self._states.confirmed.task not in self._states.tasks:
            self.residents.release(self._states.confirmed.task)
        self._states.confirmed = Link(step.task, step.op in (steps.SAVE, steps.RESTORE) or step.has_saved)
        self._states.history.append((step.task, step.requests))

    def _created(self, step: SentStep, end: End) -> None:
        kind, value = answers.decode(step, step.value, "its constructor")
        if (error := self.deliver(step, f"the constructor of {self}")) is not None:
            kind, value = blobs.ERROR, error
        if kind != blobs.VALUE:
            self.is_ready = False
            self.fail(f"its constructor raised {type(value).__name__}: {value}", value)

    def _returned(self, step: SentStep, end: End) -> None:
        """Answer the calls of a step, or hold them in `_states.held` until `_saved` or `_mark_safe` releases them."""
        times = json.loads(end.values["took_s"])
        save_times = times.pop(steps.SAVE_TIME, None)
        if step.calls:
            self.batcher.measure(times, (len(end.values["value"]) if step.has_saved else end.size) / len(step.calls))
        if step.overlaps and (positions := json.loads(end.values.get("unfinished", b"[]"))):
            self._continue([step.calls[position] for position in positions], is_stuck="woken" in end.values)
        if step.is_held or self._states.held:
            self._states.held.append(step)
        else:
            self._answer(step)
        if step.has_saved:
            self._tail = self._states.confirmed
            self._schedule.sent()
            self._saved(replace(step, calls=[]), end, save_times)

    def _continue(self, calls: list[MethodCall], *, is_stuck: bool) -> None:
        """Send overlapping calls again. If they wait for a call that they hold up, they start over to be suspended."""
        behind = self.queue[0] if self.queue and not self.queue[0].overlaps else None
        for call in calls:
            call.polls += 1
            if behind is not None and is_stuck and self._may_suspend:
                call.op = steps.CHANGE
        if behind is not None and calls[0].polls * POLL_MAX_S > BLOCKED_S and calls[0].overlaps:
            self.warn("blocked", BLOCKS.format(behind, calls[0], BLOCKED_S))
        self.put_back(calls)

    def _answer(self, step: SentStep) -> None:
        """Resolve the futures of the calls that have ended in a step."""
        calls = self._suspended.ended_in(step)
        if step.fetch_error and self._states.problem and self._schedule.mode != "periodic":
            step.fetch_error += f". {NOT_REPEATED}: {self._states.problem}"
        if step.op == steps.CHANGE and calls:
            self._states.answered = step.task
            if not step.calls:  # A step without calls has ended suspended ones.
                self._schedule.changed(self.now_s, 0.0)
        if (error := self.deliver(step, next(filter(None, calls), self))) is None:
            answers.give(self, step, calls)
        else:
            for call in filter(None, calls):
                self.residents.reject(call, copy.copy(error))
        if self.tasks.files.has_written:
            self.send_soon()

    def _saved(self, step: SentStep, end: End, times: dict[str, float] | None = None) -> None:
        """Record the outcome of a save, and release the held answers unless they wait for a second copy."""
        schedule, states = self._schedule, self._states
        times, held_answers = times or json.loads(end.values["took_s"]), schedule.holds_answers
        is_logged = end.values.get("saved") == b'"logged"'
        schedule.may_join = is_logged
        took_s, problem = times[steps.SAVE_TIME], json.loads(end.values.get("unsaved", b'""'))
        is_suspended = "unfinished" in end.values
        if "saved" in end.values or (problem and not is_suspended):
            states.problem = problem
        if "saved" in end.values:
            cpu_s, calls_s = times.get("cpu", 0.0), times.get("calls", 0.0)
            schedule.saved(took_s, end.size, is_logged=is_logged, cpu_s=cpu_s, calls_s=calls_s)
            if schedule.costly_s > COSTLY_TOTAL_S and cpu_s > calls_s:
                self.warn("costly", COSTLY.format(cpu_s * 1_000))
            schedule.limit_backlog(end.size * (len(states.tasks) - 1))
            states.unsafe_s = self.now_s if states.is_safe else states.unsafe_s
            states.tasks.append(step.task)
            states.awaited += [(step.task, call) for call in step.calls]
            if is_logged:
                self._mark_safe(step.task)
            else:
                self.residents.request_report()
        elif is_suspended or (step.if_cheap and not (states.held or states.answered)):
            schedule.skipped()  # A large state of the constructor may still be cheap beside the calls.
        elif step.if_cheap:
            schedule.outgrown(self.now_s)
        else:
            schedule.failed(took_s)
        if "saved" not in end.values:
            for call in step.calls:
                self.residents.reject(call, PicklingError(f"{self} cannot be saved: {problem}"))
        if is_suspended or not self._awaits_copies:
            self._give_answers(step.task)
        if schedule.holds_answers != held_answers:
            self._describe()

    def _give_answers(self, before: int) -> None:
        for step in self._states.take_held(before):
            self._answer(step)

    def _mark_safe(self, task: int) -> None:
        """Give the answers that have waited for this state, which is now in the log or on two clients."""
        older, calls = self._states.mark_safe(task)
        self._give_answers(task)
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
            elif len(step.calls) == 1 and not is_killed and not _is_behind(call, self, end):
                self.residents.reject(call, step.failure or outcomes.failure(call, end.error))
            else:
                call.is_alone = call.is_alone or not is_killed
                again.append(call)
        if step.op == steps.READ and self.pool is None:
            for call in reversed(again):
                self._send_calls([call], self._states.confirmed, is_oldest=True)
            return
        if step.op == steps.SAVE:
            self._schedule.failed(0.0)
            self._states.problem = "" if is_killed else str(outcomes.failure("saving it", end.error))
            self._describe(unsaved=self._states.problem)
            self._give_answers(step.task)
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
        self._tail, self._schedule.in_flight = self._states.confirmed, 0
        self._schedule.changed(self.now_s, 0.0)
        return calls

    def put_back(self, calls: Sequence[MethodCall]) -> None:
        self.queue.extendleft(reversed(self.residents.without_killed(calls)))

    # --- Reports from the cluster ---

    @property
    def awaits_report(self) -> bool:
        return self._is_adopting or not self._states.is_safe

    async def complete_report(self, row: dict[str, Any]) -> None:
        if self._is_adopting and _has_settled(row):
            row["failed"] = [FailedStep(await self.calls.failed_step(task)) for task in row["failed"]]

    def on_report(self, row: dict[str, Any], stalled_s: float) -> None:
        if stalled_s >= BLOCKED_S and row["state"] == ActorState.BUSY:
            self._warn_if_blocked(stalled_s)
        if row["safe"] > self._states.safe and row["safe"] in self._states.tasks:
            self._schedule.copy_s, self._states.unsafe_s = self.now_s - self._states.unsafe_s, self.now_s
            self._mark_safe(row["safe"])
            self.send_soon()
        if row.get("declined") and not self._is_restarting:
            self._make_way_for_restart(row["declined"])
        if self._is_adopting and _has_settled(row) and self.residents.has_files_of(row["last"]):
            self._finish_adoption(row)
        elif self.pool is not None and self.is_ready and row["state"] in (ActorState.WAITING, ActorState.UNPLACEABLE):
            self._hand_back()
        elif (
            self.has_calls
            and self.awaits_report
            and not (self.flight or self._is_adopting)
            and self.now_s > self._states.confirmed_s + UNSAFE_S
        ):
            # The state may have been lost before it was copied. The cluster recomputes it only if a step needs it.
            self._send_calls([], self._tail)

    def _warn_if_blocked(self, stalled_s: float) -> None:
        """Warn if an `async` call has the oldest step, and holds up another call."""
        running = self.flight[0].calls if self.flight and self.is_ready else []
        calls = [*self._suspended.calls.values(), *(call for step in self.flight for call in step.calls), *self.queue]
        blocker = next((call for call in running if call.method in self.definition.coroutines), None)
        blocker = blocker or (next(iter(self._suspended.calls.values()), None) if running else None)
        if blocker is not None and blocker is not calls[-1]:
            self.warn("blocked", BLOCKS.format(calls[-1], blocker, stalled_s))

    def _finish_adoption(self, row: dict[str, Any]) -> None:
        self._is_adopting, self.is_ready, self.tasks.files.delivered = False, bool(row["last"]), row["last"]
        if not row["last"]:
            self.fail("its constructor did not finish")
            return
        self._states.tasks, self._states.safe, self._states.problem = row["saves"], row["safe"], row["unsaved"]
        self._tail = self._states.confirmed = Link(row["last"], row["last"] in self._states.tasks)
        self._states.answered = 0 if row["last"] == row["safe"] else row["last"]
        if self._schedule.holds_answers and row.get("recovery") == "replay":
            self._describe()  # The next save shows whether that is still so, and why.
        if not self._tail.may_have_state and row["last"] != self.number:
            self._schedule.changed(self.now_s, 0.0)
        for step in row["failed"]:
            self._send_again(step)
        self.send_soon()

    def _send_again(self, step: FailedStep) -> None:
        """Do for a step of an earlier script what `_repair` does. Its release follows in the same batch of actions."""
        calls = step.calls(self.residents.open_calls.owner, self)
        if step.is_cause and len(calls) == 1:
            self.residents.reject(calls[0], outcomes.failure(calls[0], step.error))
        elif calls:
            for group in [[call] for call in calls] if step.is_cause else [calls]:
                self._send_calls(group, self._tail)
                self._save_if_due()
        self.calls.release([step.task])

    def _hand_back(self) -> None:
        """Return the calls to the pool, because this actor has lost its host and cannot get another."""
        assert self.pool is not None
        self.is_ready = False
        for step in self.flight:
            if step.end is None:
                self.calls.kill(step.task)
        self.pool.put_back([self.queue.popleft() for _ in range(len(self.queue))])

    # --- The end ---

    def fail(self, reason: str, cause: BaseException | None = None) -> None:
        """End the actor. A named one keeps its states on the cluster, until the user restarts or kills it."""
        if self.error is not None or not (self.name and (self.is_ready or self._is_adopting)):
            super().fail(reason, cause)
            return
        queue = list(self.queue)
        count = next((position for position, call in enumerate(queue) if isinstance(call, Restart)), len(queue))
        self.queue = deque(queue[:count])
        for step in self.flight:
            if step.end is None:
                self.calls.kill(step.task)
        advice = NAMED_ADVICE if self._states.safe else "It has no saved state, so replace it with Executor.kill"
        error = outcomes.ActorFailed(f"{self} has failed: {reason}. {advice}")
        self.residents.failures[id(error)] = error
        self.halt(error)
        for call in queue[count:]:
            self.enqueue(call)

    def stop(self, error: BaseException) -> None:
        if self.name and self._states.confirmed.task:
            self.error = None  # A failed actor is still on the cluster.
        super().stop(error)
        if not self.residents.open_calls.broken:
            for task in {*self._states.tasks, *self.tasks.setups.stored, self._states.confirmed.task} - {0}:
                self.residents.release(task)
        self._states, self.tasks.setups = SavedStates(), Setups()

    def on_stopped(self, error: BaseException) -> None:
        calls = [*(call for step in (*self._states.held, *self.flight) for call in step.calls), *self.queue]
        waiting = [*self._suspended.calls.values(), *(call for _, call in self._states.awaited)]
        self._suspended.calls.clear()
        self._leased.forget()
        self._constructor, self._states.awaited = None, []
        self.queue.clear()
        while self._states.held:
            self.discard_change(self._states.held.pop())
        self._states.history.clear()
        if self.pool is not None:
            self.pool.on_member_stopped(self, calls, has_changes=bool(self._states.answered))
            return
        for call in (*waiting, *calls):
            self.residents.reject(call, error)


def _has_settled(row: dict[str, Any]) -> bool:
    """Return whether the cluster's description shows that the steps of earlier scripts have ended."""
    return bool(not row["steps"] or row["state"] == ActorState.FAILED)


def _is_behind(call: MethodCall, actor: Resident, end: End) -> bool:
    """Return whether the call has lacked the actor's own files, and would get them if it were sent again."""
    files = actor.tasks.files
    is_later = files.has_written and call.request is not None and not files.last_step_in(call.request.files)
    return is_later and LACKS_OWN_FILES in end.error


def _has_inputs(request: CallRequest) -> bool:
    """Return whether the request keeps data available that is not part of its step."""
    has_uploads = request.arguments.given or request.function.given or (request.files and request.files.given)
    return bool(has_uploads or request.arguments.spooled or request.table.blob)
