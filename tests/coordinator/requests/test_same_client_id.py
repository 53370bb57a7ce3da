"""Two processes that register with the same client id, as on clones of one machine."""

import pytest
from tests.coordinator.harness import CoreHarness

from tasksprint.limits import CLIENT_TIMEOUT_MS
from tasksprint.view.operations import StartTask
from tasksprint.wire import messages as wire

FIRST, SECOND = 11, 12  # The connections of the two processes, from which their nonces are derived too.


def register(cluster, link, earlier_sessions=0):
    message = wire.RegisterClient("c1", (link << 8) + earlier_sessions, f"host-{link}:1", 1, [], [])
    return cluster.tell(cluster.leader(), message, link)


def join(cluster, link, earlier_sessions=0):
    (answer,) = register(cluster, link, earlier_sessions)
    cluster.tell(cluster.leader(), wire.Poll("c1", answer.incarnation, 0), link)
    return answer.incarnation


@pytest.fixture
def cluster():
    """A cluster whose only task is assigned to the first process."""
    cluster = CoreHarness(lambda _, event: [StartTask(1, "work", b"null")] if event.kind == "init" else [])
    cluster.submit(cluster.leader())
    join(cluster, FIRST)
    cluster.until(lambda: cluster.job(cluster.leader()).tasks.get(1), "the task was not started")
    return cluster


def test_the_displaced_process_is_told_why_and_waits_until_the_other_is_gone(cluster):
    leader = cluster.leader()
    before, after = leader.machine.client("c1").incarnation, join(cluster, SECOND)
    assert cluster.heard[leader.id, FIRST][-1] == wire.Unregistered("c1", before)
    for _ in range(3):
        (answer,) = register(cluster, FIRST, earlier_sessions=1)
    assert "same client id c1" in answer.error and "at host-12:1 works" in answer.error
    assert leader.waiting.warnings == [answer.error]
    assert leader.machine.client("c1").incarnation == after and cluster.job(leader).tasks[1].deaths == 0
    cluster.later(2 * CLIENT_TIMEOUT_MS)
    assert join(cluster, FIRST, earlier_sessions=1) > after


def test_a_restart_names_no_clone_and_counts_against_the_running_task(cluster):
    leader = cluster.leader()
    leader.waiting.drop_link(FIRST)
    join(cluster, SECOND)
    assert not leader.waiting.warnings and cluster.job(leader).tasks[1].deaths == 1


def test_a_process_that_has_missed_its_first_session_does_not_end_the_other(cluster):
    incarnation = join(cluster, SECOND)
    cluster.leader().waiting.drop_link(FIRST)
    assert register(cluster, FIRST) == [wire.Unregistered("c1", 0)]
    assert cluster.leader().machine.client("c1").incarnation == incarnation
