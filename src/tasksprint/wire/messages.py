"""The typed messages that TaskSprint's processes exchange over their connections.

Messages are encoded as MessagePack, and each direction has a union of the messages allowed in it. msgspec rejects a
message that does not match its type, and names the field. The kinds of connection are `peer` (between coordinators),
`client` (client to coordinator), `submit` (command to coordinator) and `fetch` (client or command to client).
"""

from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from tasksprint.basics.releases import UNNAMED, Release
from tasksprint.limits import CLIENT_TIMEOUT_MS, CORES_MAX, RUNNING_MAX
from tasksprint.paxos.messages import AnyMessage
from tasksprint.view.client_changes import NO_REMOVAL, AnyChange, Removal
from tasksprint.view.operations import AnyReport, Held, JobSpec, Running
from tasksprint.view.script_account import FAILURES_PER_MESSAGE, CallCounts, FailedCall
from tasksprint.view.vocabulary import Restart
from tasksprint.wire import queries
from tasksprint.wire.channel import Follow as Follow
from tasksprint.wire.channel import Marked, Pushed, Reported
from tasksprint.wire.direct_calls import DirectCall as DirectCall
from tasksprint.wire.direct_calls import DirectReply
from tasksprint.wire.fetch_messages import Announcement as Announcement
from tasksprint.wire.fetch_messages import Fetch as Fetch
from tasksprint.wire.fetch_messages import Fetches as Fetches
from tasksprint.wire.fetch_messages import GetLog as GetLog
from tasksprint.wire.fetch_messages import Gone as Gone
from tasksprint.wire.fetch_messages import LogKind as LogKind
from tasksprint.wire.fetch_messages import Offer as Offer
from tasksprint.wire.fetch_messages import PieceBatch as PieceBatch
from tasksprint.wire.fetch_messages import PieceChunk as PieceChunk
from tasksprint.wire.fetch_messages import PieceData as PieceData
from tasksprint.wire.fetch_messages import Ping as Ping
from tasksprint.wire.fetch_messages import Pong as Pong
from tasksprint.wire.fetch_messages import ShareFiles as ShareFiles
from tasksprint.wire.fetch_messages import StopFetch as StopFetch
from tasksprint.wire.fetch_messages import Warrant as Warrant
from tasksprint.wire.letters import Posted
from tasksprint.wire.letters import WriteMail as WriteMail
from tasksprint.wire.membership import Admitted as Admitted
from tasksprint.wire.membership import ChangeMembers as ChangeMembers
from tasksprint.wire.membership import Coordinators as Coordinators
from tasksprint.wire.membership import Count, Text, WireMessage
from tasksprint.wire.membership import Introduction as Introduction
from tasksprint.wire.membership import JoinRequest as JoinRequest
from tasksprint.wire.ranges import EndRange as EndRange
from tasksprint.wire.ranges import RangeCalls as RangeCalls
from tasksprint.wire.relay_messages import CallBack as CallBack
from tasksprint.wire.scaling import ReportScaling as ReportScaling

# --- The handshake, which starts every connection --------------------------------------------------


class Hello(WireMessage, tag="hello", frozen=True, gc=False):
    """The first message from each side of a connection. See `wire.handshake`."""

    version: int  # The newest protocol version that the sender supports.
    cluster: str
    kind: str  # One of peer, client, submit, fetch, relay or join.
    sender: str  # For example "coordinator 2", "client 9f…", "command" or "token …".
    nonce: bytes
    credential: bytes = b""  # The sender's signed credential, or empty if it holds the secret.
    oldest: int = 0  # The oldest protocol version that the sender supports, or 0 if it supports only `version`.
    release: Release = UNNAMED


class Proof(WireMessage, tag="proof", frozen=True, gc=False):
    """An HMAC or signature that authenticates the sender. An empty one completes the handshake."""

    mac: bytes


class Reject(WireMessage, tag="reject", frozen=True, gc=False):
    """Ends a failed handshake."""

    reason: str
    retry: bool = False  # Whether the failure is temporary, because the sender has too many connections.
    revocation: bytes = b""  # If the dialer's token is revoked: the cluster's signature of that (`wire.handshake`).


HandshakeMessage = Hello | Proof | Reject

# --- Between coordinators --------------------------------------------------------------------------


class InstanceQuery(WireMessage, tag="copy_asked", frozen=True, gc=False):
    """Asks a follower how far its instance of a job's scheduler has got.

    The leader sends this message when its own instance cannot continue.
    """

    job: int
    generation: int


class InstanceStatus(WireMessage, tag="copy_told", frozen=True, gc=False):
    """A follower's report on its instance of a job's scheduler."""

    job: int
    generation: int
    reached: int  # The last event that the instance has at least partly answered, or -1 if it is not running.
    failed: bool  # Whether the follower has given up on its instance, and the instance has made no progress since.


class StateDigest(WireMessage, tag="digest", frozen=True, gc=False):
    """The digest of the sender's replicated state after log entry `index`, sent when coordinators' states differ."""

    index: int
    digest: bytes


AnyPeerMessage = AnyMessage | InstanceQuery | InstanceStatus | StateDigest


class Peer(WireMessage, tag="peer", frozen=True, gc=False):
    """A batch of messages from one coordinator to another."""

    messages: list[AnyPeerMessage]


# --- Client to coordinator -------------------------------------------------------------------------


class RegisterClient(WireMessage, tag="register", frozen=True, gc=False):
    """Starts a client's session, and lists its resources, stored results and running attempts."""

    client: Text
    nonce: int
    address: Text
    slots: Annotated[int, Meta(ge=0, le=CORES_MAX)]
    labels: list[str]
    held: list[Held]
    running: list[Running] = []
    memory: Count = 0  # The client's memory in bytes, or 0 if unknown.
    processor: Text = ""  # The kind of CPU.
    left_ms: Count = 0  # The time until a batch system ends the client, or 0 if there is no known limit.
    stopped: list[tuple[int, int, int]] = []  # The (job, task, attempt) of each run that may have lost its lease.


class OfferResults(WireMessage, tag="offer", frozen=True, gc=False):
    """Reports stored results that did not fit in the client's registration. The reply is Offered."""

    client: Text
    incarnation: int
    part: int
    held: list[Held]


class Poll(WireMessage, tag="poll", frozen=True, gc=False):
    """Asks for changes to the client's assignments. The reply is View."""

    client: Text
    incarnation: int
    known: int  # The number of the last `View` message that the client has received.
    removal: Removal = NO_REMOVAL  # The last removed job that the client has been told of.


class Alive(WireMessage, tag="alive", frozen=True, gc=False):
    """A client's heartbeat."""

    client: Text
    incarnation: int
    # The (job, task, attempt, thousandths done) of attempts whose progress has changed.
    progress: list[tuple[int, int, int, int]] = []
    sent_ms: int = 0  # The send time, by the client's clock.
    urgent: bool = False  # Whether the client is waiting for confirmation that this heartbeat is in the log.
    # Jobs whose tasks are waiting on this client for the program files, or for the first node to start.
    starting: list[int] = []


class SendReports(WireMessage, tag="reports", frozen=True, gc=False):
    """A numbered batch of reports on the client's attempts. `View.acked` acknowledges it."""

    client: Text
    incarnation: int
    sequence: int
    reports: list[AnyReport]


class LeaveCluster(WireMessage, tag="leave", frozen=True, gc=False):
    """Ends a client's session."""

    client: Text
    incarnation: int
    # The job, task and run time in milliseconds of each run that the client interrupts.
    running: Annotated[list[tuple[int, int, Count]], Meta(max_length=RUNNING_MAX)] = []


class GetProgram(WireMessage, tag="get_program", frozen=True, gc=False):
    """Requests a job's packed program files, from `offset` on. The reply is ProgramPart."""

    hash: Text
    offset: Count


# --- Coordinator to client -------------------------------------------------------------------------


class Registered(WireMessage, tag="registered", frozen=True, gc=False):
    """The reply to RegisterClient. `incarnation` identifies the new session."""

    nonce: int
    incarnation: int
    timeout_ms: int = CLIENT_TIMEOUT_MS  # A client that is silent for this long is declared dead.


class Offered(WireMessage, tag="offered", frozen=True, gc=False):
    """Confirms that the stored results in the `OfferResults` message with this `part` number are in the log."""

    incarnation: int
    part: int


class View(WireMessage, tag="view", frozen=True, gc=False):
    """The reply to a Poll. It has the changes to the client's assignments since the `View` numbered `Poll.known`."""

    number: int
    acked: int  # The sequence number of the last batch of reports that was applied.
    whole: bool  # Whether `changes` lists all of the client's assignments, rather than a difference.
    changes: list[AnyChange]
    more: bool = False  # Whether the changes continue in the next View.
    heartbeat_ms: int = 0  # The `sent_ms` of the client's last logged heartbeat, or 0 if this leader has logged none.


class RemovedJobs(WireMessage, tag="removed_jobs", frozen=True, gc=False):
    """Tells a client to delete the data of the jobs that users have removed since `Poll.removal`, oldest first."""

    removals: list[Removal]


class Pace(WireMessage, tag="pace", frozen=True, gc=False):
    """Tells a client by what factor (`stretch`) to lengthen its heartbeat interval and timeouts in a large cluster.

    The factor is 1 on a new connection, and applies to the `View` messages that follow. See `view.clients.pacing`.
    """

    stretch: Annotated[int, Meta(ge=1)]


class Unregistered(WireMessage, tag="unregistered", frozen=True, gc=False):
    """Tells a client that its session has ended or is unknown, so it must register again."""

    client: str
    incarnation: int


class NotLeader(WireMessage, tag="not_leader", frozen=True, gc=False):
    """Redirects the receiver to the leader."""

    leader: int  # The leader's id, or 0 if unknown.
    address: str
    reason: str = ""  # Why this coordinator is not voting, if it is not.


class ProgramPart(WireMessage, tag="program_part", frozen=True, gc=False):
    """A chunk of a job's packed program files."""

    hash: str
    offset: int
    total: int  # The total size in bytes, or 0 if this coordinator does not have the program.
    data: bytes


# --- Between commands and coordinators --------------------------------------------------------------


class PutProgram(WireMessage, tag="put_program", frozen=True, gc=False):
    """Uploads one chunk of a job's packed program files."""

    request: int
    hash: Text
    part: Count
    parts: Count
    data: bytes


class SubmitJob(WireMessage, tag="submit", frozen=True, gc=False):
    request: int
    job_id: Text
    spec: JobSpec


class WatchJob(WireMessage, tag="watch", frozen=True, gc=False):
    """Requests a JobUpdate, which is sent once the job's update number exceeds `known`, or after POLL_HELD_MS."""

    request: int
    job_id: Text
    known: int
    first: Count = 0  # The index of the first output to include.
    published: Count = 0  # How many of the job's published values the requester already has.
    user: Text = ""  # Set by the receiving coordinator if the requester may access only its own jobs.


class MessageJob(WireMessage, tag="message", frozen=True, gc=False):
    """A message for the job's scheduler. A retransmission has the same `number`, so it is delivered only once."""

    request: int
    job_id: Text
    number: Count
    value: bytes  # The message as JSON text.
    user: Text = ""  # Set by the receiving coordinator if the requester may access only its own jobs.


class CancelRequest(WireMessage, tag="cancel", frozen=True, gc=False):
    request: int
    job_id: Text
    user: Text = ""  # Set by the receiving coordinator if the requester may access only its own jobs.


class CollectedRequest(WireMessage, tag="collected", frozen=True, gc=False):
    """Reports that the submitter has fetched the job's outputs."""

    request: int
    job_id: Text
    user: Text = ""  # Set by the receiving coordinator if the requester may access only its own jobs.


class DrainClient(WireMessage, tag="drain", frozen=True, gc=False):
    """Asks a client to drain: it gets no new tasks, hands its results over to other clients, and leaves."""

    request: int
    client: Text
    begins: bool = True  # False cancels the drain.
    left_ms: Count = 0  # The time until a batch system ends the client, or 0 if that is unknown.


class RemoveRequest(WireMessage, tag="remove", frozen=True, gc=False):
    """Deletes an ended job and its outputs."""

    request: int
    job_id: Text
    job: Count  # The job's number.
    user: Text = ""  # Set by the receiving coordinator if the requester may access only its own jobs.


class KeepRuleRequest(WireMessage, tag="keep_rule", frozen=True, gc=False):
    """Sets the size and age limits for the retained outputs of ended jobs. Zero means no limit."""

    request: int
    quota_bytes: Count
    age_ms: Count


class StatusRequest(WireMessage, tag="status", frozen=True, gc=False):
    """A read-only query."""

    request: int
    what: Text  # The wire form of the query: see `queries`.
    user: Text = ""  # Set by the receiving coordinator if the requester may access only its own jobs.
    is_viewer: bool = False  # Set by the receiving coordinator if the requester may not see the variables of jobs.

    @property
    def query(self) -> queries.Query | None:
        """The query, or None if this release does not know it."""
        return queries.decode(self.what)


class SchedulerLog(WireMessage, tag="scheduler_log", frozen=True, gc=False):
    """Requests what this coordinator's instance of the job's scheduler has printed."""

    request: int
    job_id: Text
    offset: Count
    user: Text = ""  # Set by the receiving coordinator if the requester may access only its own jobs.


class GetBackup(WireMessage, tag="get_backup", frozen=True, gc=False):
    """Requests a chunk of a backup. Offset 0 starts a new backup. See `coordinator/shell/backups.py`."""

    request: int
    offset: Count


class Answer(WireMessage, tag="answer", frozen=True, gc=False):
    """The reply to a request. `error` is empty on success, and `data` is JSON text or the raw bytes of a log.

    JSON text that is too large for a frame is compressed with zlib, and `error` is then set as well.
    """

    request: int
    error: str
    data: bytes


class Output(Struct, array_like=True, frozen=True, gc=False):
    """One output file of a job, and the clients from which it can be fetched."""

    task: int
    key: str
    attempt: int
    # The clients that hold the output, as (id, address) pairs. The list is empty while the result is being recomputed.
    holders: list[tuple[str, str]]
    name: str = ""  # The task's name, for as long as the job's tasks are stored.
    file: str = ""  # The file name that the scheduler chose, or empty if the submitter chooses one.


class JobUpdate(WireMessage, tag="job_update", frozen=True, gc=False):
    """The reply to WatchJob, with the job's state, progress and results."""

    request: int
    job_id: str
    number: int
    state: str  # One of unknown, running, finishing, done, failed or cancelled.
    error: str
    started: int  # The number of tasks that the scheduler has started.
    done: int
    failed: int
    read: int  # The bytes of input processed.
    clients: int
    values: bytes  # The job's result as JSON text, once the state has reached `finishing`.
    outputs: list[Output]  # One page of the outputs, starting at `WatchJob.first`.
    nondeterministic: bool
    files: int = 0  # The total number of outputs.
    published: list[bytes] = []  # The published values that the requester does not have yet, as JSON text.
    published_count: int = 0  # The total number of values published.
    keepers: list[str] = []  # The clients that retain the outputs of a finished job, whether or not they are online.


# --- Between callers (such as an Executor) and coordinators --------------------------------------------


class OpenCalls(WireMessage, tag="open_calls", frozen=True, gc=False):
    """Makes the sender the job's caller, the process that submits its tasks in place of a scheduler.

    The reply is CallsOpened, and the job's further messages use the same connection.
    """

    request: int
    job_id: Text  # If a detached job with the same name is running, the caller adopts that job instead.
    session: Count
    spec: JobSpec
    last_event: int  # The last event that the caller has received.
    reconnecting: bool  # Whether the sender was already the job's caller, and is reconnecting.
    user: Text = ""  # Set by the receiving coordinator if the requester may access only its own jobs.
    outlasts_close: bool = False  # Whether the job's grace time also covers a closed connection.


class SendCalls(WireMessage, tag="calls", frozen=True, gc=False):
    """A numbered batch of the caller's decisions, or a heartbeat if `number` is 0. See `view.operations.Calls`."""

    job: int
    session: Count
    number: int
    last_event: int
    actions: bytes
    # News for the script's account. See `view.operations.Account`.
    counts: CallCounts | None = None
    failures: Annotated[list[FailedCall], Meta(max_length=FAILURES_PER_MESSAGE)] = []
    first_failure: Count = 0  # The position of `failures` in the script's list.


def starts_job(message: object) -> bool:
    """Return whether the message is a step in starting a job, or in taking one over."""
    return isinstance(message, PutProgram | SubmitJob) or (isinstance(message, OpenCalls) and not message.reconnecting)


class CallsOpened(WireMessage, tag="calls_opened", frozen=True, gc=False):
    """The reply to OpenCalls. `error` is set if the job does not exist or has another caller."""

    request: int
    error: str
    job_id: str = ""
    job: int = 0
    number: int = 0  # The number of the caller's last batch that was applied.
    next_task: int = 1
    running: list[tuple[int, int]] = []  # The unfinished tasks, as (first, last) ranges.
    names: list[str] = []  # The names of the first few unfinished tasks.
    unused: bool = True  # Fields are sent by position, so one cannot be left out.
    is_abandoned: bool = False  # With `error`, as in CallsOver.
    # With `error`, if the job has another caller that is connected: the cluster time of that caller's last message.
    holder_ms: int | None = None
    has_former_entries: bool = False  # Legacy: whether the result cache has entries of a release before 0.8.


class CallEnd(Struct, array_like=True, frozen=True, gc=False):
    """The outcome of one of a caller's tasks."""

    task: int
    state: str  # One of done, failed, killed or given (the caller's uploaded data has arrived).
    values: dict[str, bytes]  # The JSON text of the requested pieces, by key.
    error: str
    size: int  # The size of the whole result in bytes.
    client: str  # A client that holds the result.
    name: str = ""  # The task's name.
    # The attempt that produced the result, and the address of a client that holds it. They are needed to fetch any
    # pieces that are not in `values`.
    attempt: int = 0
    address: str = ""
    is_cached: bool = False  # Whether a client keeps the whole result for later jobs.
    failed_on: str = ""  # For a task that has failed, the client of its last failed attempt, if it has had one.
    is_released: bool = False  # Whether a caller has given up the result since.


class CallsEnded(WireMessage, tag="calls_ended", frozen=True, gc=False):
    """Task outcomes for the caller, in log order. It is also sent periodically without any, as a heartbeat."""

    job: int
    number: int  # The number of the caller's last batch that was applied.
    last_event: int  # The event number of the last of these outcomes.
    ends: list[CallEnd]
    # The number of the job's newest event at a moment when the batch `number` had already been applied.
    latest: int = 0
    is_recalling: bool = False  # Whether clients have yet to say if they give back tasks that the caller withdraws.
    restarts: list[Restart] = []  # Those since the last message. The first on a connection repeats earlier ones.
    has_waited: bool = False  # Whether a task has given up its slot, to send nested calls in a letter.


class UploadRequest(WireMessage, tag="calls_wanted", frozen=True, gc=False):
    """Asks the caller to upload the data that is this task's result, to the client at `address`."""

    job: int
    task: int
    attempt: int
    address: str
    client: str = ""  # The client's id.


class CallsOver(WireMessage, tag="calls_over", frozen=True, gc=False):
    """Tells the caller that its job has ended, or that another caller has taken it over."""

    job: int
    state: str  # One of done, failed, cancelled or taken.
    error: str
    is_abandoned: bool = False  # Whether the job was cancelled because its caller had not come back.


ToCoordinator = (
    RegisterClient
    | OfferResults
    | Poll
    | Alive
    | SendReports
    | LeaveCluster
    | GetProgram
    | PutProgram
    | SubmitJob
    | WatchJob
    | CancelRequest
    | MessageJob
    | CollectedRequest
    | RemoveRequest
    | KeepRuleRequest
    | StatusRequest
    | SchedulerLog
    | GetBackup
    | OpenCalls
    | SendCalls
    | ChangeMembers
    | JoinRequest
    | DrainClient
    | ReportScaling
)
# Messages within a client's session, which only the leader handles.
SessionMessage = OfferResults | Poll | Alive | SendReports | LeaveCluster
ClientMessage = RegisterClient | SessionMessage
JobRequest = CancelRequest | CollectedRequest | MessageJob | RemoveRequest
OtherRequest = DrainClient | KeepRuleRequest
Request = PutProgram | SubmitJob | JobRequest | OtherRequest | StatusRequest  # The requests whose reply is an Answer.
FromCoordinator = (
    Registered
    | Offered
    | View
    | RemovedJobs
    | Pace
    | Unregistered
    | NotLeader
    | ProgramPart
    | Answer
    | JobUpdate
    | CallsOpened
    | CallsEnded
    | UploadRequest
    | CallsOver
    | Coordinators
    | Admitted
    | Warrant
    | CallBack
)
ToChannel = Follow | RangeCalls | EndRange | DirectCall | WriteMail
FromChannel = Pushed | Reported | Marked | Posted | DirectReply | Pong
FromSupplier = PieceData | PieceBatch | PieceChunk | Gone | Pong | Announcement
# The messages that a client which serves results may receive. They include replies, because after an Offer that client
# fetches over the same connection.
ToSupplier = Fetch | Fetches | StopFetch | ShareFiles | GetLog | Ping | Offer | Warrant | FromSupplier | ToChannel
ToCaller = Fetch | StopFetch | Ping

encode = msgspec.msgpack.Encoder().encode


def chunk_head(request: int, size: int) -> bytes:
    """Return the bytes that precede the data in an encoded, uncompressed PieceChunk.

    Sending them separately avoids copying the data into the message.
    """
    return b"\x93" + encode(PieceChunk(request, memoryview(b"")))[1:-3] + b"\xc6" + size.to_bytes(4, "big")


decode_handshake = msgspec.msgpack.Decoder(HandshakeMessage).decode
decode_peer = msgspec.msgpack.Decoder(Peer | Introduction).decode
decode_to_coordinator = msgspec.msgpack.Decoder(ToCoordinator).decode
decode_from_coordinator = msgspec.msgpack.Decoder(FromCoordinator).decode
decode_to_supplier = msgspec.msgpack.Decoder(ToSupplier).decode
decode_from_channel = msgspec.msgpack.Decoder(FromChannel).decode
decode_to_caller = msgspec.msgpack.Decoder(ToCaller).decode
decode_from_supplier = msgspec.msgpack.Decoder(FromSupplier).decode
