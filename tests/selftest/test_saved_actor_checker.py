"""Tests which holders of a saved state the checker expects an actor to wait for."""

import pytest
from msgspec.structs import replace
from tests.view.actors.caller import LARGE, ActorCaller, copy, leave
from tests.view.jobs.caller import NAMED, Caller
from tests.view.stage import ViewHarness

from tasksprint.limits import RETURN_MS, TICK_STEP_MAX_MS
from tasksprint.selftest.checkers.saved_actors import SavedActorChecker
from tasksprint.sim.observers.checker import CheckerSet
from tasksprint.sim.runtime.world import Violation, World
from tasksprint.view.actors import saved_states
from tasksprint.view.operations import AnyOperation, Lost


class CheckedStage(ViewHarness):
    def __init__(self) -> None:
        self._watch = CheckerSet([SavedActorChecker(lambda job_id, task: [])], World(1))
        super().__init__(checked=False)

    def apply(self, *operations: AnyOperation) -> None:
        super().apply(*operations)
        self._watch.notify("after_entry", self.machine, operations)


def failures_without_holders(*losers: str) -> list[str]:
    """Save a state on the clients a and b, which leave after `losers` have lost it. Wait less than the grace time."""
    stage = CheckedStage()
    stage.join("a"), stage.join("b")
    actor = ActorCaller(Caller(stage, called=replace(NAMED, grace_ms=2 * RETURN_MS)))
    actor.done(1)
    saved = actor.save(LARGE)
    copy(stage.actors["b"])
    stage.tick("a", "b")
    for name in losers:
        stage.actors[name].report(Lost(1, saved, 1))
    leave(stage.actors["a"]), leave(stage.actors["b"])
    stage.join("c")
    actor.send()
    stage.tick("c", step_ms=TICK_STEP_MAX_MS, times=(RETURN_MS + 1_000) // TICK_STEP_MAX_MS)
    return list(actor.failures().values())


def test_an_actor_need_not_wait_for_a_client_that_has_reported_its_copy_as_lost() -> None:
    assert failures_without_holders("a", "b") == [f"actor_failed: {saved_states.LOST}"]


def test_an_actor_must_wait_for_the_holder_that_is_only_silent(monkeypatch: pytest.MonkeyPatch) -> None:
    assert failures_without_holders("a") == []
    monkeypatch.setattr(saved_states, "absent_holders", lambda state, save: [])
    with pytest.raises(Violation, match=r"although \[\['b'\]\] may come back"):
        failures_without_holders("a")
