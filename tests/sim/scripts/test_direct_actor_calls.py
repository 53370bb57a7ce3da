"""Calls of an actor that bypass the log, and what happens when they meet a fault or need a step after all."""

import logging.handlers
import time

import pytest
from tests.sim.scripts.classes import PlainCounter as Counter
from tests.sim.scripts.events import event
from tests.sim.scripts.planned_faults import LEADER, crash, drain, kill_nodes

from tasksprint import CallFailed, CallKilled
from tasksprint.executor.actors.direct_calls import STREAK_MIN

pytestmark = pytest.mark.integration


def go_direct(method, *arguments):
    """Call a method until a call has bypassed the log, and return that call's result."""
    for _ in range(5 * STREAK_MIN):
        result = (future := method(*arguments)).result()
        if future.was_direct and not future.is_alone:
            return result
    raise AssertionError("no call has bypassed the log")


@pytest.mark.slow
@pytest.mark.parametrize(
    "fault",
    [
        crash("created"),
        kill_nodes("created"),
        *(pytest.param(each, marks=pytest.mark.slow) for each in (drain("created"), crash(LEADER))),
    ],
    ids=["client", "node", "drain", "leader"],
)
def test_an_answered_call_needs_no_task_and_never_runs_again(simulate, fault):
    def script(ex):
        class Clock(Counter):
            def tick(self):
                self.total += time.time_ns()
                return self.total

        clock, calls = ex.actor(Clock), ex._session.residents().job.calls
        go_direct(clock.tick)
        first = calls.next_task
        total = [clock.tick().result() for _ in range(5)][-1]
        assert calls.next_task == first
        event("answered")
        time.sleep(1)
        assert clock.add(1).result() == total + 1

    assert simulate(script, {"answered": fault}, coordinators=3) == ["created", "answered", "1"]


@pytest.mark.slow
@pytest.mark.parametrize("fault", [crash, kill_nodes])
def test_an_interrupted_call_takes_effect_once_and_is_reported(simulate, fault):
    def script(ex):
        logging.getLogger("tasksprint").addHandler(handler := logging.handlers.BufferingHandler(9))
        counter = ex.actor(Counter)
        go_direct(counter.add, 0)
        assert ((call := counter.add(10)).result(), call.was_direct, counter.get().result()) == (10, True, 10)
        ex.shutdown()
        (record,) = handler.buffer
        assert "restart" in record.getMessage(), record.getMessage()

    assert simulate(script, {"10": fault("10")}).count("10") == 2


@pytest.mark.slow
def test_a_call_that_needs_a_step_after_all_runs_once(simulate):
    def script(ex):
        class Changing(Counter):
            def work(self, name="", pause_s=0, size=0, padding=0):
                if name:
                    self.total, self.padding = self.total + 1, bytes(padding)
                    event(name), time.sleep(pause_s)
                return self.total, bytes(size)

        for name, change in [("slow", {"pause_s": 5}), ("result", {"size": 70_000}), ("state", {"padding": 70_000})]:
            actor = ex.actor(Changing)
            go_direct(actor.work)
            call = actor.work(name, **change)
            assert (call.result(), call.was_direct) == ((1, bytes(change.get("size", 0))), True)
            assert actor.get().result() == 1
        event("answered")
        assert actor.get().result() == 1

    events = simulate(script, {"answered": kill_nodes("state")})
    assert [each for each in events if each != "created"] == ["slow", "result", "state", "answered"]


@pytest.mark.parametrize("delay_s", [pytest.param(0.05, marks=pytest.mark.slow), 1])
def test_a_killed_call_ends_and_has_no_effect(simulate, delay_s):
    def script(ex, delay_s):
        class Sleeper(Counter):
            def work(self, pause_s):
                self.total += 1
                time.sleep(pause_s)
                return self.total

        actor = ex.actor(Sleeper)
        total = go_direct(actor.work, 0)
        victim = actor.work(1e6)
        time.sleep(delay_s)
        ex.kill(victim)
        assert isinstance(victim.exception(), CallKilled) and victim.was_direct
        assert actor.get().result(10) == total

    simulate(script, {}, delay_s=delay_s)


@pytest.mark.slow
def test_a_cycle_through_a_direct_call_is_broken(simulate):
    def script(ex):
        class Caller(Counter):
            def ask(self, other):
                return other and other.get().result()

        actor = ex.actor(Caller)
        go_direct(actor.ask, None)
        with pytest.raises(CallFailed, match="cycle"):
            (call := actor.ask(actor)).result(60)
        assert call.was_direct

    simulate(script, {})


@pytest.mark.slow
def test_named_actors_and_those_with_limits_keep_the_log(simulate):
    def script(ex):
        limited = [ex.options(cores=0, **each) for each in ({"memory": "9G"}, {"timeout_s": 9}, {"side_effects": True})]
        for actor in [ex.named_actor("n", Counter), ex.actor_pool(1, Counter), *(it.actor(Counter) for it in limited)]:
            with pytest.raises(AssertionError, match="no call has bypassed"):
                go_direct(actor.get)

    simulate(script, {})


@pytest.mark.slow
def test_an_actor_that_goes_back_to_its_last_save_keeps_its_direct_calls(simulate):
    def script(ex):
        class Stamped(Counter):
            stamp = 0

            def take_stamp(self):
                event("stamped")
                self.stamp = time.time_ns()
                return self.stamp

            def __getstate__(self):
                if self.stamp:
                    event("saving"), time.sleep(1)
                return vars(self)

        actor = ex.actor(Stamped)
        total = go_direct(actor.add, 1)
        assert actor.take_stamp().result()
        assert actor.get().result() == total

    # The call runs, is replayed with another result, and is then sent again.
    assert simulate(script, {"saving": kill_nodes("saving")}).count("stamped") == 3
