"""The changes that coordinators send to a client: assignments, result locations, cancellations and so on.

A client normally receives incremental changes. A client that is new or too far behind receives a full update (a full
sync) instead, which lists everything that is assigned to it.
"""

from msgspec import Struct

from tasksprint.view.state.bitsets import HeldResults

# The attempt number of a result that no attempt has computed, because a client had it in its cache.
CACHED = (1 << 31) - 1


class Change(Struct, array_like=True, frozen=True, gc=False):
    """Base class of all changes. `job` is the number of the job that the change concerns."""

    job: int


class JobInfo(Change, tag="job", frozen=True, gc=False):
    """Describes a job. A client receives this before its first attempt of the job.

    It is sent again whenever one of its fields changes.
    """

    job_id: str
    name: str
    node: list[str]
    program: str
    seed: int
    values_bytes: int
    # Whether a caller (such as an Executor) drives the job instead of a scheduler. A caller fetches values that are too
    # large for the log directly from the client.
    called: bool = False
    owner: str = ""
    actors: list[int] = []  # The numbers of the job's actors that the client hosts.
    belongs_to: str = ""  # The id of the job whose input files this job copies, or "".
    # Whether the client may decline the job's tasks (see view/tasks/declines.py).
    may_wait: bool = False
    supplied: str = ""  # See `operations.Supply`.
    homes: list[int] = []  # Legacy: this client's entry in `CallerRecord.homes`.
    is_guest: bool = False  # Whether its nodes get a guest's sandbox.
    machine: int = 0  # The session's number among those of the job, from 1. Legacy: 0 under earlier rules.


class JobEnded(Change, tag="job_ended", frozen=True, gc=False):
    """Tells the client to discard the job's attempts and results and to stop its nodes."""


class Restore(Struct, array_like=True, frozen=True, gc=False):
    """A checkpoint from an earlier attempt, from which a new attempt resumes."""

    name: int  # The checkpoint's id; see `checkpoints.name_of`.
    is_file: bool
    data: bytes  # The checkpoint's contents. Empty if the client must fetch them from one of `holders`.
    holders: list[tuple[str, str]]  # (client id, address) of each client that stores the checkpoint.


class Assign(Change, tag="assign", frozen=True, gc=False):
    """Assigns an attempt of a task to the client."""

    task: int
    attempt: int
    name: str
    args: bytes
    seed: int
    prerequisites: bytes  # The packed list of (task, key), in declaration order.
    keys: tuple[str, ...]
    timeout_ms: int
    cores: int
    side_effects: bool
    memory: int = 0  # The task's memory limit in bytes, or 0 for none.
    checkpoint: Restore | None = None
    gpus: int = 0
    tries: int = 0  # The number of earlier tries that failed.
    actor: int = 0  # The actor in whose node the task must run, or 0.
    is_rerun: bool = False  # Whether the task has been done before, and its result was lost.
    cache_key: bytes = b""  # If set, the client caches a result that the `Done` report does not cover under this key.


class Supplier(Change, tag="supplier", frozen=True, gc=False):
    """The location of an input: the client that holds the task's result or is computing it."""

    task: int
    attempt: int  # 0 if no client holds or computes the result. Another Supplier change will follow.
    client: str
    address: str
    done: bool  # Whether the result is already recorded. If so, `digest` is its digest.
    digest: bytes


class Suppliers(Change, tag="suppliers", frozen=True, gc=False):
    """A compact form of many Supplier changes, for recorded results that are all held by one client."""

    client: str
    address: str
    held: HeldResults


class Cancel(Change, tag="cancel", frozen=True, gc=False):
    """Tells the client to stop an attempt without reporting it: it was killed, superseded or reassigned."""

    task: int
    attempt: int


class GiveBack(Change, tag="give_back", frozen=True, gc=False):
    """Asks the client to give up an attempt and send a Returned report. Ignored if the attempt has started."""

    task: int
    attempt: int
    # Whether a caller waits to cancel the task. The client then answers in any case.
    is_recall: bool = False


class Drop(Change, tag="drop", frozen=True, gc=False):
    """Tells the client that the result of this attempt is no longer needed."""

    task: int
    attempt: int


class CachedResult(Struct, array_like=True, frozen=True, gc=False):
    """A result in a client's cache that serves as the result of a task, with the attempt number CACHED."""

    task: int
    key: bytes
    digest: bytes


class Keep(Change, tag="keep", frozen=True, gc=False):
    """Lists the client's stored results and checkpoints that are still needed.

    This is sent when the client receives its whole state (a full sync), and otherwise only with `cached`.
    """

    held: HeldResults
    checkpoints: list[tuple[int, int]] = []  # (task, checkpoint id) of each checkpoint.
    cached: list[CachedResult] = []  # The results to take from the cache. The client reports those it lacks as lost.


class Copy(Change, tag="copy", frozen=True, gc=False):
    """Tells the client to fetch a whole result from `client`, store it, and report Copied or NotCopied.

    To copy a checkpoint, `attempt` holds the checkpoint's id instead (see view/results/checkpoints.py).
    """

    task: int
    attempt: int
    client: str
    address: str


class Depart(Change, tag="depart", frozen=True, gc=False):
    """Tells the client that it has been drained and should exit. The `job` field is unused."""


class KeepOutputs(Change, tag="keep_outputs", frozen=True, gc=False):
    """Tells the client to collect a job's outputs and retain them after the job ends.

    When a client receives its whole state (a full sync), it gets one such change for every job whose outputs it should
    retain.
    """

    job_id: str
    whole: bool = False  # Whether the client has already reported that it has all outputs.
    owner: str = ""  # The user who owns the job.


class DropOutputs(Change, tag="drop_outputs", frozen=True, gc=False):
    """Tells the client to delete the outputs that it retains for the job."""


class Removal(Struct, array_like=True, frozen=True, gc=False):
    """A job that a user has removed (see view/jobs/removals.py). It is sent in a message of its own."""

    index: int  # The log entry.
    job_id: str
    user: str  # The job's data is deleted only if this user owns it. An empty string matches any owner.


NO_REMOVAL = Removal(0, "", "")

AnyChange = (
    JobInfo | JobEnded | Assign | Supplier | Suppliers | Cancel | GiveBack | Drop | Keep
    | Copy | Depart | KeepOutputs | DropOutputs
)  # fmt: skip
