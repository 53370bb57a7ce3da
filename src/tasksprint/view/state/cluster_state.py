"""The replicated state, and the basic methods with which the other modules of this package modify it.

`note` and `refuse` record what an operation did (its *outcomes*) in the digest of the state. The leader's periodic Tick
operation carries its digest, so a replica that diverges is detected. `notify` queues a change for a client. `touch`
marks a job as changed for its watchers.
"""

from collections import deque
from typing import Any

from msgspec import Struct

from tasksprint.basics.members import Members
from tasksprint.limits import CHANGES_KEPT, CHANGES_KEPT_S, CLIENT_TIMEOUT_MS
from tasksprint.view.client_changes import AnyChange, Removal
from tasksprint.view.operations import Ballot, Printed
from tasksprint.view.placement.capacity_index import CapacityIndex
from tasksprint.view.placement.task_queue_index import TaskQueueIndex
from tasksprint.view.rules import FIRST, RULES, Rulebook
from tasksprint.view.state.bitsets import HeldResults, TaskSet
from tasksprint.view.state.permit_records import Permits
from tasksprint.view.state.records import (
    ASIDE,
    READY,
    WAITING,
    Client,
    JobState,
    KeptOutputs,
    Need,
    Pacing,
    Program,
    QueueKey,
    RetentionLimits,
    Supply,
    TaskSpec,
)
from tasksprint.view.vocabulary import Loss, Restart

DIGESTS_KEPT = 4_096
NEWS_KEPT = 100
RESTARTS_KEPT = 2_000
LOSSES_KEPT = 20
NO_JOB = 0  # Job numbers start at 1.

# A log message: a %-style format string with named fields, and the values of the fields.
News = tuple[str, dict[str, object]]


class Corrupt(Exception):
    """A log entry or a snapshot is damaged."""


class ApplyError(Exception):
    """An operation raised an exception and left the replicated state partly changed. See `view.error_recovery`."""

    def __init__(self, place: tuple[int, int], job: int, error: str) -> None:
        index, position = place
        super().__init__(f"entry {index} of the log, operation {position + 1}: {error}")
        # Where the exception occurred, as (entry index, position of the operation in the entry). A position after the
        # last operation means that it occurred in deferred work or in task placement.
        self.place = place
        self.job = job  # The number of the job that the operation was working on, or NO_JOB.
        self.error = error


class Changed(Struct):
    """A summary of what log entries have changed since the coordinator last called `Machine.take`."""

    # The clients for which new changes are queued, or whose session has started or ended.
    clients: set[str] = set()
    jobs: set[int] = set()  # The jobs whose state, task counts or outputs changed.
    events: set[int] = set()  # The jobs that have new events for their scheduler.
    # The (job, event number) of each event for which the scheduler's decision was applied.
    decided: list[tuple[int, int]] = []
    started: list[int] = []
    # Jobs that no longer need a scheduler, because they are finishing or have ended.
    ended: list[int] = []
    # The records of the jobs that have ended. These jobs may already have been dropped from `ClusterState.jobs`.
    over: list[JobState] = []
    # (job id, requesting user) of each job that was removed.
    removed: list[tuple[str, str]] = []
    # The jobs whose data must now leave the disks too (see view/jobs/erasure.py). 0 stands for any job.
    erased: list[int] = []
    restarted: list[int] = []
    lines: list[tuple[int, str]] = []  # (job, line) of each line to add to a job's log.
    # The text that the schedulers of running jobs have printed on the leader.
    printed: list[Printed] = []
    # The ballot of a leader that has logged a `HandOver` operation, and should therefore step down.
    handed_over: Ballot = (0, 0)
    # The (leader, log index, leader's digest) for each point at which the leader's digest of the state differed from
    # this replica's.
    differing: list[tuple[int, int, bytes]] = []
    # For each program's hash, the reason why its latest uploaded chunk was refused.
    programs_refused: dict[str, str] = {}


class Backlog(Struct):
    """Work that is too large for one log entry. Each later entry does one batch of that work (see `deferred_work`)."""

    # The (job, task) of each task with so many prerequisites that only some of them have been added to the dependency
    # graph so far.
    linking: dict[tuple[int, int], None] = {}
    # For each job, the needed results that were stored on a client whose session has ended. Each must be checked, and
    # recomputed if no copy is left.
    lost: dict[int, TaskSet] = {}
    # The finishing jobs for which some outputs have yet to be marked as results that must be kept (`Task.pinned`).
    pinning: dict[int, None] = {}
    # For each (job, task) whose result has become available or unavailable, how far the tasks that need the result have
    # been updated. See `dependencies.notify_consumers`.
    notifying: dict[tuple[int, int], list[tuple[int, Supply]]] = {}
    # When a task fails, the tasks that need its result are failed in batches. For each failed (job, task), this is the
    # number of the last such task that has been handled.
    failing: dict[tuple[int, int], int] = {}
    # For each job, the tasks whose results the submitter has released, but whose release has not been applied yet (see
    # view/jobs/caller_jobs.py).
    releasing: dict[int, list[int]] = {}
    # The jobs whose scheduler has sent a `Finish` action that has not been completely decoded yet.
    ending: dict[int, None] = {}
    stopping: dict[int, None] = {}  # Finishing jobs with tasks that must still be killed.
    # The jobs with an ordered scheduler for which events that were held back can now be delivered.
    ordering: dict[int, None] = {}
    # For each job, the tasks that may no longer need their full record. Each is checked, and its record is replaced by
    # a minimal one (a tombstone) if possible.
    retiring: dict[int, list[int]] = {}

    def __bool__(self) -> bool:
        return any((
            self.linking, self.lost, self.pinning, self.notifying, self.failing, self.releasing, self.ending,
            self.stopping, self.ordering, self.retiring,
        ))  # fmt: skip

    def forget(self, job: int) -> None:
        """Discard all deferred work of a job that has ended."""
        self.lost.pop(job, None)
        self.pinning.pop(job, None)
        self.releasing.pop(job, None)
        self.ending.pop(job, None)
        self.stopping.pop(job, None)
        self.ordering.pop(job, None)
        self.retiring.pop(job, None)
        for tasks_of in (self.linking, self.notifying, self.failing):
            for key in [key for key in tasks_of if key[0] == job]:
                del tasks_of[key]


class ClusterState:
    """All data of the replicated state machine."""

    def __init__(self, rulebook: Rulebook = RULES) -> None:
        self.rulebook = rulebook  # The versions of the rules that this release supports.
        # --- stored in snapshots --------------------------------------------------------------------
        self.rules = rulebook.at(FIRST)  # The version of the rules that the cluster currently uses.
        self.index = 0
        self.digest = b""
        self.time_ms = 0
        self.utc_s = 0  # The Unix time in seconds, according to the clock of the latest leader.
        self.ballot: Ballot = (0, 0)
        # The cluster time at which the current leader took over. A client's timeout is counted from this time or from
        # its last heartbeat, whichever is later.
        self.amnesty_ms = 0
        self.client_timeout_ms = CLIENT_TIMEOUT_MS  # The timeout that a client is given when it registers.
        self.pacing = Pacing()
        self.members: Members | None = None  # The coordinators, or None until the first membership change.
        self.clients: dict[str, Client] = {}
        # The ids of the live clients, ordered by their last heartbeat, oldest first.
        self.live_clients: dict[str, None] = {}
        self.dead: dict[str, None] = {}  # The ids of the dead clients that are still remembered, oldest first.
        self.jobs: dict[int, JobState] = {}
        self.numbers: dict[str, int] = {}  # Job numbers by job id.
        self.ended: dict[int, None] = {}  # The numbers of the ended jobs, oldest first.
        # For each job that was recently dropped from `jobs`, its id and the time at which it was dropped, oldest first.
        self.left: dict[str, int] = {}
        self.removals: dict[tuple[str, str], Removal] = {}  # By job id and user, oldest first.
        self.ended_count = 0
        self.programs: dict[str, Program] = {}
        # The result cache: a `result_cache.CacheEntry` for each key, least recently used first.
        self.cache: dict[bytes, Any] = {}
        # The size of the result cache, and a counter of changes to the cache. The counter is local to this process. It
        # lets a snapshot reuse the previous encoding if the cache has not changed.
        self.cache_bytes = self.cache_changes = 0
        # The tasks whose lost results wait to be recomputed, by job and resource requirement.
        self.reruns: dict[tuple[int, Need], TaskSet] = {}
        self.last_owner = ""  # The user who owns the job whose task was placed most recently.
        self.kept: dict[int, KeptOutputs] = {}  # The outputs of ended jobs that the cluster retains, by job number.
        # The limits on how much output of ended jobs is retained, and for how long.
        self.keep_rule = RetentionLimits()
        self.next_job = 1
        # A counter of timers, so that timers with the same due time fire in the order in which they were set.
        self.order = 0
        # For each kind of attempt, the task queue from which a task was last placed. Queues take turns from there.
        self.served: list[QueueKey] = [QueueKey(kind, 0, Need(0, (), 0)) for kind in range(3)]
        self.refused = 0  # The number of refused operations.
        self.backlog = Backlog()
        self.permits = Permits()
        # The (job, task) of each task with `Task.is_suspect`. The next tick removes those that have ended.
        self.suspects: dict[tuple[int, int], None] = {}
        # --- indexes, caches and scheduling hints ---------------------------------------------------
        self.specs: dict[TaskSpec, TaskSpec] = {}  # Recently used task specs, interned so that tasks share them.
        self.holder_tuples: dict[
            str, tuple[str]
        ] = {}  # For each client id, the shared tuple `(client id,)` that `single_holder` returns.
        self.queues = TaskQueueIndex()
        self.capacity = CapacityIndex()
        # The clients that may have more free capacity than the `capacity` index shows.
        self.stale_capacity: dict[str, None] = {}
        # The clients whose load has changed since it was last entered in the `busiest` heap.
        self.stale_load: dict[str, None] = {}
        # A heap of (-load, client) of clients with more ready attempts than slots. Entries may be stale.
        self.busiest: list[tuple[int, str]] = []
        # The (job, task) of each task that must be placed even on a client that has reached its limit of attempts.
        self.urgent: dict[tuple[int, int], None] = {}
        self.urgent_due = False
        # A heap of (deadline, client). At the deadline, either the client's backoff after failures ends, or the cluster
        # stops waiting for the dead client to return.
        self.pauses: list[tuple[int, str]] = []
        self.actor_jobs: dict[int, None] = {}  # The jobs that have actors.
        self.declined_jobs: dict[int, None] = {}  # The jobs that may have tasks in `JobState.declined`.
        self.draining: dict[str, None] = {}  # The live clients that are draining.
        self.copy_sources: dict[str, None] = {}  # The live clients from which other clients are copying results.
        # A heap of (due time, order, job, timer name). Entries may be stale.
        self.timers: list[tuple[int, int, int, str]] = []
        self.live_timers = 0  # The length of the `timers` heap just after its stale entries were last removed.
        # For each job, the number of its attempts that take a slot and have all their inputs (kind READY).
        self.job_slots: dict[int, int] = {}
        self.owner_slots: dict[str, int] = {}  # For each user, the number of READY attempts in all jobs of that user.
        # A heap of (time of the next check, job) for the jobs whose outputs are retained. Entries may be stale.
        self.kept_checks: list[tuple[int, int]] = []
        # A heap of (time at which retention began, job) for the jobs whose outputs are retained. Entries may be stale.
        self.kept_ages: list[tuple[int, int]] = []
        # The total sizes of the retained outputs and of the summaries of ended jobs.
        self.kept_bytes = self.ended_bytes = 0
        # The units of work that the current log entry may still spend on placing tasks. Once they are used up, the
        # remaining tasks may have to wait for the next entry.
        self.placement_budget = 0
        # The log index at each of the last few seconds of cluster time. `forget_changes` uses it to tell which of the
        # changes queued for clients are old.
        self.seconds: deque[int] = deque([0], maxlen=CHANGES_KEPT_S + 1)
        # The clients whose limit on assigned attempts (`Client.window`) the next Tick operation must adjust.
        self.working: dict[str, None] = {}
        # --- transient data -------------------------------------------------------------------------
        self.outcomes: list[tuple[int | str | bytes, ...]] = []
        # The (job, task) of each result whose new location must be sent to the clients that need the result.
        self.moved_results: dict[tuple[int, int], None] = {}
        # The (job, task) of each task whose result may just have been accepted. The `Done` reports of its consumers
        # that were held back until then must be checked again.
        self.parked_to_check: dict[tuple[int, int], None] = {}
        # The (job, actor) of each actor whose steps the current log entry must try to assign.
        self.actors_due: dict[tuple[int, int], None] = {}
        self.jobs_to_fail: dict[int, str] = {}  # The jobs to fail after the current operation, with the error of each.
        # How much work the current log entry has spent on finding lost results that are needed to recompute other lost
        # results. That work is limited per entry.
        self.found_lost = 0
        # The number of the job that the current operation is working on. If an exception occurs, that job is failed
        # (see `error_recovery`). Code that loops over several jobs must reset this field afterwards, unless the loop is
        # the last step of the operation.
        self.current_job = NO_JOB
        self.changed = Changed()
        # Messages about clients, such as joins and deaths, for the leader to write to its own log file. Only messages
        # since the current leader took over are kept.
        self.news: deque[News] = deque(maxlen=NEWS_KEPT)
        self.restarts: deque[tuple[int, Restart]] = deque(maxlen=RESTARTS_KEPT)  # Each with its job's number.
        self.losses: deque[Loss] = deque(maxlen=LOSSES_KEPT)
        self.heard_indexes: dict[str, int] = {}  # For each live client, the log entry with its latest heartbeat.
        self.digests: deque[tuple[int, bytes]] = deque(maxlen=DIGESTS_KEPT)
        # For each (client, job), the set of results that the client holds, if the snapshot in progress has yet to write
        # that set.
        self.unsaved: dict[tuple[str, int], HeldResults] = {}
        # Large containers that are freed gradually, because freeing a million records at once would stall the
        # coordinator.
        self.garbage: list[dict[Any, Any] | list[Any]] = []

    def work_on(self, number: int) -> JobState:
        """Return the job with this number, and make it the `current_job`."""
        self.current_job = number
        return self.jobs[number]

    def try_work_on(self, number: int) -> JobState | None:
        """Like `work_on`, but return None if there is no such job."""
        job = self.jobs.get(number)
        self.current_job = NO_JOB if job is None else number
        return job

    def try_work_on_id(self, job_id: str) -> JobState | None:
        """Like `try_work_on`, but find the job by its id."""
        return self.try_work_on(self.numbers.get(job_id, NO_JOB))

    def note(self, *outcome: int | str | bytes) -> None:
        """Record a fact about what the current log entry did.

        The fact is hashed into the digest that replicas compare, so its wording must never change.
        """
        self.outcomes.append(outcome)

    def refuse(self, why: str, job: JobState | None = None) -> None:
        """Record that an operation, or a client's report about a task, was refused.

        `why` is hashed into the digest that replicas compare, so it must never be reworded.
        """
        self.outcomes.append(("refused", why))
        self.refused += 1
        if job is not None:
            job.refused += 1

    def notify(self, client: Client, change: AnyChange) -> None:
        """Queue a change for the client's next poll."""
        log = client.log
        if log is None:
            log = client.log = deque()
        elif len(log) == CHANGES_KEPT:
            client.floor = log.popleft()[0]
        log.append((self.index, change))
        client.number = self.index
        self.changed.clients.add(client.id)

    def forget_changes(self, client: Client) -> None:
        """Drop the old changes that are queued for the client, because they may keep large task arguments in memory.

        If the client has not yet received a dropped change, it is sent its whole state at its next poll.
        """
        log, old = client.log, self.seconds[0]
        while log and log[0][0] <= old:
            client.floor = log.popleft()[0]

    def single_holder(self, client: str) -> tuple[str]:
        """Return `(client,)` as a shared tuple, since millions of tasks may have this client as their only holder."""
        found = self.holder_tuples.get(client)
        if found is None:
            if len(self.holder_tuples) > 2 * len(self.clients):
                self.holder_tuples.clear()
            found = self.holder_tuples[client] = (client,)
        return found

    def count_slots(self, job: JobState, step: int) -> None:
        """Add `step` to the job's count of READY attempts, and to the count of the user who owns the job."""
        number, owner = job.number, job.spec.owner
        self.job_slots[number] = self.job_slots.get(number, 0) + step
        self.owner_slots[owner] = self.owner_slots.get(owner, 0) + step
        if not self.job_slots[number]:
            del self.job_slots[number]
            if not self.owner_slots[owner]:
                del self.owner_slots[owner]

    def count_attempt(self, client: Client, job: JobState, kind: int, step: int) -> None:
        """Update the load counts when the client gains (`step` > 0) or loses (`step` < 0) attempts of this kind."""
        if kind == READY:
            client.ready += step
            self.count_slots(job, step)
        elif kind == WAITING:
            client.waiting += step
        elif kind == ASIDE:
            client.aside += step
        # Only a drop in load marks the client's entry in the capacity index as stale. An entry that shows too little
        # load is corrected when it reaches the top of its heap.
        if step < 0:
            self.stale_capacity[client.id] = None
        self.stale_load[client.id] = None

    def refuse_program(self, name: str, why: str, text: str) -> None:
        """Refuse an uploaded chunk of a program.

        `why` is hashed into the digest that replicas compare, and `text` is the explanation for the submitter.
        """
        self.changed.programs_refused[name] = text
        self.refuse(why)

    def touch(self, job: JobState) -> None:
        """Mark the job as changed, so that the submitters that are watching it receive an update."""
        job.changed = self.index
        self.changed.jobs.add(job.number)

    def fail_later(self, job: JobState, error: str) -> None:
        """Mark the job to be failed once the current operation is complete."""
        self.jobs_to_fail.setdefault(job.number, error)
