"""Which members a table names, who may begin to vote, and which changes a leader refuses."""

from __future__ import annotations

import msgspec
import pytest

from tasksprint.limits import CAUGHT_UP_ENTRIES
from tasksprint.members import Member, Members, founders, make_entry, read_entry
from tasksprint.paxos import Replica, Timing
from tasksprint.paxos import messages as said
from tasksprint.paxos.configuration import Configuration, differ_by_one
from tasksprint.paxos.log import Log
from tasksprint.paxos.membership import next_table
from tasksprint.view.operations import pack_entry, unpack_entry

TIMING = Timing(10, 100)
THREE = founders((1, 2, 3))


def newcomers(*ids: int, replaces: int = 0) -> Members:
    members = THREE
    for id in ids:
        members = members.with_member(Member(id, votes=False, replaces=replaces))
    return members


def test_an_entry_that_changes_the_members_is_known_by_its_first_bytes() -> None:
    entry = make_entry(THREE)
    assert read_entry(entry) == THREE
    later = msgspec.msgpack.encode([[*msgspec.msgpack.decode(entry)[0], "a field of the next release"]])
    assert read_entry(later) == THREE
    assert read_entry(pack_entry([])) is None
    assert entry == pack_entry([THREE])
    assert unpack_entry(entry) == [THREE]


def test_ids_are_never_used_again() -> None:
    members = THREE.without(3)
    assert (members.next_id, members.has_lost(3), members.has_lost(4)) == (4, True, False)
    assert members.with_member(Member(members.next_id)).next_id == 5


# --- the log ------------------------------------------------------------------------------------------
def test_a_slot_belongs_to_the_last_change_before_it() -> None:
    log, later = Log(0, THREE), THREE.without(3)
    log.extend([b"a", make_entry(later), b"b"])
    assert [log.configuration_at(index).voters for index in (1, 2, 3)] == [(1, 2, 3), (1, 2), (1, 2)]
    log.cut(1)
    assert log.configuration.members == THREE


def test_a_snapshot_says_who_the_members_are_whatever_stood_before_it() -> None:
    log = Log(0, THREE)
    log.extend([make_entry(THREE.without(1)), b"a", make_entry(THREE.without(2))])
    log.drop(2)
    log.rebase(2, THREE)
    assert [one.voters for one in log.configurations] == [(1, 2, 3), (1, 3)]


def test_majorities_before_and_after_a_change_share_a_voter() -> None:
    assert differ_by_one((1, 2, 3), (1, 2, 3, 4))
    assert not differ_by_one((1, 2, 3), (1, 2, 4))
    four = Configuration(1, founders((1, 2, 3, 4)))
    assert not four.has_majority({1, 2, 9})
    assert four.reached({1: 7, 2: 5, 3: 4}) == 4


# --- who votes --------------------------------------------------------------------------------------------
@pytest.mark.parametrize(
    ("members", "ready", "voters"),
    [
        (newcomers(4), {4}, None),  # a fourth voter would make nothing safer
        (newcomers(4, 5), {4}, None),
        (newcomers(4, 5), {4, 5}, (1, 2, 3, 4)),
        (newcomers(4, 5).without(3), {5}, (1, 2, 5)),
        (newcomers(4, replaces=2), {4}, (1, 2, 3, 4)),
        (newcomers(4, replaces=2), set(), None),
        (founders((1,)).with_member(Member(2, votes=False)), {2}, None),  # both would be needed
    ],
)
def test_new_members_begin_to_vote_two_by_two(
    members: Members, ready: set[int], voters: tuple[int, ...] | None
) -> None:
    step = next_table(members, ready)
    assert (step and step.voters) == voters


def test_who_is_replaced_goes_when_the_new_one_votes() -> None:
    members = newcomers(4, replaces=2)
    steps = []
    while (members := next_table(members, {4})) is not None:  # type: ignore[assignment]
        steps.append((members.voters, members.table[-1].replaces))
    assert steps == [((1, 2, 3, 4), 2), ((1, 3, 4), 2), ((1, 3, 4), 0)]


def test_new_members_get_their_votes_while_a_job_runs() -> None:
    """Entries that all accept at once stand for heartbeats; the leader must look all the same who may vote."""
    one = leading()
    one.propose(b"a")
    decide(one, 2, 3)
    for id in (4, 5):
        assert one.change(one.membership.last.with_member(Member(id, votes=False))) == ""
        decide(one, 2, 3)
    for id in (4, 5):
        one.step(id, said.Promise(one.config, one.ballot, said.ZERO, 0, 0, 0, []), 1_000)
    for now_ms in range(1_000, 1_100, TIMING.heartbeat_ms // 2):
        one.propose(b"a")
        one.tick(now_ms)
        decide(one, *one.membership.last.voters[1:], *{4, 5}.difference(one.voters), now_ms=now_ms)
    assert one.voters == (1, 2, 3, 4, 5)


# --- what a leader refuses ----------------------------------------------------------------------------------
def leading() -> Replica:
    """Replica 1 of three leads, has decided its first entry, and hears both others."""
    one = Replica(1, THREE, TIMING, 3, 0)
    one.tick(1_000)
    asked = one.election.asked
    one.step(2, said.PreVoteReply(1, asked, True, said.ZERO), 1_000)
    one.written(one.take().write, 1_000)
    one.step(2, said.Promise(1, asked, said.ZERO, 0, 0, 0, []), 1_000)
    one.step(3, said.Promise(1, asked, said.ZERO, 0, 0, 0, []), 1_000)
    assert one.is_leader
    return one


def decide(one: Replica, *others: int, now_ms: int = 1_000) -> None:
    one.written(one.take().write or one.acceptor.write, now_ms)
    for other in others:
        one.step(other, said.Accepted(1, one.ballot, one.length), now_ms)
    one.take()


def test_a_leader_changes_nothing_before_it_has_decided_an_entry_of_its_own() -> None:
    one = leading()
    assert "under way" in one.change(THREE.without(3))
    one.propose(b"a")
    decide(one, 2, 3)
    assert one.change(THREE.without(3)) == ""


def test_one_change_at_a_time_and_from_the_table_that_was_seen() -> None:
    one = leading()
    one.propose(b"a")
    decide(one, 2, 3)
    assert "one voter" in one.change(Members(2, 4, (Member(1),)))
    assert one.change(THREE.without(3)) == ""
    assert "under way" in one.change(one.membership.last.without(2))
    decide(one, 2)
    assert one.decided == one.length
    assert "changed meanwhile" in one.change(THREE.without(2)), "somebody else was quicker"


def test_no_change_leaves_voters_that_cannot_decide() -> None:
    one = leading()
    for _ in range(CAUGHT_UP_ENTRIES + 1):
        one.propose(b"a")
    decide(one, 2)  # 3 has nothing
    assert "cannot decide" in one.change(THREE.without(2))
    assert one.change(THREE.without(3)) == ""
    decide(one, 2)
    assert one.change(one.membership.last.without(2)) == ""
    decide(one)
    assert one.decided == one.length, "it decides alone now"
    assert "last coordinator" in one.change(one.membership.last.without(1))


def test_who_was_removed_is_told_when_it_asks() -> None:
    """Also where it cannot stand for election, since its own log says that it has no vote.

    It ends when a majority has told it, durably: one of them may lose its disk, and would wait for it.
    """
    one = leading()
    one.propose(b"a")
    decide(one, 2, 3)
    one.change(THREE.without(3))
    decide(one, 2)
    third = Replica(3, THREE.with_member(Member(3, votes=False)), TIMING, 3, 0)
    third.tick(third.next_wake())
    asked = [message for to, message, _ in third.take().messages if to == 1]
    one.step(3, asked[0], 1_000)
    output = one.take()
    assert output.messages == [(3, said.Removed(2, THREE.without(3)), output.write)]
    assert output.records == [said.Decided(2)]
    for voter, is_removed in ((1, False), (2, True)):
        third.step(voter, output.messages[0][1], 0)
        assert third.membership.is_removed == is_removed


def test_who_was_removed_asks_also_those_that_its_own_table_lacks() -> None:
    """It has tried to remove the third.  That was never decided, and the others have removed it instead."""
    second = Replica(2, THREE.without(3), TIMING, 2, 0)
    second.step(1, said.Removed(2, THREE.without(2)), 0)
    second.tick(second.next_wake())
    assert {to for to, message, _ in second.take().messages if isinstance(message, said.PreVote)} == {1, 3}
