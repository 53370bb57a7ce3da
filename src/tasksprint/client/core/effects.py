"""The effects (I/O actions) that the client's state machine requests.

The *agent*, which is the part of the client that does I/O, performs them in order. It responds by calling methods of
the state machine, `ClientCore`.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import overload

from msgspec import Struct

from tasksprint.client.core.records import ResolvedInput
from tasksprint.view.client_changes import Assign, CachedResult, JobInfo, Removal
from tasksprint.wire.messages import PieceData, ToCoordinator
from tasksprint.wire.results import Piece, Result


class BaseEffect(Struct, frozen=True, gc=False):
    """The base class of all effects.

    Effects are msgspec Structs, which are much faster to create than frozen dataclasses.
    """


class Input(Struct, gc=False):
    """One prerequisite of a task, together with its data."""

    task: int
    key: str
    piece: Piece


class Inputs(Sequence[Input]):
    """A lazy sequence of a task's inputs. Items are created on access, because a task may have 100,000 inputs."""

    __slots__ = ("_found", "_order")

    def __init__(self, order: Sequence[tuple[int, str]], found: Mapping[tuple[int, str], ResolvedInput]) -> None:
        self._order, self._found = order, found

    def __len__(self) -> int:
        return len(self._order)

    def __iter__(self) -> Iterator[Input]:
        return self._of(self._order)

    @overload
    def __getitem__(self, place: int) -> Input: ...
    @overload
    def __getitem__(self, place: slice) -> Sequence[Input]: ...
    def __getitem__(self, place: int | slice) -> Input | Sequence[Input]:
        if isinstance(place, slice):
            return Inputs(self._order[place], self._found)
        return next(self._of([self._order[place]]))

    def _of(self, names: Sequence[tuple[int, str]]) -> Iterator[Input]:
        return (Input(*name, self._found[name].piece) for name in names)


class Dial(BaseEffect, frozen=True, gc=False):
    """Connect to the coordinator at `address` after `delay_ms`, and close any other connection to a coordinator.

    The agent reports the outcome by calling `ClientCore.connected` or `ClientCore.disconnected` with this `number`.
    """

    number: int
    address: str
    delay_ms: int


class SendCoordinator(BaseEffect, frozen=True, gc=False):
    """Send a message to the coordinator that the client is connected to."""

    message: ToCoordinator


class StartNode(BaseEffect, frozen=True, gc=False):
    """Start a node process for the job. The agent then calls `ClientCore.node_ready` or `ClientCore.node_gone`."""

    node: int
    info: JobInfo
    cores: int  # The number of cores that each of the node's tasks uses. With 0, the node occupies no slot.
    gpus: tuple[int, ...] = ()  # The GPUs reserved for this node, as indexes into the machine's list of GPUs.
    serial: int = 0  # See `node_numbers`.


class Run(BaseEffect, frozen=True, gc=False):
    """Send a task to a node.

    The agent responds with `node_refused` if the node is exiting. Otherwise it calls `node_done`, followed by
    `result_made`, `result_failed` or, if an input file is corrupt, `inputs_lost`. `node_failed` combines `node_done`
    and `result_failed`.

    When a node exits, the agent first responds for the running task. `node_gone` then requeues the tasks that were
    queued behind it.
    """

    node: int
    assign: Assign
    inputs: Sequence[Input]
    checkpoint: Piece | None = None  # The checkpoint that the task resumes from.
    waited_ms: int = 0  # How long the attempt waited for its inputs.
    queued_ms: int = 0  # How long the attempt waited for a node after its inputs had arrived.


class TakeGiven(BaseEffect, frozen=True, gc=False):
    """Store data that the job's submitter uploads as this attempt's result.

    The agent calls `ClientCore.result_made` when the data has arrived.
    """

    job: int
    task: int
    attempt: int
    job_id: str
    owner: str = ""  # The user who owns the job.
    args: bytes = b""  # The task's arguments.
    parts: Sequence[Input] = ()  # The task's inputs. If there are any, the data is their concatenation.


class CopyResult(BaseEffect, frozen=True, gc=False):
    """Fetch all pieces of this result from another client. The agent then calls `ClientCore.copied`."""

    job: int
    task: int
    attempt: int
    job_id: str
    address: str


class RestoreResult(BaseEffect, frozen=True, gc=False):
    """Take a task's result from this client's cache. The agent then calls `ClientCore.restored`."""

    job: int
    job_id: str
    cached: CachedResult


class CancelRun(BaseEffect, frozen=True, gc=False):
    """Cancel a task. The task's node is replaced if the node does not respond within CANCEL_GRACE_MS.

    The agent responds with `node_stopped` when the node is free again, or with `node_gone`.
    """

    node: int
    job: int
    task: int
    attempt: int
    at_once: bool = False  # Kill the node immediately, even if it has other tasks queued.


class RecallRun(BaseEffect, frozen=True, gc=False):
    """Take a task back if it is still queued at its node. The agent responds with `run_recalled` once it has."""

    node: int
    job: int
    task: int
    attempt: int
    may_repeat: bool  # Whether the task has no side effects, so that a node may run it although it was taken back.
    needs_answer: bool = False  # Whether the agent responds with `run_not_recalled` if it cannot do so at once.


class SetNodeDeadline(BaseEffect, frozen=True, gc=False):
    """Set a deadline at which the node is killed, even if the client process is suspended at that time."""

    node: int
    at_ms: int  # The deadline, or 0 to remove it.


class StopNode(BaseEffect, frozen=True, gc=False):
    """Shut down a node: send it `bye`, then kill its process group. `ClientCore` is not notified of the outcome."""

    node: int


class AwaitWorkers(BaseEffect, frozen=True, gc=False):
    """Run the task of `wire.worker_ends` once the job's stopped nodes have exited, then call `result_made`."""

    job: int
    task: int
    attempt: int


class HurryWorkers(BaseEffect, frozen=True, gc=False):
    """Give the job's stopped nodes only a limited time to exit, because no script waits for them any more."""

    job: int


class SlotsWanted(BaseEffect, frozen=True, gc=False):
    """Have ranges give up their slots, because other attempts wait (see `Slots.lacking`)."""


class FetchPieces(BaseEffect, frozen=True, gc=False):
    """Fetch pieces from another client.

    For each piece, the agent calls `ClientCore.fetched_piece` or `ClientCore.fetch_failed`.
    """

    job: int
    job_id: str
    client: str
    address: str
    pieces: list[tuple[int, int, str]]  # (task, attempt, key)


class StopFetching(BaseEffect, frozen=True, gc=False):
    """Cancel the fetch of one piece."""

    job: int
    task: int
    attempt: int
    key: str
    address: str  # The address that the piece was requested from.


class Serve(BaseEffect, frozen=True, gc=False):
    """Send a piece to the peer that requested it. If the piece's file is unreadable, the agent calls `result_lost`."""

    link: int
    request: int
    attempt: tuple[int, int, int]  # The (job, task, attempt) that produced the piece.
    result_digest: bytes
    piece: Piece
    offset: int = 0
    # The peer received a corrupt copy, so the local file must be verified before it is sent again.
    damaged: bool = False


class ServeTogether(BaseEffect, frozen=True, gc=False):
    """Send several small values to a peer in one message."""

    link: int
    pieces: list[PieceData]
    answers: bool  # Whether this message is the response to a `Fetches` request.


class ServeGone(BaseEffect, frozen=True, gc=False):
    """Respond to a fetch request with the reason why the piece is unavailable."""

    link: int
    request: int
    kind: str
    reason: str


class KeepResult(BaseEffect, frozen=True, gc=False):
    """Write a result to the result store.

    For a small result, `packed` holds the serialized result. `ClientCore` keeps these bytes in memory, so the store
    does not need a copy in memory of its own.
    """

    job: int
    job_id: str
    task: int
    attempt: int
    result: Result
    packed: bytes | None = None
    is_copy: bool = False  # Whether another client has computed it.


class DropResult(BaseEffect, frozen=True, gc=False):
    """Delete a result from the result store."""

    job: int
    job_id: str
    task: int
    attempt: int


class DropFetched(BaseEffect, frozen=True, gc=False):
    """Delete the file of a piece that is no longer needed."""

    job: int
    task: int
    attempt: int
    key: str
    piece: Piece


class DropJob(BaseEffect, frozen=True, gc=False):
    """Delete the job's results, its directory and the pieces that were fetched for it."""

    job: int
    job_id: str


class EraseJobs(BaseEffect, frozen=True, gc=False):
    """Delete the logs of removed jobs, and the input copies, uploads and program files that no other job has used."""

    removals: list[Removal]


class KeepOutputs(BaseEffect, frozen=True, gc=False):
    """Collect the outputs of a job and store them on this client, so that they outlast the job.

    The agent responds with `kept.stored` or `kept.store_failed`. `known` is True if the coordinators already list this
    client as a holder of the outputs. In that case the agent does not respond, provided that the outputs are really on
    disk.
    """

    job: int
    job_id: str
    known: bool


class DropOutputs(BaseEffect, frozen=True, gc=False):
    """Delete the retained outputs of a job."""

    job_id: str


class KeepOnly(BaseEffect, frozen=True, gc=False):
    """Delete the retained outputs of all jobs except those in `jobs`."""

    jobs: tuple[str, ...]  # The ids of the jobs whose outputs are kept.


class DropLeftovers(BaseEffect, frozen=True, gc=False):
    """Delete the data left from before the client restarted, except the data of `jobs`.

    This effect occurs once, soon after the client starts.
    """

    jobs: tuple[str, ...]  # The ids of the jobs whose data is kept.


# Garbage collection is on because the error's traceback can form a reference cycle.
class Defect(BaseEffect, frozen=True, gc=True):
    """Log an unexpected exception that `ClientCore` caught, with its traceback."""

    text: str
    error: BaseException


class MoreWork(BaseEffect, frozen=True, gc=False):
    """Call `ClientCore.take` again once the event loop has handled its sockets and timers, because work remains."""


class Left(BaseEffect, frozen=True, gc=False):
    """Exit, because the cluster has recorded that this client is leaving."""


Effect = (
    Dial
    | SendCoordinator
    | StartNode
    | Run
    | TakeGiven
    | CopyResult
    | RestoreResult
    | CancelRun
    | RecallRun
    | SetNodeDeadline
    | StopNode
    | AwaitWorkers
    | HurryWorkers
    | SlotsWanted
    | FetchPieces
    | StopFetching
    | Serve
    | ServeTogether
    | ServeGone
    | KeepResult
    | DropResult
    | DropFetched
    | DropJob
    | EraseJobs
    | KeepOutputs
    | DropOutputs
    | KeepOnly
    | DropLeftovers
    | Defect
    | MoreWork
    | Left
)
