"""A job of this release starts only once every daemon of the cluster has this release."""

import pytest
from tests.coordinator.harness import CLIENT, COMMAND, JOB_ID, SPEC, CoreHarness

from tasksprint import __version__
from tasksprint.basics.releases import PREVIOUS
from tasksprint.coordinator.core import upgrade
from tasksprint.limits import RELEASE
from tasksprint.stored_names import CALLS_NODE
from tasksprint.view.operations import JobSpec
from tasksprint.view.rules import RULES, Rulebook
from tasksprint.wire import messages as wire

THIS = f"this script or command has TaskSprint {RELEASE[0]}.{RELEASE[1]}, but "


def up_to(version):
    """Return the rules of an earlier release."""
    rules = RULES.changes.items()
    return Rulebook({name: {since: it for since, it in values.items() if since <= version} for name, values in rules})


def install(cluster, rulebook, *ids):
    for id in ids:
        cluster.crash(id)
        cluster.rulebooks[id] = rulebook
    for id in ids:
        cluster.boot(id)


def stored_by(version, monkeypatch):
    """Return a cluster that an earlier release has founded, with one client."""
    cluster = CoreHarness(lambda id, event: [])
    with monkeypatch.context() as patch:
        patch.setattr(upgrade, "OLDEST_SERVED", version)
        install(cluster, up_to(version), 1, 2, 3)
        cluster.incarnation = cluster.join(cluster.leader())
        assert cluster.leader().machine.rules == version
    return cluster


@pytest.fixture
def cluster(monkeypatch):
    return stored_by(upgrade.OLDEST_SERVED, monkeypatch)


def keep_alive(cluster, ms):
    for _ in range(ms // 250):
        cluster.tell(cluster.leader(), wire.Alive("c1", cluster.incarnation))
        cluster.later(250)


def submit(cluster, release=RELEASE):
    """Return the error of a submission, "" if it is accepted, or None if the submitter has to try again."""
    cluster.leader().upgrade.link_opened(COMMAND, release, "")
    (reply,) = cluster.tell(cluster.leader(), wire.SubmitJob(1, JOB_ID, SPEC), COMMAND)
    return None if isinstance(reply, wire.NotLeader) else reply.error


def test_the_release_is_that_of_the_package():
    assert __version__.startswith(f"{RELEASE[0]}.{RELEASE[1]}.")
    assert RULES.versions[-2] == upgrade.OLDEST_SERVED


def test_a_new_cluster_takes_jobs_although_a_coordinator_has_gone():
    cluster = CoreHarness(lambda id, event: [])
    cluster.crash(3)
    for core in cluster.cores.values():
        del core.upgrade.rules[3]
    assert submit(cluster) == ""


def test_an_old_coordinator_is_named_and_old_commands_continue(cluster):
    cluster.cut.add(3)
    install(cluster, RULES, 1, 2)
    assert submit(cluster) == THIS + "the coordinator at k3:1 has TaskSprint 0.8: upgrade the cluster"
    assert submit(cluster, PREVIOUS) == ""


def test_an_old_executor_keeps_its_job_but_can_neither_start_nor_take_one(cluster):
    def opened(release, session, node=CALLS_NODE, name="named", *, reconnecting=False):
        spec = JobSpec(name, [], [node], b"null", 0, caller="detached", grace_ms=60_000)
        cluster.leader().upgrade.link_opened(COMMAND, release, "")
        return cluster.tell(
            cluster.leader(), wire.OpenCalls(0, f"job{session}", session, spec, 0, reconnecting), COMMAND
        )[0]

    install(cluster, RULES, 1, 2, 3)
    cluster.later(2 * upgrade.GATHER_MS)
    job = opened(RELEASE, 1).job
    cluster.leader().link_closed(COMMAND)
    for name in ("named", "new"):
        assert opened(PREVIOUS, 2, name=name).error.startswith(
            "this script has TaskSprint 0.8, but the cluster has 0.9"
        )
    assert [each.calls.caller.session for each in cluster.leader().machine.running_jobs()] == [1]
    assert opened(PREVIOUS, 1, reconnecting=True).job == job
    assert opened(PREVIOUS, 3, "the node of `tasksprint map`", "map").error == ""


def test_a_coordinator_that_stays_away_is_named(cluster):
    cluster.crash(3)
    install(cluster, RULES, 1, 2)
    assert submit(cluster) is None
    cluster.later(upgrade.GATHER_MS)
    assert "k3:1 has not answered since the cluster had TaskSprint 0.8" in submit(cluster)
    cluster.tell(cluster.leader(), wire.ChangeMembers(1, 0, remove=3), COMMAND)
    cluster.later(1_000)
    assert submit(cluster) == ""


@pytest.mark.parametrize("is_upgraded", [True, False])
def test_an_old_client_holds_the_rules_back_until_it_is_upgraded_or_gone(cluster, is_upgraded):
    install(cluster, RULES, 1, 2, 3)
    leader = cluster.leader()
    keep_alive(cluster, 500)
    assert submit(cluster) is None, "the client's release is not known yet"
    leader.upgrade.link_opened(CLIENT, PREVIOUS, "c1")
    leader.link_closed(CLIENT)  # It may only be reconnecting.
    keep_alive(cluster, 2 * upgrade.GATHER_MS)
    assert submit(cluster).startswith(THIS + "the cluster has TaskSprint 0.8 on c: upgrade")
    if is_upgraded:
        leader.upgrade.link_opened(CLIENT, RELEASE, "c1")
    cluster.later(300 if is_upgraded else 2_000)
    assert submit(cluster) == "" and leader.machine.rules == RULES.newest


def test_data_of_an_earlier_release_is_served_under_the_previous_rules_at_least(monkeypatch):
    cluster = stored_by(5, monkeypatch)
    cluster.crash(3)
    install(cluster, RULES, 1, 2)
    assert cluster.leader().machine.rules == upgrade.OLDEST_SERVED
