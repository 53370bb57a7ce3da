"""Sends an actor's quick calls straight to its client while the script waits for each, so that they bypass the log.

They need no range (`executor.ranges`), because the actor's placement has reserved its node.

The actors of an unnamed Executor end with the script, so the script can be their record. A *direct* call returns its
outcome together with the object's new state, and the script keeps that state before it gives the answer. That is the
moment at which the call takes effect, because the object in a node is only a cache: a node runs a call only if its
object has the token that the script names.

The log takes over whenever anything else is needed. The script first logs the state that it has kept, and then sends
steps as usual. So it does if a direct call has no answer after PATIENCE_S, or one that is too large. A node that has
already run the call gives the step its outcome, and any other starts from the logged state. Failures, drains and long
calls are thus all left to the cluster.

The change between the two ways costs a task, so it takes a run of single calls before calls are direct.
"""

import asyncio
import json
from functools import partial
from typing import Any

import msgspec

from tasksprint.executor.actors import answers
from tasksprint.executor.actors.method_call import MethodCall
from tasksprint.executor.actors.resident import Resident, SentStep
from tasksprint.executor.actors.saving import COSTLY_CPU_S, SLOW_SAVES
from tasksprint.executor.actors.waiting_calls import WaitingCalls
from tasksprint.executor.runtime.task_builder import STEP_PREFIX
from tasksprint.limits import NAME_CHARS
from tasksprint.submitter.caller_job import End
from tasksprint.view.vocabulary import Restart
from tasksprint.wire.direct_calls import DirectCall, DirectReply
from tasksprint.worker.actors import steps

QUICK_S = 0.01  # The log adds little to a longer call.
PATIENCE_S = 0.1
STREAK_MIN, STREAK_MAX = 4, 1_024


class Streak:
    """Counts suitable calls in a row."""

    def __init__(self) -> None:
        self.length, self._needed = 0, STREAK_MIN

    @property
    def is_long(self) -> bool:
        return self.length >= self._needed

    def paid_off(self) -> None:
        self._needed = max(self._needed // 2, STREAK_MIN)

    def back_off(self) -> None:
        self.length, self._needed = 0, min(4 * self._needed, STREAK_MAX)


class DirectCalls:
    """The direct calls of one actor. It belongs to the session's thread."""

    def __init__(self, actor: Resident, queue: WaitingCalls) -> None:
        self._actor, self._queue = actor, queue
        self.call: MethodCall | None = None  # The call that is under way. It stays first in the queue.
        self._token = ""  # The token of the object after the latest call.
        self._state = ""  # The object's state, if direct calls have changed it since the latest step.
        self._logged = 0, "", ""  # The task, the token and the state of the latest step from `take_state`.
        self._host = "", ""  # The id and the address of the actor's client.
        self._streak = Streak()
        self._costly_saves = 0  # How many in a row.
        self._timer: asyncio.TimerHandle | None = None

    def on_step(self, step: SentStep, end: End) -> None:
        """Take note of a step that has ended."""
        if step.op == steps.SAVE and end.state == "done":
            return
        is_alone = len(step.calls) == 1 and all(each.op == steps.SAVE for each in self._actor.flight)
        if is_alone and end.address and {"value", "direct"} <= end.values.keys():
            self._streak.length += 1
            self._token, self._host = json.loads(end.values["direct"]), (end.client, end.address)
        else:
            self._streak.length = 0

    def accepts(self, call: MethodCall) -> bool:
        return self._streak.is_long and call.op in (steps.READ, steps.CHANGE) and not call.is_alone

    def send(self, call: MethodCall, row: list[Any]) -> None:
        actor, thread = self._actor, self._actor.residents.thread
        step = steps.Step(op=call.op, calls=[row], direct=True, token=self._token, saves=call.op == steps.CHANGE)
        self.call, call.was_direct = call, True
        channels, arguments = actor.residents.job.channels, msgspec.json.encode({"step": step})
        serial = actor.residents.replies.expect(partial(self._receive, call, self._host))
        name, latest = f"{STEP_PREFIX}{call.name}"[:NAME_CHARS], actor.sent.calls.next_task - 1
        request = DirectCall(
            actor.sent.calls.job_id, serial, latest, name, arguments, actor=actor.number, number=call.number
        )
        channels.send(self._host[0], request, self._host[1])
        channels.flush()
        # After a stall of the script, the answer gets one more turn of the loop.
        self._timer = thread.loop.call_later(PATIENCE_S, thread.soon, partial(self._give_up, call))

    def take_state(self, task: int) -> steps.Step | None:
        """Return the step that must log the kept state before any other step, as the task with this number."""
        if not self._state:
            return None
        self._logged, self._state, self._streak.length = (task, self._token, self._state), "", 0
        return steps.Step(op=steps.RESTORE, token=self._token, state=self._logged[2])

    def go_back(self, save: int) -> None:
        """The actor continues from this save. Keep the logged state again if it is a later one."""
        if self._logged[0] > save:
            _, self._token, self._state = self._logged

    def forget(self) -> None:
        """Ignore the answer of the call that is under way, which therefore has no effect."""
        self.call, self._streak.length = None, 0
        if self._timer is not None:
            self._timer.cancel()

    def stop(self, call: MethodCall) -> None:
        """End a direct call that may still be running, and hold up the steps."""
        actor = self._actor
        if call is self.call:
            self.forget()
        task = actor.tasks.stop(actor.sent.calls.next_task, actor.number, call.number)
        actor.residents.job.start(task, lambda end: actor.residents.release(end.task))

    def _receive(self, call: MethodCall, host: tuple[str, str], reply: DirectReply) -> None:
        if reply.crash and not (call.is_killed or self._actor.error):
            self._actor.residents.job.restarts.add(call, Restart(0, 0, "crash", reply.crash, 0, *host))
        if call is not self.call or not reply.values:
            self._give_up(call)
            return
        assert self._timer is not None
        self._timer.cancel()
        self.call, self._token = None, json.loads(reply.values["direct"])
        self._streak.paid_off()
        if call.op == steps.CHANGE:
            self._state = reply.values["state"][1:-1].decode()
        self._end(call, reply.values)

    def _end(self, call: MethodCall, values: dict[str, bytes]) -> None:
        """Answer the call from the pieces of its result. If there are none, it needs a step."""
        if values:
            times = json.loads(values["took_s"])
            if save_times := times.pop(steps.SAVE_TIME, None):
                self.note_save(save_times.get("cpu", 0.0))
            self._queue.batcher.measure(times, len(values["value"]))
            self._queue.calls.popleft()
            answers.give(self._actor, SentStep(0, call.op, value=values["value"][1:-1].decode()), [call])
        else:
            call.is_alone = True  # A node recognizes the call only in a step of its own.
        self._actor.send_now()
        self._actor.residents.thread.notify()

    def note_save(self, cpu_s: float) -> None:
        """Leave costly saves to the steps, for which `saving` decides whether they are worth it.

        One alone does not count, because a node checks a copy of the state now and then.
        """
        self._costly_saves = self._costly_saves + 1 if cpu_s > COSTLY_CPU_S else 0
        if self._costly_saves >= SLOW_SAVES:
            self._streak.back_off()

    def _give_up(self, call: MethodCall) -> None:
        if call is self.call:
            self.forget()
            self._streak.back_off()
            self._end(call, {})
