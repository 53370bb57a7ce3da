"""Tests that calls which raise an exception are shown as failed."""

from tests.view.jobs.caller import Caller
from tests.view.stage import ViewHarness, task

from tasksprint.view import Machine
from tasksprint.view.jobs.stage_counts import OTHERS, STAGES_MAX
from tasksprint.view.operations import Release


def counts(machine):
    row = machine.status_job(machine.job(1))
    return row["done"], row["failed"], row["stages"]


def test_a_call_that_raises_is_failed_in_the_counts_and_in_why():
    stage = ViewHarness()
    client, caller = stage.join("a"), Caller(stage)
    caller.say(task(1), task(2))
    client.done(1, raised="ValueError: no")
    client.done(2)
    assert counts(stage.machine) == counts(Machine.restore(stage.machine.snapshot())) == (1, 1, {"work": [2, 1, 1, 0]})
    assert stage.machine.why(1, 1) == "task 1 (work) failed: it raised ValueError: no"
    caller.say(Release(1), Release(2))
    assert "has failed" in stage.machine.why(1, 1) and "is done" in stage.machine.why(1, 2)


def test_names_beyond_the_limit_are_counted_together():
    stage = ViewHarness()
    client, caller = stage.join("a", slots=STAGES_MAX), Caller(stage)
    caller.say(*(task(number, name=f"f{number}") for number in range(1, STAGES_MAX + 2)))
    client.done(STAGES_MAX + 1, raised="KeyError: 1")
    assert counts(stage.machine)[2][OTHERS] == [1, 0, 1, 0]


def test_the_rules_of_release_0_3_ignore_the_exception():
    stage = ViewHarness(rules=6)
    client, caller = stage.join("a"), Caller(stage)
    caller.say(task(1))
    client.done(1, raised="ValueError: no")
    assert counts(stage.machine)[:2] == (1, 0)
