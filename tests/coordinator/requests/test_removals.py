"""Clients and coordinators learn of removed jobs, even if they were away."""

from tests.coordinator.harness import CLIENT, COMMAND, JOB_ID, CoreHarness
from tests.view.stage import ViewHarness, spec

from tasksprint.coordinator.core.effects import ForgetJobs
from tasksprint.coordinator.schedulers.scheduler_instances import SchedulerInstances
from tasksprint.view.client_changes import NO_REMOVAL
from tasksprint.view.jobs import removals
from tasksprint.view.machine import Machine
from tasksprint.view.operations import CancelJob, RemoveJob, Submit
from tasksprint.wire import messages as wire


def listed(machine):
    return [(each.job_id, each.user) for each in removals.since(machine.world, NO_REMOVAL)]


def remove(stage, job_id, user="", **fields):
    stage.apply(Submit(job_id, spec(owner=user, **fields)), CancelJob(job_id))
    stage.apply(RemoveJob(stage.machine.job_number(job_id), job_id, user))


def test_a_client_is_sent_each_removal_once_unless_it_is_too_old_for_the_message():
    cluster = CoreHarness(lambda coordinator, event: [])
    leader = cluster.leader()
    incarnation = cluster.join(leader)

    def news():
        return [it.removals for it in cluster.heard[leader.id, CLIENT] if isinstance(it, wire.RemovedJobs)]

    cluster.tell(leader, wire.Poll("c1", incarnation, 0, NO_REMOVAL))
    cluster.submit(leader)
    for request in wire.CancelRequest(1, JOB_ID), wire.RemoveRequest(1, JOB_ID, 1), wire.RemoveRequest(1, "other", 9):
        cluster.tell(leader, request, COMMAND)
    (first,), (second,) = news()
    assert (first.job_id, second.job_id) == (JOB_ID, "other")
    for known, expected in (NO_REMOVAL, [[first, second]]), (first, [[second]]), (second, []), (None, []):
        cluster.tell(leader, wire.Poll("c1", incarnation, 0, known))
        assert news() == expected


def test_a_coordinator_that_missed_a_removal_deletes_the_record_when_it_gets_a_snapshot():
    stage = ViewHarness()
    remove(stage, "gone", "anna")
    schedulers = SchedulerInstances(Machine())
    schedulers.replace_machine(Machine.restore(stage.machine.snapshot()))
    assert schedulers.effects == [ForgetJobs([("gone", "anna")])]


def test_the_list_is_bounded_and_names_no_job_that_exists(monkeypatch):
    monkeypatch.setattr(removals, "REMOVALS_KEPT", 2)
    stage = ViewHarness()
    for job_id in ("first", "second", "reused"):
        remove(stage, job_id, caller="attached")
    stage.submit("reused", owner="anna")
    stage.apply(RemoveJob(99, "reused", "bob"))
    assert listed(stage.machine) == [("second", "")]


def test_a_delayed_submission_does_not_revive_a_removed_job():
    stage = ViewHarness()
    remove(stage, "gone")
    stage.apply(Submit("gone", spec()))
    assert stage.machine.find_job("gone") is None


def test_nothing_is_listed_while_a_coordinator_of_the_previous_release_could_not_read_it():
    stage = ViewHarness(rules=9)
    remove(stage, "gone")
    assert listed(stage.machine) == []
