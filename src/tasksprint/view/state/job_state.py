"""The record of a job, and its parts.

Each part holds the fields of one concern. When the job ends, its method `reduce` drops what the job's summary does not
need. Snapshots store all fields in one flat record (`stored_job`).
"""

import msgspec
from msgspec import Struct

from tasksprint.view.operations import JobSpec
from tasksprint.view.script_account import ScriptAccount
from tasksprint.view.state.bitsets import TaskSet
from tasksprint.view.state.records import (
    Actor,
    CallerSession,
    Checkpoint,
    CutOff,
    DeclinedTasks,
    Ending,
    Event,
    Need,
    PartialSave,
    RaisedCalls,
    SavedState,
    SecondCopies,
    Task,
)


class JobCounts(Struct):
    """What has happened to a job's tasks so far."""

    started: int = 0
    done: int = 0
    failed: int = 0
    read: int = 0
    run_us: int = 0  # A moving average of the run time of its tasks.
    reruns: int = 0
    refused: int = 0  # The number of refused reports and decisions.
    second_attempts: int = 0  # The number of attempts beyond the first attempt of each replica of each task.
    stages: dict[str, list[int]] = {}  # Progress counts by task name (see view/jobs/stage_counts.py).
    raised: RaisedCalls = msgspec.field(default_factory=RaisedCalls)

    def reduce(self) -> None:
        self.raised.tasks = TaskSet()


class JobTimes(Struct):
    """When a job began and ended, in cluster time and in Unix time."""

    started_ms: int = 0
    ended_ms: int = 0
    began_s: int = 0  # The Unix time at which the job was submitted.
    ended_s: int = 0


class EventFeed(Struct):
    """The events for a job's scheduler or caller (see view/jobs/events.py)."""

    ordered: bool = False
    last_event: int = 0
    decided: int = 0  # The number of the last event that the scheduler has completely answered.
    events: list[Event] = []  # The events after the last save.
    unanswered_bytes: int = 0
    # The (kind, client) of each client event that is held back until the scheduler has answered the `init` event.
    early: list[tuple[str, str]] = []
    # For an ordered scheduler, the events of ended tasks that are held back until all earlier tasks have ended.
    withheld: dict[int, Event] = {}
    withheld_bytes: int = 0
    next_end: int = 1  # In an ordered job, the task whose event is emitted next.

    def reduce(self) -> None:
        self.events, self.early, self.withheld = [], [], {}
        self.unanswered_bytes = self.withheld_bytes = 0


class SchedulerRecord(Struct):
    """What the log says about a job's scheduler (see view/jobs/decisions.py)."""

    generation: int = 1
    next_part: int = 0
    nondeterministic: bool = False
    saved: SavedState = SavedState(0, b"")  # The scheduler's last complete save.
    saving: PartialSave = PartialSave(0, [])  # The save that is being received.
    # The point at which the scheduler's latest restart took over, as (event number, index of a message within the
    # answer to that event). Earlier answers came from before the restart.
    trusted: tuple[int, int] = (0, 0)
    trusted_digest: bytes = b""
    restarts: int = 0  # The number of consecutive scheduler restarts without progress.
    restarted_at: int = -1
    answers: list[tuple[int, bytes]] = []  # (event, digest of all answers up to it) for recent events.
    # The number of the event that the scheduler's most recently applied decisions respond to.
    answering: int = 0
    # The number of tasks started so far in answer to the current event, which is used to derive their seeds. If the
    # event is the end of a task, `Task.caused` is used instead.
    caused: int = 0
    timers: dict[str, tuple[int, int]] = {}  # (due time, order) by timer name.
    # (cluster time, leader, reason) of recent leaders that resigned because they could not run the scheduler.
    handovers: list[tuple[int, int, str]] = []
    messages: dict[int, int] = {}  # The cluster time at which each recent message arrived, by message number.

    def reduce(self) -> None:
        self.saved, self.saving = SavedState(self.saved.event, b""), PartialSave(0, [])
        self.timers, self.answers = {}, []


class CallerRecord(Struct):
    """What only a job with a caller has (see view/jobs/caller_jobs.py)."""

    caller: CallerSession = CallerSession(0, 0)
    account: ScriptAccount = msgspec.field(default_factory=ScriptAccount)
    # For each task whose result an Executor uploads instead of a node computing it (see `operations.GIVEN`), the number
    # of the attempt that waits for the upload.
    awaited: dict[int, int] = {}
    # For each task that a client was asked to give back so that it can be withdrawn, the cluster time until which the
    # answer counts (see view/jobs/withdrawals.py).
    recalls: dict[int, int] = {}
    has_waited: bool = False  # Whether a task has ever given up its slot, so that the caller must collect letters.
    copies: SecondCopies = msgspec.field(default_factory=SecondCopies)
    declined: DeclinedTasks = msgspec.field(default_factory=DeclinedTasks)
    supplied: str = ""  # See `operations.Supply`.
    # Legacy: for each client that has shared the script's directory under release 0.7, the actors for which that is
    # known, or 0 for all tasks (see legacy/view/homes_0_7.py).
    homes: dict[str, list[int]] = {}
    # The first cached task of each script, with its variables (see view/results/asked_variables.py).
    variables: list[tuple[int, dict[bytes, bytes]]] = []

    def reduce(self) -> None:
        self.copies, self.declined, self.supplied, self.homes = SecondCopies(), DeclinedTasks(), "", {}
        self.variables = []


class JobPlacement(Struct):
    """What a job knows about the clients that run its tasks."""

    clients: dict[str, None] = {}  # The clients that have been sent a JobInfo for this job.
    # For each kind of attempt, the resource requirement of the task queue that placement served last. The job's queues
    # are served in round-robin order.
    served: dict[int, Need] = {}
    proven: dict[str, None] = {}  # The clients that have completed a task of this job (see view/tasks/failover.py).
    # Whether any client has ever had a backoff period (`Pause`) that applied only to this job.
    has_paused: bool = False
    recovery_ms: int = 0  # The cluster time until which the job waits for a client to recover from a temporary fault.
    # The number of a helper job that prepares clients for this job (see view/jobs/companions.py), or 0.
    companion: int = 0
    cut_off: dict[int, CutOff] = {}  # The active tasks that a client's time limit has interrupted.
    machines: int = 0  # The number of clients' sessions that have been sent a JobInfo.

    def reduce(self) -> None:
        self.clients, self.proven, self.cut_off = {}, {}, {}


class TaskData(Struct):
    """What is kept for only a few of a job's tasks, and so is not in their records."""

    # For each task whose result is not recorded yet, the tasks that used that result and have already finished. Their
    # results are accepted only after that result is recorded.
    parked: dict[int, list[int]] = {}
    parked_count: int = 0
    checkpoints: dict[int, Checkpoint] = {}  # The latest checkpoint of each task.
    # The tasks whose full records are kept until the job ends: those with many inputs, and their inputs (see
    # view/tasks/tombstones.py).
    lineage: TaskSet = msgspec.field(default_factory=TaskSet)
    has_released: bool = False  # Whether any task has been released.
    # Legacy: the tasks whose recorded digest was computed with the hash of release 0.1.
    old_digests: TaskSet = msgspec.field(default_factory=TaskSet)

    def reduce(self) -> None:
        self.parked, self.parked_count, self.checkpoints, self.lineage = {}, 0, {}, TaskSet()


class JobResult(Struct):
    """What a job delivers, and how far it has come with finishing (see view/jobs/jobs.py)."""

    values: bytes = b""
    outputs: list[tuple[int, str]] = []
    output_names: list[str] = []  # The file name of each output. If empty, the submitter chooses the names.
    # The number of outputs that have been marked so far as results that must be kept (`Task.pinned`).
    pinned: int = 0
    # The tasks of a finishing job that must still be killed.
    stopping: TaskSet = msgspec.field(default_factory=TaskSet)
    ending: Ending | None = None  # A Finish action that is still being decoded; see `jobs.finish_later`.
    published: list[bytes] = []  # The most recent published values, as JSON text.
    published_count: int = 0  # The total number of values that the job has published.

    def reduce(self) -> None:
        self.stopping, self.ending = TaskSet(), None


class JobState(Struct):
    """The record of a job."""

    number: int
    job_id: str
    spec: JobSpec
    state: str = "running"  # running | finishing | done | failed | cancelled
    error: str = ""
    changed: int = 0  # The log index of the last change.
    next_task: int = 1
    tasks: dict[int, Task] = {}
    open: TaskSet = msgspec.field(default_factory=TaskSet)  # The numbers of the tasks that are OPEN.
    actors: dict[int, Actor] = {}
    has_actors: bool = False  # Whether the job has ever had an actor.
    counts: JobCounts = msgspec.field(default_factory=JobCounts)
    times: JobTimes = msgspec.field(default_factory=JobTimes)
    feed: EventFeed = msgspec.field(default_factory=EventFeed)
    scheduler: SchedulerRecord = msgspec.field(default_factory=SchedulerRecord)
    calls: CallerRecord = msgspec.field(default_factory=CallerRecord)
    placement: JobPlacement = msgspec.field(default_factory=JobPlacement)
    task_data: TaskData = msgspec.field(default_factory=TaskData)
    result: JobResult = msgspec.field(default_factory=JobResult)

    def reduce(self) -> None:
        """Drop all that the summary of an ended job does not need."""
        self.tasks, self.open = {}, TaskSet()
        for part in (self.counts, self.feed, self.scheduler, self.calls, self.placement, self.task_data, self.result):
            part.reduce()

    def preserve_for_snapshot(self, task_number: int) -> None:
        """Let a snapshot in progress copy the task. Call this before changing an attempt through a client's record.

        Looking a task up makes `TaskTable` copy it, so code that got the task from `tasks` need not call this.
        """
        self.tasks.get(task_number)

    def counting(self, task: Task) -> Task:
        """Return the task that keeps the counts of missing inputs for `task`.

        That is `task` itself, unless an earlier task with the same inputs keeps the counts for both.
        """
        return task if task.like < 0 else self.tasks[task.like]
