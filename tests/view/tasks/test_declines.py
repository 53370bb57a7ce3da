"""The tasks and actors of a named job wait when every client has declined them."""

import pytest
from tests.view.actors.caller import SMALL, ActorCaller
from tests.view.jobs.caller import NAMED, Caller
from tests.view.stage import FakeClient, ViewHarness, task

from tasksprint.coordinator.requests.explain import why_job
from tasksprint.coordinator.requests.progress import Progress
from tasksprint.view import RULES, Machine
from tasksprint.view.client_changes import JobInfo
from tasksprint.view.operations import DECLINED, KillTask, NewRules, Saved, Supply

REASON = "it has no such directory"


def named(*clients: str, slots: int = 1) -> tuple[ViewHarness, Caller, list[FakeClient]]:
    stage = ViewHarness()
    joined = [stage.join(name, slots) for name in clients]
    return stage, Caller(stage, called=NAMED), joined


def decline(client: FakeClient, *numbers: int) -> None:
    for number in numbers:
        client.failed(number, error=REASON, kind=DECLINED)


def stranded(stage: ViewHarness) -> str:
    return str(stage.machine.status_job(stage.job())["stranded"])


def test_a_task_tries_each_client_once_and_then_waits_with_the_reason() -> None:
    stage, caller, (a, b) = named("a", "b")
    caller.say(task(1, retries=0), task(2, 1, side_effects=True))
    decline(a, 1)
    assert (b.numbers(), stranded(stage)) == ([1], "")
    decline(b, 1)
    stage.tick("a", "b", step_ms=200, times=200)
    assert a.numbers() == b.numbers() == caller.events() == []
    for sentence in (stage.machine.why(1, 1), why_job(stage.machine, caller.job, Progress()), stranded(stage)):
        assert f"Client b cannot run it: {REASON}" in sentence


@pytest.mark.parametrize("options", [{}, {"side_effects": True}, {"limit": ("db", 1)}, {"replicas": 2}, {"cores": 0}])
@pytest.mark.parametrize("event", ["join", "restart", "script"])
@pytest.mark.parametrize("is_restored", [False, True])
def test_a_stranded_task_is_tried_again(event: str, options: dict[str, object], is_restored: bool) -> None:
    stage, caller, (client,) = named("a")
    caller.say(task(1, retries=0, **options))
    decline(client, 1)
    if is_restored:
        stage.machine = Machine.restore(stage.machine.snapshot())
    stage.tick("a", times=3)
    assert client.numbers() == []
    if event == "script":
        Caller(stage, session=2, called=NAMED)
    else:
        client = stage.join("b" if event == "join" else "a")
    stage.tick("a", "b")
    client.done(1)
    assert stage.ends() == [("task_done", 1)]


def test_a_stranded_task_keeps_its_checkpoint() -> None:
    stage, caller, (client,) = named("a")
    caller.say(task(1))
    client.report(Saved(1, 1, 1, 1, False, b"90", b"digest"))
    decline(client, 1)
    (other := stage.join("b")).poll()
    assert other.attempts[1, 1].checkpoint.data == b"90"


def test_other_calls_get_the_slot_and_the_permit_of_a_stranded_one() -> None:
    stage, caller, (client,) = named("a")
    caller.say(*(task(number, limit=("max_workers", 1)) for number in (1, 2)))
    decline(client, 1)
    stage.tick("a")
    assert (client.numbers(), stranded(stage)) == ([2], "")
    client.done(2)
    assert REASON in stranded(stage)
    caller.say(KillTask(1))
    assert not stranded(stage)


def test_declined_tasks_do_not_flood_the_client_that_is_left() -> None:
    stage, caller, (a, b) = named("a", "b")
    caller.say(*map(task, range(1, 31)))
    while a.numbers():
        decline(a, *a.numbers())
    assert len(b.numbers()) == 2
    while b.numbers():
        b.done(*b.numbers(), run_us=10**7)
    assert len(stage.ends()) == 30


def test_the_task_of_an_unnamed_job_fails() -> None:
    stage = ViewHarness()
    client = stage.join("a")
    Caller(stage).say(task(1, retries=0))
    decline(client, 1)
    assert stage.ends() == [("task_failed", 1)]


def test_clients_learn_when_they_may_decline() -> None:
    stage = ViewHarness(rules=10)
    client = stage.join("a")
    Caller(stage, called=NAMED).say(task(1))
    assert [each.may_wait for each in client.poll() if isinstance(each, JobInfo)] == [False]
    stage.apply(NewRules(RULES.newest))
    assert [each.may_wait for each in client.poll() if isinstance(each, JobInfo)] == [True]


def test_a_declined_actor_gives_up_its_slot_and_continues_from_its_state() -> None:
    stage, caller, (client,) = named("a")
    actor = ActorCaller(caller)
    actor.done(actor.number)
    actor.save(SMALL)
    first, second = actor.send(2)
    decline(client, first)
    stage.tick("a", step_ms=200, times=300)
    assert (actor.row["state"], actor.row["client"], client.numbers()) == ("declined", "", [])
    assert REASON in why_job(stage.machine, caller.job, Progress()) and REASON in stranded(stage)
    Caller(stage, session=2, called=NAMED)
    stage.tick("a")
    actor.done(first, second)
    assert not caller.job.open and not actor.failures()


def test_an_actor_does_not_move_back_and_forth_between_a_step_and_its_replay() -> None:
    stage, caller, (a, b) = named("a", "b")
    actor = ActorCaller(caller)
    actor.done(actor.number)
    (step,) = actor.send()
    decline(a, step)
    b.done(step, values={"stale": b"true"})
    decline(b, actor.number)
    stage.tick("a", "b", times=5)
    assert (actor.row["state"], a.numbers(), b.numbers(), actor.failures()) == ("declined", [], [], {})


def test_an_actor_that_cannot_be_saved_keeps_its_process() -> None:
    stage, caller, (a, b) = named("a", "b")
    actor = ActorCaller(caller, refuses_replays=True)
    actor.done(actor.number, unsaved=b'"it has a socket"')
    decline(a, *actor.send())
    stage.tick("a", "b", times=5)
    assert (actor.row["state"], actor.row["client"], a.numbers(), b.numbers()) == ("declined", "a", [], [])


def test_what_a_script_supplies_reaches_the_client_before_the_tasks_are_tried_again() -> None:
    stage, caller, (client,) = named("a")
    caller.say(task(1), task(2))
    decline(client, 1)
    caller.say(Supply("marks"))
    assert [getattr(each, "supplied", None) for each in client.poll()] == ["marks", None]
    decline(client, 2)  # This attempt had started without it.
    assert (client.numbers(), stranded(stage)) == ([1, 2], "")


def test_a_restarted_client_keeps_the_directory_of_a_named_job() -> None:
    stage, caller, (client,) = named("a")
    caller.say(task(1))
    client.done(1)
    stage.join("a").poll()
    assert client.jobs == {1}


IN_PLACE, WITH_COPY = b'{"context":1}', b'{"context":1,"files":{"layers":{}}}'


@pytest.mark.parametrize(
    ("proven", "calls", "homes"),
    [
        ("a", [], "a"),
        ("ab", [], ""),
        ("ab", [("a", IN_PLACE), ("b", WITH_COPY)], "a"),
        ("ab", [("a", IN_PLACE), ("b", WITH_COPY), ("b", IN_PLACE)], "a"),
        ("ab", [("c", IN_PLACE)], ""),
    ],
)
def test_the_upgrade_finds_the_clients_that_have_shared_the_directory_under_0_7(proven, calls, homes) -> None:
    stage = ViewHarness(rules=10)
    clients, caller = {name: stage.join(name) for name in "abc"}, Caller(stage, called=NAMED)
    for name in proven:
        caller.say(task(number := caller.job.next_task, labels=[name]))
        clients[name].done(number)
    for name, arguments in calls:
        caller.say(task(caller.job.next_task, labels=[name], args=arguments))
    for name in clients:
        stage.join(name)
    caller.say(task(caller.job.next_task, labels=["b"], args=IN_PLACE))  # This is assigned after the restart.
    stage.apply(NewRules(RULES.newest))
    assert caller.job.calls.homes == {name: [0] for name in homes}


@pytest.mark.parametrize("is_busy", [False, True])
def test_the_upgrade_finds_the_client_that_has_hosted_an_actor_under_0_7(is_busy: bool) -> None:
    stage = ViewHarness(rules=10)
    _, other, caller = stage.join("a"), stage.join("b"), Caller(stage, called=NAMED)
    actor = ActorCaller(caller)
    actor.done(actor.number)
    caller.say(task(2, labels=["b"]))
    other.done(2)
    if is_busy:
        actor.send()
    stage.join("a", slots=0)  # A busy actor moves to the other client.
    stage.apply(NewRules(RULES.newest))
    assert caller.job.calls.homes == {"a": [actor.number]}
