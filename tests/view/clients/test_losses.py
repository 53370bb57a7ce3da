"""Which tasks the leader names as interrupted when a client dies or leaves."""

from tests.view.stage import ViewHarness, task

from tasksprint import limits
from tasksprint.view.operations import Leave


def named(stage, user=""):
    return [([each["task"] for each in loss["tasks"]], loss["is_certain"]) for loss in stage.machine.losses(user)]


def die(stage):
    stage.tick(times=limits.CLIENT_TIMEOUT_MS // 100 + 1)


def busy_client():
    stage = ViewHarness()
    client = stage.join("a", slots=2)
    stage.start(stage.submit(owner="anna"), *map(task, range(1, 5)))
    client.poll()
    stage.tick("a")
    return stage, client


def test_neither_finished_nor_queued_tasks_are_named_and_only_to_their_owner():
    stage, client = busy_client()
    client.done(2)
    die(stage)
    assert named(stage) == named(stage, "anna") == [([1, 3], True)]
    assert named(stage, "bert") == [([], True)]


def test_a_task_that_was_assigned_after_the_last_heartbeat_is_not_named():
    stage = ViewHarness()
    stage.join("a")
    stage.tick("a")
    stage.start(stage.submit(), task(1))
    die(stage)
    assert named(stage) == [([], True)]


def test_it_is_unknown_how_several_jobs_shared_the_slots():
    stage = ViewHarness()
    stage.join("a", slots=1)
    for name in ("one", "two"):
        stage.start(stage.submit(name), task(1))
    stage.tick("a")
    die(stage)
    assert named(stage) == [([1, 1], False)]


def test_a_leaving_client_names_its_tasks_itself():
    stage, client = busy_client()
    stage.apply(Leave("a", client.incarnation, [(1, 4, 100), (1, 99, 100), (7, 1, 100)]))
    assert named(stage) == [([4], True)]


def test_only_a_process_that_has_really_died_has_lost_its_tasks():
    stage, client = busy_client()
    die(stage)
    stage.join("a")
    assert named(stage) == []
    stage.tick("a")
    client.restart()
    stage.join("a")
    assert named(stage) == [([1, 2], True)]
