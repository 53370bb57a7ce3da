"""Planted bugs in the Paxos implementation."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tasksprint.paxos import Output, Replica
from tasksprint.paxos.acceptor import Acceptor
from tasksprint.paxos.configuration import Configuration
from tasksprint.paxos.election import Election
from tasksprint.paxos.messages import ZERO, AnyRecord, Promise, Promised, RejoinReply
from tasksprint.paxos.peer_answers import PeerAnswers
from tasksprint.paxos.proposer import Follower, Proposer
from tasksprint.paxos.rejoin import Rejoining
from tasksprint.selftest.plant_registry import paxos_plant
from tasksprint.sim.runtime.patch import Patch

Old = Callable[..., Any]
REPLACED = "disk replaced at once"


@paxos_plant("reply-before-sync", "a replica sends promises and acceptances before they are durable")
def reply_before_sync(patch: Patch) -> None:
    def make(old: Old) -> Old:
        def take(self: Replica) -> Output:
            output: Output = old(self)
            output.messages = [(to, message, 0) for to, message, _ in output.messages]
            return output

        return take

    patch.wrap(Replica, "take", make)


@paxos_plant("forgotten-promise", "a replica does not write its promise to disk")
def forgotten_promise(patch: Patch) -> None:
    patch.set(Acceptor, "_record_promise", lambda self, ballot: self._flush())


@paxos_plant("promise-not-recovered", "a restarted replica does not recover its last promise")
def promise_not_recovered(patch: Patch) -> None:
    def make(old: Old) -> Old:
        def recover(self: Acceptor, records: list[AnyRecord], snapshot_index: int) -> None:
            old(self, [record for record in records if not isinstance(record, Promised)], snapshot_index)

        return recover

    patch.wrap(Acceptor, "_recover", make)


@paxos_plant("accepted-value-ignored", "a new leader keeps its own log and ignores the entries in the promises")
def accepted_value_ignored(patch: Patch) -> None:
    patch.set(Proposer, "best", lambda self, promised: None)


@paxos_plant(
    "longest-log-wins",
    "a new leader adopts the longest log instead of that of the highest ballot",
    "crash leader",
    "isolate leader",
)
def longest_log_wins(patch: Patch) -> None:
    def best(self: Proposer, promised: list[Follower]) -> Follower | None:
        found, length = None, self.acceptor.log.length
        for follower in promised:
            if follower.promise is not None and follower.promise.length > length:
                found, length = follower, follower.promise.length
        return found

    patch.set(Proposer, "best", best)


@paxos_plant("accept-below-promise", "an acceptor accepts ballots lower than the one it promised")
def accept_below_promise(patch: Patch) -> None:
    def make(old: Old) -> Old:
        def on_leader_message(self: Replica, source: int, ballot: Any, now_ms: int) -> bool:
            old(self, source, ballot, now_ms)
            return self.role == "follower"

        return on_leader_message

    patch.set(Acceptor, "refuses", lambda self, ballot: False)
    patch.wrap(Replica, "_on_leader_message", make)


@paxos_plant("old-ballot-counts", "the leader counts entries that were accepted in older ballots towards a quorum")
def old_ballot_counts(patch: Patch) -> None:
    patch.set(Proposer, "first_match", lambda self, promise: promise.length)


@paxos_plant("own-unsynced-counts", "the leader counts its own log towards a quorum before it is durable")
def own_unsynced_counts(patch: Patch) -> None:
    patch.set(Proposer, "own_match", lambda self: self.acceptor.log.length)


@paxos_plant("minority-decides", "a quorum is one replica smaller than a majority")
def minority_decides(patch: Patch) -> None:
    def make(old: Old) -> Old:
        def init(self: Configuration, *arguments: Any) -> None:
            old(self, *arguments)
            self.quorum = max(1, self.quorum - 1)

        return init

    patch.wrap(Configuration, "__init__", make)


@paxos_plant(
    "first-log-in-parts",
    "a follower accepts a new leader's initial log before all its parts have arrived",
    "small messages",
    "crash leader",
)
def first_log_in_parts(patch: Patch) -> None:
    def accept_sync(self: Acceptor, ballot: Any, begin: int, until: int, start: int, entries: list[bytes]) -> bool:
        if start > self.log.length + 1 or (not self.is_synced(ballot) and start != begin):
            return False
        self.adopt(ballot, start, entries)
        return True

    patch.set(Acceptor, "accept_sync", accept_sync)


@paxos_plant("late-message-cuts", "a late or duplicated message truncates a follower's log")
def late_message_cuts(patch: Patch) -> None:
    def accept(self: Acceptor, start: int, entries: list[bytes]) -> bool:
        if start > self.log.length + 1:
            return False
        if start > self.decided:
            self.adopt(self.accepted, start, entries)
        return True

    patch.set(Acceptor, "accept", accept)


@paxos_plant("log-with-hole", "a follower appends entries after a lost message, ignoring the gap")
def log_with_hole(patch: Patch) -> None:
    def accept(self: Acceptor, start: int, entries: list[bytes]) -> bool:
        self.log.extend(entries[max(0, self.log.length + 1 - start) :])
        return True

    patch.set(Acceptor, "accept", accept)


@paxos_plant("older-log-agrees", "a new leader assumes that a follower's log from another ballot matches its own")
def older_log_agrees(patch: Patch) -> None:
    def make(old: Old) -> Old:
        def admit(self: Proposer, follower: Follower, promise: Promise) -> None:
            old(self, follower, promise)
            follower.begin = follower.next = min(promise.length, self.first_length) + 1

        return admit

    patch.wrap(Proposer, "_admit", make)


@paxos_plant("ballot-of-two", "two candidates can use the same ballot")
def ballot_of_two(patch: Patch) -> None:
    patch.set(Election, "next_ballot", lambda self, promised: (max(promised[0], self.seen[0]) + 1, 1))


@paxos_plant("decides-foreign-log", "a follower applies the leader's commit index to a log from another ballot")
def decides_foreign_log(patch: Patch) -> None:
    def follow_decided(self: Acceptor) -> None:
        self.decide(max(self.decided, min(self.leader_decided, self.log.length)))

    patch.set(Acceptor, "follow_decided", follow_decided)


@paxos_plant(
    "read-without-quorum",
    "a leader serves reads without confirming that it is still the leader",
    "isolate leader",
    "pause leader",
)
def read_without_quorum(patch: Patch) -> None:
    def confirm(self: Proposer) -> list[tuple[int, int]]:
        waiting, self.reads_waiting = self.reads_waiting, []
        return waiting

    patch.set(Proposer, "confirm_reads", confirm)


@paxos_plant("read-of-own-ballot", "a new leader serves reads before committing the entries chosen in older ballots")
def read_of_own_ballot(patch: Patch) -> None:
    def read(self: Proposer, token: int) -> None:
        self.reads_waiting.append((token, self.acceptor.decided))

    patch.set(Proposer, "read", read)


@paxos_plant("compaction-forgets-promise", "a compacted journal lacks the promise")
def compaction_forgets_promise(patch: Patch) -> None:
    def make(old: Old) -> Old:
        def compact(self: Acceptor, index: int) -> list[AnyRecord]:
            records: list[AnyRecord] = old(self, index)
            return [record for record in records if not isinstance(record, Promised)]

        return compact

    patch.wrap(Acceptor, "compact", make)


@paxos_plant("suffix-after-length", "a promise omits entries that differ below the candidate's length")
def suffix_after_length(patch: Patch) -> None:
    def suffix_start(self: Acceptor, accepted: Any, length: int, decided: int) -> int:
        return 0 if (self.accepted, self.log.length) <= (accepted, length) else length + 1

    def wanted(self: Proposer, promise: Promise) -> int:
        return self.acceptor.log.length + 1

    patch.set(Acceptor, "suffix_start", suffix_start)
    patch.set(Proposer, "_wanted", wanted)


# --- lost and replaced disks --------------------------------------------------------------------------------


@paxos_plant(
    "empty-disk-votes", "a voter with an empty disk votes immediately, as if it had never voted", "disks forget"
)
def empty_disk_votes(patch: Patch) -> None:
    def make(old: Old) -> Old:
        def init(self: Rejoining, *arguments: Any, **named: Any) -> None:
            old(self, *arguments, **{**named, "disk": 0})

        return init

    patch.wrap(Rejoining, "__init__", make)


@paxos_plant("old-copy-trusted", "a voter trusts an old copy of its data directory")
def old_copy_trusted(patch: Patch) -> None:
    def make(old: Old) -> Old:
        def init(self: Rejoining, *arguments: Any, **named: Any) -> None:
            old(self, *arguments, **{**named, "trusted": True})

        return init

    patch.wrap(Rejoining, "__init__", make)


@paxos_plant("rejoins-with-a-majority", "a voter with a new disk rejoins after asking only a majority of its peers")
def rejoins_with_a_majority(patch: Patch) -> None:
    def knows_all(self: Rejoining, has_waited: bool, now_ms: int) -> bool:
        return len(self.answers.latest) + 1 > (len(self.answers.others) + 1) // 2

    patch.set(Rejoining, "_knows_all_that_is_lost", knows_all)


@paxos_plant(
    "debt-ignored",
    "a voter with a new disk votes for a candidate that lacks entries of the lost disk",
    "disks forget",
    "crash",
)
def debt_ignored(patch: Patch) -> None:
    patch.set(Rejoining, "may_promise", lambda self, accepted, length, now_ms: True)


@paxos_plant("debt-not-recorded", "a voter forgets on restart that its disk was replaced", "disks forget", "crash")
def debt_not_recorded(patch: Patch) -> None:
    def owe(self: Acceptor, debt: Any, promised: Any) -> None:
        self.debt = debt
        if promised > self.promised:
            self.promise(promised)

    patch.set(Acceptor, "owe", owe)


@paxos_plant("lost-promise-stays-lost", "a voter with a new disk does not adopt its peers' highest promise")
def lost_promise_stays_lost(patch: Patch) -> None:
    patch.set(PeerAnswers, "highest_promise", lambda self: ZERO)


@paxos_plant(
    "absent-candidate-ignored", "a voter with a new disk forgets its promise to a candidate that is down", REPLACED,
    "five voters", "disks forget", "crash",
)  # fmt: skip
def absent_candidate_ignored(patch: Patch) -> None:
    # The witnesses seem to have promised every ballot already, so they are never asked to.
    patch.wrap(PeerAnswers, "promised_by_majority", lambda old: lambda self: -1 if old(self) < 0 else 1 << 62)


@paxos_plant(
    "earlier-life-counts",
    "a leader counts acceptances that a voter has since lost with its disk",
    REPLACED,
)
def earlier_life_counts(patch: Patch) -> None:
    patch.set(Follower, "promised_in", lambda self, life: self.promise is not None)
    patch.set(Proposer, "forget", lambda self, source: self.followers[source])
    patch.set(Proposer, "fence", lambda self, source: None)


@paxos_plant(
    "rejoin-asks-once",
    "a voter with a new disk trusts the first round of answers about what it may have lost",
    REPLACED,
)
def rejoin_asks_once(patch: Patch) -> None:
    def make(old: Old) -> Old:
        def add(self: PeerAnswers, source: int, answer: RejoinReply) -> Any:
            is_first = old(self, source, answer)
            self._fenced_round = 0
            return is_first

        return add

    patch.wrap(PeerAnswers, "add", make)


@paxos_plant(
    "rejoin-asks-once-of-five", "the same as rejoin-asks-once, with five voters and two lost disks", REPLACED,
    "five voters",
)  # fmt: skip
def rejoin_asks_once_of_five(patch: Patch) -> None:
    rejoin_asks_once(patch)
    absent_candidate_ignored(patch)  # Raising the witnesses' promises would ask them a second time.


@paxos_plant(
    "answer-hides-debt", "a voter that refills its disk reports only what it has so far", REPLACED,
    "majority of disks lost",
)  # fmt: skip
def answer_hides_debt(patch: Patch) -> None:
    patch.set(Rejoining, "_reported_log", lambda self: (self.acceptor.accepted, self.acceptor.log.length))
