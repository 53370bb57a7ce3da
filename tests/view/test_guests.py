"""The tasks of a guest stay away from clients whose sandbox does not work."""

from tests.view.stage import ViewHarness, spec, task

from tasksprint.basics.names import NO_SANDBOX
from tasksprint.view.client_changes import JobInfo
from tasksprint.view.machine import Machine
from tasksprint.view.operations import Adopt, Calls, DefineActor, NewRules, pack
from tasksprint.view.state.records import Need

REMEDIES = "either install bubblewrap there and restart them, or restart them with `--sandbox none`"


def call(stage, *actions):
    stage.apply(Adopt("job", 1, spec(caller="attached", is_guest=True)), Calls(1, 1, 1, 0, pack(actions)))


def test_a_guests_tasks_wait_for_a_client_with_a_sandbox_and_say_so():
    stage = ViewHarness()
    bare = stage.join("bare", labels=[NO_SANDBOX])
    guests, owners = stage.submit("guests", is_guest=True), stage.submit("owners")
    for job in (guests, owners):
        stage.start(job, task(1), task(2, cores=0))
    assert (bare.numbers(guests), bare.numbers(owners)) == ([], [1, 2])
    assert REMEDIES in stage.machine.why(guests, 1)
    assert REMEDIES in stage.machine.status_job(stage.job(guests))["unplaceable"][0]
    assert stage.machine.demand().tasks == [(Need(0, (), 0), 1), (Need(1, (), 0), 2)]
    stage.machine = Machine.restore(stage.machine.snapshot())
    assert stage.join("safe").numbers(guests) == [1, 2]
    assert [event.client for event in stage.events(guests) if event.client] == ["safe"]


def test_another_missing_label_is_not_blamed_on_the_sandbox():
    stage = ViewHarness()
    stage.join("bare", labels=[NO_SANDBOX])
    stage.start(stage.submit(is_guest=True), task(1, labels=["fast"]))
    assert stage.machine.why(1, 1).endswith("a slot and the labels fast; no client has the label fast")


def test_a_job_from_before_the_upgrade_finishes_without_a_sandbox():
    stage = ViewHarness(rules=9)
    bare = stage.join("bare", labels=[NO_SANDBOX])
    job = stage.submit(is_guest=True)
    stage.apply(NewRules(10))
    stage.start(job, task(1))
    assert bare.numbers(job) == [1]


def test_a_call_for_one_client_fails_at_once_if_that_has_no_sandbox():
    """The submitter of input files makes such a call to each client, and waits for all."""
    stage = ViewHarness()
    stage.join("bare", labels=[NO_SANDBOX])
    call(stage, task(1, labels=["bare"]))
    assert "client bare has no working sandbox" in stage.events()[0].error


def test_a_guests_actor_waits_for_a_client_with_a_sandbox():
    stage = ViewHarness()
    bare = stage.join("bare", labels=[NO_SANDBOX])
    call(stage, DefineActor(1, "", "Counter", 1, [], 0, False, b"{}"), task(1, actor=1))
    assert bare.numbers() == []
    assert REMEDIES in stage.machine.why(1, 1)
    safe = stage.join("safe")
    stage.tick("bare", "safe")
    assert safe.numbers() == [1]


def test_a_client_is_told_which_jobs_are_those_of_guests():
    stage = ViewHarness()
    safe = stage.join("safe")
    for job in (stage.submit("guests", is_guest=True), stage.submit("owners")):
        stage.start(job, task(1))
    assert safe.numbers(1) and [each.is_guest for each in safe.log if isinstance(each, JobInfo)] == [True, False]
