"""The records that make up the replicated state.

Records refer to each other by number or id, not by reference. So they form no cycles for the garbage collector to find,
and each can be written to a snapshot as it is.
"""

from collections import deque
from enum import IntEnum
from typing import ClassVar, Final, NamedTuple

import msgspec
from msgspec import Struct

from tasksprint.limits import CLIENT_TIMEOUT_MS, extra_timeout_ms
from tasksprint.view.client_changes import AnyChange
from tasksprint.view.operations import Done, StartTask
from tasksprint.view.state.bitsets import HeldResults, TaskSet

# The kinds of attempt. A client has a separate limit on the number of READY, WAITING and ASIDE attempts.
READY: Final = 0  # All of the task's inputs exist. The attempt counts against the client's limit `Client.window`.
WAITING: Final = 1  # The attempt was assigned before all of its inputs exist.
ASIDE: Final = 2  # The attempt takes no slot: its task has cores=0, or it waits for nested calls.
# The attempt has finished, but its result is not accepted until its inputs are recorded or more clients agree.
PARKED: Final = 3


class State(IntEnum):
    """The state of a task. Tasks that are OPEN or AGAIN must run; all others have ended."""

    OPEN = 0
    DONE = 1  # The result is recorded, and the scheduler gets a `task_done` event.
    FAILED = 2
    KILLED = 3
    GONE = 4  # The task was done, but its result was lost and could not be recomputed.
    AGAIN = 5  # The task was done, but its result was lost and is needed, so it is being recomputed.


OPEN: Final = State.OPEN
DONE: Final = State.DONE
FAILED: Final = State.FAILED
KILLED: Final = State.KILLED
GONE: Final = State.GONE
AGAIN: Final = State.AGAIN


class Supply(IntEnum):
    """The availability of a task's result to its consumers."""

    NOBODY = 0  # No client holds the result or is computing it.
    COMING = 1  # A live attempt is computing the result.
    HERE = 2  # A live client holds the result.


# Task placement uses the next four records as keys of dicts and heaps. They compare and encode like tuples of their
# fields.


class NeedGroup(Struct, array_like=True, frozen=True, order=True, gc=False):
    """The slots and labels that a task requires: a `Need` without the memory."""

    slots: int
    labels: tuple[str, ...]

    def with_memory(self, memory: int) -> Need:
        return Need(self.slots, self.labels, memory)


class Need(Struct, array_like=True, frozen=True, order=True, gc=False):
    """What a client must have to run a task."""

    slots: int
    labels: tuple[str, ...]  # Sorted, without duplicates.
    memory: int  # In bytes, or 0 for any amount.

    @property
    def group(self) -> NeedGroup:
        return NeedGroup(self.slots, self.labels)

    def with_memory(self, memory: int) -> Need:
        return Need(self.slots, self.labels, memory)


class QueueKey(Struct, array_like=True, frozen=True, order=True, gc=False):
    """Identifies the queue of a job's tasks that have the same kind of attempt and resource requirement."""

    kind: int
    job: int
    need: Need


class ClientPool(Struct, array_like=True, frozen=True, order=True, gc=False):
    """Describes the set of clients that can take a certain kind of attempt (see view/placement/capacity.py)."""

    kind: int
    need: Need
    # The number of the job whose paused clients (in backoff after failures) are excluded. It may also be
    # `backoff.EVERY_JOB` or `capacity.IGNORE_PAUSES`.
    pauses_of: int
    within_limits: bool  # Whether clients that are at their limit for this kind of attempt are excluded.


class Attempt(Struct, array_like=True, gc=False):
    """One assignment of a task to a client. Its number is a fencing token against stale reports."""

    number: int
    client: str
    kind: int
    asked_back: bool = False
    parked: Done | None = None
    # Whether the task has this attempt in addition to those it needs: a speculative attempt, or one resumed by a client
    # that returned after being declared dead.
    extra: bool = False
    voted: bool = False  # Whether the finished report in `parked` is a vote that waits for other clients to agree.
    # The cluster time at which this attempt was first considered for a speculative attempt, or 0. The check for slow
    # tasks measures the run time from then (see view/tasks/speculation.py).
    seen_ms: int = 0
    moves_to: str = ""  # The idle client for which the attempt was asked back (see view/placement/idle_slots.py).
    waits: bool = False  # Whether it has given up its slot, to wait for its nested calls.
    round: int = 0  # `DeclinedTasks.round` when it was assigned.


class Interrupted(Struct, array_like=True, frozen=True, gc=False):
    """An attempt whose client was declared dead. The client may resume it if it returns in time."""

    number: int
    client: str
    counted: bool  # Whether the client's death was counted in `Task.deaths`.


class Pause(Struct, array_like=True, gc=False):
    """A backoff period after a failure, in which a client gets no tasks of one job, or of any job.

    See view/placement/backoff.py.
    """

    until_ms: int  # The end of the pause, in cluster time.
    length_ms: int
    error: str
    overcome: bool = False  # Whether the client has since completed a task that the pause applied to.
    blocks: bool = False  # Whether the fault that caused the pause affects all tasks of the job, not only some.
    # Whether the fault that caused the pause is expected to be temporary (see view/tasks/failover.py).
    transient: bool = False


class Declines(Struct, array_like=True, frozen=True, gc=False):
    """The clients that have declined a task or an actor (see view/tasks/declines.py)."""

    reason: str  # The latest reason,
    client: str  # and the client that gave it.
    sessions: dict[str, int]  # The incarnation in which each client has declined.
    round: int  # `DeclinedTasks.round` at the time.


class Draining(Struct, array_like=True, gc=False):
    """The progress of draining a client (see view/clients/draining.py)."""

    since_ms: int
    # For each job, the tasks whose results may still have to be copied to another client.
    left: dict[int, TaskSet] = {}
    avoided: list[str] = []  # The clients that failed to copy a result.
    rounds: int = 0  # How many times every other client has been tried and has failed to copy a result.
    departs: bool = False  # Whether the client has been told to exit.

    def leave(self, job: int, task: int) -> None:
        """Add a result to those that may have to be copied."""
        self.left.setdefault(job, TaskSet()).add(task)

    def take(self, job: int) -> int:
        """Remove and return one of the job's results that may have to be copied."""
        task = self.left[job].pop()
        if not self.left[job]:
            del self.left[job]
        return task

    def avoid(self, client: str) -> None:
        if client not in self.avoided:
            self.avoided.append(client)


class TaskSpec(Struct, array_like=True, frozen=True, gc=False):
    """The name and options of a task. Tasks with the same name and options share one instance."""

    name: str
    keys: tuple[str, ...]
    replicas: int
    retries: int
    timeout_ms: int
    cores: int
    labels: tuple[str, ...]
    side_effects: bool
    memory: int
    quorum: int = 1
    same_processor: bool = False
    limit: tuple[str, int] | None = None
    actor: int = 0
    code: str = ""

    @classmethod
    def of(cls, action: StartTask) -> TaskSpec:
        """Return the specification of the task that this action starts."""
        return cls(
            action.name, tuple(action.keys), action.replicas, action.retries, action.timeout_ms, action.cores,
            tuple(action.labels), action.side_effects, action.memory, action.quorum, action.same_processor,
            action.limit, action.actor, action.code,
        )  # fmt: skip


class Sharers(Struct, array_like=True, gc=False):
    """A group of tasks with the same inputs. Only the first task keeps the counts of missing inputs, for all of them.

    See view/tasks/dependencies.py.
    """

    others: list[int]  # The numbers of the other tasks in the group, in ascending order.
    active: int = 0  # The number of active tasks in the group, including the first.
    # The number of inputs, counted from the start of the list, that already list the group's first task as a consumer.
    linked: int = 0
    unread: list[bytes] = []  # Packed batches of a new task's prerequisites that have not been decoded yet.
    read: list[int] = []  # The task numbers from the batches that have been decoded.


class Task(Struct, array_like=True, gc=False):
    """The record of a task. There may be millions, so a field that is usually empty must not allocate an object."""

    number: int
    spec: TaskSpec
    args: bytes  # The arguments, as JSON text.
    prerequisites: bytes  # The packed list of (task, key).
    seed: int
    state: State = OPEN
    # --- dependencies, maintained by view/tasks/dependencies.py -------------------------------------
    # The numbers of the tasks that produce the prerequisites, in order and without duplicates.
    inputs: tuple[int, ...] = ()
    missing: int = 0  # The number of inputs that no live client holds.
    unsupplied: int = 0  # The number of missing inputs that no client is computing either.
    # The number of tasks that must still run and take this result as input. A group of tasks with shared inputs counts
    # once.
    needed: int = 0
    # The result's availability as last propagated to the consumers. Valid only while `needed` is not 0.
    supply: Supply = Supply.NOBODY
    # The numbers of the consumers, in ascending order. Some may no longer be active.
    consumers: list[int] | None = None
    # --- attempts and results -----------------------------------------------------------------------
    attempts: tuple[Attempt, ...] = ()  # The live attempts.
    last_attempt: int = 0
    tries: int = 0
    deaths: int = 0
    digest: bytes = b""
    size: int = 0
    holders: tuple[str, ...] = ()  # The clients that may hold the result. `Client.holds` says whether they really do.
    released: bool = False
    pinned: bool = False  # Whether the result is an output of a finishing job, or is about to be fetched by a caller.
    # The number of tasks that the scheduler has started in response to this task's end. The count is used to derive the
    # seeds of those tasks.
    caused: int = 0
    # Clients to avoid, because the task failed or could not fetch its inputs there. The newest is last.
    shunned: tuple[str, ...] = ()
    error: str = ""
    shunned_ms: int = 0  # The cluster time at which the last client was added to `shunned`.
    interrupted: tuple[Interrupted, ...] = ()  # Attempts whose clients were declared dead. The newest is last.
    identity: bytes = b""  # The digest that identifies the task across jobs (see view/results/result_cache.py).
    # The number of an earlier task with the same inputs, which keeps the counts of missing inputs for both, or -1.
    like: int = -1
    # The group of tasks that share this task's long list of inputs. It is set only on the first task of the group.
    sharers: Sharers | None = None
    # The number of tasks that take this result as input and may still have to run or be recomputed. Tasks with many
    # inputs are not counted (see view/tasks/tombstones.py).
    readers: int = 0
    unfit: tuple[str, ...] = ()  # The clients that cannot run the task (see view/tasks/failover.py).
    setbacks: int = 0  # The number of attempts that failed because of a transient machine fault.
    has_permit: bool = False  # Whether the task holds a permit of its limit (see view/placement/permits.py).
    check: bytes = b""  # For a step that changes an actor, the fingerprints of its results (see view/actors/replay.py).
    unstarted: int = 0  # The number of attempts that clients have given back before they started.
    absent: tuple[str, ...] = ()  # The clients in `deaths` that may only have stalled (see view/tasks/suspects.py).
    is_suspect: bool = False  # Whether the task gets no new attempt until that is known.
    stalls: int = 0  # The number of started attempts that stalls have ended since the task's last checkpoint.
    declines: Declines | None = None

    @property
    def active(self) -> bool:
        """Whether the task must run, for the first time or to recompute its result."""
        return self.state is OPEN or self.state is AGAIN

    @property
    def wanted(self) -> bool:
        """Whether the result must exist, because an active task needs it or it is pinned."""
        return self.needed > 0 or self.pinned


# The spec of a retired task, one that can never run again and keeps only a minimal record. Compare it by identity.
RETIRED: Final = TaskSpec("", (), 1, 0, 0, 1, (), False, 0)


def retired(number: int, end_state: State, caused: int) -> Task:
    """Return the minimal record of a task that can never run again.

    The record keeps the count `caused`, because the seeds of later tasks are derived from it.
    """
    return Task(number, RETIRED, b"", b"", 0, end_state, released=True, caused=caused)


class Event(Struct, array_like=True, frozen=True, gc=False):
    """An event for a job's scheduler or caller."""

    seq: int
    kind: str  # init | client_joined | client_dead | task_done | task_failed | task_killed | timer | message
    time_ms: int  # The cluster time at which the event was emitted.
    task: int = 0
    name: str = ""  # The name of the task or timer.
    values: dict[str, bytes] = {}  # JSON text by key. An `init` event has the key "args".
    error: str = ""
    client: str = ""
    # The event's size in bytes. Placement of the job's tasks pauses while too many bytes of events are unanswered.
    size: int = 0


class Program(Struct, array_like=True):
    """A job's packed files. They are stored as chunks until they are complete and their hash is verified."""

    parts: list[bytes]
    expected: int
    complete: bool = False
    # The value of the counter `JobRegistry.ended_count` when the last job that used this program ended. It is -1 while
    # a job uses the program, and `jobs.NOT_YET_USED` until a job first uses it.
    ended: int = -1


class Reserved(Struct, array_like=True, gc=False):
    """The resources of a client that its actors have reserved (see view/actors/hosts.py)."""

    slots: int = 0
    stream_slots: int = 0  # Streams are counted separately, so that actors cannot keep them from running.
    memory: int = 0
    gpus: int = 0


class Client(Struct, array_like=True):
    """The session of a client, with its attempts and stored results."""

    id: str
    incarnation: int  # The index of the log entry that registered the client.
    nonce: int
    address: str
    slots: int
    labels: tuple[str, ...]
    alive: bool = True
    acked: int = 0  # The sequence number of the last batch of reports that was applied.
    number: int = 0  # The log index of the latest change to this client's view of the replicated state.
    heard_ms: int = 0  # The cluster time of the last heartbeat.
    nonces: list[int] = []  # The nonces of earlier registrations, so that late duplicates of them are ignored.
    window: int = 0  # The prefetch window: the maximum number of READY attempts that may be assigned to the client.
    ready: int = 0
    waiting: int = 0
    aside: int = 0
    args_bytes: int = 0  # The total size of the arguments of its live attempts.
    done_since: int = 0  # The number of tasks completed since the last tick.
    attempts: dict[int, dict[int, Attempt]] = {}  # The live attempts, by job and task.
    holds: dict[int, HeldResults] = {}  # The stored results, by job.
    needed_results: dict[int, TaskSet] = {}  # By job, the stored results that an active task needs or that are pinned.
    # By job and input task, the number of the client's live attempts that use that input.
    uses: dict[int, dict[int, int]] = {}
    # By job and input task, the holders that this client could not reach.
    avoids: dict[int, dict[int, list[str]]] = {}
    # The jobs for which the client has been sent a JobInfo, each with `JobInfo.machine`. Legacy: that may be None.
    known_jobs: dict[int, int | None] = {}
    # The client is declared dead after this time plus `Pacing.extra_ms` without a heartbeat. The client relies on this
    # value, so it is fixed for the session.
    timeout_ms: int = CLIENT_TIMEOUT_MS
    # Changes up to this log index are no longer in `log`. A client that is further behind is sent its whole state.
    floor: int = 0
    log: deque[tuple[int, AnyChange]] | None = None  # (log index, change) of recent changes. Not stored in snapshots.
    # The client's latest backoff period for each job number, or for EVERY_JOB. The period may already have ended.
    pauses: dict[int, Pause] = {}
    memory: int = 0  # The machine's memory in bytes, or 0 if unknown.
    draining: Draining | None = None  # Set while the client is being drained.
    copies: dict[int, dict[int, str]] = {}  # By job and task, the client that is copying that result from this one.
    # For each client that failed to fetch a result from this client, the cluster time and the reason.
    unreached: dict[str, tuple[int, str]] = {}
    # The jobs whose outputs the client retains or is collecting. Not stored in snapshots.
    keeps: dict[int, None] = {}
    processor: str = ""  # The kind of CPU.
    agreed: int = 0  # The number of the client's results in quorum votes that matched the accepted result.
    disagreed: int = 0  # The number of the client's results in quorum votes that differed from the accepted result.
    heard_by: tuple[int, int] = (0, 0)  # The ballot of the leader that last heard from the client.
    only: str = ""  # If set, the client accepts only tasks that request this label.
    # By job, the number of consecutive tasks that failed here and then succeeded elsewhere.
    failure_streaks: dict[int, int] = {}
    # The mean run time of the tasks in the client's last batch of reports (see view/placement/rebalancing.py).
    run_ms: int = 0
    done_ms: int = 0  # The cluster time at which the client last reported a completed task.
    stalled_ms: int = 0  # The cluster time since which the client has had queued tasks without completing any, or 0.
    reserved: Reserved = msgspec.field(default_factory=Reserved)
    # The cluster times at which the session began, and at which a batch system will end it (see
    # view/tasks/expiring_clients.py). 0 means unknown.
    joined_ms: int = 0
    ends_ms: int = 0
    replaceable_ms: int = 0  # The cluster time until which an autoscaler offers to replace the client, or 0.
    extra_return_ms: int = 0  # For a dead client, how much longer than RETURN_MS it is expected to return.
    reached_by: tuple[str, ...] = ()  # The clients in `unreached` that did connect, but did not get the result.
    blames: dict[int, TaskSet] = {}  # For a dead client, the tasks against which its loss was counted, by job.


def process_of(nonce: int) -> int:
    """Return the part of a client's nonce that identifies its process. The low byte counts its earlier sessions."""
    return nonce >> 8


def has_had_session(nonce: int) -> bool:
    """Return whether the process that registers with this nonce is known to have had a session before."""
    return nonce & 0xFF != 0


class Pacing(NamedTuple):
    """The factors by which a large cluster lengthens heartbeat intervals and timeouts (see view/clients/pacing.py)."""

    announced: int = 1  # The factor that clients are told to use.
    enforced: int = 1  # The factor that decides when a client is declared dead. It is never below `announced`.
    until_ms: int = 0  # The cluster time at which `enforced` may fall to `announced`.

    @property
    def extra_ms(self) -> int:
        """The time that is added to every client's timeout."""
        return extra_timeout_ms(self.enforced)


class RetentionLimits(NamedTuple):
    """The limits on the retained outputs of ended jobs. 0 means no limit."""

    quota_bytes: int = 0
    age_ms: int = 0


class KeptOutputs(Struct, array_like=True, frozen=True, gc=False):
    """The retained outputs of a job, and the clients that hold them (see view/jobs/retained_outputs.py)."""

    job: int
    job_id: str
    owner: str
    files: int
    since_ms: int  # The cluster time at which the job finished.
    is_whole: bool = False  # Whether the outputs have been collected, so that the job no longer needs its results.
    size: int = 0  # The total size in bytes, or 0 until a copy is complete.
    # For each client that was asked to retain the outputs, whether its copy is complete.
    copies: dict[str, bool] = {}
    check_ms: int = 0  # The cluster time of the next periodic check.
    refusals: dict[str, str] = {}  # For each client that could not retain the outputs, the reason.
    # The cluster time until which the job waits for a second copy, or 0 until the first copy is complete.
    second_copy_by_ms: int = 0


class Checkpoint(Struct, array_like=True, frozen=True, gc=False):
    """The saved progress of a task, from which its next attempt resumes (see view/results/checkpoints.py)."""

    name: int
    is_file: bool
    data: bytes  # The contents of a small checkpoint. Empty for a large one, which its holders store.
    digest: bytes
    holders: tuple[tuple[str, int], ...]  # (client id, incarnation) of each holder.
    before: Checkpoint | None = None  # An earlier checkpoint, which is kept until this one has two holders.


class SavedActor(Struct, array_like=True, gc=False):
    """A saved state of an actor (see view/actors/saved_states.py)."""

    since_ms: int
    is_safe: bool = False
    is_logged: bool = False  # Whether the state is part of its step's arguments.
    next_copy_ms: int = 0  # The earliest cluster time for another request to copy the state.
    lost_ms: int = 0  # The cluster time since which the state is needed and has no holder, or 0.
    holders: tuple[str, ...] = ()  # The clients that may still have had the state when it was last missed.
    awaited_ms: int = 0  # The latest cluster time at which the actor waited for one of them to come back.


class Actor(Struct, array_like=True):
    """The record of an actor or a stream. The first fields are those of `DefineActor`."""

    STOPPED: ClassVar[str] = "it has been stopped"

    number: int
    name: str = ""
    kind: str = ""
    need: Need = Need(0, (), 0)
    is_stream: bool = False
    description: bytes = b""
    host: str = ""  # The id of the client that hosts the actor, or "".
    incarnation: int = 0  # The session of that client in which it became the host.
    hosts: int = 0  # How often the actor has been given a host.
    # The steps that must run or be replayed. Steps that have ended are removed lazily.
    pending: TaskSet = msgspec.field(default_factory=TaskSet)
    last: int = 0  # The latest completed step that changed or saved the object.
    saves: dict[int, SavedActor] = {}  # The saved states, by the number of their step.
    error: str = ""  # Why the actor cannot run any more steps, or "".
    is_stopped: bool = False  # Whether the record is removed once all steps have ended.
    # The latest step that failed because of the step before it, and its error. Only a caller can continue such a chain.
    broken_at: int = 0
    broken_by: str = ""
    saves_calls: bool = False  # Whether its caller holds each answer back until the state is saved.
    refuses_replays: bool = False  # Whether it fails instead of repeating calls that could not be saved.
    unsaved: str = ""  # If so, why it could not be saved the last time that this happened,
    saved_again_at: int = 0  # and the first step that has saved it since, or 0.
    # For a named actor, the steps that have failed and are not released. A caller has yet to send their calls again.
    failed: TaskSet = msgspec.field(default_factory=TaskSet)
    declines: Declines | None = None


class Ending(Struct, array_like=True):
    """A Finish action with so many outputs that they are decoded over several log entries."""

    values: bytes
    names: bytes  # The packed list of output names.
    unread: list[bytes]  # Packed batches of outputs that have not been decoded yet.
    files: list[tuple[int, str]] = []  # The outputs that have been decoded.


class SavedState(NamedTuple):
    """A scheduler's saved state."""

    event: int  # The last event that the state reflects.
    data: bytes


class PartialSave(NamedTuple):
    """The parts of a scheduler's saved state that have been logged so far."""

    event: int  # The last event that the state reflects.
    parts: list[bytes]


class CallerSession(NamedTuple):
    """The session of the Executor (the *caller*) that currently drives a job (see view/jobs/caller_jobs.py)."""

    session: int
    last_batch: int  # The number of the caller's last batch of actions that was applied.


class RaisedCalls(Struct, array_like=True):
    """The calls of a job that are DONE with an exception as their result. Users see them as failed."""

    tasks: TaskSet = msgspec.field(default_factory=TaskSet)
    stages: dict[str, int] = {}  # Their number for each key of `JobCounts.stages`.
    latest: str = ""  # A description of the latest one.

    @property
    def total(self) -> int:
        return sum(self.stages.values())


class CutOff(NamedTuple):
    """How time limits have interrupted a task since it last saved a checkpoint (see view/tasks/expiring_clients.py)."""

    longest_ms: int  # The longest of the interrupted runs.
    chances: int  # The number of interrupted runs that count as having had a whole allocation.
    interruptions: int = 0
    needed_ms: int = 0  # The next run should have more time than this.
    latest_ms: int = 0  # The cluster time of the latest interruption.


class SecondCopies(Struct, array_like=True):
    """The results of a detached job that are kept on two machines (see view/results/second_copies.py)."""

    kept: TaskSet = msgspec.field(default_factory=TaskSet)
    uploads: TaskSet = msgspec.field(default_factory=TaskSet)  # Those of `kept` that a caller has uploaded.
    unconfirmed: TaskSet = msgspec.field(default_factory=TaskSet)  # Those of `kept` that may lack a copy.
    next_visit: int = 0

    def add(self, task: int, *, is_upload: bool) -> None:
        for each in (self.kept, self.unconfirmed, *[self.uploads] * is_upload):
            each.add(task)

    def forget(self, task: int) -> None:
        for each in (self.kept, self.unconfirmed, self.uploads):
            each.discard(task)

    def holders_changed(self, task: int) -> None:
        if task in self.kept:
            self.unconfirmed.add(task)


class DeclinedTasks(Struct, array_like=True):
    """The tasks of a job that have been declined, and have no attempt (see view/tasks/declines.py)."""

    due: TaskSet = msgspec.field(default_factory=TaskSet)  # Those that some client may take.
    stranded: TaskSet = msgspec.field(default_factory=TaskSet)  # Those that none can.
    next_visit: int = 0
    round: int = 0  # It grows whenever a script makes all declines void.

    def __bool__(self) -> bool:
        return bool(self.due or self.stranded or self.next_visit)
