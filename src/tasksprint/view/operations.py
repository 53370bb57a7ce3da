"""The operations that the log carries, as typed records.

A log entry is a MessagePack list of operations (`pack_entry`, `unpack_entry`). Task arguments and values are JSON text,
which the state machine treats as opaque bytes.
"""

from collections.abc import Sequence
from typing import Any

import msgspec
from msgspec import Raw, Struct

from tasksprint.basics import codec
from tasksprint.basics.members import Members
from tasksprint.view.script_account import CallCounts, FailedCall

Ballot = tuple[int, int]  # (counter, coordinator id). It compares like a Paxos ballot.


class Action(Struct, array_like=True, frozen=True, gc=False):
    """Base class of the actions in a scheduler's answer."""


class StartTask(Action, tag="start", frozen=True, gc=False):
    # The task's number, which must be the job's next unused number. A refused task still uses up its number.
    task: int
    name: str
    args: bytes  # JSON text.
    # The (task, key) of each input. Each of these tasks must have a lower number than this task.
    prerequisites: list[tuple[int, str]] = []
    keys: list[str] = []  # The pieces of the result whose values are sent to the scheduler.
    replicas: int = 1
    retries: int = 3
    timeout_ms: int = 0  # 0 means no timeout.
    cores: int = 1  # A task with 0 cores takes no slot.
    labels: list[str] = []
    side_effects: bool = False
    # The task whose end caused this one, or -1 if the cause is the event that is being answered. The task's seed is
    # derived from its cause. In a job that an Executor drives, the seed is derived from this value instead, or from the
    # task's own number if this is -1.
    cause: int = -1
    # The task's memory limit in bytes, or 0 for none. The task runs only on a client with at least this much memory.
    memory: int = 0
    # A version string that enables the result cache for this task. In a job that an Executor drives, the string also
    # identifies the function and its arguments.
    cache: str = ""
    quorum: int = 1  # The number of clients that must agree on the result.
    # Whether the results that form the quorum must come from clients with the same kind of CPU.
    same_processor: bool = False
    # A name and a count: at most that many tasks with this name run at a time (see view/placement/permits.py).
    limit: tuple[str, int] | None = None
    actor: int = 0  # The number of the actor that this task is a step of, or 0 (see `DefineActor`).
    # Legacy: in the logs of releases 0.4 to 0.7, what `cache` was in release 0.2, or "" if it was the same.
    former_cache: str = ""
    code: str = ""  # For a cached call of an Executor, a digest of the code that computes it.
    former_keys: list[tuple[str, str]] = []  # Legacy: what `cache` and `code` may have been in earlier releases.
    variables: dict[bytes, bytes] = {}  # See view/results/asked_variables.py.


class LongStart(StartTask, tag="start", frozen=True, gc=False):
    """A StartTask whose long list of prerequisites is not decoded yet. Only `unpack_actions` creates it."""

    unread: bytes = b""


GIVEN = "$given"  # The name of a task whose result is not computed, but uploaded by the Executor that drives the job.


def given_arguments(digest: bytes, client: str = "") -> bytes:
    """Return the arguments of a GIVEN task: the digest of its data, and the client that has been sent it, if any."""
    return f'"{digest.hex()} {client}"'.encode()


def split_given_arguments(args: bytes) -> tuple[str, str]:
    """Return the digest, in hexadecimal, and the client that `given_arguments` has encoded."""
    digest, _, client = args.decode("ascii", "replace").strip('"').partition(" ")
    return digest, client


class KillTask(Action, tag="kill", frozen=True, gc=False):
    task: int


class Release(Action, tag="release", frozen=True, gc=False):
    task: int


class SetTimer(Action, tag="timer", frozen=True, gc=False):
    name: str
    delay_ms: int


class Finish(Action, tag="finish", frozen=True, gc=False):
    values: bytes  # JSON text.
    files: list[tuple[int, str]] = []  # (task, key) of each output that the submitter collects.
    names: list[str] = []  # The file name of each output. If empty, the submitter chooses the names.


class LongFinish(Finish, tag="finish", frozen=True, gc=False):
    """A Finish whose long list of outputs is not decoded yet. Only `unpack_actions` creates it."""

    unread_files: bytes = b""
    unread_names: bytes = b""


class Fail(Action, tag="fail", frozen=True, gc=False):
    error: str


class Publish(Action, tag="publish", frozen=True, gc=False):
    """Publishes a value to the users who watch the job."""

    value: bytes  # JSON text.


AnyAction = StartTask | KillTask | Release | SetTimer | Finish | Fail | Publish


class Want(Action, tag="want", frozen=True, gc=False):
    """Announces that an Executor is about to fetch the task's result, which must be recomputed if it was lost."""

    task: int


class Withdraw(Action, tag="withdraw", frozen=True, gc=False):
    """Kills an Executor's task if it has never started (see view/jobs/withdrawals.py). Its error is then WITHDRAWN."""

    task: int


class DefineActor(Action, tag="actor", frozen=True, gc=False):
    """Creates an actor (see view/actors), or replaces the description of an existing one."""

    actor: int  # The actor's number, which is the number of its first step.
    name: str
    kind: str  # The name of the actor's class, or of the stream's function.
    cores: int
    labels: list[str]
    memory: int
    is_stream: bool
    description: bytes  # JSON text with which a later caller can take the actor over.
    saves_calls: bool = False  # Whether the caller holds each answer back until the state is saved. For `status`.
    resumes: int = 0  # A safe saved state from which the actor continues, even if it has failed.
    refuses_replays: bool = False  # For a new actor, see `Actor`.
    unsaved: str = ""  # Why the actor's latest save has ended without a result, or "".


class EndActor(Action, tag="end_actor", frozen=True, gc=False):
    """Stops an actor. Its unfinished steps fail."""

    actor: int


class Supply(Action, tag="supply", frozen=True, gc=False):
    """Gives the nodes of a named job a text that its declined tasks may need, and lets those try again.

    It replaces the earlier text, and only nodes read it (see `trees.recognition`).
    """

    text: str


WITHDRAWN = "withdrawn"
DECLINED = "declined"  # The kind of a `Failed` report after which a task may wait, and the cause of its restart.
ACTOR_FAILED = "actor_failed"  # The kind of failure of a step whose actor has failed or was stopped.
# The actions that a caller (such as an Executor) can take in the job that it drives.
AnyCall = StartTask | KillTask | Release | Finish | Want | Withdraw | DefineActor | EndActor | Supply
# Encodes one action, report or operation. `codec.array` joins encoded items into a list.
pack = msgspec.msgpack.Encoder().encode
_actions = msgspec.msgpack.Decoder(list[AnyAction])
_calls = msgspec.msgpack.Decoder(list[AnyCall])
_any = msgspec.msgpack.Decoder(AnyAction | AnyCall)
_all = msgspec.msgpack.Decoder(list[AnyAction | AnyCall])
_prerequisites = msgspec.msgpack.Decoder(list[tuple[int, str]])
_items = msgspec.msgpack.Decoder(list[Raw]).decode
unpack_names = msgspec.msgpack.Decoder(list[str]).decode
unpack_value = msgspec.msgpack.Decoder(bytes).decode
_bare_start = msgspec.msgpack.Decoder(StartTask).decode
# The maximum number of prerequisites that are decoded per log entry, which takes a few milliseconds.
READ_AT_ONCE = 5_000
# An encoded list of prerequisites or outputs of more than this many bytes has thousands of items, and is decoded in
# batches.
LONG_BYTES = 1 << 16
# The index of the prerequisites in an encoded StartTask, which begins with its tag.
PREREQUISITES = 1 + StartTask.__struct_fields__.index("prerequisites")
START, FINISH = pack("start"), pack("finish")
# Legacy: the number of fields that StartTask has in release 0.2, and the defaults of the fields after them.
FIELDS_IN_0_2 = StartTask.__struct_fields__.index("limit")
LATER_DEFAULTS = msgspec.structs.astuple(StartTask(0, "", b""))[FIELDS_IN_0_2:]
FIELDS_IN_0_6 = StartTask.__struct_fields__.index("code")  # Schedulers set none of the later fields.


def pack_answered(action: AnyAction) -> bytes:
    """Encode an action of a scheduler, without the fields that release 0.2 lacks if they have their defaults.

    Schedulers are compared by a digest of these bytes, so every release must encode the same decision in the same way.
    """
    if isinstance(action, StartTask):
        fields = msgspec.structs.astuple(action)
        count = FIELDS_IN_0_2 if fields[FIELDS_IN_0_2:] == LATER_DEFAULTS else FIELDS_IN_0_6
        return pack(("start", *fields[:count]))
    return pack(action)


def pack_actions(actions: Sequence[AnyAction]) -> bytes:
    return codec.array([pack_answered(action) for action in actions])


def unpack_actions(data: bytes, *, in_slices: bool = False) -> list[AnyAction]:
    """Decode a list of actions.

    With `in_slices`, very long lists of prerequisites or outputs stay packed, in a LongStart or LongFinish, so that
    they can be decoded over several log entries.
    """
    return _unpack_long(data) if in_slices and len(data) > LONG_BYTES else _actions.decode(data)


def unpack_calls(data: bytes, *, in_slices: bool = False) -> list[AnyCall]:
    return _unpack_long(data) if in_slices and len(data) > LONG_BYTES else _calls.decode(data)


def _unpack_long(data: bytes) -> list[Any]:
    actions = _items(data)
    if max(map(len, actions), default=0) <= LONG_BYTES:  # All actions are short, so decode them in a single call.
        return _all.decode(data)
    return [_long(bytes(action)) for action in actions]


def _long(action: bytes) -> Any:
    """Decode one action, but leave a very long list of prerequisites or outputs packed."""
    fields = _items(action) if len(action) > LONG_BYTES else []
    if len(fields) == 4 and bytes(fields[0]) == FINISH and len(fields[2]) > LONG_BYTES:
        return LongFinish(unpack_value(fields[1]), unread_files=bytes(fields[2]), unread_names=bytes(fields[3]))
    if not fields or bytes(fields[0]) != START or len(fields[PREREQUISITES]) <= LONG_BYTES:
        return _any.decode(action)
    packed, fields[PREREQUISITES] = bytes(fields[PREREQUISITES]), Raw(pack([]))
    start = _bare_start(codec.array(fields))
    if start.cache:
        return _bare_start(action)  # The task's cache key depends on all its prerequisites, so decode them now.
    return LongStart(**msgspec.structs.asdict(start), unread=packed)


def cut_prerequisites(data: bytes) -> list[bytes]:
    """Split a packed list of prerequisites or outputs into packed lists of at most READ_AT_ONCE items."""
    items = _items(data)
    return [codec.array(items[first : first + READ_AT_ONCE]) for first in range(0, len(items), READ_AT_ONCE)]


def pack_prerequisites(prerequisites: Sequence[tuple[int, str]]) -> bytes:
    """Encode prerequisites. A task may have very many, and they take a tenth of the memory when packed."""
    return pack(prerequisites) if prerequisites else b""


def unpack_prerequisites(data: bytes) -> list[tuple[int, str]]:
    return _prerequisites.decode(data) if data else []


# --- reports from clients ---------------------------------------------------------------------------


class Report(Struct, array_like=True, frozen=True, gc=False):
    """Base class of a client's reports about an attempt or its result."""

    job: int
    task: int
    attempt: int


class Done(Report, tag="done", frozen=True, gc=False):
    """Reports that an attempt has produced a result."""

    digest: bytes  # The digest of the whole result.
    size: int  # The total size of the result's pieces, in bytes.
    read: int  # The number of bytes of input that the task processed, for progress displays.
    run_us: int
    values: dict[str, bytes]  # The JSON text of each piece that the scheduler asked for.
    # The (task, attempt, digest) of each input that the client read without knowing whether the coordinators had
    # accepted that result. The coordinators check these before they accept this result.
    inputs: list[tuple[int, int, bytes]]
    # A description of something that the task needs and the machine lacks, or "". If this is set, the result is
    # accepted only if no other client can run the task.
    unfit: str = ""
    cacheable: bool = True
    is_cached: bool = False  # Whether the client keeps the result beyond its job, under `Assign.cache_key`.
    raised: str = ""  # A summary of the exception that a call has returned as its result, or "".
    variables: bytes = b""  # For a cached call, those that it has asked for (see view/results/asked_variables.py).


class Failed(Report, tag="failed", frozen=True, gc=False):
    """Reports that an attempt has failed.

    These kinds are faults of the machine. `start`: the job's node program cannot start there. `disk`: the client cannot
    write or read its files. `unfit`: the node reports that its machine lacks something that the task needs. After
    `declined`, the task may also wait for another machine (`view.tasks.declines`). All other kinds are faults of the
    task.
    """

    kind: str  # error | crash | timeout | protocol | missing_key | start | disk | unfit | declined
    error: str  # A description for the user, with the end of the node's stderr.


class Returned(Report, tag="returned", frozen=True, gc=False):
    """Reports that the client has dropped an attempt without a result, usually as a GiveBack change asked."""

    is_unstarted: bool = False  # Whether it is certain that the attempt has not started, and never will.


class NotReturned(Report, tag="not_returned", frozen=True, gc=False):
    """Reports that an attempt may have started, and so continues. Only a GiveBack with `is_recall` gets this answer."""


class Waits(Report, tag="waits", frozen=True, gc=False):
    """Reports that a running attempt has given up its slot to wait for other tasks, or has taken it back."""

    waits: bool


class Lost(Report, tag="lost", frozen=True, gc=False):
    """Reports that the client no longer has a result that it held."""


class Unreachable(Report, tag="unreachable", frozen=True, gc=False):
    """Reports that the client running task `consumer` could not fetch this attempt's result from client `holder`."""

    holder: str
    consumer: int
    consumer_attempt: int
    reason: str = ""
    kind: str = ""  # As for `NotCopied`.


class Copied(Report, tag="copied", frozen=True, gc=False):
    """Reports that the client has fetched and stored a copy of a result or checkpoint."""

    digest: bytes


class Saved(Report, tag="saved", frozen=True, gc=False):
    """Reports a checkpoint. The next attempt of the task resumes from the latest one."""

    number: int  # The checkpoint's sequence number, which increases within the attempt.
    is_file: bool
    data: bytes  # The checkpoint's contents. Empty for a large checkpoint, which stays on the client.
    digest: bytes


class NotCopied(Report, tag="not_copied", frozen=True, gc=False):
    """Reports that the client could not fetch or store a copy that it was asked to make."""

    error: str
    # "unreachable", "disk" if this client could not store the copy, or the kind of the holder's answer `wire.Gone`.
    # Legacy: clients of release 0.4 leave it empty.
    kind: str = ""


class Kept(Report, tag="kept", frozen=True, gc=False):
    """Reports that the client has all outputs of the job. `task` and `attempt` are unused."""

    size: int  # The total size of the outputs, in bytes.


class NotKept(Report, tag="not_kept", frozen=True, gc=False):
    """Reports that the client does not have the job's outputs and has stopped collecting them."""

    kind: str  # "disk", "lost", or "missing_key" if a task's result lacks a piece that is named as an output.
    reason: str  # A description for the user.


AnyReport = (
    Done | Failed | Returned | NotReturned | Waits | Lost | Unreachable | Copied | NotCopied | Saved | Kept | NotKept
)


class Held(Struct, array_like=True, frozen=True, gc=False):
    """The results of one job that a client still stores from before its restart or its previous session."""

    job_id: str
    results: list[tuple[int, int, bytes]]  # (task, attempt, digest) of each result.


class Running(Struct, array_like=True, frozen=True, gc=False):
    """An attempt that a client continued or finished while it was cut off from the cluster."""

    job_id: str
    task: int
    attempt: int


# --- jobs ------------------------------------------------------------------------------------------


class JobSpec(Struct, array_like=True, frozen=True, gc=False):
    """The definition of a job, as sent by its submitter."""

    name: str
    scheduler: list[str]  # A command line. "@python" is replaced by the interpreter of the machine that runs it.
    node: list[str]
    args: bytes  # JSON text.
    seed: int
    program: str = ""  # The hash of the job's packed files, or "" if it has none.
    # The maximum total size in bytes of the values that one task sends to the scheduler. 0 selects the default.
    values_bytes: int = 0
    strict: bool = False  # Whether the job fails if a recomputed result has a different digest.
    # "" if a scheduler drives the job. Otherwise an outside process such as an Executor (the caller) drives it, and the
    # job either ends with that process ("attached") or outlives it ("detached").
    caller: str = ""
    owner: str = ""  # The user who owns the job, or "" if unknown.
    priority: int = 0  # The priority among the jobs of the same owner. Higher goes first.
    keep: bool = False  # Whether the outputs are retained after the job ends, until they are removed.
    # How long the caller of an attached job may be silent before the job is cancelled, or 0 if the caller sends no
    # heartbeats (see coordinator/requests/callers.py).
    grace_ms: int = 0
    privileged: bool = False  # Whether the submitter holds the cluster secret. The coordinator sets this.
    serves: str = ""  # The id of the job for which this job prepares clients, or "" (see view/jobs/companions.py).
    is_guest: bool = False  # Whether the submitter is a guest (see view/guests.py). The coordinator sets this.
    belongs_to: str = ""  # The id of the job, not yet submitted, whose input files this job copies, or "".
    sends_variables: bool = False  # Whether the arguments of its tasks have values of variables.


# --- operations ------------------------------------------------------------------------------------


class Operation(Struct, array_like=True, frozen=True, gc=False):
    """Base class of the operations in a log entry."""


class Begin(Operation, tag="begin", frozen=True, gc=False):
    """A new leader's first operation. It restarts the timeout of every client."""

    ballot: Ballot
    # The heartbeat timeout for clients that register from now on, or 0 to keep the current timeout.
    client_timeout_ms: int = 0
    utc_s: int = 0  # The leader's wall-clock time, as in Tick.


class Tick(Operation, tag="tick", frozen=True, gc=False):
    """Advances cluster time and records heartbeats. Only the current leader's ticks are accepted."""

    ballot: Ballot
    step_ms: int
    heard: list[str]  # The clients that the leader has heard from since the last tick.
    checked_index: int  # The log index that `checked_digest` refers to.
    checked_digest: bytes  # The leader's state digest, which every replica compares with its own.
    # The leader's Unix time, for display only. Cluster time does not advance while the cluster is stopped.
    utc_s: int = 0


class Register(Operation, tag="register", frozen=True, gc=False):
    """Starts a session of a client."""

    client: str
    nonce: int  # Identifies this registration, so that a repeated one is ignored.
    address: str  # The host:port from which other clients fetch results.
    slots: int
    labels: list[str]
    held: list[Held]
    running: list[Running] = []
    memory: int = 0  # The machine's memory in bytes, or 0 if unknown.
    processor: str = ""  # The kind of CPU.
    left_ms: int = 0  # The time until a batch system ends the client, or 0 if there is no known limit.
    stopped: list[tuple[int, int, int]] = []  # The (job, task, attempt) of each run that may have lost its lease.


class Offer(Operation, tag="offer", frozen=True, gc=False):
    """Lists stored results that did not fit into the client's registration. This operation is idempotent."""

    client: str
    incarnation: int
    held: list[Held]


class Leave(Operation, tag="leave", frozen=True, gc=False):
    """Ends a client's session at its request. Its attempts are reassigned without using up any retries."""

    client: str
    incarnation: int
    running: list[tuple[int, int, int]] = []  # The job, task and run time in milliseconds of each interrupted run.


class Drain(Operation, tag="drain", frozen=True, gc=False):
    """Drains a client: it gets no more work, its results are copied to other clients, and then it exits."""

    client: str
    begins: bool = True  # True starts draining the client, and False cancels the draining.
    left_ms: int = 0  # The time until a batch system ends the client, or 0 if that is unknown.


class Replaceable(Operation, tag="replaceable", frozen=True, gc=False):
    """Records that an autoscaler could soon replace these clients with new ones (see tasks/expiring_clients.py)."""

    clients: list[str]


class Reports(Operation, tag="reports", frozen=True, gc=False):
    """A batch of reports from one client."""

    client: str
    incarnation: int
    # The batch's number, from 1 in each session of the client. It ensures that each batch is applied once.
    sequence: int
    reports: list[AnyReport]


class ProgramChunk(Operation, tag="program", frozen=True, gc=False):
    """One chunk of a job's packed files."""

    hash: str  # The SHA-256 of the whole program, in hexadecimal.
    part: int
    parts: int
    data: bytes


class Submit(Operation, tag="submit", frozen=True, gc=False):
    job_id: str
    spec: JobSpec


class Decide(Operation, tag="decide", frozen=True, gc=False):
    """One chunk of the actions with which the scheduler on the leader answered the events up to `seq`."""

    ballot: Ballot
    job: int
    generation: int
    seq: int  # The last event that the answer covers.
    part: int  # The chunk's number within the answer, from 0.
    more: bool
    ordered: bool  # Whether the scheduler declared itself ordered. Only the answer to event 1 sets this.
    answers: list[tuple[int, bytes]]  # (event, packed actions) for each event that has actions.
    assumed: bytes = b""  # The digest of event `seq`, if the scheduler received that event before it was logged.


class Save(Operation, tag="save", frozen=True, gc=False):
    """One chunk of the scheduler's state after event `seq`. Once all are logged, earlier events are dropped."""

    ballot: Ballot
    job: int
    generation: int
    seq: int
    state: bytes
    part: int = 0
    parts: int = 1


class Restart(Operation, tag="restart", frozen=True, gc=False):
    """Restarts the scheduler from its last save as a new generation, because no instance agrees with the log."""

    ballot: Ballot
    job: int
    # The generation of the scheduler that this restart ends. A generation lasts from one restart to the next.
    generation: int
    reason: str


class FailJob(Operation, tag="fail_job", frozen=True, gc=False):
    ballot: Ballot
    job: int
    error: str


class HandOver(Operation, tag="hand_over", frozen=True, gc=False):
    """Records that the leader resigns because it cannot run the job's scheduler and another coordinator can."""

    ballot: Ballot
    job: int
    reason: str


class CancelJob(Operation, tag="cancel", frozen=True, gc=False):
    job_id: str


class Collected(Operation, tag="collected", frozen=True, gc=False):
    job_id: str


class RemoveJob(Operation, tag="remove", frozen=True, gc=False):
    """Removes an ended job and its retained outputs."""

    job: int
    job_id: str
    user: str = ""  # If set, the job is removed only if this user owns it.


class KeepRule(Operation, tag="keep_rule", frozen=True, gc=False):
    """Sets the retention limits for the outputs of ended jobs. 0 means no limit."""

    quota_bytes: int  # The maximum total size of all retained outputs, counting one copy of each.
    age_ms: int  # The maximum age, in cluster time.


class Message(Operation, tag="message", frozen=True, gc=False):
    """Sends a user's message to the job's scheduler."""

    job_id: str
    number: int  # A number that the sender chooses, so that a resent message is recognized and ignored.
    value: bytes  # JSON text.


class Adopt(Operation, tag="adopt", frozen=True, gc=False):
    """Lets an outside process such as an Executor (the caller) drive a job, in place of a scheduler.

    The job is created if it does not exist.
    """

    job_id: str
    session: int  # Identifies the caller. Later operations from earlier sessions are refused.
    spec: JobSpec
    again: bool = False  # Whether the caller is reconnecting. If so, a missing job is not created again.


class Calls(Operation, tag="calls", frozen=True, gc=False):
    """A batch of actions from the caller (such as an Executor) that drives a job."""

    job: int
    session: int
    # The batch's number, from 1 in each session of the caller. It ensures that each batch is applied once. A batch with
    # number 0 only acknowledges events.
    number: int
    heard: int  # The last event that the caller has received.
    actions: bytes  # The packed list of actions.


class Account(Operation, tag="account", frozen=True, gc=False):
    """Updates what a job's script says about its calls (see view/jobs/accounts.py)."""

    job: int
    session: int
    counts: CallCounts | None
    failures: list[FailedCall] = []
    first_failure: int = 0  # The position of `failures` in the script's list.


class CallerGone(Operation, tag="caller_gone", frozen=True, gc=False):
    """Records that the job's caller has disconnected and did not reconnect in time."""

    job: int
    session: int


class Printed(Operation, tag="printed", frozen=True, gc=False):
    """Text that the leader's scheduler has printed. It goes to the job's log and does not change the state."""

    job: int
    job_id: str
    first_line: int  # The number of lines that were printed before `text`.
    text: str


class NewRules(Operation, tag="rules", frozen=True, gc=False):
    """Switches to a new version of the rules for all later operations (see rules.py)."""

    version: int


AnyOperation = (
    Begin | Tick | Register | Offer | Leave | Reports | ProgramChunk | Submit
    | Decide | Save | Restart | FailJob | HandOver | CancelJob | Collected | Members
    | Message | Adopt | Calls | CallerGone | Drain | NewRules | RemoveJob | KeepRule | Printed | Replaceable | Account
)  # fmt: skip
_entry = msgspec.msgpack.Decoder(list[AnyOperation])


def pack_entry(operations: list[AnyOperation]) -> bytes:
    return pack(operations)


def unpack_entry(data: bytes) -> list[AnyOperation]:
    """Decode a log entry. Raises `msgspec.DecodeError` if the bytes are not a valid entry."""
    return _entry.decode(data)
