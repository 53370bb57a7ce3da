"""Tests that the simulator excuses a job for a client's backoff only if no other client can do the work."""

from tests.view.stage import ViewHarness, task

from tasksprint.limits import PAUSE_MS
from tasksprint.selftest.observers.stall_causes import waits_for_backoff


def is_excused(stage):
    return waits_for_backoff(stage.machine.world, stage.job())


def test_a_task_that_lacks_the_vote_of_a_paused_client_is_excused_until_the_pause_ends():
    stage = ViewHarness()
    a, b, c = (stage.join(name) for name in "abc")
    stage.start(stage.submit(), task(1, keys=["out"], replicas=3, quorum=2))
    c.failed(1, kind="start")
    a.done(1)
    assert not is_excused(stage), "client b has yet to vote"
    b.done(1, values={"out": b"666"})
    assert is_excused(stage)
    stage.tick("a", "b", "c", times=PAUSE_MS // 100)
    assert not is_excused(stage)


def test_a_task_is_excused_for_a_full_disk_only_if_it_has_no_other_client():
    stage = ViewHarness()
    a = stage.join("a")
    stage.start(stage.submit(), task(1))
    a.failed(1, kind="disk")
    assert is_excused(stage)
    stage.join("b")
    assert not is_excused(stage)
