"""Rolling upgrades between two releases that place tasks by different rules (see `view/rules.py`)."""

import pytest
from tests.coordinator.harness import CLIENT, CoreHarness

from tasksprint.basics.members import Member
from tasksprint.coordinator.core.coordinator import Coordinator
from tasksprint.limits import RELEASE
from tasksprint.view.operations import AnyAction, StartTask
from tasksprint.view.rules import RULES, Rulebook
from tasksprint.view.state.records import Event
from tasksprint.wire import messages as wire

CURRENT, NEXT = RULES.newest, RULES.newest + 1
OLD = RULES
NEW = Rulebook({**RULES.changes, "window_per_slot": {1: 2, NEXT: 3}})
# A faulty release that changes a rule without a new version.
UNVERSIONED = Rulebook({**RULES.changes, "window_per_slot": {1: 3}})


def start_tasks(id: int, event: Event) -> list[AnyAction]:
    return [StartTask(number, "t", b"{}") for number in range(1, 31)] if event.kind == "init" else []


@pytest.fixture
def cluster() -> CoreHarness:
    """Return a cluster of the old release, with a job of 30 tasks and a client with 4 slots."""
    cluster = CoreHarness(start_tasks)
    leader = cluster.leader()
    cluster.submit(leader)
    cluster.join(leader)
    cluster.until(lambda: window(cluster) == 8, "no task was placed")
    return cluster


def window(cluster: CoreHarness) -> int:
    """Return the number of tasks assigned to the client."""
    client = cluster.leader().machine.client("c1")
    return client.ready if client is not None else 0


def install(cluster: CoreHarness, id: int, rulebook: Rulebook) -> None:
    if id in cluster.cores:
        cluster.crash(id)
    cluster.rulebooks[id] = rulebook
    cluster.boot(id)


def run_and_check(cluster: CoreHarness) -> Coordinator:
    """Run for a second with a live client, check that all coordinators agree, and return the leader."""
    for _ in range(4):
        leader = cluster.leader()
        client = leader.machine.client("c1")
        assert client is not None and client.alive
        leader.upgrade.link_opened(CLIENT, RELEASE, "c1")
        cluster.tell(leader, wire.Alive("c1", client.incarnation))
        cluster.later(250)
    cluster.agree()
    return leader


def test_new_rules_take_effect_once_every_coordinator_supports_them(cluster: CoreHarness) -> None:
    for id in (1, 2, 3):
        assert (run_and_check(cluster).machine.rules, window(cluster)) == (CURRENT, 8)
        install(cluster, id, NEW)
    assert (run_and_check(cluster).machine.rules, window(cluster)) == (NEXT, 8)
    cluster.tell(cluster.leader(), wire.RegisterClient("c1", 2, "c:1", 4, [], []))
    cluster.later(300)
    assert window(cluster) == 12
    for id in (1, 2, 3):  # After a restart, each coordinator must replay the log to the same state.
        install(cluster, id, NEW)
    run_and_check(cluster)


def test_a_coordinator_that_is_down_delays_new_rules(cluster: CoreHarness) -> None:
    cluster.crash(3)
    for id in (1, 2):
        install(cluster, id, NEW)
    assert run_and_check(cluster).machine.rules == CURRENT
    cluster.rulebooks[3] = NEW
    cluster.boot(3)
    assert run_and_check(cluster).machine.rules == NEXT


@pytest.mark.parametrize("has_snapshot", [False, True])
def test_an_old_release_stops_under_new_rules(cluster: CoreHarness, has_snapshot: bool) -> None:
    for id in (1, 2, 3):
        install(cluster, id, NEW)
    assert run_and_check(cluster).machine.rules == NEXT
    late = next(id for id in (1, 2, 3) if id != cluster.leader().id)
    if has_snapshot:
        cluster.cores[late].compaction.restart()
        cluster.later(100)
        with pytest.raises(Exception, match=f"version {NEXT} of its rules, .* up to version {CURRENT}: install"):
            install(cluster, late, OLD)
    else:
        install(cluster, late, OLD)
        cluster.until(lambda: late in cluster.stopped, "the old release kept running")
        cluster.crash(late)
        assert "install the release that the other coordinators have" in cluster.stopped.pop(late)
    run_and_check(cluster)
    install(cluster, late, NEW)
    run_and_check(cluster)


def test_an_old_release_cannot_join_under_new_rules(cluster: CoreHarness) -> None:
    for id in (1, 2, 3):
        install(cluster, id, NEW)
    leader = run_and_check(cluster)
    newcomer = Member(0, "d", "k4:1", disk=7)
    (answer,) = cluster.tell(leader, wire.ChangeMembers(1, 0, newcomer, rules=CURRENT))
    assert isinstance(answer, wire.Answer) and "install the release" in answer.error
    (answer,) = cluster.tell(leader, wire.ChangeMembers(1, 0, newcomer, rules=NEXT))
    assert isinstance(answer, wire.Answer) and not answer.error


def test_a_rule_change_without_a_new_version_is_detected_as_a_divergence(cluster: CoreHarness) -> None:
    faulty = next(id for id in (1, 2, 3) if id != cluster.leader().id)
    install(cluster, faulty, UNVERSIONED)
    cluster.until(lambda: cluster.stopped, "the divergence was not detected")
    assert list(cluster.stopped) == [faulty]
    assert "the state of this coordinator is wrong" in cluster.stopped[faulty]
