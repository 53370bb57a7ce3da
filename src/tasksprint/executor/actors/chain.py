"""Turns the calls of one actor into a chain of steps, and resolves their futures in order.

The cluster replays the chain by itself after a failure, even while no caller is connected. The caller decides only what
the steps are. `ActorChain` creates the parts that do so, and passes them the user's requests and the cluster's news:

    enqueue -> WaitingCalls -> SendRules --> StepWriter -> SentSteps -> the cluster
                   ^               |                           |
                   |               v                           v
                   |          DirectCalls                   StepEnds -> HeldAnswers -> the futures
                   |                                         |    |          ^
                   +--- the calls behind a failed step ------+    +--> SaveTracker

`Construction` or `Adoption` begins the chain, and `Restarts` gives it new code. Each part gets the parts that it needs,
and knows the actor only as a `Resident`: to name it, to warn about it, to make it send again, and to fail it.
"""

from itertools import islice
from typing import Any

from tasksprint.executor import outcomes
from tasksprint.executor.actors.adoption import Adoption
from tasksprint.executor.actors.batching import Batcher
from tasksprint.executor.actors.construction import Construction
from tasksprint.executor.actors.definition import Definition
from tasksprint.executor.actors.direct_calls import DirectCalls
from tasksprint.executor.actors.held_answers import HeldAnswers
from tasksprint.executor.actors.method_call import MethodCall, Restart
from tasksprint.executor.actors.resident import Resident, SentStep, Services
from tasksprint.executor.actors.restarts import Restarts
from tasksprint.executor.actors.save_tracker import SaveTracker
from tasksprint.executor.actors.send_rules import SendRules
from tasksprint.executor.actors.step_ends import StepEnds
from tasksprint.executor.actors.step_tasks import Setups
from tasksprint.executor.actors.step_writer import StepWriter
from tasksprint.executor.actors.suspended import BLOCKED_S, SuspendedCalls
from tasksprint.executor.actors.waiting_calls import WaitingCalls
from tasksprint.executor.options import HAS_CORES
from tasksprint.submitter.caller_job import End
from tasksprint.view.vocabulary import ActorState
from tasksprint.worker.actors import steps

UNSAFE_S = 2.0  # A state that the user waits for and that is not safe after this time may have been lost.
NAMED_ADVICE = "Executor.restart continues from its last save, and Executor.kill discards it"


class ActorChain(Resident):
    """One actor, as the rest of the Executor sees it."""

    def __init__(self, residents: Services, definition: Definition, name: str = "") -> None:
        super().__init__(residents, definition.kind, definition.options, name)
        self.is_dropped = False  # Whether no more calls can come.
        batcher = Batcher(is_enabled=not (definition.options["timeout_s"] or definition.options["prints"]))
        self.queue = queue = WaitingCalls(self, batcher)
        self._writer = writer = StepWriter(self, definition, queue)
        self._suspended = SuspendedCalls(self, self._poll_suspended, lambda: not self.is_dropped or self._is_busy)
        self._direct = direct = DirectCalls(self, queue)
        self._answers = answers = HeldAnswers(self, writer, self._suspended)
        self._saves = saves = SaveTracker(self, writer, answers)
        self._ends = ends = StepEnds(self, queue, writer, answers, saves, direct)
        self._restarts = Restarts(self, queue, writer, saves, ends)
        self._rules = SendRules(self, queue, writer, self._suspended, answers, saves, direct, self._restarts)
        self.construction = Construction(self, writer, self._awaits_slot)
        self.adoption = Adoption(self, writer, ends)

    def __str__(self) -> str:
        return f"actor {self.name!r} ({self.tasks.kind})" if self.name else f"actor {self.tasks.kind}"

    @property
    def definition(self) -> Definition:
        return self._writer.definition

    @property
    def is_ready(self) -> bool:
        """Whether the object is known to exist, or to be rebuilt without delay."""
        return self._ends.is_ready

    @property
    def has_calls(self) -> bool:
        return bool(self._suspended.calls) or self._is_busy

    @property
    def _is_busy(self) -> bool:
        is_waiting = self.queue.calls or self._saves.states.awaited or self._answers.held
        return bool(is_waiting) or any(step.calls for step in self.flight)

    @property
    def is_needed(self) -> bool:
        return self.has_calls if self.queue.pool is None else self.queue.pool.is_stuck

    @property
    def is_unsettled(self) -> bool:
        """Whether the actor has work left that cannot finish once this process has exited."""
        history = self._saves.states.history
        has_uploads = any(step.requests for step in self.flight) or any(requests for _, requests in history)
        is_tied = self.residents.job.is_local or has_uploads or self.tasks.files.has_written
        return self.construction.request is not None or (bool(self.flight) and is_tied)

    # --- Requests from the user ---

    def enqueue(self, call: MethodCall) -> None:
        if self.error is not None and isinstance(call, Restart) and self._saves.states.safe:
            self.error = None
            self.residents.add_again(self)
            self._ends.go_back()
        if self.error is not None:
            self.residents.reject(call, self.error)
            return
        self.queue.calls.append(call)
        self.residents.open_calls.counter.called_actors.add(self.number)
        self.send_soon()

    def kill(self, call: MethodCall) -> bool:
        """Kill the step that has the call. Return False if the call is in no step."""
        step = next((step for step in self.flight if any(each is call for each in step.calls)), None)
        # A call whose answer waits for a save keeps that answer, unless it turns out to be suspended.
        is_held = any(each is call for held in self._answers.held for each in held.calls)
        call.is_killed |= step is not None or is_held or call.is_suspended
        if step is not None:
            self.sent.calls.kill(step.task)
        elif call.is_suspended:
            self._poll_suspended()
        if call.was_direct and not is_held and self.error is None:
            self._direct.stop(call)
        return call.is_killed or isinstance(call, Restart)  # It is too late to kill a restart.

    def drop(self) -> None:
        """Stop the actor once its calls have ended."""
        self.is_dropped = True
        self.send_soon()

    def save_now(self) -> None:
        """Save the object after the calls that have been sent, if they have changed it."""
        if self._writer.schedule.has_changes and self.error is None:
            self._writer.send_save([])

    def note_handles(self) -> None:
        """Record for later scripts that the actor may hold handles, whose calls they must carry."""
        self.tasks.setups.may_have_handles = True
        if self.is_persistent and self.number and not (self.adoption.is_pending or self.queue.is_restarting):
            self._writer.describe()

    # --- Sending ---

    def send(self, ahead: float = 0) -> None:
        """Send the calls that can be sent, until `ahead` steps are on the cluster."""
        if self.is_dropped and not self.has_calls:
            self.stop(outcomes.ActorFailed(f"{self} has been stopped"))
            return
        if self.adoption.is_pending or (self.construction.request is not None and not self.construction.send()):
            return
        if self._direct.call is not None or self._rules.send_direct():
            return
        if not (self._ends.is_ready or self.flight):
            self._writer.send_calls([], self._writer.tail)
        if self._rules.send_steps(ahead) and self.is_dropped and not self.flight:
            self.residents.offer_slots()  # Its calls may be waiting for an actor that waits for its slot.

    def _awaits_slot(self) -> bool:
        """Return whether the actor waits for a slot of a local cluster. If none will be free, it shares the cores."""
        residents = self.residents
        if not residents.job.is_local or HAS_CORES in self.definition.options:
            return False
        started = (each for each in residents.live if isinstance(each, ActorChain) and each.number)
        holders = list(islice((each for each in started if each.definition.options["cores"]), residents.job.workers))
        if sum(each.definition.options["cores"] for each in holders) < residents.job.workers:
            return False
        may_wait = not (self.is_persistent or self.queue.pool or residents.is_shared(self))
        is_leaving = any(each.is_dropped and (each.flight or not each.has_calls) for each in holders)
        if may_wait and (is_leaving or not self.has_calls):
            return True
        self._writer.share_cores()
        return False

    def _poll_suspended(self) -> None:
        if not (self.flight or self._answers.held) and self.error is None:
            step = steps.Step(op=steps.CHANGE, calls=[], may_suspend=True, cancels=self._suspended.killed())
            self._writer.send_empty(step)

    # --- News from the cluster ---

    def handle(self, step: SentStep, end: End) -> None:
        self._direct.on_step(step, end)
        if self.queue.is_restarting:
            self._restarts.on_end(step, end)
        else:
            self._ends.handle(step, end)
        if self.queue.pool is not None:
            self.queue.pool.send_soon()

    @property
    def awaits_report(self) -> bool:
        return self.adoption.is_pending or not self._saves.states.is_safe

    async def complete_report(self, row: dict[str, Any]) -> None:
        await self.adoption.add_failed_steps(row)

    def on_report(self, row: dict[str, Any], stalled_s: float) -> None:
        if stalled_s >= BLOCKED_S and row["state"] == ActorState.BUSY and self.is_ready:
            self._suspended.warn_if_blocked(self.definition.coroutines, self.queue.calls, stalled_s)
        self._saves.on_report(row["safe"])
        if row.get("declined") and not self.queue.is_restarting:
            self._restarts.make_way(row["declined"], are_earlier=self.adoption.is_pending)
        is_homeless = row["state"] in (ActorState.WAITING, ActorState.UNPLACEABLE)
        if self.adoption.can_finish(row):
            self.adoption.finish(row, self)
        elif self.queue.pool is not None and self.is_ready and is_homeless:
            self._ends.hand_back()
        elif (
            self.has_calls
            and self.awaits_report
            and not (self.flight or self.adoption.is_pending)
            and self.sent.now_s > self._ends.confirmed_s + UNSAFE_S
        ):
            # The state may have been lost before it was copied. The cluster recomputes it only if a step needs it.
            self._writer.send_calls([], self._writer.tail)

    # --- The end ---

    def fail(self, reason: str, cause: BaseException | None = None) -> None:
        """End the actor. A named one keeps its states on the cluster, until the user restarts or kills it."""
        if self.error is not None or not (self.name and (self.is_ready or self.adoption.is_pending)):
            super().fail(reason, cause)
            return
        later = self.queue.take_from_restart()
        self.sent.kill_running()
        advice = NAMED_ADVICE if self._saves.states.safe else "It has no saved state, so replace it with Executor.kill"
        error = outcomes.ActorFailed(f"{self} has failed: {reason}. {advice}")
        self.residents.failures[id(error)] = error
        self.halt(error)
        for call in later:
            self.enqueue(call)

    def stop(self, error: BaseException) -> None:
        if self.name and self._ends.confirmed.task:
            self.error = None  # A failed actor is still on the cluster.
        super().stop(error)
        if not self.residents.open_calls.broken:
            for task in {*self._saves.states.tasks, *self.tasks.setups.stored, self._ends.confirmed.task} - {0}:
                self.residents.release(task)
        self._ends.reset()
        self.tasks.setups = Setups()

    def on_stopped(self, error: BaseException) -> None:
        states, unanswered = self._saves.states, (*self._answers.held, *self.flight)
        calls = [*(call for step in unanswered for call in step.calls), *self.queue.calls]
        waiting = [*self._suspended.calls.values(), *(call for _, call in states.awaited)]
        self._suspended.calls.clear()
        self._direct.forget()
        self.construction.request, states.awaited = None, []
        self.queue.calls.clear()
        self._answers.discard()
        states.history.clear()
        if self.queue.pool is not None:
            self.queue.pool.on_member_stopped(self, calls, has_changes=bool(self._answers.answered))
            return
        for call in (*waiting, *calls):
            self.residents.reject(call, error)
