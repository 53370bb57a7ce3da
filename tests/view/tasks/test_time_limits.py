"""Tests for tasks on clients that a batch system ends at a time limit."""

from itertools import count

import pytest
from tests.view.stage import FakeClient, ViewHarness, digest_of, task

from tasksprint.limits import TIME_LIMIT_CHANCES
from tasksprint.view import Machine
from tasksprint.view.operations import Drain, Leave, Register, Saved
from tasksprint.view.state.records import FAILED, OPEN

LIFE_MS = 20_000
HOUR_MS = 3_600_000
_numbers = count()


def join(stage, left_ms=LIFE_MS, slots=1):
    name = f"c{next(_numbers):04}"
    client = stage.actors[name] = FakeClient(stage, name)
    stage.apply(Register(name, 1, f"{name}:1", slots, [], [], left_ms=left_ms))
    return client


def wait(stage, length_ms):
    stage.tick(*stage.machine.world.live_clients, step_ms=200, times=length_ms // 200)


def leave(client, ran_ms):
    client.stage.apply(Leave(client.name, client.incarnation, [(1, 1, ran_ms)]))


def two_tasks(**options):
    stage = ViewHarness(**options)
    stage.start(stage.submit(), task(1), task(2))
    return stage


def test_a_task_that_outlasts_its_allocations_is_reported_and_then_fails():
    stage = two_tasks()
    for chance in range(TIME_LIMIT_CHANCES):
        assert stage.job().tasks[1].state is OPEN
        client = join(stage)
        assert client.numbers() == [1, 2]
        assert ("time limit" in stage.machine.why(1, 1)) == bool(chance)
        assert [row["task"] for row in stage.machine.status_job(stage.job())["restarted_tasks"]] == [1][:chance]
        wait(stage, LIFE_MS)
        leave(client, LIFE_MS - 1_000)
        assert Machine.restore(stage.machine.snapshot()).job(1).cut_off == stage.job().cut_off
    tasks = stage.job().tasks
    assert tasks[1].state is FAILED and tasks[1].error.startswith("time_limit: 3 allocations")
    assert tasks[2].state is OPEN, "it was only queued"
    assert not stage.job().cut_off


@pytest.mark.parametrize("case", ["preempted", "no limit", "began late", "checkpoints", "old rules"])
def test_other_interruptions_never_fail_a_task(case):
    stage = two_tasks(rules=6) if case == "old rules" else two_tasks()
    for _ in range(TIME_LIMIT_CHANCES + 1):
        client = join(stage, {"preempted": HOUR_MS, "no limit": 0}.get(case, LIFE_MS))
        if case == "checkpoints":
            client.poll()
            client.report(Saved(1, 1, client.attempts[1, 1].attempt, 1, False, b"1", digest_of("state")))
        wait(stage, LIFE_MS)
        leave(client, 1_000 if case == "began late" else LIFE_MS)
    assert stage.job().tasks[1].state is OPEN
    assert bool(stage.job().cut_off) == (case == "began late")


def test_a_drain_can_name_the_time_limit():
    stage = two_tasks()
    join(stage, 0, slots=0)
    client = join(stage, 0)
    wait(stage, LIFE_MS)
    stage.apply(Drain(client.name, left_ms=1_000))
    leave(client, LIFE_MS)
    assert stage.job().cut_off[1].chances == 1


def test_a_task_with_a_timeout_prefers_a_client_that_lasts_but_does_not_wait_for_it():
    stage = ViewHarness()
    ending, lasting = join(stage), join(stage, HOUR_MS)
    stage.start(stage.submit(), task(1, timeout_ms=60_000), task(2, timeout_ms=60_000))
    assert (lasting.numbers(), ending.numbers()) == ([1], [2])


def test_an_interrupted_task_goes_to_the_client_that_lasts_longest():
    stage = ViewHarness()
    first = join(stage)
    stage.start(stage.submit(), task(1))
    wait(stage, LIFE_MS)
    others = [join(stage, left_ms) for left_ms in (LIFE_MS, HOUR_MS, 2 * LIFE_MS)]
    leave(first, LIFE_MS)
    assert [client.numbers() for client in others] == [[], [1], []]
    others[1].done(1)
    assert not stage.job().cut_off
