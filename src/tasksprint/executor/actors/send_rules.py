"""Decides when the calls in an actor's queue are sent, and whether in a step or as a direct call."""

from tasksprint.executor.actors.direct_calls import QUICK_S, DirectCalls
from tasksprint.executor.actors.held_answers import HeldAnswers
from tasksprint.executor.actors.method_call import MethodCall, Restart
from tasksprint.executor.actors.resident import Resident
from tasksprint.executor.actors.restarts import Restarts
from tasksprint.executor.actors.save_tracker import SaveTracker
from tasksprint.executor.actors.step_writer import StepWriter
from tasksprint.executor.actors.suspended import SuspendedCalls
from tasksprint.executor.actors.waiting_calls import WaitingCalls
from tasksprint.worker.actors import steps

# The number of steps that may be on the cluster at a time. A step that has room for more calls is sent only if fewer
# than SMALL_AHEAD are there. The steps of a named Executor continue without it, so it sends many more.
SMALL_AHEAD, AHEAD, NAMED_AHEAD = 2, 4, 1_000


class SendRules:
    """The rules for sending the calls of one actor. It reads the state of the other parts, and has none of its own."""

    def __init__(
        self,
        actor: Resident,
        queue: WaitingCalls,
        writer: StepWriter,
        suspended: SuspendedCalls,
        answers: HeldAnswers,
        saves: SaveTracker,
        direct: DirectCalls,
        restarts: Restarts,
    ) -> None:
        self._actor, self._residents, self._flight = actor, actor.residents, actor.flight
        self._queue, self._writer, self._suspended, self._answers = queue, writer, suspended, answers
        self._saves, self._direct, self._restarts = saves, direct, restarts

    # --- Steps ---

    def send_steps(self, ahead: float) -> bool:
        """Send the calls that can be sent, until `ahead` steps are on the cluster, or the usual number if that is 0.

        Return False if a restart is first in the queue.
        """
        queue, writer = self._queue, self._writer
        most = ahead or (NAMED_AHEAD if self._residents.job.settings.name else AHEAD)
        while (sent := len(self._flight) - writer.schedule.in_flight) < most and queue.is_next_ready():
            if isinstance(first := queue.calls[0], Restart):
                self._restarts.advance(first)
                return False
            if not ahead and self._must_wait(first):
                break
            if first.request is not None and not self._actor.sent.has_files_for(first.request):
                break
            if (restore := self._direct.take_state(self._actor.sent.calls.next_task)) is not None:
                writer.send_restore(restore)
            count, is_full = queue.next_batch()
            if not (is_full or ahead or count < len(queue.calls)) and sent >= SMALL_AHEAD:
                break
            calls = self._residents.begin(queue.take(count or 1))
            if calls and calls[0].op == steps.SAVE:
                writer.send_save(calls)
            elif calls:
                saves = calls[0].op == steps.CHANGE and self._may_save_with(calls)
                writer.send_calls(calls, writer.tail, overlaps=calls[0].overlaps and not ahead, saves=saves)
                writer.save_if_due()
        writer.save_if_due()
        return True

    def _must_wait(self, call: MethodCall) -> bool:
        """Return whether the steps on the cluster must end, or their state be safe, before the call is sent."""
        flight = self._flight
        if flight and (flight[-1].overlaps or flight[-1].saves):
            return True
        if (call.overlaps or self._actor.tasks.files.has_written) and (flight or self._answers.held):
            return True
        # A large state that is not safe yet may be replaced by a different one, so no answer may depend on it.
        return self._saves.awaits_copies and bool(flight or not self._saves.states.is_safe)

    def _may_save_with(self, calls: list[MethodCall]) -> bool:
        """Return whether the step of these calls should save the object too, which spares an awaited call a task.

        The inputs of the next step depend on whether it has, so nothing can be sent until it ends. That rules out a
        named Executor, whose calls must reach the cluster at once. A time limit is only for calls.
        """
        queue, schedule = self._queue, self._writer.schedule
        is_alone = not (self._flight or queue.calls or queue.pool or self._suspended.calls)
        if self._residents.job.settings.name or self._writer.definition.options["timeout_s"] or not is_alone:
            return False
        return schedule.holds_answers and schedule.may_join and queue.batcher.result_bytes(calls) <= steps.JOINED_CHARS

    # --- Direct calls ---

    def send_direct(self) -> bool:
        """Send the only call that is waiting straight to the actor's node, if it is suitable. Return whether it is."""
        queue = self._queue
        if self._flight or not queue.is_next_ready() or len(queue.calls) > 1 or not self._may_be_direct(queue.calls[0]):
            return False
        self._writer.save_if_due()
        if self._flight or not self._residents.begin([call := queue.calls[0]]):
            return False
        assert call.request is not None
        self._direct.send(call, [call.method, self._residents.seed_of(call.number), call.request.arguments.blob])
        return True

    def _may_be_direct(self, call: MethodCall) -> bool:
        """The options that the cluster enforces need a task, and so do inputs and code that the node lacks."""
        if not self._direct.accepts(call) or self._actor.name or self._queue.pool or self._residents.job.settings.name:
            return False
        writer, batcher, request = self._writer, self._queue.batcher, call.request
        options, schedule = writer.definition.options, writer.schedule
        if not batcher.is_enabled or options["side_effects"] or options["memory"] or options["prints"] is not None:
            return False
        if request is None or request.arguments.given or request.table.blob:
            return False
        if request.files is not None and request.files is not self._actor.tasks.files.version:
            return False
        is_saved = schedule.holds_answers and schedule.may_join and writer.tail.task == self._saves.states.safe
        if self._answers.held or writer.may_suspend or self._must_wait(call) or not (is_saved or call.op == steps.READ):
            return False
        is_small = batcher.result_bytes([call]) <= steps.JOINED_CHARS
        return is_small and batcher.seconds([call]) < QUICK_S and request.modules <= writer.definition.modules
