"""Voters whose disks were lost, emptied or rolled back: when they vote again, and for whom."""

from __future__ import annotations

from collections import defaultdict, deque
from typing import Any

import pytest
from msgspec.structs import replace

from tasksprint.members import founders
from tasksprint.paxos import Replica, Timing
from tasksprint.paxos import messages as said
from tasksprint.paxos.messages import ZERO, AnyMessage, AnyRecord, Appended, Founded, Owes, Promised

TIMING = Timing(heartbeat_ms=10, election_ms=100)
PATIENCE_MS = 2 * TIMING.election_ms


class Cluster:
    """Replicas whose messages arrive at once and whose disks need no time, unless they are `held` or `stalled`."""

    def __init__(self, count: int = 3) -> None:
        self.voters = tuple(range(1, count + 1))
        self.now = 0
        self.journals: dict[int, list[AnyRecord]] = {voter: [] for voter in self.voters}
        self.disks = {voter: 100 + voter for voter in self.voters}
        self.up: dict[int, Replica] = {}
        self.committed: dict[int, list[bytes]] = {}
        self.held: set[tuple[int, int]] = set()  # (source, target)
        self.stalled: set[int] = set()
        self._links: dict[tuple[int, int], deque[AnyMessage]] = defaultdict(deque)
        self._unsynced: dict[int, list[AnyRecord]] = {}
        self._outbox: dict[int, list[tuple[int, AnyMessage, int]]] = {}
        self._chosen: dict[int, bytes] = {}

    def start(self, *voters: int, trusted: bool = True) -> None:
        for voter in voters:
            self.committed[voter], self._unsynced[voter], self._outbox[voter] = [], [], []
            self.up[voter] = Replica(
                voter, founders(self.voters), TIMING, voter, self.now, records=self.journals[voter],
                disk=self.disks[voter], trusted=trusted,
            )  # fmt: skip

    def stop(self, *voters: int) -> None:
        for voter in voters:
            del self.up[voter]
            self.stalled.discard(voter)
            for pair, queue in self._links.items():
                if voter in pair:
                    queue.clear()

    def replace_disk(self, voter: int) -> None:
        self.stop(voter)
        self.lose_disk(voter)
        self.start(voter)

    def lose_disk(self, voter: int) -> None:
        self.journals[voter], self.disks[voter] = [], self.disks[voter] + 100

    def run(self, length_ms: int) -> None:
        for _ in range(length_ms):
            self.now += 1
            for replica in self.up.values():
                replica.tick(self.now)
            while self._turn():
                pass

    def _turn(self) -> bool:
        moved = False
        for voter, replica in self.up.items():
            moved |= self._perform(voter, replica)
            moved |= self._deliver()
        return moved

    def _perform(self, voter: int, replica: Replica) -> bool:
        output = replica.take()
        for index, data in output.committed:
            assert self._chosen.setdefault(index, data) == data, f"two entries were committed at index {index}"
            self.committed[voter].append(data)
        self._unsynced[voter] += output.records
        syncs = bool(self._unsynced[voter]) and voter not in self.stalled
        if syncs:
            self.journals[voter] += self._unsynced[voter]
            self._unsynced[voter] = []
            replica.written(replica.acceptor.write, self.now)
        waiting, self._outbox[voter] = self._outbox[voter] + output.messages, []
        for to, message, after in waiting:
            if after > replica.acceptor.durable_write:
                self._outbox[voter].append((to, message, after))
            elif to in self.up:
                self._links[voter, to].append(message)
        return syncs

    def _deliver(self) -> bool:
        ready = [(pair, queue) for pair, queue in self._links.items() if queue and pair not in self.held]
        for (source, to), queue in ready:
            while queue:
                self.up[to].step(source, queue.popleft(), self.now)
        return bool(ready)

    def begin(self) -> list[int]:
        """Start all voters and commit one entry.  Return their ids, the leader's first."""
        self.start(*self.voters)
        self.choose(b"first")
        return sorted(self.voters, key=lambda voter: not self.up[voter].is_leader)

    def leader(self, within_ms: int = 1_000) -> Replica:
        for _ in range(within_ms):
            self.run(1)
            for replica in self.up.values():
                if replica.is_leader:
                    return replica
        raise AssertionError("nobody leads")

    def nobody_leads(self, length_ms: int = 20 * PATIENCE_MS) -> None:
        with pytest.raises(AssertionError, match="nobody leads"):
            self.leader(length_ms)

    def choose(self, *entries: bytes) -> None:
        leader = self.leader()
        for data in entries:
            assert leader.propose(data)
        self.run(30)


# --- a first start --------------------------------------------------------------------------------------


def test_a_new_cluster_begins_when_all_are_there() -> None:
    cluster = Cluster()
    cluster.start(1, 2)
    cluster.nobody_leads()
    assert cluster.up[1].rejoining.waits_for == [3]
    cluster.start(3)
    assert cluster.leader(within_ms=2 * TIMING.heartbeat_ms)
    assert all(journal[0] == Founded([101, 102, 103]) for journal in cluster.journals.values())


def test_one_that_saw_too_late_that_all_were_empty_begins_as_well() -> None:
    cluster = Cluster()
    cluster.start(1, 2, 3)
    cluster.run(5)
    cluster.stop(2, 3)
    cluster.journals[2], cluster.journals[3] = [], []  # they were not as far as 1 when the power went
    cluster.start(2, 3)
    assert cluster.leader()


def test_a_cluster_of_one_has_nobody_to_wait_for() -> None:
    cluster = Cluster(1)
    cluster.start(1)
    assert cluster.leader(within_ms=1)


# --- a lost disk ----------------------------------------------------------------------------------------


def test_what_two_have_chosen_outlives_the_disk_of_one_of_them() -> None:
    cluster = Cluster()
    cluster.start(1, 2, 3)
    cluster.run(100)
    cluster.stop(3)
    cluster.choose(b"chosen by 1 and 2")
    cluster.stop(1, 2)
    cluster.lose_disk(2)
    cluster.start(2, 3)
    cluster.nobody_leads()
    assert cluster.up[2].rejoining.waits_for == [1]
    cluster.start(1)
    cluster.choose(b"more")
    assert all(found == [b"chosen by 1 and 2", b"more"] for found in cluster.committed.values())
    assert not cluster.up[2].rejoining.waits_for


def answer(one: Replica, accepted: tuple[int, int], length: int, promised: tuple[int, int]) -> said.RejoinReply:
    tables = [one.membership.last]
    return said.RejoinReply(1, one.rejoining.life, 1, 7, False, [], 0, promised, accepted, length, tables)


def answer_twice(one: Replica, answers: dict[int, said.RejoinReply], now_ms: int = 1) -> None:
    """Answer a question, and the one that follows it."""
    for _ in range(2):
        one.tick(max(now_ms, one.next_wake()))
        asked = max(message.round for _, message, _ in one.take().messages)
        for voter, reply in answers.items():
            assert one.role == "rejoining"
            one.step(voter, replace(reply, round=asked), now_ms)


def rejoined(*records: AnyRecord, trusted: bool = True) -> Replica:
    """Replica 1, after the others have told it that a log of 9 entries was accepted in (5, 2)."""
    one = Replica(1, founders((1, 2, 3)), TIMING, 3, 0, records=records, disk=1, trusted=trusted)
    answer_twice(one, {2: answer(one, (5, 2), 9, (5, 2)), 3: answer(one, (4, 3), 20, (6, 3))})
    assert one.role == "follower"
    return one


def replies(one: Replica, source: int, message: AnyMessage, now_ms: int = 2) -> list[Any]:
    output = one.take()
    if output.write:
        one.written(output.write, now_ms)
    one.step(source, message, now_ms)
    return [message for to, message, _ in one.take().messages if to == source]


def test_the_highest_promise_of_the_others_is_ours() -> None:
    one = rejoined()
    assert one.take().records == [Owes((5, 2), 9, (6, 3))]
    assert replies(one, 2, said.Accept(1, (5, 2), 10, [b"x"], 0)) == [said.Reject(1, (6, 3))]


def test_nobody_is_elected_with_our_vote_who_lacks_what_we_may_have_forgotten() -> None:
    one = rejoined()
    for accepted, length in (((5, 2), 8), ((4, 3), 100)):
        assert replies(one, 3, said.Prepare(1, (7, 3), 0, accepted, length)) == []
        (reply,) = replies(one, 3, said.PreVote(1, (7, 3), accepted, length, 0), 5_000)
        assert not reply.granted
    (promise,) = replies(one, 3, said.Prepare(1, (7, 3), 0, (5, 2), 9))
    assert isinstance(promise, said.Promise)


def test_nor_do_we_stand_without_it() -> None:
    one = rejoined()
    one.take()
    for now_ms in range(0, 5_000, 10):
        one.tick(now_ms)
        asked = [message for _, message, _ in one.take().messages]
        assert all(isinstance(message, said.PreVote) and message.ballot == ZERO for message in asked)


def test_the_debt_outlives_a_restart_and_a_snapshot() -> None:
    records = rejoined().take().records
    again = Replica(1, founders((1, 2, 3)), TIMING, 3, 0, records=records)
    assert replies(again, 3, said.Prepare(1, (7, 3), 0, (5, 2), 8)) == []
    assert Owes((5, 2), 9, (6, 3)) in again.acceptor.compact(0)
    paid = Replica(1, founders((1, 2, 3)), TIMING, 3, 0, records=[*records, Appended((7, 2), 1, [b"a"])])
    assert replies(paid, 3, said.Prepare(1, (8, 3), 0, ZERO, 0))
    assert not any(isinstance(record, Owes) for record in paid.acceptor.compact(0))


def test_two_lost_disks_of_three_are_not_taken_for_a_first_start() -> None:
    cluster = Cluster()
    cluster.start(1, 2, 3)
    cluster.choose(b"a")
    cluster.stop(1, 2)
    cluster.lose_disk(1)
    cluster.lose_disk(2)
    cluster.start(1, 2)
    cluster.run(2 * TIMING.election_ms)  # 3 may have led, and finds out that it is alone
    cluster.nobody_leads()


def test_with_five_one_that_is_down_keeps_no_lost_disk_out() -> None:
    cluster = Cluster(5)
    cluster.start(1, 2, 3, 4, 5)
    cluster.choose(b"a")
    leader = cluster.leader()
    lost, down = [voter for voter in cluster.voters if voter != leader.id][:2]
    cluster.stop(lost, down)
    cluster.lose_disk(lost)
    cluster.start(lost)
    cluster.run(PATIENCE_MS - 2)
    assert cluster.up[lost].role == "rejoining"
    cluster.run(PATIENCE_MS)
    assert cluster.up[lost].role != "rejoining"
    assert cluster.leader().ballot[0] > 1 << 40, "no promise that the one that is down may hold is broken"
    others = [voter for voter in cluster.up if voter not in (lost, cluster.leader().id)]
    cluster.stop(others[0])
    cluster.choose(b"b")
    assert cluster.committed[lost] == [b"a", b"b"], "its vote counts"


def test_a_candidate_that_meets_skipped_ballots_goes_on_at_once() -> None:
    one = Replica(1, founders((1, 2, 3)), TIMING, 1, 0)
    one.tick(now_ms := one.next_wake())
    one.step(2, said.PreVoteReply(1, one.election.asked, True, (0, 0)), now_ms)
    one.step(3, said.Reject(1, (1 << 40, 0)), now_ms)
    assert (one.role, one.ballot) == ("preparing", ((1 << 40) + 1, 1))
    one.step(3, said.Reject(1, (1 << 41, 2)), now_ms)
    assert one.role == "follower", "it makes way for another candidate"


def test_with_five_a_lost_disk_waits_for_the_leader() -> None:
    cluster = Cluster(5)
    cluster.start(1, 2, 3, 4, 5)
    cluster.choose(b"a")
    leader = cluster.leader()
    lost = next(voter for voter in cluster.voters if voter != leader.id)
    one = Replica(lost, founders(cluster.voters), TIMING, 3, 0, disk=77)
    reply = replace(answer(one, leader.ballot, 1, leader.ballot), leader=leader.id)
    followers = {voter: reply for voter in cluster.voters if voter not in (lost, leader.id)}
    answer_twice(one, followers, PATIENCE_MS)
    answer_twice(one, {**followers, leader.id: reply}, PATIENCE_MS)
    assert one.role == "follower"


def test_an_old_copy_of_a_time_alone_begins_no_second_cluster() -> None:
    alone, now = founders((1,)), founders((1, 2, 3)).changed(founders((1, 2, 3)).table)
    records = [Founded([7]), Promised((1, 1)), Appended((1, 1), 1, [b"a"])]
    told = Replica(1, alone, TIMING, 3, 0, records=records, disk=7, trusted=False, known=now)
    assert told.rejoining.waits_for == [2, 3]
    one = Replica(1, alone, TIMING, 3, 0, records=records, disk=7, trusted=False)
    one.tick(PATIENCE_MS - 1)
    assert one.role == "rejoining"
    one.step(2, said.Heartbeat(2, (5, 2), 9, 1), PATIENCE_MS - 1)
    assert one.rejoining.asked == [2]
    reply = said.RejoinReply(2, one.rejoining.life, 1, 8, False, [], 2, (5, 2), (5, 2), 9, [now])
    one.step(2, reply, PATIENCE_MS - 1)
    one.tick(2 * PATIENCE_MS)
    one.step(2, replace(reply, round=2), 2 * PATIENCE_MS)
    assert one.rejoining.waits_for == [3]


def test_who_was_left_alone_and_has_lost_its_journal_begins_no_second_cluster() -> None:
    left = founders((1, 2)).without(2)
    one = Replica(1, left, TIMING, 3, 0, disk=7, known=left)
    one.tick(10 * PATIENCE_MS)
    assert one.role == "rejoining"
    assert "its journal is lost" in one.rejoining.why()


def test_a_copy_of_a_cluster_of_one_goes_on_after_a_moment() -> None:
    cluster = Cluster(1)
    cluster.start(1)
    cluster.choose(b"a")
    cluster.start(1, trusted=False)
    cluster.nobody_leads(PATIENCE_MS - 1)
    cluster.choose(b"b")
    assert cluster.committed[1] == [b"a", b"b"]


# --- a lost disk while the members change -------------------------------------------------------------------


def test_who_was_removed_leads_until_that_is_decided_if_nobody_else_has_the_log() -> None:
    cluster = Cluster()
    cluster.start(1, 2, 3)
    cluster.choose(b"a")
    leader = cluster.leader()
    others = [voter for voter in cluster.voters if voter != leader.id]
    assert leader.change(leader.membership.last.without(leader.id)) == ""
    cluster.stop(*others)  # before they hear of it
    cluster.run(1)
    cluster.stop(leader.id)
    cluster.lose_disk(others[0])
    cluster.start(1, 2, 3)
    cluster.run(10 * PATIENCE_MS)
    assert cluster.leader().id in others
    assert cluster.up[leader.id].membership.is_removed
    cluster.stop(leader.id)
    cluster.choose(b"b")
    assert all(cluster.committed[voter][-1] == b"b" for voter in others)


def test_who_was_removed_stays_until_it_is_waited_for_no_more() -> None:
    cluster = Cluster()
    cluster.start(1, 2, 3)
    cluster.choose(b"a")
    gone = cluster.leader()
    others = [voter for voter in cluster.voters if voter != gone.id]
    assert gone.change(gone.membership.last.without(gone.id)) == ""
    for _ in range(20 * PATIENCE_MS):
        cluster.run(1)
        if gone.membership.is_removed:
            break
    cluster.stop(*cluster.voters)
    cluster.lose_disk(others[0])
    cluster.start(*others)
    cluster.choose(b"b")
    assert all(cluster.committed[voter][-1] == b"b" for voter in others)


def test_what_only_a_removed_one_holds_is_not_waited_for() -> None:
    one = Replica(1, founders((1, 2, 3)), TIMING, 3, 0, disk=1)
    reply = replace(answer(one, (5, 3), 9, (5, 3)), config=2, members=[founders((1, 2, 3)).without(3)])
    answer_twice(one, {3: replace(reply, length=12), 2: reply})
    assert one.take().records == [Owes((5, 3), 9, (5, 3))]


# --- an intact disk, and an old copy of one -----------------------------------------------------------------


def test_after_a_power_failure_two_of_three_go_on() -> None:
    cluster = Cluster()
    cluster.start(1, 2, 3)
    cluster.choose(b"a")
    cluster.stop(1, 2, 3)
    cluster.start(1, 2)
    cluster.nobody_leads(PATIENCE_MS - 2)
    assert cluster.leader(within_ms=PATIENCE_MS)


def test_an_old_copy_is_no_vote_until_all_others_have_answered() -> None:
    cluster = Cluster()
    cluster.start(1, 2, 3)
    cluster.run(100)
    old = list(cluster.journals[2])
    cluster.stop(3)
    cluster.choose(b"chosen by 1 and 2")
    cluster.stop(1, 2)
    cluster.journals[2] = old
    cluster.start(3)
    cluster.start(2, trusted=False)
    cluster.nobody_leads()
    assert cluster.up[2].rejoining.why().endswith("begin a new cluster with this folder: `tasksprint restore`")
    cluster.start(1)
    cluster.choose(b"more")
    assert cluster.committed[3] == [b"chosen by 1 and 2", b"more"]


def test_a_debt_of_an_intact_disk_ends_when_nobody_leads() -> None:
    one = rejoined(Promised((5, 2)), Appended((5, 2), 1, [b"a"]))
    assert one.take().records == [Promised((6, 3))]
    question = said.PreVote(1, (7, 3), (5, 2), 8, 0)
    assert [reply.granted for reply in replies(one, 3, question, PATIENCE_MS)] == [False]
    assert [reply.granted for reply in replies(one, 3, question, PATIENCE_MS + 1)] == [True]
    for start in (0, 2):  # what we hold may take several messages
        (promise,) = replies(one, 3, said.Prepare(1, (7, 3), 0, (5, 2), 8, start), PATIENCE_MS + 2)
        assert isinstance(promise, said.Promise)


# --- what the leader knows of an earlier life ---------------------------------------------------------------


def test_a_leader_does_not_count_what_was_accepted_on_a_lost_disk() -> None:
    cluster = Cluster()
    cluster.start(1, 2, 3)
    cluster.choose(b"a")
    leader = cluster.leader()
    late = next(voter for voter in cluster.voters if voter != leader.id)
    life = cluster.up[late].rejoining.life
    cluster.stop(late)
    cluster.lose_disk(late)
    cluster.start(late)
    assert leader.proposer is not None
    leader.step(late, said.Accepted(1, leader.ballot, 99, life), cluster.now)
    leader.step(late, said.Rejoin(1, 5, 1), cluster.now)
    assert leader.proposer.followers[late].match == 0
    leader.step(late, said.Accepted(1, leader.ballot, 1, life), cluster.now)
    assert leader.proposer.followers[late].match == 0
    cluster.run(100)
    assert leader.is_leader
    assert cluster.committed[late] == [b"a"]


def test_a_leader_does_not_count_messages_of_the_lost_disk_that_arrive_late() -> None:
    cluster = Cluster()
    first, lost, other = cluster.begin()
    leader, life = cluster.up[first], cluster.up[lost].rejoining.life
    cluster.stop(lost, other)
    index = leader.propose(b"on one disk")
    cluster.run(1)
    assert leader.proposer is not None
    assert index is not None
    leader.step(lost, said.Rejoin(1, life + 1, 1), cluster.now)
    leader.step(lost, said.HeartbeatReply(1, leader.ballot, leader.proposer.round, 1, 1, life), cluster.now)
    leader.step(lost, said.Promise(1, leader.ballot, ZERO, 0, 0, 0, [], life), cluster.now)
    leader.step(lost, said.Accepted(1, leader.ballot, index, life), cluster.now)
    assert leader.decided < index


@pytest.mark.parametrize("count", [3, 5])
@pytest.mark.parametrize("is_copy", [False, True])
def test_an_entry_that_is_committed_after_an_answer_survives(count: int, is_copy: bool) -> None:
    cluster = Cluster(count)
    leader, lost, late, *rest = cluster.begin()
    old = list(cluster.journals[lost])
    if count == 3:
        cluster.stalled = {leader}
    cluster.held = {(leader, voter) for voter in (late, *rest)}
    cluster.up[leader].propose(b"acknowledged")
    cluster.run(5)
    cluster.stop(lost)
    cluster.journals[lost], cluster.disks[lost] = (old, cluster.disks[lost]) if is_copy else ([], 999)
    cluster.start(lost, trusted=not is_copy)
    cluster.held.add((lost, leader))
    cluster.run(10)  # The followers answer without the entry.
    cluster.held = (cluster.held | {(lost, late)}) - {(leader, late)}
    cluster.run(20)  # The leader counts the acknowledgement of the lost disk.
    assert cluster.committed[leader][-1] == b"acknowledged"
    cluster.stop(leader, late)
    if count == 5:
        cluster.lose_disk(leader)
    cluster.held = set()
    cluster.start(leader)
    cluster.nobody_leads()
    cluster.start(late)
    cluster.choose(b"more")
    assert all(found == [b"first", b"acknowledged", b"more"] for found in cluster.committed.values())


def test_a_second_lost_disk_during_the_refill_makes_the_cluster_wait() -> None:
    cluster = Cluster()
    leader, lost, behind = cluster.begin()
    cluster.held = {(leader, behind)}
    cluster.choose(b"acknowledged")
    cluster.replace_disk(lost)
    while not cluster.up[lost].acceptor.owes:
        cluster.run(1)
    cluster.replace_disk(leader)
    cluster.held = set()
    cluster.nobody_leads()
    assert all("jobs may be lost" in cluster.up[voter].rejoining.why() for voter in (leader, lost))


@pytest.mark.parametrize("state", ["is_new", "is_copy"])
def test_a_peer_that_has_lost_its_own_disk_is_no_witness(state: str) -> None:
    """It may have been a candidate that we promised, or a leader that has replaced the one that answers."""
    one = Replica(1, founders(range(1, 6)), TIMING, 3, 0, disk=1)
    whole = replace(answer(one, (5, 2), 9, (5, 2)), leader=2)
    answers = {2: whole, 3: whole, 4: replace(answer(one, ZERO, 0, ZERO), **{state: True})}
    answer_twice(one, answers, PATIENCE_MS)
    answer_twice(one, {**answers, 5: whole}, PATIENCE_MS)
    assert one.role == "follower"
    assert one.promised > (1 << 40, 0)


def test_an_old_copy_says_so_until_it_knows_its_debt() -> None:
    records = [Promised((5, 2)), Appended((5, 2), 1, [b"a"])]
    copy = Replica(1, founders((1, 2, 3)), TIMING, 3, 0, records=records, disk=1, trusted=False)
    for one, is_copy in ((copy, True), (rejoined(*records, trusted=False), False)):
        assert [reply.is_copy for reply in replies(one, 2, said.Rejoin(1, 5, 1))] == [is_copy]


def test_a_disk_that_rejoined_before_the_first_election_is_not_empty_at_its_next_start() -> None:
    one = Replica(1, founders((1, 2, 3)), TIMING, 3, 0, disk=1)
    founded = replace(answer(one, ZERO, 0, ZERO), founders=[7, 8, 9])
    answer_twice(one, {2: founded, 3: founded})
    again = Replica(1, founders((1, 2, 3)), TIMING, 4, 0, records=one.take().records, disk=1)
    assert not again.rejoining.is_new
