"""Rejoining: what a voter does between its start and its first vote.

Paxos is safe because a voter never forgets what it promised and accepted. A disk that was lost, emptied, rolled back or
damaged has forgotten some of it. But every promise and acceptance was requested by another voter, which has its own
record of it. So a starting voter asks all others for their state, and does not vote until they have answered. It takes
two things from the answers:

1. The highest promise becomes its own. A candidate durably promises its ballot to itself before it asks any other
   replica, so this is at least as high as any promise of ours that a candidate can still use.
2. The highest log position (accepted, length) is its *debt*. An entry that was chosen with our help is also in another
   voter's log, and that log is no higher than the debt. Until our own log reaches the debt, we promise only to a
   candidate whose log does. So our vote never elects a leader that lacks what we have forgotten.

Accepting entries needs no such care, because we store what we accept from then on. `tests/models/rejoin.pml` checks
these rules.

The complications:

* A leader may still count an acknowledgement that we sent before the disk was lost. Together with a voter that accepts
  *after* it has answered us, that would choose an entry which no answer mentions. So we ask twice. The first request
  makes a leader discard our acknowledgements (`Proposer.fence`). An answer is *current* only if its request was sent
  after every first answer had arrived, and only current answers let us vote.
* The voter that answers may itself be refilling a lost disk. It reports the greater of its log and its debt, or a
  second loss would erase the only trace of a chosen entry. Until it knows its debt, it does not count as a witness.
* With three voters, both others must answer. With five or more, one that is down must not keep us out forever, but it
  may know something that no other voter does. As a candidate it may hold a promise that we have forgotten, so we
  promise a ballot far above all that the others know (which forces a new election). As a leader it may count our old
  acknowledgements, so the leader of the highest ballot must be among those that answer: its log contains everything
  that lower ballots can choose. A peer that has lost its own disk may have been a candidate too, so we skip ballots
  even if it answers.
* A voter with an intact journal need not wait long. After a power failure one of three may stay down, and the other two
  must continue. So a voter that trusts its disk stops waiting after two election timeouts, and its debt expires when
  there has been no leader for as long. docs/reliability.md describes the remaining risk.
* A first start looks like the loss of all disks. When all voters report at about the same time that their disks are
  empty, they start with an empty log, and each records the disks that took part (`Founded`). A voter that was too late
  to see all of them empty finds its own disk in that list and may start too, since it has never voted.
* If a majority of the disks is empty and one is not, chosen entries may be lost. No voter can tell, so all wait.
* Messages to or from our previous process may still be in flight. So each start draws a random number, its
  *incarnation*. Promises and acceptances carry it, and the leader's initial log (`AcceptSync`) names the incarnation
  whose promise it is based on.
* A forgotten ballot of our own may still be in flight too. It must not be reused for another log, so our next ballot is
  far above all that the others know.
* Our membership table may be out of date. Each answer carries the last decided table and the one that may follow it,
  and we wait for the voters of the newest decided table and of its possible successors. A voter that was removed
  earlier cannot lead again, because a majority has a log without it. All voters that we know may have been removed, so
  we also ask any coordinator that contacts us. If an old copy of the disk says that we are the only voter, we wait
  briefly for such a contact.
* The answers must reveal a successor of that table, if one was decided. A change is decided by a majority of the *new*
  voters. If the table has three or more voters, that majority includes one of them besides us. If it has two, we and a
  newly promoted member are a majority without the other voter. So one of two voters also waits for the members that do
  not vote. Their logs count towards the debt only if some table makes them voters, since only voters can campaign.
* One of two voters can also remove the other, and then decide entries alone. Both must first accept a table that
  announces this (`membership.removal_step`), and an empty disk is never refilled from such a table. An old copy of the
  disk cannot be told from a directory that was moved, which docs/reliability.md lists as a limit.
* The membership table names the disk of a new member. If an answer names our disk and it is still empty, it has never
  voted.
"""

from __future__ import annotations

from tasksprint.members import Members
from tasksprint.paxos.acceptor import Acceptor
from tasksprint.paxos.election import Election, RandomSource
from tasksprint.paxos.messages import ZERO, Ballot, Rejoin, RejoinReply

# The number of Rejoin requests per heartbeat interval. They are frequent because a peer may start at any moment, and
# the cluster may be waiting for our vote.
REQUESTS_PER_HEARTBEAT = 4
# After losing data, a replica skips a random number of ballots, at most this many, so that it does not reuse a ballot
# that it has forgotten.
BALLOTS_SKIPPED = 1 << 32
# The amount by which this replica raises its promised ballot if it cannot learn what some peer has promised. The amount
# is so large that the result exceeds any ballot that this peer may have used as a candidate.
BALLOTS_BEYOND = 1 << 40

# The end of a log as (accepted ballot, length). The highest log in a quorum contains every chosen entry.
LogPosition = tuple[Ballot, int]


def format_voters(voters: list[int]) -> str:
    """Format voter ids for a message, for example "coordinators 2 and 3"."""
    if not voters:
        return "nobody"
    words = [str(voter) for voter in voters]
    listed = " and ".join([", ".join(words[:-1]), words[-1]] if len(words) > 1 else words)
    return f"coordinator{'s' if len(words) > 1 else ''} {listed}"


class Rejoining:
    """Decides when a replica that has just started may vote, and which candidates it may vote for."""

    def __init__(
        self,
        acceptor: Acceptor,
        election: Election,
        id: int,
        *,
        disk: int,
        trusted: bool,
        known: Members,
        seed: int,
        now_ms: int,
    ) -> None:
        """Start rejoining. It ends immediately if `disk` is 0, or if the replica is the only voter and trusts its disk.

        `Replica` documents `disk`, `trusted` and `known`.
        """
        self.acceptor = acceptor
        self.disk = disk
        self._id = id
        self._answers: dict[int, RejoinReply] = {}
        self._contacts: set[int] = set()
        self._known = known
        self.is_over = disk == 0 or (trusted and not self.others and not self._is_orphaned)
        self.incarnation = 0 if self.is_over else RandomSource(seed ^ disk).below(1 << 31) + 1
        self._election = election
        self._trusted = trusted
        self._timeout_ms = 2 * election.timing.election_ms
        self._started_ms = now_ms
        self._round = 0
        # The number of the last Rejoin request that was sent before the most recent first answer from a peer. Only
        # answers to later requests count, because by then the peers had discarded our old acknowledgements.
        self._fenced_round = 0
        self._next_request_ms = now_ms
        self._write = 0  # The number of the journal write that makes the outcome of rejoining durable.
        # If the disk is trusted: the highest log position that a peer reported, which a candidate must have reached to
        # get our vote. It is kept in memory only, and expires after `_timeout_ms` without a leader.
        self._debt: LogPosition = (ZERO, 0)
        if self.is_over and acceptor.promised == ZERO:
            election.hurry(now_ms)  # A new cluster has no leader, so it need not wait for the election timeout.

    # --- Asking the peers ---
    def _tables(self) -> list[Members]:
        """Return the newest decided membership table that we know, followed by its possible successors."""
        log = self.acceptor.log
        decided = [log.configuration_at(self.acceptor.decided).members]
        decided += [answer.members[0] for answer in self._answers.values()]
        newest = max(decided, key=lambda members: members.number)
        later = [log.configuration.members, self._known, *[answer.members[-1] for answer in self._answers.values()]]
        return [newest, *[members for members in later if members.number > newest.number]]

    @property
    def others(self) -> list[int]:
        """The other voters of the newest decided membership table and of its possible successors."""
        voters = {voter for members in self._tables() for voter in members.voters}
        return sorted(voters - {self._id})

    @property
    def _required(self) -> list[int]:
        """The peers that together know everything that this replica may have forgotten.

        These are the other voters, and any member that this replica may have promoted without their knowledge.
        """
        peers = set(self.others)
        for members in self._tables():
            if len(members.voters) == 2 and self._id in members.voters:
                peers.update(member.id for member in members.table)
        return sorted(peers - {self._id})

    @property
    def _is_orphaned(self) -> bool:
        """Whether the journal is empty and no other voter is known, although the members have changed in the past.

        This is not a first start. The cluster may still be running with members that this replica does not know.
        """
        return not self.others and self.acceptor.is_empty and self._known.number > 1

    @property
    def waits_for(self) -> list[int]:
        """The peers that must still answer before this replica votes."""
        current = self._current_answers()
        return [] if self.is_over else [other for other in self._required if other not in current]

    def _current_answers(self) -> dict[int, RejoinReply]:
        """Return the answers to those Rejoin requests that were sent after every answering peer had discarded the
        acknowledgements that this replica sent before its restart.
        """
        return {voter: answer for voter, answer in self._answers.items() if answer.round > self._fenced_round}

    def why(self) -> str:
        """Return a message for the operator on why this coordinator does not vote yet, or "" if it does."""
        if self.is_over and not self.acceptor.owes:
            return ""
        return f"does not vote yet: {self._reason()}"

    def _reason(self) -> str:
        if self.is_over:
            return (
                "it is recovering the contents of its lost disk from the other coordinators; if no leader is "
                "elected although all coordinators are running, another disk was lost too and jobs may be "
                "lost: put that disk back, or restore a backup with `tasksprint restore`"
            )
        if self._is_orphaned:
            remedy = "restore a backup with `tasksprint restore`, or empty the data directory to start without any jobs"
            return f"its journal is lost, and it knows of no other coordinator that has one; {remedy}"
        if not self.others:
            return (
                "its data directory is a copy and may be outdated; it is waiting briefly in case other "
                "coordinators exist"
            )
        missing = format_voters(self.waits_for)
        nonempty = sorted(voter for voter, answer in self._answers.items() if not answer.is_new)
        if not self.acceptor.is_empty:
            waits = f"it is waiting for {missing} to report the latest state"
            if self._trusted:
                return waits
            remedy = "if they are permanently lost, start a new cluster from this directory with `tasksprint restore`"
            return f"its data directory is a copy and may be outdated; {waits}; {remedy}"
        if not nonempty:
            return f"it is waiting for {missing}; a new cluster starts once all its coordinators are running"
        if self._may_have_been_alone():
            return (
                "its disk is empty, and it may have been the only voter, so jobs may be lost; put its data directory "
                "back, or start a new cluster with `tasksprint restore`"
            )
        if missing:
            lost = f"its disk is empty, but not that of {format_voters(nonempty)}"
            return f"{lost}; it is waiting for {missing} to report the latest state"
        return (
            f"its disk and others are empty, but not that of {format_voters(nonempty)}, so jobs may be lost; restore "
            "the data directories that are empty, or empty all of them to start without any jobs"
        )

    @property
    def is_new(self) -> bool:
        """Whether the disk is empty and it is not yet known whether it replaces a lost one."""
        return not self.is_over and self.acceptor.is_empty

    @property
    def is_durable(self) -> bool:
        """Whether the outcome of rejoining is on disk, so that the next start may trust this disk."""
        return self.is_over and self.acceptor.durable_write >= self._write

    def next_wake(self) -> int:
        return self._next_request_ms

    def add_contact(self, source: int) -> None:
        """Send Rejoin requests to `source` too, because it may have a newer membership table than the voters that we
        know.
        """
        self._contacts.add(source)

    @property
    def asked(self) -> list[int]:
        return sorted(self._contacts.union(self._required))

    def next_request(self, config: int, now_ms: int) -> Rejoin:
        self._round += 1
        self._next_request_ms = now_ms + max(1, self._election.timing.heartbeat_ms // REQUESTS_PER_HEARTBEAT)
        return Rejoin(config, self.incarnation, self._round)

    def answer(self, request: Rejoin, leader: int, config: int, decided: Members) -> RejoinReply:
        """Return the reply to a peer's Rejoin. It must not be sent before the state that it reports is durable."""
        acceptor = self.acceptor
        tables = [decided] if config == decided.number else [decided, acceptor.log.configuration.members]
        founders = acceptor.founders + [member.disk for member in decided.table if member.disk]
        accepted, length = self._reach()
        return RejoinReply(
            config, request.incarnation, request.round, self.disk, self.is_new, founders, leader,
            acceptor.promised, accepted, length, tables, not (self.is_over or self._trusted),
        )  # fmt: skip

    def _reach(self) -> LogPosition:
        """Return how far this voter's log reaches, or may have reached on a disk that was lost."""
        acceptor = self.acceptor
        return max((acceptor.accepted, acceptor.log.length), acceptor.debt)

    def on_answer(self, source: int, answer: RejoinReply, now_ms: int) -> None:
        known = self._answers.get(source)
        if answer.incarnation != self.incarnation or (known is not None and known.round >= answer.round):
            return
        self._answers[source] = answer
        if known is None:
            self._fenced_round = self._round
            if self._has_all_first_answers():
                self._next_request_ms = now_ms

    def _has_all_first_answers(self) -> bool:
        return all(other in self._answers for other in self._required)

    # --- Starting to vote ---
    def try_to_join(self, now_ms: int) -> bool:
        """Finish rejoining if that is safe, and return whether rejoining has finished.

        If the disk may have lost data, the log position to catch up to is added to the acceptor's journal records.
        """
        answers = list(self._answers.values())
        if not self._may_join(answers, now_ms):
            return False
        self._record_debt(answers)
        self._write = self.acceptor.next_write()
        self.is_over = True
        self._started_ms = now_ms
        if any(answer.leader for answer in answers):
            self._election.wait(now_ms)
        else:
            # No peer knows a leader, so there is no need to wait for the election timeout.
            self._election.hurry(now_ms)
        return True

    def _may_join(self, answers: list[RejoinReply], now_ms: int) -> bool:
        all_answered = self._have_all_answered()
        waited = now_ms - self._started_ms >= self._timeout_ms
        if not self.others and (not waited or self._is_orphaned):
            # The disk may be an old copy from a time when this replica was the only voter. Wait, so that members that
            # joined later can contact us.
            return False
        if self.acceptor.is_empty:
            if self._try_to_found(answers):
                return True
        elif all_answered or (self._trusted and waited):
            return True
        return self._can_learn() and (all_answered or (waited and self._has_leader_answer()))

    def _have_all_answered(self) -> bool:
        return not self.waits_for

    def _try_to_found(self, answers: list[RejoinReply]) -> bool:
        """Return whether this disk has never been used to vote, as at the cluster's first start. If so, also record the
        ids of the disks that the cluster starts with.
        """
        for answer in answers:
            if self.disk in answer.founders and self._trusted:
                self.acceptor.found(answer.founders)
                return True
        timing = self._election.timing
        since = self._round - timing.election_ms * REQUESTS_PER_HEARTBEAT // timing.heartbeat_ms
        all_answered = self._has_all_first_answers()
        recent = all(answer.is_new and answer.round > since for answer in answers)
        if all_answered and recent:
            self.acceptor.found(sorted([self.disk, *(answer.disk for answer in answers)]))
        return all_answered and recent

    def _witnesses(self) -> set[int]:
        """Return the peers that have answered a sufficiently recent Rejoin request (see `_current_answers`), and whose
        own disk is neither empty nor an old copy.
        """
        return {voter for voter, answer in self._current_answers().items() if not (answer.is_new or answer.is_copy)}

    def _can_learn(self) -> bool:
        """Return whether every entry that was chosen with our vote is known to at least one answering peer with an
        intact disk.
        """
        witnesses = self._witnesses()
        return not self._may_have_been_alone() and all(
            len(witnesses.intersection(members.voters)) > len(members.voters) - (len(members.voters) // 2 + 1)
            for members in self._tables()
        )

    def _may_have_been_alone(self) -> bool:
        """Return whether this replica was about to remove the only other voter, and so may have decided alone."""
        return any(
            member.id == self._id and set(members.voters) == {member.id, member.replaces}
            for members in self._tables()
            for member in members.table
        )

    def _has_leader_answer(self) -> bool:
        """Return whether the leader of the highest promised ballot has answered a sufficiently recent Rejoin request
        (see `_current_answers`).
        """
        highest = self._highest_promise(list(self._answers.values()))
        _, leader = highest
        answer = self._current_answers().get(leader)
        return answer is not None and answer.promised == highest and answer.leader == leader

    def _record_debt(self, answers: list[RejoinReply]) -> None:
        """Adopt the highest promise in the answers, and record their highest log position as the position to catch up
        to (the debt).
        """
        acceptor = self.acceptor
        others = self.others  # Removed voters are left out, because an entry that only they have was never chosen.
        positions = [(answer.accepted, answer.length) for voter, answer in self._answers.items() if voter in others]
        debt = max(positions, default=(ZERO, 0))
        promised = self._highest_promise(answers)
        if self._trusted and not acceptor.is_empty:
            self._debt = debt
            if promised > acceptor.promised:
                acceptor.promise(promised)
            return
        counter, _ = promised
        if not self._witnesses().issuperset(others):
            counter += BALLOTS_BEYOND
            # The new promise is above any ballot that a peer which is down or has lost its disk may have used.
            promised = (counter, 0)
        # The position to catch up to is written to disk, because after another restart nothing else would show that
        # data is missing.
        acceptor.owe(max(debt, acceptor.debt), promised)
        # The disk is still empty if no leader has ever been elected. Write a record, so that the next start does not
        # mistake this disk for a lost one.
        if acceptor.is_empty:
            acceptor.found(max((answer.founders for answer in answers), key=len, default=[]))
        self._election.saw((counter + RandomSource(self.incarnation).below(BALLOTS_SKIPPED), 0))

    def _highest_promise(self, answers: list[RejoinReply]) -> Ballot:
        return max([answer.promised for answer in answers], default=ZERO)

    # --- After rejoining ---
    def may_promise(self, accepted: Ballot, length: int, now_ms: int) -> bool:
        """Return whether we may promise to a candidate (possibly ourselves) whose log ends at (`accepted`, `length`).

        Either the candidate's log or our own must reach the position that we may have reached before we restarted.
        """
        acceptor = self.acceptor
        position = max((accepted, length), (acceptor.accepted, acceptor.log.length))
        if position < acceptor.debt:
            return False
        if position < self._debt:
            # The peer with the longer log may be down for a long time, and our trusted disk has most likely lost
            # nothing. So after a while without a leader, we stop requiring a log as long as that peer's.
            if now_ms - max(self._started_ms, self._election.heard_ms) < self._timeout_ms:
                return False
            # Drop the requirement permanently, because the candidate may send further Prepare messages.
            self._debt = (ZERO, 0)
        return True
