"""The client's records of attempts, nodes and jobs."""

from collections.abc import Iterable
from enum import Enum
from typing import NamedTuple

from msgspec import Struct

from tasksprint.view.client_changes import Assign, JobInfo
from tasksprint.view.operations import Running
from tasksprint.wire.results import Piece

AttemptId = tuple[int, int, int]  # (job, task, attempt)
PieceId = tuple[int, int, int, str]  # (job, task, attempt, key)


class AttemptState(Enum):
    """The state of an attempt on this client."""

    WAITING = "waiting"  # At least one input has not arrived yet.
    READY = "ready"  # All inputs have arrived, and the attempt waits for a node.
    SENT = "sent"  # The attempt was sent to a node, where it is running or queued behind short tasks.
    OVER = "over"  # The attempt has finished or was cancelled. Nothing more is reported about it.


class ResolvedInput(NamedTuple):
    """An input that has arrived."""

    attempt: int  # The attempt that produced the piece.
    result_digest: bytes
    piece: Piece


class AttemptRecord(Struct, eq=False):
    """An attempt that is assigned to this client."""

    id: AttemptId
    assign: Assign
    # The (task, key) of each input, in the order in which the node receives them.
    prerequisites: list[tuple[int, str]] = []
    state: AttemptState = AttemptState.WAITING
    missing: int = 0  # The number of inputs that have not arrived yet.
    # The inputs that have arrived, by (task, key).
    inputs: dict[tuple[int, str], ResolvedInput] = {}
    # The (task, attempt, digest) of each input whose result the coordinators had not recorded yet. The `Done` report
    # lists these, so that the coordinators can verify them.
    made_of: dict[tuple[int, int, bytes], None] = {}
    node: int = 0
    is_recalled: bool = False  # Whether its node was asked to give it back.
    since_ms: int = 0  # When the attempt was assigned or, once its inputs have arrived, when it became ready.
    waited_ms: int = 0  # How long the attempt waited for its inputs.
    progress: int = -1  # Progress in thousandths, or -1 if the node has reported none.
    checkpoint: Piece | None = None  # The checkpoint that the attempt resumes from.
    # Something that the task needs and this machine lacks, as reported by the node, or "" if nothing is missing. The
    # text is copied into the `Done` report.
    unfit: str = ""
    cacheable: bool = True
    variables: bytes = b""  # See `operations.Done`.
    raised: str = ""  # A summary of the exception that the result holds, or "".
    has_printed: bool = False  # Whether the attempt has left output for its script.
    took_us: int = 0  # See `wire.ranges.TOOK`.
    has_opened: bool = False  # Whether it is a range that has taken calls, or is taking them.
    is_cached: bool = False  # Whether this client keeps the result beyond its job.


class NodeRecord(Struct, eq=False):
    """What the client's state machine knows about one node process."""

    number: int
    job: int
    cores: int  # The number of threads that the node's tasks may use. With 0, the node occupies no slot.
    ready: bool = False
    began: bool = False  # Whether the node has ever been ready.
    has_run: bool = False  # Whether it was ever sent a task.
    # The attempts sent to the node, in the order in which it runs them.
    sent: dict[AttemptId, AttemptRecord] = {}
    taken: int = 0  # The number of slots that the node currently occupies.
    waits: bool = False  # Whether its running task has given up these slots, to wait for its nested calls.
    gpus: tuple[int, ...] = ()  # The GPUs reserved for the node until it exits.
    closing: bool = False  # The node is exiting or its current task is being cancelled.
    actor: int = 0  # The actor that the node belongs to, or 0 if it runs ordinary tasks.


class JobRecord(Struct, eq=False):
    """A job that this client takes part in, and its live attempts."""

    info: JobInfo
    attempts: dict[AttemptId, AttemptRecord] = {}


def running(jobs: Iterable[JobRecord]) -> list[Running]:
    """Return the running attempts that may continue after the client registers again, if the cluster wants them."""
    return [
        Running(job.info.job_id, task, number)
        for job in jobs
        for (_, task, number), attempt in job.attempts.items()
        if attempt.state is AttemptState.SENT and not attempt.assign.side_effects
    ]
