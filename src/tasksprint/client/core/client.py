"""The client's state machine, which turns updates from the coordinators into fetches, runs, cancels and reports.

The agent calls a method for each event, passing the current time, and then performs the effects that `take()` returns,
in order.

This module follows each attempt from its `Assign` to its final report. It delegates the details to these components:

    session        the connection to the coordinators, and exactly-once delivery of reports
    assembler      updates from the coordinators, which `reconciliation` turns into steps
    results        the results that are stored here
    inventory      reporting the stored results when a session begins
    input_tracker  locating and fetching the inputs of attempts
    slots          which node runs which attempt
    checkpoints    saving checkpoints and resuming from them
    side_effects   attempts that must never run twice at the same time
    removals       deleting the data of jobs that users have removed
    requests       requests from other clients for pieces of results

Two cases need care:

- A `Cancel` can arrive in any state. A running attempt is cancelled at its node, and later messages from the node about
  that attempt are ignored.
- A client that is silent for too long is declared dead, and its tasks are reassigned. It keeps its running attempts and
  lists them when it registers again. The full update that follows tells it which of them are still valid.
"""

from collections.abc import Collection, Mapping, Sequence

from tasksprint import limits
from tasksprint.basics.defects import describe_defect
from tasksprint.client.core import effects
from tasksprint.client.core.change_assembler import ChangeAssembler
from tasksprint.client.core.checkpoints import Checkpoints
from tasksprint.client.core.done_report import InvalidResult, build_done_report
from tasksprint.client.core.effects import Effect
from tasksprint.client.core.reconciliation import (
    Abort,
    ForgetSuppliers,
    PruneOutputs,
    PruneResults,
    Scope,
    Step,
    Update,
    reconcile,
)
from tasksprint.client.core.records import AttemptId, AttemptRecord, AttemptState, JobRecord, PieceId, running
from tasksprint.client.core.redial import Overload
from tasksprint.client.core.removals import Removals
from tasksprint.client.core.session import ClientSession
from tasksprint.client.core.side_effects import SideEffects
from tasksprint.client.core.slots import Slots
from tasksprint.client.results.fetch_requests import LOST, FetchRequests
from tasksprint.client.results.input_tracker import InputTracker
from tasksprint.client.results.inventory import Inventory
from tasksprint.client.results.result_table import ResultTable
from tasksprint.client.results.retained_outputs import RetainedOutputs
from tasksprint.view.client_changes import (
    CACHED,
    Assign,
    Cancel,
    Change,
    Copy,
    Depart,
    Drop,
    DropOutputs,
    GiveBack,
    JobEnded,
    JobInfo,
    Keep,
    KeepOutputs,
    Supplier,
    Suppliers,
)
from tasksprint.view.operations import DECLINED, GIVEN, AnyReport, Failed, Lost, NotReturned, Returned, Waits
from tasksprint.view.results.checkpoint_ids import is_name
from tasksprint.wire import messages as wire
from tasksprint.wire.results import Piece, Result, StoredResult


class ClientCore:
    """The state of one client. Methods record events, and `take` returns the resulting effects."""

    def __init__(
        self,
        client: str,
        nonce: int,
        address: str,
        slots: int,
        labels: list[str],
        coordinators: list[str],
        now_ms: int,
        memory: int = 0,
        held: Mapping[str, dict[int, StoredResult]] | None = None,
    ) -> None:
        """Create the client's state, and start connecting to a coordinator.

        `held` contains the results that were found on disk after a restart, by job id.
        """
        self.now_ms = now_ms
        self.leaving = False
        self.jobs: dict[int, JobRecord] = {}
        self.numbers: dict[str, int] = {}  # Maps a job id to the job's number.
        # The pending effects of all components, in the order in which they were requested.
        self._effects: list[Effect] = []
        self.session = ClientSession(client, nonce, address, slots, labels, coordinators, now_ms)
        self.results = ResultTable(self._effects, held)
        self.kept = RetainedOutputs(self._effects, self._report)
        self._removals = Removals(self._effects, self.jobs)
        self._inventory = Inventory(self.results)
        self._assembler = ChangeAssembler(self.results, self._inventory, self._job_info)
        self.input_tracker = InputTracker(client, self._effects, self.results, self, self._report)
        self._side_effects = SideEffects(self.session, self._effects)
        self.slots = Slots(slots, self._effects, self._side_effects, self._start_failed)
        self.checkpoints = Checkpoints(self._effects, self.results, self._report, self.slots.add)
        # The live attempts that were at a node when it exited. They may have started, even if they wait again now.
        self._interrupted: set[AttemptId] = set()
        self._requests = FetchRequests(
            self._effects, self.numbers, self.results, self.live, lambda: self.session.update_ms
        )
        self.session.memory = self.slots.memory = memory
        self.session.search.dial(now_ms)

    # --- Time and effects ---

    def take(self) -> list[Effect]:
        """Return the effects (I/O operations) that the client daemon must perform now, in order."""
        self._stop_overdue()
        # Gather inputs before scheduling, so that an attempt whose inputs are already on this client starts without
        # waiting for the next call of `take`.
        is_more = self.input_tracker.step()
        if self.slots.needs_scheduling:
            self.slots.schedule(self.now_ms)
        if self.results.clean_up() or is_more:
            self._effects.append(effects.MoreWork())
        self.checkpoints.report_due(self.now_ms)
        if self.slots.are_idle:
            self.session.reports.hurry()
        self.session.flush(self.now_ms)
        found = self._effects + self.session.effects
        self._effects.clear()
        self.session.effects.clear()
        return found

    def _stop_overdue(self) -> None:
        """Stop attempts with side effects whose lease has expired, before the cluster can reassign their tasks.

        The effects that stop them are queued before all other effects, because a client that was suspended may already
        be past the deadline when it resumes.
        """
        overdue = self._side_effects.overdue(self.now_ms)
        if overdue:
            others = self._effects.copy()
            self._effects.clear()
            for attempt in overdue:
                self._return(attempt, at_once=True)
            self._effects += others

    def advance(self, now_ms: int) -> None:
        """Advance the clock and handle the timers that have expired."""
        self.now_ms = now_ms
        self.session.starting = self.slots.without_node()
        self.session.advance(now_ms)
        self._requests.expire(now_ms)
        self.input_tracker.retry(now_ms)
        self.slots.advance(now_ms)

    def next_wake(self) -> int:
        """Return the time at which `advance` must next be called."""
        others = (self._requests, self._side_effects, self.input_tracker, self.checkpoints, self.slots)
        return min([self.session.next_wake(), *(wake for each in others if (wake := each.next_wake()) is not None)])

    # --- Connection to the coordinators ---

    def connected(self, number: int, now_ms: int) -> bool:
        """Handle the success of connection attempt `number`, and return whether the new connection will be used."""
        self.now_ms = now_ms
        if not self.session.connected(number, now_ms):
            return False
        self._assembler.discard()
        if self.session.incarnation:
            self.session.resume()
            self.session.offer(self._inventory.unacknowledged())
        else:
            self.session.register(self._inventory.first(), running(self.jobs.values()))
        # Resend the progress of running attempts. Progress is not written to the replicated log, so a new leader does
        # not know it.
        for job in self.jobs.values():
            for attempt_id, attempt in job.attempts.items():
                if attempt.progress >= 0 and attempt.state is AttemptState.SENT:
                    self.session.progress[attempt_id] = attempt.progress
        return True

    def disconnected(self, number: int, now_ms: int, overload: Overload | None = None) -> None:
        self.now_ms = now_ms
        self.session.disconnected(number, now_ms, overload)

    def message(self, message: wire.FromCoordinator, now_ms: int) -> None:
        """Handle a message from a coordinator."""
        self.now_ms = now_ms
        if not self.session.search.link_up:
            return  # The client abandoned this connection while it handled an earlier message of the same batch.
        match message:
            case wire.View():
                self._view(message)
            case wire.RemovedJobs() if message.removals:
                self.session.removal = message.removals[-1]
                self._removals.add(message.removals)
            case wire.Pace():
                self.session.paced(message)
            case wire.Registered():
                self.session.search.fresh(now_ms)
                if self.session.registered(message):
                    self.session.offer(self._inventory.parts())
            case wire.Offered():
                self.session.search.fresh(now_ms)
                if message.incarnation == self.session.incarnation:
                    self._offered(message.part)
            case wire.NotLeader():
                self.session.search.next_coordinator(now_ms, message.address)
            case wire.Unregistered():
                # Ignore the message if it refers to an earlier session.
                if message.incarnation == self.session.incarnation:
                    self.session.search.fresh(now_ms)
                    self._unregistered()

    def leave(self, now_ms: int, running: Sequence[tuple[int, int, int]] = ()) -> None:
        """Begin to leave the cluster gracefully, handing back all tasks. `running` is that of `wire.LeaveCluster`."""
        self.now_ms = now_ms
        self.leaving = True
        if self.session.incarnation:
            self.checkpoints.flush_all()
            self.session.flush(now_ms)
            self.session.leave(running)
        else:
            self._effects.append(effects.Left())  # An unregistered client has no tasks to hand back.

    def _unregistered(self) -> None:
        if self.leaving:
            self._effects.append(effects.Left())
            return
        self._reconcile(Update(Scope.NO_SESSION))
        self.session.expired({number: job.info.job_id for number, job in self.jobs.items()})
        for attempt_id in self.slots.waiting():  # The new session takes them for ordinary attempts.
            self._report(Waits(*attempt_id, True))
        self.results.cancel_pruning()
        self._inventory.reset()
        self.session.register(self._inventory.first(), running(self.jobs.values()))

    def _offered(self, part: int) -> None:
        # Once the leader has acknowledged the whole list of this client's stored results, request a full update. That
        # update tells the client which of the results it can delete.
        if self._inventory.acknowledged(part):
            self.session.needs_full_update = True
            self.session.poll()
        self.session.offer(self._inventory.parts())

    # --- Updates from the coordinators ---

    def _view(self, view: wire.View) -> None:
        self.session.search.fresh(self.now_ms)
        if self.session.confirmed(view):
            self._side_effects.extended()
            # The lease was extended, so a waiting attempt with side effects may be able to start.
            self.slots.needs_scheduling = True
        if view.number < self.session.known:
            return  # This update comes from a deposed leader and may list jobs that have ended.
        update = self._assembler.take(view)
        if update is not None:
            self.session.reports.acknowledged(view.acked)
            self._reconcile(update)
            self.session.known = view.number

    def _reconcile(self, update: Update) -> None:
        """Apply an update from the coordinators to this client's state.

        An update contains either the latest changes, the client's whole state, or the news that the session has ended.
        """
        for step in reconcile(update, self.jobs, self.session):
            try:
                self._change(step)
            # Skip the change instead of crashing, because a restarted client would receive the same change and crash
            # again. Skipping it fails at most one attempt.
            except Exception as error:
                self._effects.append(
                    effects.Defect(
                        f"skipped a {type(step).__name__} change because applying it raised an exception", error
                    )
                )
                if isinstance(step, Assign):
                    self._assign_failed((step.job, step.task, step.attempt), error)

    def _change(self, change: Step) -> None:
        match change:
            case Assign() if change.job in self.jobs:  # Nearly all changes are assignments, so this case comes first.
                self._assign(self.jobs[change.job], change)
            case JobInfo():
                self._job_info(change)
            case Depart():
                self.leave(self.now_ms)
            case KeepOutputs() | DropOutputs():
                self.kept.change(change)
            case Abort():
                job, _, _ = change.attempt
                self._end(self.jobs[job].attempts[change.attempt], at_once=True)
            case ForgetSuppliers():
                self.input_tracker.forget_locations()
            case PruneOutputs():
                self.kept.keep_only(change.kept)
            case PruneResults():
                self.results.finish_sync(self.numbers, change.spared)
                self.session.needs_full_update = False
            case _ if change.job in self.jobs:
                self._change_of(self.jobs[change.job], change)

    def _change_of(self, job: JobRecord, change: Change) -> None:
        match change:
            case Supplier() | Suppliers():
                self.input_tracker.update_locations(change)
            case Cancel():
                attempt = job.attempts.get((change.job, change.task, change.attempt))
                if attempt is not None:
                    self._end(attempt)
            case Drop():
                # The coordinators may learn of the result from the inventory after they have sent this, and then rely
                # on it. If they do not need it, the full update that follows the inventory omits it.
                if self._inventory.is_complete and not self.session.needs_full_update:
                    self.results.drop(change.job, change.task, change.attempt)
            case Keep():
                self.results.restore(change)
            case GiveBack():
                attempt = job.attempts.get((change.job, change.task, change.attempt))
                if attempt is not None:
                    self._give_back(attempt, is_recall=change.is_recall)
            case Copy():
                name = change.job, change.task, change.attempt
                if (held := self.results.get(*name)) is not None:  # A second copy would overwrite the result's files.
                    self.copied(name, held, self.now_ms)
                else:
                    self._effects.append(effects.CopyResult(*name, job.info.job_id, change.address))
            case JobEnded():
                self._job_ended(job)

    def _job_info(self, info: JobInfo) -> None:
        if (known := self.jobs.get(info.job)) is not None:
            if known.info.job_id == info.job_id:
                self.slots.host_actors(info)
                known.info = info
                return
            self._job_ended(known)  # The coordinators were restored from a copy, and have used the number again.
        self.jobs[info.job] = JobRecord(info)
        self.numbers[info.job_id] = info.job
        # This also takes over any results of the job that were found on disk after a restart.
        self.results.begin_job(info.job, info.job_id)
        self.input_tracker.begin_job(info.job, info.job_id)
        self.slots.begin_job(info)
        self._requests.begin_job(info.job_id, info.job)

    def _job_ended(self, job: JobRecord) -> None:
        number, job_id = job.info.job, job.info.job_id
        for attempt in list(job.attempts.values()):
            self._end(attempt)
        self.slots.end_job(number)
        self.input_tracker.end_job(number)
        self.results.end_job(number)
        self._requests.end_job(job_id)
        del self.jobs[number]
        self.numbers.pop(job_id, None)
        self.checkpoints.end_job(number)
        self._effects.append(effects.DropJob(number, job_id))
        self._removals.release()

    # --- Lifecycle of an attempt ---

    def _assign(self, job: JobRecord, assign: Assign) -> None:
        attempt_id = (assign.job, assign.task, assign.attempt)
        if attempt_id not in job.attempts and not self.results.has(*attempt_id):
            attempt = job.attempts[attempt_id] = AttemptRecord(attempt_id, assign, since_ms=self.now_ms)
            if assign.actor:
                self.slots.expect_step(attempt)
            self.input_tracker.gather(attempt)

    def ready(self, attempt: AttemptRecord) -> None:
        """Queue an attempt whose inputs have all arrived.

        A task with the special name `GIVEN` does not run on a node. Its result is data that the submitter uploads, so
        the client waits for the upload instead.
        """
        if attempt.assign.name != GIVEN:
            if self.checkpoints.restore(attempt, self.jobs[attempt.assign.job].info.job_id):
                self.slots.add(attempt)
            return
        # Treat the upload as a running attempt, because only running attempts survive the loss of the client's session
        # with the coordinators.
        attempt.state = AttemptState.SENT
        info = self.jobs[attempt.assign.job].info
        parts = list(effects.Inputs(attempt.prerequisites, attempt.inputs)) or ()
        self._effects.append(effects.TakeGiven(*attempt.id, info.job_id, info.owner, attempt.assign.args, parts))

    def fail(self, attempt: AttemptRecord, kind: str, error: str) -> None:
        """End the attempt and send a `Failed` report of the given kind.

        Do nothing if the attempt has already ended, which happens when several of its inputs fail.
        """
        if attempt.state is not AttemptState.OVER:
            self.checkpoints.flush(attempt.id)
            self._end(attempt)
            self._report(Failed(*attempt.id, kind, error[-limits.ERROR_BYTES :]))

    def _start_failed(self, attempt: AttemptRecord, error: Exception) -> None:
        """Fail an attempt because TaskSprint's own code raised while starting it. This counts as a task failure."""
        self._effects.append(
            effects.Defect(
                f"an internal error prevented task {attempt.assign.task} of job {attempt.assign.job} from starting",
                error,
            )
        )
        self.fail(attempt, "client", describe_defect(error))

    def _assign_failed(self, attempt_id: AttemptId, error: Exception) -> None:
        """Fail an attempt because handling its `Assign` raised an exception.

        An attempt that is already running is left to continue, since its task could otherwise run twice at the same
        time.
        """
        attempt = self.live(attempt_id)
        if attempt is None:
            self._report(Failed(*attempt_id, "client", describe_defect(error)))
        elif attempt.state is not AttemptState.SENT:
            self.fail(attempt, "client", describe_defect(error))

    def _give_back(self, attempt: AttemptRecord, *, is_recall: bool) -> None:
        # The steps of an actor can run nowhere else, and must keep their order.
        if attempt.state is not AttemptState.SENT and not attempt.assign.actor:
            self._return(attempt, is_unstarted=True)
        elif not attempt.assign.actor:
            self.slots.recall(attempt, needs_answer=is_recall)
        elif is_recall:
            self._report(NotReturned(*attempt.id))

    def run_recalled(self, attempt_id: AttemptId, now_ms: int, *, is_unstarted: bool) -> None:
        """Hand back an attempt that was taken from its node. `is_unstarted` says that the node will skip it."""
        self.now_ms = now_ms
        if (attempt := self.live(attempt_id)) is not None:
            self._return(attempt, is_unstarted=is_unstarted)

    def run_not_recalled(self, attempt_id: AttemptId, now_ms: int) -> None:
        self.now_ms = now_ms
        if self.live(attempt_id) is not None:
            self._report(NotReturned(*attempt_id))

    def _return(self, attempt: AttemptRecord, *, at_once: bool = False, is_unstarted: bool = False) -> None:
        """Hand the attempt back to the coordinators without counting it as a failure."""
        report = Returned(*attempt.id, is_unstarted and attempt.id not in self._interrupted)
        self.checkpoints.flush(attempt.id)
        self._end(attempt, at_once=at_once)
        self._report(report)

    def _end(self, attempt: AttemptRecord, *, at_once: bool = False) -> None:
        """End the attempt without a result and without notifying the coordinators.

        Other clients' fetch requests that are waiting for the attempt's result are refused.
        """
        self._close(attempt, at_once=at_once)
        job, task, number = attempt.id
        self._requests.refuse(
            (self.jobs[job].info.job_id, task, number), "moved", "the attempt is no longer assigned to this client"
        )

    def _close(self, attempt: AttemptRecord, *, at_once: bool = False) -> None:
        del self.jobs[attempt.assign.job].attempts[attempt.id]
        self._interrupted.discard(attempt.id)
        self.checkpoints.forget(attempt.id)
        self.input_tracker.release(attempt)
        self.slots.remove(attempt, at_once=at_once)
        attempt.state = AttemptState.OVER

    def live(self, attempt_id: AttemptId) -> AttemptRecord | None:
        """Return the attempt with this id, or None if it has ended or is unknown."""
        job_number, _, _ = attempt_id
        job = self.jobs.get(job_number)
        return None if job is None else job.attempts.get(attempt_id)

    def _report(self, report: AnyReport) -> None:
        self.session.report(report, self.now_ms)

    # --- Events from nodes ---

    def node_ready(self, number: int, now_ms: int) -> None:
        self.now_ms = now_ms
        self.slots.node_ready(number)

    def progressed(self, attempt_id: AttemptId, fraction: float, now_ms: int) -> None:
        """Record the progress of an attempt. The value is sent with the next heartbeat, for display only."""
        self.now_ms = now_ms
        attempt = self.live(attempt_id)
        if attempt is not None:
            attempt.progress = self.session.progress[attempt_id] = round(1_000 * min(max(fraction, 0.0), 1.0))

    def waits(self, attempt_id: AttemptId, now_ms: int, *, waits: bool) -> bool:
        """Let a running attempt give up its slot if it may, or take it back. Return whether it is without one now."""
        self.now_ms = now_ms
        attempt = self.live(attempt_id)
        if attempt is None or not (self.slots.lend(attempt) if waits else self.slots.take_back(attempt)):
            return False
        self._report(Waits(*attempt_id, waits))
        return waits

    def checkpoint_made(self, attempt_id: AttemptId, number: int, piece: Piece, now_ms: int) -> None:
        """Record a checkpoint from which the task's next attempt can resume."""
        self.now_ms = now_ms
        if self.live(attempt_id) is not None:
            self.checkpoints.made(attempt_id, number, piece)

    def node_done(self, number: int, attempt_id: AttemptId, now_ms: int) -> None:
        """Mark the node as free after it has finished the attempt.

        `result_made` is called later, once the result's files have been hashed.
        """
        self.now_ms = now_ms
        self.slots.free(number, attempt_id)

    def result_marked(
        self,
        attempt_id: AttemptId,
        unfit: str,
        *,
        cacheable: bool,
        raised: str = "",
        has_printed: bool = False,
        variables: bytes = b"",
    ) -> None:
        """Record what the node reported along with the attempt's result, to include it in the `Done` report.

        `unfit` names something that the task needs and this machine lacks, or is "". `cacheable` is whether the result
        may be stored in the result cache. `raised` describes the exception that the result holds.
        """
        attempt = self.live(attempt_id)
        if attempt is not None:
            attempt.unfit, attempt.cacheable, attempt.has_printed = unfit, cacheable, has_printed
            attempt.variables = variables if attempt.assign.cache_key else b""
            attempt.raised = raised.strip().partition("\n")[0][: limits.RAISED_SUMMARY_CHARS]

    def call_timed(self, attempt_id: AttemptId, took_us: int) -> None:
        if (attempt := self.live(attempt_id)) is not None:
            attempt.took_us = took_us

    def result_made(self, attempt_id: AttemptId, result: Result, now_ms: int) -> None:
        """Store and report an attempt's result, and pass the result to the attempts and clients that wait for it."""
        self.now_ms = now_ms
        attempt = self.live(attempt_id)
        if attempt is None or attempt.state is not AttemptState.SENT:
            return
        info = self.jobs[attempt.assign.job].info
        is_step = bool(attempt.assign.actor)
        if attempt.node and not (is_step or attempt.has_opened):
            self.slots.made(attempt, result.run_us)
        try:
            report = build_done_report(attempt, result, info)
        except InvalidResult as error:
            self.fail(attempt, error.kind, str(error))
            return
        self.results.keep(attempt_id, result)
        self._close(attempt)
        self.session.report(report, now_ms, waiting=0 if is_step else self._backlog(attempt))
        self.input_tracker.made(*attempt_id)
        self._requests.made(info.job_id, attempt_id, result)

    def _backlog(self, attempt: AttemptRecord) -> int:
        """Return how many short tasks this client can work on before the leader learns that `attempt` is done.

        If the result is the input of a task here, a graph is unfolding, and the tasks that wait for inputs count too.
        """
        job, task, _ = attempt.id
        if self.slots.can_share_reports(job) and self.input_tracker.is_awaited(job, task):
            return len(self.jobs[job].attempts)
        return self.slots.queued_short_tasks(job)

    def result_failed(self, attempt_id: AttemptId, kind: str, error: str, now_ms: int) -> None:
        """Fail an attempt that has no usable result.

        For example, `kind` is "protocol" if the node named a missing or forbidden file, and "disk" if a file cannot be
        read.
        """
        self.now_ms = now_ms
        attempt = self.live(attempt_id)
        if attempt is None:
            return
        if kind == DECLINED and not self.may_decline(attempt_id):
            self.fail(attempt, "unfit", error)
        else:
            self.fail(attempt, kind, error)

    def may_decline(self, attempt_id: AttemptId) -> bool:
        """Return whether the attempt's task may wait for another machine, instead of failing if it finds none."""
        job = self.jobs.get(attempt_id[0])
        return job is not None and job.info.called and job.info.may_wait

    def node_failed(self, number: int, attempt_id: AttemptId, kind: str, error: str, now_ms: int) -> None:
        """Handle a task that failed without crashing its node: free the node, and report the failure."""
        self.node_done(number, attempt_id, now_ms)
        self.result_failed(attempt_id, kind, error, now_ms)

    def inputs_lost(self, attempt_id: AttemptId, files: Collection[str], now_ms: int) -> None:
        """Hand the attempt back to the coordinators, because the input files in `files` are missing or corrupt.

        Whatever the attempt has computed is discarded. This does not count as a failure of the task, which runs again
        with intact inputs.
        """
        self.now_ms = now_ms
        attempt = self.live(attempt_id)
        if attempt is None:
            return
        for (task, key), (supplier, _, piece) in list(attempt.inputs.items()):
            if piece.path is not None and str(piece.path) in files and not self.input_tracker.lose(attempt, task, key):
                held = self.results.get(attempt.assign.job, task, supplier)
                # The result may have been found lost before, and been replaced by a copy with other files.
                if held is None or held.pieces.get(key, piece).path == piece.path:
                    self.result_lost(attempt.assign.job, task, supplier, now_ms)
        # The task may still be running, because input files are also verified at each checkpoint. If the task has side
        # effects, kill it immediately, before the cluster can start it on another client.
        self._return(attempt, at_once=attempt.assign.side_effects)

    def node_stopped(self, number: int, attempt_id: AttemptId, now_ms: int) -> None:
        """Free the node after a cancelled task has stopped."""
        self.node_done(number, attempt_id, now_ms)

    def node_refused(self, number: int, attempt_id: AttemptId, now_ms: int) -> None:
        """Requeue an attempt that its node refused because the node is exiting. `node_gone` is called later."""
        self.now_ms = now_ms
        self.slots.node_refused(number, attempt_id)

    def node_gone(self, number: int, error: str, now_ms: int) -> None:
        """Handle the exit of a node process.

        If the node was running a task, the caller has already reported how that task ended. The other tasks that were
        sent to the node wait for another one.
        """
        self.now_ms = now_ms
        for job in self.jobs.values():
            self._interrupted.update(each.id for each in job.attempts.values() if each.node == number)
        attempt = self.slots.node_gone(number)
        if attempt is not None:
            self.fail(attempt, "start", error)

    # --- Results and pieces ---

    def result_lost(self, job: int, task: int, attempt: int, now_ms: int) -> None:
        """Drop a result that can no longer be read from the result store, and report it as lost."""
        self.now_ms = now_ms
        if job in self.jobs and self.results.lose(job, task, attempt):
            self._report(Lost(job, task, attempt))

    def copied(self, attempt_id: AttemptId, result: Result | str, now_ms: int, kind: str = "") -> None:
        """Handle the end of a `CopyResult` effect, which copies a result or a checkpoint from another client.

        `result` is the copy, or an error message if the fetch failed. `kind` is then that of `NotCopied`.
        """
        self.now_ms = now_ms
        job, _, attempt = attempt_id
        if job in self.jobs and is_name(attempt):
            self.checkpoints.copied(attempt_id, result)
        elif job in self.jobs:
            self._report(self.results.copied(attempt_id, result, kind))

    def restored(self, job: int, task: int, result: Result | None, now_ms: int) -> None:
        """Handle the end of a `RestoreResult` effect. `result` is None if the cache does not have it."""
        self.now_ms = now_ms
        if not self.results.restored(job, task, result):
            return
        job_id = self.jobs[job].info.job_id
        if result is None:
            self._report(Lost(job, task, CACHED))
            self._requests.refuse((job_id, task, CACHED), "lost", LOST)
        else:
            self.input_tracker.made(job, task, CACHED)
            self._requests.made(job_id, (job, task, CACHED), result)

    def fetched_piece(self, piece_id: PieceId, digest: bytes, piece: Piece, now_ms: int) -> None:
        self.now_ms = now_ms
        self.input_tracker.fetched_piece(piece_id, digest, piece)

    def fetch_failed(self, piece_id: PieceId, kind: str, reason: str, now_ms: int) -> None:
        """Handle the failure to fetch a piece from another client.

        `kind` is the kind of the other client's refusal (see `wire.Gone`), "unreachable" if several tries to contact
        that client failed, "mismatch" if the piece always arrives damaged, or "disk" if it cannot be written here.
        """
        self.now_ms = now_ms
        self.input_tracker.fetch_failed(piece_id, kind, reason, now_ms)

    def fetches_requested(self, link: int, message: wire.Fetches | wire.Fetch, now_ms: int) -> None:
        """Handle another client's request for pieces."""
        self.now_ms = now_ms
        self._requests.handle(link, message, now_ms)

    def fetch_stopped(self, link: int, request: int | None) -> None:
        """Cancel one fetch request that arrived on connection `link`, or all of them if `request` is None."""
        self._requests.stopped(link, request)
