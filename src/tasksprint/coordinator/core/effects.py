"""The I/O actions (effects) that a coordinator's state machine (core) asks its I/O layer (shell) to perform.

The shell performs them in order.
"""

from typing import TYPE_CHECKING

from msgspec import Struct

from tasksprint.basics.members import Members
from tasksprint.basics.snapshot_chunks import SnapshotChunks
from tasksprint.view.operations import JobSpec

if TYPE_CHECKING:
    from tasksprint.view.state.records import Event
    from tasksprint.wire.messages import AnyPeerMessage, FromCoordinator, StatusRequest, WatchJob


class CoordinatorEffect(Struct, frozen=True, gc=False):
    """The base class of effects, which are the I/O actions that the coordinator's state machine requests.

    Effects are Structs because a Struct is created much faster than a frozen dataclass, and each step of a job
    creates about ten effects.
    """


class Write(CoordinatorEffect, frozen=True, gc=False):
    """Append records to the journal, and call `written(write)` when they and all earlier records are durable.

    If `quiet` is True, the records are written immediately, but the shell need not call `written` until an `Await`
    effect or a later write requires it.
    """

    write: int
    records: list[bytes]
    quiet: bool = False


class Await(CoordinatorEffect, frozen=True, gc=False):
    """Call `written` as soon as all writes so far are durable, or immediately if they already are."""


class Rotate(CoordinatorEffect, frozen=True, gc=False):
    """Store a snapshot durably, together with its journal records.

    If `write` is not 0, the snapshot came from the leader: call `written(write)` when everything is durable. If it is
    0, the snapshot is local: the journal may start a new segment with these records and delete the older segments.
    """

    write: int
    index: int
    snapshot: SnapshotChunks
    records: list[bytes]
    erases: bool = False  # Whether the older segments have data that must leave the disk (see compaction.py).
    is_whole: bool = False  # Whether the older snapshot files may have such data too, so that none may be reused.


class SendPeer(CoordinatorEffect, frozen=True, gc=False):
    """Send a message to another coordinator."""

    to: int
    message: AnyPeerMessage


class MeetMembers(CoordinatorEffect, frozen=True, gc=False):
    """Store a new membership table, and keep a connection to each of the other members.

    The table must be stored before any later message is sent, and outside the journal. Otherwise a coordinator that
    lost its journal could believe that it is the only member, and start a second cluster.
    """

    members: Members  # The latest membership table in the log, which may not be decided yet.
    decided: Members  # The latest membership table that Paxos has decided.


class Leave(CoordinatorEffect, frozen=True, gc=False):
    """End the process, because this coordinator was removed from the cluster."""


class StartOver(CoordinatorEffect, frozen=True, gc=False):
    """Set the journal aside, store `members` as the decided table, and start again with an empty journal.

    This coordinator started from an old disk as the only voter, and `members` have continued the cluster.
    """

    members: Members


class Send(CoordinatorEffect, frozen=True, gc=False):
    """Send a message to a client or a command. It is dropped if the connection has closed."""

    link: int
    message: FromCoordinator


class StartScheduler(CoordinatorEffect, frozen=True, gc=False):
    """Start a scheduler instance, from `state` if given. Then call `scheduler_ready` or `scheduler_failed`."""

    job: int
    instance: int
    job_id: str
    spec: JobSpec
    program: bytes | None
    state: bytes | None
    saved: int = 0  # The sequence number of the last event that the scheduler had processed when `state` was saved.


class FeedScheduler(CoordinatorEffect, frozen=True, gc=False):
    """Send a batch of events to a scheduler instance, and pass each chunk of its answer to `scheduler_answered`.

    After a chunk whose `more` flag is set, the shell stops reading until it gets a ResumeScheduler effect.
    """

    job: int
    instance: int
    events: list[Event]
    # True if `events` is a single predicted event, which the scheduler receives before the event is in the log (see
    # schedulers/early_event.py).
    is_early: bool = False


class ResumeScheduler(CoordinatorEffect, frozen=True, gc=False):
    """Continue reading the answer of a paused scheduler instance."""

    job: int
    instance: int


class SaveScheduler(CoordinatorEffect, frozen=True, gc=False):
    """Ask a scheduler instance for its state, and reply with `scheduler_saved`."""

    job: int
    instance: int


class LogScheduler(CoordinatorEffect, frozen=True, gc=False):
    """Append text to the job's log."""

    job: int
    text: str


class StopScheduler(CoordinatorEffect, frozen=True, gc=False):
    """Stop a scheduler instance's process if it is running. `ended` is True if the job itself has ended."""

    job: int
    instance: int
    ended: bool


class LogRelayed(CoordinatorEffect, frozen=True, gc=False):
    """Append to a job's log the lines that its scheduler printed on another coordinator."""

    job_id: str
    text: str


class KeepJob(CoordinatorEffect, frozen=True, gc=False):
    """Archive the record and the log of an ended job, which the replicated state may forget later."""

    job_id: str
    number: int
    record: bytes
    row: bytes = b""  # The job's row in job listings, as JSON.


class ForgetJobs(CoordinatorEffect, frozen=True, gc=False):
    """Delete the archived records of jobs that users have removed."""

    # The id of each job, and the user who must own it. An empty string matches any owner.
    jobs: list[tuple[str, str]]


class ListEnded(CoordinatorEffect, frozen=True, gc=False):
    """Reply with one page of the list of ended jobs (see `ended_jobs.listed`)."""

    link: int
    request: int
    before: int  # List only jobs with a lower number than this. 0 starts with the latest job.
    user: str  # List only this user's jobs. An empty string matches all users.


class AskEnded(CoordinatorEffect, frozen=True, gc=False):
    """Answer `question` from the job's archived record (see `ended_jobs.answer`), or else send `otherwise`."""

    link: int
    job_id: str
    question: StatusRequest | WatchJob
    otherwise: FromCoordinator


class Pause(CoordinatorEffect, frozen=True, gc=False):
    """Yield to the event loop, so that it handles connections and timers before the remaining non-urgent work."""


# Garbage collection is on because the error's traceback can form a reference cycle.
class Defect(CoordinatorEffect, frozen=True, gc=True):
    """Log an unexpected exception, with its traceback. The coordinator has contained it and continues."""

    text: str
    error: BaseException | None


class Halt(CoordinatorEffect, frozen=True, gc=False):
    """Print the reason and end the process, because this coordinator must not continue."""

    reason: str
    condemns: bool = True  # True if the journal may be wrong too, and must not be used at the next start.


Effect = (
    Write
    | Await
    | Rotate
    | SendPeer
    | MeetMembers
    | Leave
    | StartOver
    | Send
    | StartScheduler
    | FeedScheduler
    | ResumeScheduler
    | SaveScheduler
    | LogScheduler
    | LogRelayed
    | StopScheduler
    | KeepJob
    | AskEnded
    | ListEnded
    | ForgetJobs
    | Pause
    | Defect
    | Halt
)
