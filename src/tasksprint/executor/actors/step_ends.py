"""Handles the ends of one actor's steps, in order, and repairs the chain after a step has failed.

If a step fails for good, because a call is killed, times out or keeps crashing its process, the later steps fail with
it. Their calls are then sent again on top of the last good step, so the failed call has no effect on the object. If a
replay differs but none of its answers has been given yet (see `saving`), the actor goes back to its last save in the
same way.
"""

import json
from typing import Any

from msgspec.structs import replace

from tasksprint.executor import outcomes
from tasksprint.executor.actors.answers import decode
from tasksprint.executor.actors.direct_calls import DirectCalls
from tasksprint.executor.actors.held_answers import HeldAnswers
from tasksprint.executor.actors.method_call import MethodCall
from tasksprint.executor.actors.resident import Resident, SentStep
from tasksprint.executor.actors.save_tracker import SaveTracker
from tasksprint.executor.actors.saving import Link
from tasksprint.executor.actors.step_writer import POLL_MAX_S, StepWriter
from tasksprint.executor.actors.suspended import BLOCKED_S, BLOCKS
from tasksprint.executor.actors.waiting_calls import WaitingCalls
from tasksprint.pickling import blobs
from tasksprint.submitter.caller_job import End
from tasksprint.view.operations import ACTOR_FAILED
from tasksprint.view.vocabulary import split_failure
from tasksprint.worker.actors import steps
from tasksprint.worker.file_requests import LACKS_OWN_FILES

REPLAY_ADVICE = "To replay no call that has been answered, create it with options(saves='always')"


class StepEnds:
    """How far an actor's chain has succeeded."""

    def __init__(
        self,
        actor: Resident,
        queue: WaitingCalls,
        writer: StepWriter,
        answers: HeldAnswers,
        saves: SaveTracker,
        direct: DirectCalls,
    ) -> None:
        self._actor, self._residents, self._queue, self._writer = actor, actor.residents, queue, writer
        self._answers, self._saves, self._direct = answers, saves, direct
        self.is_ready = False  # Whether the object is known to exist, or to be rebuilt without delay.
        self.confirmed = Link(0, False)  # The latest step that has succeeded, apart from reads.
        self.confirmed_s = 0.0  # When the latest step succeeded.

    def handle(self, step: SentStep, end: End) -> None:
        """Handle the end of the oldest step, which has been taken out of `flight`."""
        actor, answers, kind = self._actor, self._answers, split_failure(end.error)[0]
        if kind == ACTOR_FAILED and answers.held and max(answers.answered, 1) <= self._saves.states.safe:
            actor.flight.appendleft(step)
            self._queue.put_back(self.go_back())
        elif kind == ACTOR_FAILED or "broken" in end.values or (step.op == steps.CREATE and end.state != "done"):
            actor.flight.appendleft(step)
            actor.fail(self._why_failed(end))
        elif end.state == "failed" and step.op != steps.SAVE and not step.calls:
            actor.fail(str(outcomes.failure("rebuilding it", end.error)))
        elif end.state != "done":
            self._repair(step, end)
        else:
            self._confirm(step)
            if step.op == steps.CREATE:
                self._created(step)
            elif step.op == steps.SAVE:
                self._saves.on_done(step, end)
            elif step.op != steps.RESTORE:
                self._returned(step, end)

    # --- Steps that have succeeded ---

    def _confirm(self, step: SentStep) -> None:
        """Make a step that has succeeded the one that a repair builds on, and release what it replaces."""
        self.is_ready, self.confirmed_s = True, self._actor.sent.now_s
        if step.op == steps.READ:
            self._residents.release(step.task)
            return
        states = self._saves.states
        if self.confirmed.task and self.confirmed.task not in states.tasks:
            self._residents.release(self.confirmed.task)
        self.confirmed = Link(step.task, step.op in (steps.SAVE, steps.RESTORE) or step.has_saved)
        states.history.append((step.task, step.requests))

    def confirm_restart(self, step: SentStep) -> None:
        """Continue from the step that has loaded the object again."""
        self._confirm(step)
        self._answers.answered = step.task
        self._writer.continue_from(self.confirmed, has_changes=True)

    def confirm_earlier(self, row: dict[str, Any]) -> None:
        """Continue from the last step of an earlier script, as the cluster describes it."""
        last, states = row["last"], self._saves.states
        states.tasks, states.safe, states.problem = row["saves"], row["safe"], row["unsaved"]
        self.is_ready, self.confirmed = True, Link(last, last in states.tasks)
        self._answers.answered = 0 if last == states.safe else last
        self._writer.continue_from(self.confirmed, has_changes=last not in (*states.tasks, self._actor.number))

    def _created(self, step: SentStep) -> None:
        kind, value = decode(step, step.value, "its constructor")
        if (error := self._actor.sent.deliver(step, f"the constructor of {self._actor}")) is not None:
            kind, value = blobs.ERROR, error
        if kind != blobs.VALUE:
            self.is_ready = False
            self._actor.fail(f"its constructor raised {type(value).__name__}: {value}", value)

    def _returned(self, step: SentStep, end: End) -> None:
        times = json.loads(end.values["took_s"])
        save_times = times.pop(steps.SAVE_TIME, None)
        if step.calls:
            size = len(end.values["value"]) if step.has_saved else end.size
            self._queue.batcher.measure(times, size / len(step.calls))
        if step.overlaps and (positions := json.loads(end.values.get("unfinished", b"[]"))):
            self._continue([step.calls[position] for position in positions], is_stuck="woken" in end.values)
        self._answers.add(step, self._saves.states.problem)
        if step.has_saved:
            self._writer.note_saved(self.confirmed)
            self._saves.on_done(replace(step, calls=[]), end, save_times)

    def _continue(self, calls: list[MethodCall], *, is_stuck: bool) -> None:
        """Send overlapping calls again. If they wait for a call that they hold up, they start over to be suspended."""
        waiting = self._queue.calls
        behind = waiting[0] if waiting and not waiting[0].overlaps else None
        for call in calls:
            call.polls += 1
            if behind is not None and is_stuck and self._writer.may_suspend:
                call.op = steps.CHANGE
        if behind is not None and calls[0].polls * POLL_MAX_S > BLOCKED_S and calls[0].overlaps:
            self._actor.warn("blocked", BLOCKS.format(behind, calls[0], BLOCKED_S))
        self._queue.put_back(calls)

    # --- Steps that have failed ---

    def _why_failed(self, end: End) -> str:
        """Return why the actor cannot continue after this end."""
        kind, description = split_failure(end.error)
        if "broken" in end.values:
            return f"its constructor raised {json.loads(end.values['broken'])}"
        if kind != ACTOR_FAILED:
            return str(outcomes.failure("its constructor", end.error))
        states = self._saves.states
        if self._answers.answered > states.safe and self._writer.schedule.mode != "always" and not states.problem:
            return f"{description}. {REPLAY_ADVICE}"
        return description

    def _repair(self, step: SentStep, end: End) -> None:
        """Fail the call that made a step fail, and send the other calls again."""
        self._residents.release(step.task)
        is_killed, pool = end.state == "killed", self._queue.pool
        again = []
        for call in step.calls:
            if call.is_killed:
                self._residents.reject(call, outcomes.CallKilled(f"{call} was killed"))
            elif len(step.calls) == 1 and not is_killed and not _is_behind(call, self._actor, end):
                self._residents.reject(call, step.failure or outcomes.failure(call, end.error))
            else:
                call.is_alone = call.is_alone or not is_killed
                again.append(call)
        if step.op == steps.READ and pool is None:
            for call in reversed(again):
                self._writer.send_calls([call], self.confirmed, is_oldest=True)
            return
        if step.op == steps.SAVE:
            self._saves.on_failed(step, end)
        if step.op != steps.READ:
            again += self._rewind()
        (self._queue if pool is None else pool).put_back(again)

    def _rewind(self) -> list[MethodCall]:
        """Abandon the steps after a failed one, all of which depend on it, and return their calls."""
        calls: list[MethodCall] = []
        while self._actor.flight:
            step = self._actor.flight.popleft()
            self._actor.sent.abandon(step)
            calls += step.calls
        self._writer.rewind(self.confirmed)
        return calls

    def go_back(self) -> list[MethodCall]:
        """Continue from the last safe state after a failure, and return the calls that have not been answered."""
        states, answers = self._saves.states, self._answers
        unanswered = [(step.task, call) for step in (*answers.held, *self._actor.flight) for call in step.calls]
        calls = [call for _, call in sorted(unanswered + states.awaited, key=lambda each: each[0])]
        self._actor.sent.abandon_all()
        answers.discard()
        for task in {*states.tasks, self.confirmed.task} - {states.safe}:
            self._residents.release(task)
        self.reset(states.safe)
        self._direct.go_back(states.safe)
        self._writer.go_back(self.confirmed)
        return calls

    def reset(self, safe: int = 0) -> None:
        """Forget all steps, or all but the one with the safe state."""
        self._saves.reset(safe)
        self._answers.answered = min(self._answers.answered, safe)
        self.confirmed, self.confirmed_s = Link(safe, bool(safe)), 0.0

    def hand_back(self) -> None:
        """Return the calls to the pool, because this actor has lost its host and cannot get another."""
        assert self._queue.pool is not None
        self.is_ready = False
        self._actor.sent.kill_running()
        self._queue.pool.put_back(self._queue.take(len(self._queue.calls)))


def _is_behind(call: MethodCall, actor: Resident, end: End) -> bool:
    """Return whether the call has lacked the actor's own files, and would get them if it were sent again."""
    files = actor.tasks.files
    is_later = files.has_written and call.request is not None and not files.last_step_in(call.request.files)
    return is_later and LACKS_OWN_FILES in end.error
