"""Where the steps of actors run, and which resources actors reserve."""

import pytest
from tests.view.actors.caller import SMALL, ActorCaller, leave, stage_with
from tests.view.stage import task

from tasksprint.view.actors import steps
from tasksprint.view.client_changes import JobInfo
from tasksprint.view.operations import CallerGone, DefineActor, Drain, EndActor, Running
from tasksprint.view.placement import gpu_labels


def hosted(client):
    """Return the actors that the client was last told to host."""
    client.poll()
    return [change.actors for change in client.log if isinstance(change, JobInfo)][-1]


def test_all_steps_go_to_one_client_a_few_at_a_time():
    stage, caller = stage_with("a", "b")
    actor = ActorCaller(caller)
    actor.send(20)
    assert stage.actors["a"].numbers() == list(range(1, steps.AHEAD + 1))
    actor.done(1, 2)
    stage.tick("a", "b", times=20)
    assert stage.actors["a"].numbers() == list(range(3, steps.AHEAD + 3))
    assert stage.actors["b"].numbers() == [] and hosted(stage.actors["a"]) == [1]


def test_actors_spread_over_the_clients_and_then_wait_for_a_slot():
    stage, caller = stage_with("a", "b")
    actors = [ActorCaller(caller) for _ in range(5)]
    assert [actor.row["client"] for actor in actors] == ["a", "b", "a", "b", ""]
    assert actors[4].row["state"] == "waiting" and "options(cores=0)" in actors[4].row["reason"]
    assert ActorCaller(caller, cores=0).row["client"] and ActorCaller(caller, is_stream=True).row["client"]

    caller.say(EndActor(actors[1].number))
    assert actors[4].row["client"] == "b" and 2 not in hosted(stage.actors["b"])
    assert actors[1].failures() == {2: "actor_failed: it has been stopped"}


def test_reserved_memory_keeps_out_actors_but_not_ordinary_tasks():
    stage, caller = stage_with("a", memory=10)
    first, second = ActorCaller(caller, memory=6), ActorCaller(caller, memory=6)
    first.done(1)
    caller.say(task(3, memory=6))
    assert second.row["state"] == "waiting" and stage.actors["a"].numbers() == [3]


@pytest.mark.parametrize("needs", [{"cores": 3}, {"labels": ["moon"]}, {"memory": 11}])
def test_an_actor_that_fits_no_client_starts_when_one_joins(needs):
    stage, caller = stage_with()
    actor = ActorCaller(caller, **needs)
    assert actor.row["state"] == "no_client"
    stage.join("a", memory=10)
    assert actor.row["state"] == "unplaceable"
    stage.join("b", 3, ["moon"], memory=11)
    assert actor.row["reason"] == "", "the new client is blamed before it has been tried"
    stage.tick("a", "b")
    assert (actor.row["state"], actor.row["client"]) == ("busy", "b")


def test_an_actor_says_so_if_the_only_client_with_room_has_failed_to_run_it():
    stage, caller = stage_with("a", "b", slots=1)
    first, second = ActorCaller(caller), ActorCaller(caller)
    second.host.failed(second.number, kind="unfit")
    stage.tick("a", "b")
    assert first.row["client"] == "a" and "have failed to run it" in second.row["reason"]


@pytest.mark.parametrize("kind", ["start", "unfit"])
def test_a_waiting_actor_returns_to_a_faulty_client_that_has_restarted(kind):
    stage, caller = stage_with("a", "b", slots=1)
    _, second = ActorCaller(caller), ActorCaller(caller)
    second.host.failed(second.number, kind=kind)
    stage.tick("a", "b", times=3)
    assert second.row["state"] == "waiting"
    stage.join("b", slots=1)
    stage.tick("a", "b")
    assert (second.row["state"], second.row["client"]) == ("busy", "b")


def test_an_actor_takes_its_gpus_from_queued_tasks_until_it_stops():
    one = list(gpu_labels.offered(1))
    stage, caller = stage_with("a", labels=one)
    client = stage.actors["a"]
    caller.say(task(1, labels=one))
    actor = ActorCaller(caller, labels=one)
    assert client.give_back() == [1]
    stage.tick("a")
    assert client.numbers() == [2]
    caller.say(EndActor(actor.number))
    stage.tick("a")
    assert client.numbers() == [1]


def test_each_mig_instance_hosts_an_actor_but_none_that_needs_several_gpus():
    _, caller = stage_with("a", slots=8, labels=gpu_labels.offered(3, instances=2))
    assert "no client has 2 whole GPUs" in ActorCaller(caller, labels=gpu_labels.asked(2)).row["reason"]
    actors = [ActorCaller(caller, labels=gpu_labels.asked(1)) for _ in range(4)]
    assert [actor.row["client"] for actor in actors] == ["a", "a", "a", ""]
    caller.say(EndActor(actors[0].number))
    assert actors[3].row["client"] == "a"


def test_the_end_of_a_job_frees_the_slots_of_its_actors():
    stage, caller = stage_with("a", slots=1)
    ActorCaller(caller)
    waiting = ActorCaller(type(caller)(stage, job_id="other"))
    stage.apply(CallerGone(caller.job.number, caller.session))
    stage.tick("a")
    assert waiting.row["client"] == "a" and len(stage.machine.status_actors("")) == 1


def test_a_client_that_returns_does_not_resume_the_step_of_an_actor_that_has_moved():
    stage, caller = stage_with("a", "b")
    actor = ActorCaller(caller)
    leave(stage.actors["a"])
    assert stage.join("a", running=[Running("job", 1, 1)]).numbers() == []
    assert (actor.row["client"], actor.row["moves"]) == ("b", 1)


def test_a_draining_host_finishes_the_assigned_steps_and_gets_no_more():
    stage, caller = stage_with("a", "b")
    actor = ActorCaller(caller)
    saving, _ = actor.send(2)
    stage.apply(Drain("a", True))
    (late,) = actor.send()
    assert stage.actors["a"].numbers() == [1, 2, 3]
    actor.done(1)
    actor.done(saving, saved=SMALL)
    actor.done(3)
    assert stage.actors["b"].numbers() == [late] and hosted(stage.actors["a"]) == []


@pytest.mark.parametrize("change", [{"actor": 0}, {"cores": -1}, {"memory": -1}, {"name": "x" * 10_000}])
def test_an_invalid_actor_is_refused_and_its_steps_fail(change):
    stage, caller = stage_with("a")
    fields = {"actor": 1, "name": "", "kind": "", "cores": 1, "labels": [], "memory": 0, "is_stream": False}
    caller.say(DefineActor(**fields | change, description=b""), task(1, actor=1))
    assert caller.events() == [("task_failed", 1)]
    assert not caller.job.actors and stage.actors["a"].numbers() == []


def test_stopping_an_actor_with_many_steps_takes_several_entries(monkeypatch):
    monkeypatch.setattr(steps, "FAILED_PER_ENTRY", 2)
    stage, caller = stage_with("a")
    actor = ActorCaller(caller)
    caller.say(*(task(number, actor=1) for number in range(2, 8)), EndActor(1))
    assert len(actor.failures()) == 2
    stage.tick("a", times=3)
    assert len(actor.failures()) == 7 and not caller.job.actors


def test_a_user_sees_only_their_own_actors():
    stage, caller = stage_with("a")
    ActorCaller(caller)
    assert [len(stage.machine.status_actors(user)) for user in ("", "anna")] == [1, 0]
