"""A disk that has gone back in time, whether or not its coordinator can recognize that, loses no committed entry."""

import pytest
from tests.paxos.cluster import REJOIN_TIMEOUT_MS, TIMING, Cluster

from tasksprint.basics.members import Member, founders

ALL = [b"first", b"acknowledged", b"more"]


def acknowledged_by_two(*, behind_knows=False):
    """Commit an entry on the leader and one follower, which then stops. Return the follower's earlier journal too."""
    cluster = Cluster()
    leader, hit, behind = cluster.begin()
    old = [] if behind_knows else list(cluster.journals[hit])
    cluster.held = {(leader, behind)}
    cluster.choose(b"acknowledged")
    cluster.stop(hit)
    cluster.journals[hit] = old
    return cluster, leader, hit, behind


def until(cluster, condition):
    for _ in range(10 * REJOIN_TIMEOUT_MS):
        if condition():
            return
        cluster.run(1)
    raise AssertionError("the condition was never met")


def finish(cluster, *voters):
    cluster.held = set()
    cluster.start(*voters)
    cluster.run(3 * REJOIN_TIMEOUT_MS)
    cluster.choose(b"more")
    assert list(cluster.committed.values()) == [ALL] * 3


# --- A peer has proof ---


@pytest.mark.parametrize("restarts", [False, True])
def test_a_proved_debt_never_expires(restarts):
    cluster, leader, hit, _ = acknowledged_by_two()
    cluster.start(hit)
    until(cluster, lambda: cluster.up[hit].rejoining.votes)
    assert "gone back in time" in cluster.up[hit].rejoining.warning
    cluster.stop(leader)
    if restarts:
        cluster.stop(hit)
        cluster.start(hit)
    cluster.assert_no_leader()
    finish(cluster, leader)


@pytest.mark.integration
def test_the_proof_survives_a_restart_before_all_peers_have_answered():
    cluster, leader, hit, behind = acknowledged_by_two()
    cluster.stop(behind)
    cluster.start(hit)
    cluster.run(5)
    cluster.stop(leader, hit)
    cluster.start(hit, behind)
    cluster.assert_no_leader()
    assert f"gone back in time; it is waiting for coordinator {leader}" in cluster.up[hit].rejoining.why()
    finish(cluster, leader)


def test_a_follower_that_lacks_the_entry_can_prove_an_older_rollback():
    """The disk goes back to before its first vote, so it still has the number of a founder."""
    cluster, leader, hit, _ = acknowledged_by_two(behind_knows=True)
    cluster.stop(leader)
    cluster.start(hit)
    cluster.assert_no_leader()
    finish(cluster, leader)


@pytest.mark.integration
def test_a_follower_keeps_its_evidence_across_a_restart_and_can_prove_it_against_the_leader():
    cluster = Cluster()
    leader, other, behind = cluster.begin()
    old = list(cluster.journals[leader])
    cluster.choose(b"seen")
    cluster.choose(b"recorded")
    cluster.stop(behind)
    cluster.choose(b"acknowledged")
    cluster.stop(leader, other)
    cluster.journals[leader] = old
    cluster.start(leader, behind)
    cluster.assert_no_leader()
    cluster.start(other)
    cluster.choose(b"more")
    assert cluster.committed[leader][-2:] == [b"acknowledged", b"more"]


def test_evidence_survives_a_compaction():
    cluster = Cluster()
    leader, hit, _ = cluster.begin()
    acceptor = cluster.up[leader].acceptor
    assert type(acceptor)(acceptor.compact(1), 1).acknowledged[hit] == (cluster.up[leader].ballot, 1)


# --- Nobody has proof ---


def test_rejoining_is_not_over_until_the_longest_log_has_arrived():
    cluster, leader, hit, behind = acknowledged_by_two()
    cluster.stop(leader, behind)  # The leader has not recorded the last acknowledgement.
    cluster.held = set()
    cluster.start(1, 2, 3)
    until(cluster, lambda: cluster.up[hit].rejoining.is_over)
    assert cluster.up[hit].rejoining.trusts_disk
    cluster.stop(leader)
    cluster.choose(b"more")
    assert cluster.committed[behind] == ALL


def test_a_voter_that_starts_long_before_the_others_still_waits_for_their_answers():
    cluster, leader, hit, behind = acknowledged_by_two()
    cluster.choose(b"recorded")
    cluster.stop(leader, behind)
    cluster.start(hit)
    cluster.run(5 * REJOIN_TIMEOUT_MS)
    cluster.start(behind)
    cluster.run(REJOIN_TIMEOUT_MS // 2)
    cluster.start(leader)
    until(cluster, lambda: cluster.up[hit].rejoining.votes)
    assert not cluster.up[hit].rejoining.trusts_disk


def test_two_intact_disks_continue_although_the_third_reported_entries_that_were_never_chosen():
    cluster = Cluster()
    leader, restarted, other = cluster.begin()
    cluster.held = {(leader, other)}
    cluster.stop(restarted)
    cluster.up[leader].propose(b"on one disk")
    cluster.run(1)
    cluster.start(restarted)
    until(cluster, lambda: cluster.up[restarted].rejoining.votes)
    cluster.stop(leader)
    cluster.choose(b"more")
    assert cluster.committed[other] == [b"first", b"more"]


def test_a_rollback_that_nobody_can_prove_loses_the_entry_that_only_an_absent_peer_has():
    cluster, leader, hit, behind = acknowledged_by_two()
    cluster.stop(leader)
    cluster.astray = {hit, behind}
    cluster.start(hit)
    cluster.choose(b"more")
    assert cluster.committed[behind] == [b"first", b"more"]


# --- An old disk of the first coordinator ---


def grown_from_one(learners_in_copy=0, count=3):
    """Grow a cluster from one voter, commit an entry, stop all, and put an early journal of the first one back."""
    cluster = Cluster(count, first=1)
    cluster.start(1)
    cluster.choose(b"first")
    leader, copies = cluster.up[1], [list(cluster.journals[1])]
    for voter in cluster.voters[1:]:
        assert not leader.change(leader.membership.last.with_member(Member(voter, votes=False, disk=100 + voter)))
        cluster.run(1)
        copies.append(list(cluster.journals[1]))
    cluster.start(*cluster.voters[1:], known=leader.membership.last)
    cluster.run(REJOIN_TIMEOUT_MS)
    cluster.choose(b"acknowledged")
    cluster.choose(b"recorded")
    cluster.stop(*cluster.voters)
    cluster.journals[1] = copies[learners_in_copy]
    cluster.astray = {1}
    return cluster


@pytest.mark.slow
@pytest.mark.parametrize("trusted", [True, False])
@pytest.mark.parametrize("learners_in_copy", [0, 1, 2])
@pytest.mark.parametrize("others", ["start later", "run", "start together"])
def test_an_old_only_voter_yields_and_nothing_of_its_history_spreads(trusted, learners_in_copy, others):
    cluster = grown_from_one(learners_in_copy)
    if others == "run":
        cluster.start(2, 3)
        cluster.leader()
    cluster.held = set() if others == "start together" else {(1, 2), (1, 3), (2, 1), (3, 1)}
    # Each start raises its ballot, and each change of a setting raises the number of its table above the real one.
    for _ in range(0 if others == "start together" else 8):
        cluster.start(1, trusted=trusted)
        until(cluster, lambda: cluster.up[1].is_leader)
        cluster.up[1].propose(b"alone")
        cluster.run(2)
        assert not cluster.up[1].change(cluster.up[1].membership.last.revoking("a token"))
        cluster.run(2)
    cluster.held = set()
    cluster.start(*{"start later": (2, 3), "run": (), "start together": (1, 2, 3)}[others], trusted=True)
    cluster.run(5 * REJOIN_TIMEOUT_MS)
    successor = cluster.up[1].successor
    assert successor.voters == (1, 2, 3) and not cluster.up[1].is_leader
    cluster.stop(1)
    cluster.lose_disk(1)
    cluster.astray = set()
    cluster.start(1, known=successor)
    cluster.run(REJOIN_TIMEOUT_MS)
    cluster.choose(b"more")
    assert cluster.committed[1][-3:] == [b"acknowledged", b"recorded", b"more"]


@pytest.mark.integration
@pytest.mark.parametrize("learners_in_copy", [0, 1])
def test_an_only_voter_waits_while_a_member_without_a_vote_has_a_later_state(learners_in_copy):
    cluster = grown_from_one(learners_in_copy, count=2)
    journal = list(cluster.journals[2])
    cluster.start(1, 2)
    cluster.run(TIMING.heartbeat_ms)
    cluster.assert_no_leader()
    assert cluster.up[1].successor is None
    assert "coordinator 2 has a later state" in cluster.up[1].rejoining.why()
    assert cluster.journals[2] == journal
    cluster.stop(1, 2)
    cluster.start(1)
    assert cluster.leader(within_ms=2 * REJOIN_TIMEOUT_MS)


def test_tables_are_compared_by_their_members_and_not_by_their_numbers():
    alone = founders((1,))
    joined = alone.with_member(Member(2, votes=False))
    promoted = joined.with_member(Member(2))
    history = [alone.revoking("a").revoking("b").revoking("c"), joined, promoted, promoted.without(2)]
    for early, one in enumerate(history):
        for late, other in enumerate(history):
            assert other.is_ahead_of(one) == (late > early) == (other.progress > one.progress)


def test_an_undecided_promotion_that_an_empty_learner_remembers_does_not_overrule_the_only_voter():
    cluster = Cluster(2, first=1)
    cluster.start(1)
    cluster.choose(b"first")
    joined = cluster.founders.with_member(Member(2, votes=False))
    assert not cluster.up[1].change(joined)
    cluster.run(5)
    cluster.stop(1)
    cluster.start(1)
    cluster.founders = joined.with_member(Member(2))  # The leader had sent this table, and lost it in a crash.
    cluster.start(2)
    cluster.run(3 * REJOIN_TIMEOUT_MS)
    cluster.choose(b"more")
    assert cluster.up[1].successor is None and cluster.committed[1][-1] == b"more"
