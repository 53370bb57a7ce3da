"""The messages that replicas exchange, and the records that they write to their journals.

An *incarnation* is one run of a replica's process, identified by a random number (see rejoin.py).
"""

from msgspec import Struct

from tasksprint.basics.members import Members

Ballot = tuple[int, int]  # (counter, replica id). Ballots are compared as tuples, and (0, 0) is below all others.
ZERO: Ballot = (0, 0)
# The end of a log as (accepted ballot, length). The highest log in a quorum contains every chosen entry.
LogPosition = tuple[Ballot, int]
NOWHERE: LogPosition = (ZERO, 0)
# For each member that the leader has heard from, (id, the last index that it has on disk in the leader's ballot).
Matches = tuple[tuple[int, int], ...]
# A special value for `HeartbeatReply.round`. A follower that finds a gap in its log sends such a reply without waiting
# for a heartbeat, so that the leader resends the missing entries.
HOLE = -1


class Message(Struct, array_like=True, frozen=True, gc=False):
    """The base class of all messages between replicas."""

    config: int  # The version number of the last membership table in the sender's log.


class PreVote(Message, tag="prevote", frozen=True, gc=False):
    """Asks whether the receiver would promise `ballot`, so that a partitioned replica cannot disrupt the leader."""

    ballot: Ballot
    accepted: Ballot
    length: int
    decided: int


class PreVoteReply(Message, tag="prevote_reply", frozen=True, gc=False):
    """The answer to a PreVote. It does not bind the sender."""

    ballot: Ballot
    granted: bool
    promised: Ballot


class Prepare(Message, tag="prepare", frozen=True, gc=False):
    """Asks the receiver to promise `ballot`, and to send the entries that the candidate's log may lack.

    `decided`, `accepted` and `length` describe the candidate's log.
    """

    ballot: Ballot
    decided: int
    accepted: Ballot
    length: int
    # The first index to send, if the entries need several Promise messages. 0 lets the receiver work out the first
    # index.
    start: int = 0


class Promise(Message, tag="promise", frozen=True, gc=False):
    """The answer to a Prepare. It is sent only when the promise and the log that it describes are durable."""

    ballot: Ballot
    accepted: Ballot
    length: int
    decided: int
    start: int  # The index of the first entry in `suffix`.
    # Entries that the candidate may lack. If they end before `length`, the candidate asks for more.
    suffix: list[bytes]
    incarnation: int = 0  # Identifies the run of the sender's process (see rejoin.py).


class Reject(Message, tag="reject", frozen=True, gc=False):
    """Refuses a message whose ballot is below `promised`."""

    promised: Ballot


class AcceptSync(Message, tag="accept_sync", frozen=True, gc=False):
    """A chunk of the log that the leader adopted at its election (its initial log).

    When all entries up to `until` have arrived, they replace the follower's log from `begin` on in one step. An
    incomplete initial log must never count as accepted (acceptor.py explains why).
    """

    ballot: Ballot
    begin: int
    until: int
    start: int  # The index of the first entry in `entries`.
    entries: list[bytes]
    decided: int
    # Identifies the run of the follower's process whose Promise the leader used to compute `begin`.
    incarnation: int = 0


class Accept(Message, tag="accept", frozen=True, gc=False):
    """Asks a follower to append entries to the log that it has accepted in `ballot`."""

    ballot: Ballot
    start: int  # The index of the first entry. It must not leave a gap in the follower's log.
    entries: list[bytes]
    decided: int
    matches: Matches = ()


class Accepted(Message, tag="accepted", frozen=True, gc=False):
    """Acknowledges entries. It is sent only when the log is durable up to `length`."""

    ballot: Ballot
    length: int
    # Identifies the run of the sender's process. Entries that an earlier run accepted may have been lost.
    incarnation: int = 0


class Heartbeat(Message, tag="heartbeat", frozen=True, gc=False):
    """Tells followers that the leader is alive and how much is decided, and asks for their progress."""

    ballot: Ballot
    decided: int
    # The number of this heartbeat, which each reply repeats. Before the leader serves a read, it needs replies from a
    # quorum to confirm that it is still the leader.
    round: int
    matches: Matches = ()


class HeartbeatReply(Message, tag="heartbeat_reply", frozen=True, gc=False):
    """A follower's answer to a Heartbeat, which says how much of the log the follower has.

    A follower also sends this message unasked: with `round` set to HOLE to report a gap, and with `round` set to 0 to
    acknowledge a chunk of a new leader's log.
    """

    ballot: Ballot
    round: int
    length: int  # The last index of this ballot's log that is durable at the follower.
    # The last index received in this ballot. If the leader has sent more, it resends the entries after this index.
    received: int
    incarnation: int = 0  # Identifies the run of the sender's process (see rejoin.py).


class Resigned(Message, tag="resigned", frozen=True, gc=False):
    """Announces that the leader of `ballot` has stepped down, so followers need not wait for the election timeout."""

    ballot: Ballot


class SnapshotChunk(Message, tag="snapshot", frozen=True, gc=False):
    """A chunk of a snapshot, for a follower that needs entries which the leader has compacted."""

    ballot: Ballot
    index: int  # The last log index that the snapshot covers.
    offset: int
    total: int
    digest: bytes  # The digest of the whole snapshot.
    data: bytes
    members: Members  # The members in force after `index`.


class SnapshotReply(Message, tag="snapshot_reply", frozen=True, gc=False):
    """Acknowledges a SnapshotChunk."""

    ballot: Ballot
    index: int
    offset: int  # The number of bytes received so far.
    done: bool  # True when the state after `index`, or a later one, is installed and durable.


class Rejoin(Message, tag="rejoin", frozen=True, gc=False):
    """Sent by a replica that has just started, to ask a peer for the peer's state.

    A leader that receives this message also discards the sender's earlier promise and acknowledgements.
    """

    incarnation: int  # The random number that identifies this run of the sender.
    round: int  # A counter of the Rejoin requests that the sender has made since it started.
    # A ballot without an owner, which a receiver with an intact disk promises before it answers (see rejoin.py).
    floor: Ballot = ZERO


class RejoinReply(Message, tag="rejoin_reply", frozen=True, gc=False):
    """The answer to a Rejoin. It is sent only when all the state that it reports is durable."""

    incarnation: int  # Copied from the Rejoin request, as is `round`.
    round: int
    disk: int
    is_new: bool  # True if the sender's disk is empty and it does not vote yet.
    # The ids of the disks that the members had at the cluster's first start, as far as the sender knows them.
    founders: list[int]
    leader: int  # The id of the leader that the sender is in contact with (possibly itself), or 0.
    promised: Ballot
    # (accepted, length) is the end of the sender's log, or the position that the sender may have reached on a lost disk
    # if that is higher.
    accepted: Ballot
    length: int
    members: list[Members]  # The decided membership table, followed by the last one in the log if that differs.
    # True if the sender's disk may be an old copy, and the sender does not know yet what is missing.
    is_copy: bool = False
    acknowledged: LogPosition = NOWHERE  # How far the sender knows that the receiver has acknowledged the log.


class Removed(Message, tag="removed", frozen=True, gc=False):
    """Tells the receiver that it has been removed from the cluster. `members` is a decided membership table that does
    not include the receiver.
    """

    members: Members


AnyMessage = (
    PreVote
    | PreVoteReply
    | Prepare
    | Promise
    | Reject
    | AcceptSync
    | Accept
    | Accepted
    | Heartbeat
    | HeartbeatReply
    | Resigned
    | SnapshotChunk
    | SnapshotReply
    | Rejoin
    | RejoinReply
    | Removed
)


class Record(Struct, array_like=True, frozen=True, gc=False):
    """The base class of journal records. Replaying them in order restores the replica's durable state."""


class Promised(Record, tag="promised", frozen=True, gc=False):
    """Records the promise to accept nothing in a ballot below `ballot`."""

    ballot: Ballot


class Appended(Record, tag="appended", frozen=True, gc=False):
    """Truncates the log to `start - 1` entries and appends `entries`. The whole log is then accepted in `ballot`.

    If `until` is set, the records from this one to the one that reaches that index take effect together or not at all.
    """

    ballot: Ballot
    start: int
    entries: list[bytes]
    until: int = 0


class Decided(Record, tag="decided", frozen=True, gc=False):
    """Records the decided index, and how far each member is known to have acknowledged the log.

    It is written together with the next entries, so it may lag behind by one write.
    """

    index: int
    acknowledged: dict[int, LogPosition] = {}


class Snapshotted(Record, tag="snapshotted", frozen=True, gc=False):
    """Records that a snapshot covers the log up to `index`."""

    index: int


class Founded(Record, tag="founded", frozen=True, gc=False):
    """Records the ids of the disks that the members had at the cluster's first start, when all of them were empty."""

    disks: list[int]


class Owes(Record, tag="owes", frozen=True, gc=False):
    """Records that this disk replaced one that may have held a log of `length` entries, accepted in `ballot`.

    The lost disk may also have held a promise as high as `promised`. Both facts are in one record, because neither is
    safe to use without the other.
    """

    ballot: Ballot
    length: int
    promised: Ballot


AnyRecord = Promised | Appended | Decided | Snapshotted | Founded | Owes
