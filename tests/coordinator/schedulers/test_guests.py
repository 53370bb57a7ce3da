"""A coordinator whose sandbox does not work runs no scheduler of a guest."""

import pytest
from msgspec.structs import replace
from tests.coordinator.harness import COMMAND, JOB_ID, SPEC, CoreHarness

from tasksprint.basics.names import NO_SANDBOX
from tasksprint.coordinator.requests.status_queries import status_answer
from tasksprint.limits import WARM_MS
from tasksprint.view.operations import Finish
from tasksprint.wire import messages as wire
from tasksprint.wire import queries

GUESTS = replace(SPEC, owner="bob", is_guest=True)
REMEDIES = "either install bubblewrap there and restart them, or restart them with `--sandbox none`"


def cluster_without_sandbox(*ids):
    cluster = CoreHarness(lambda coordinator, event: [Finish(b"1")] if event.kind == "message" else [])
    cluster.without_sandbox = set(ids)
    for id in ids:
        cluster.boot(id)
    return cluster


def error_of(cluster, message):
    return cluster.tell(cluster.leader(), message, COMMAND)[-1].error


def test_only_a_guests_scheduler_is_refused_if_no_coordinator_has_a_sandbox():
    cluster = cluster_without_sandbox(1, 2, 3)
    error = error_of(cluster, wire.SubmitJob(1, JOB_ID, GUESTS))
    assert error.startswith("bob cannot run a job here: the coordinators of this cluster have no working sandbox")
    assert REMEDIES in error
    assert not error_of(cluster, wire.OpenCalls(1, "calls", 1, replace(GUESTS, caller="attached"), 0, False))
    assert not error_of(cluster, wire.SubmitJob(1, JOB_ID, SPEC))


def test_a_guests_new_job_is_refused_if_no_client_has_a_sandbox():
    cluster, named = cluster_without_sandbox(), replace(GUESTS, caller="detached")
    assert not error_of(cluster, wire.OpenCalls(1, "earlier", 1, named, 0, False))
    cluster.tell(cluster.leader(), wire.RegisterClient("bare", 1, "c:1", 4, [NO_SANDBOX], []))
    for new in wire.SubmitJob(1, JOB_ID, GUESTS), wire.OpenCalls(1, "new", 2, replace(named, name="new"), 0, False):
        assert "the clients of this cluster have no working sandbox" in error_of(cluster, new)
    assert not error_of(cluster, wire.OpenCalls(1, "again", 1, named, 0, False)), "its results must stay available"
    cluster.join(cluster.leader(), "safe")
    assert not error_of(cluster, wire.SubmitJob(1, JOB_ID, GUESTS))


@pytest.mark.parametrize("safe", [1, 2, 3])
def test_the_only_coordinator_with_a_sandbox_leads_and_the_job_waits_while_it_is_down(safe):
    cluster = cluster_without_sandbox(*{1, 2, 3} - {safe})
    cluster.submit(cluster.leader(), spec=GUESTS)
    cluster.later(2 * WARM_MS)
    assert cluster.leader().id == safe

    cluster.crash(safe)
    bare = cluster.leader()
    cluster.tell(bare, wire.MessageJob(1, JOB_ID, 1, b"1"), COMMAND)
    cluster.later(5_000)
    assert (bare.leading, cluster.job(bare).state) == (True, "running")
    for query in queries.WhyJob(JOB_ID), queries.JobStatus(JOB_ID):
        _, answer = status_answer(bare.machine, {}, wire.StatusRequest(1, queries.encode(query)), bare.progress)
        assert REMEDIES in answer.decode()

    cluster.boot(safe)
    cluster.until(lambda: cluster.job(cluster.leader()).state == "finishing", "the job has not continued")
    assert {id for id, _, _ in cluster.started} == {safe}


@pytest.mark.parametrize("safe", [1, 2, 3])
def test_a_broken_scheduler_of_a_guest_fails_although_only_one_coordinator_may_try_it(safe):
    cluster = cluster_without_sandbox(*{1, 2, 3} - {safe})
    cluster.sick = {safe}
    cluster.submit(cluster.leader(), spec=GUESTS)
    cluster.until(lambda: cluster.job(cluster.leader()).state == "failed", "the job has not failed")
    assert cluster.job(cluster.leader()).error == "its disk is full"
