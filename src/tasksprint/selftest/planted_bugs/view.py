"""Planted bugs in the replicated state machine."""

from __future__ import annotations

from collections.abc import Callable
from itertools import count
from typing import Any

from tasksprint import limits
from tasksprint.basics.codec import seed64
from tasksprint.coordinator.core.coordinator import Coordinator
from tasksprint.coordinator.core.proposal_queue import ProposalQueue
from tasksprint.coordinator.requests.client_requests import Sessions
from tasksprint.selftest.plant_registry import CLUSTER, plant
from tasksprint.sim.runtime.patch import Patch
from tasksprint.view import Machine, machine
from tasksprint.view.clients import liveness
from tasksprint.view.jobs import decisions, events, jobs
from tasksprint.view.operations import Done, Reports, StartTask
from tasksprint.view.placement import admission, backoff, permits, placement
from tasksprint.view.results import checkpoints
from tasksprint.view.state.cluster_state import ClusterState
from tasksprint.view.state.records import DONE, KILLED, Attempt, Client, JobState, Pacing, Task
from tasksprint.view.state.task_pages import TaskTable
from tasksprint.view.tasks import dependencies, reports, tasks, vote_tally
from tasksprint.wire import messages as wire

Old = Callable[..., Any]


@plant("tick-by-non-leader", "a tick from a leader's earlier ballot takes effect when it leads again")
def tick_by_non_leader(patch: Patch) -> None:
    def make(old: Old) -> Old:
        def stop_leading(self: Coordinator) -> None:
            self._tick()
            old(self)

        return stop_leading

    patch.wrap(Coordinator, "_stop_leading", make)
    patch.set(ProposalQueue, "clear", lambda self: None)
    patch.set(liveness, "from_leader", lambda world, ballot: True)


@plant("limit-of-the-newcomer", "a task is admitted although a running task gives its limit a smaller count", "limited")
def limit_of_the_newcomer(patch: Patch) -> None:
    patch.set(admission, "has_free_permit", lambda limit, most: limit.in_use < most)


@plant("permit-freed-at-kill", "the permit of a killed task is reused while the task still runs", "limited")
def permit_freed_at_kill(patch: Patch) -> None:
    patch.set(permits, "cool_down", lambda state, job, task, client_id: permits.release(state, job, task))


@plant("permit-kept-without-input", "a task keeps the permit that the recomputation of its input needs", "limited")
def permit_kept_without_input(patch: Patch) -> None:
    patch.set(dependencies, "give_up_permit", lambda state, job, task: None)


@plant("time-jumps", "a tick advances cluster time by more than the maximum step")
def time_jumps(patch: Patch) -> None:
    patch.set(liveness, "capped_step", lambda operation: operation.step_ms + 1_000)


@plant(
    "dead-on-leader-change",
    "a new leader declares clients dead before they have had time to reconnect",
    "crash leader",
    "pause leader",
)
def dead_on_leader_change(patch: Patch) -> None:
    patch.set(liveness, "grant_amnesty", lambda world: None)


@plant(
    "stretch-not-kept",
    "a large cluster announces a longer client timeout, on which leases rely, but keeps the usual one",
    "large cluster",
    "client pause",
)
def stretch_not_kept(patch: Patch) -> None:
    patch.set(Pacing, "extra_ms", 0)


@plant("dead-too-early", "a client is declared dead after half its timeout")
def dead_too_early(patch: Patch) -> None:
    patch.set(liveness, "CLIENT_TIMEOUT_MIN_MS", limits.CLIENT_TIMEOUT_MS // 2)
    patch.set(liveness, "is_dead", lambda world, client: 2 * liveness.silent_ms(world, client) >= client.timeout_ms)


def any_session(patch: Patch) -> None:
    """Make the leader and the state machine accept messages from any incarnation of a client."""
    patch.set(Sessions, "lives", lambda self, link, name, incarnation: self._core.machine.client(name) is not None)
    patch.set(reports, "session", lambda world, name, incarnation: world.clients.get(name))


@plant("stale-attempt-accepted", "a report from an ended attempt is accepted for the task's live attempt")
def stale_attempt_accepted(patch: Patch) -> None:
    def live(task: Task, number: int, client: Client) -> Attempt | None:
        return task.attempts[0] if task.attempts else None

    any_session(patch)
    patch.set(reports, "live_attempt", live)


@plant("old-session-accepted", "reports from an ended session are accepted, whatever their sequence number")
def old_session_accepted(patch: Patch) -> None:
    any_session(patch)
    patch.set(reports, "is_next", lambda client, sequence: True)


@plant("retry-applied-twice", "resent reports take effect twice", "link breaks", "client from leader")
def retry_applied_twice(patch: Patch) -> None:
    def received(self: Coordinator, link: int, message: wire.SendReports) -> None:
        self._offer(Reports(message.client, message.incarnation, message.sequence, message.reports))

    patch.set(Coordinator, "_HANDLERS", {**Coordinator._HANDLERS, wire.SendReports: received})
    patch.set(reports, "is_next", lambda client, sequence: sequence <= client.acked + 1)


@plant("killed-task-ends", "the report of a task that was killed is accepted", "killer", "client from leader")
def killed_task_ends(patch: Patch) -> None:
    def make(old: Old) -> Old:
        def done(world: ClusterState, job: JobState, task: Task, client: Client, report: Done) -> None:
            if task.state != KILLED or job.state != "running":
                old(world, job, task, client, report)
                return
            task.state = DONE
            events.task_ended(world, job, task.number, "task_done", task.spec.name, report.values, "")

        return done

    patch.wrap(reports, "done", make)


@plant(
    "clients-fault-counts",
    "a failure caused by the client uses up one of the task's retries",
    "single_try",
    "client sick",
)
def clients_fault_counts(patch: Patch) -> None:
    patch.set(backoff, "MACHINE_FAULTS", ())


@plant(
    "failed-try-stays",
    "a failed task is retried on the same faulty client until its retries are used up",
    "single_try",
    "client sick",
)
def failed_try_stays(patch: Patch) -> None:
    patch.set(placement, "shun", lambda world, task, client: None)
    patch.set(backoff, "MACHINE_FAULTS", ())


@plant(
    "inputs-not-judged",
    "a result is accepted without checking the digests of its inputs",
    "declared_chain",
    "client from leader",
)
def inputs_not_judged(patch: Patch) -> None:
    patch.set(reports, "judge_inputs", lambda job, task, report: reports.GOOD)


@plant("one-vote-counts-twice", "the vote of one client is enough where two must agree", CLUSTER, "voted")
def one_vote_counts_twice(patch: Patch) -> None:
    patch.set(vote_tally, "count", lambda group: 2 * len(group))


@plant("checkpoint-of-another", "a task resumes from another task's checkpoint", CLUSTER, "voted")
def checkpoint_of_another(patch: Patch) -> None:
    def make(old: Old) -> Old:
        def restore(world: ClusterState, job: JobState, task: Task) -> Any:
            others = [other for number, other in job.tasks.items() if number in job.checkpoints]
            return old(world, job, others[0] if others else task)

        return restore

    patch.wrap(checkpoints, "restore", make)


@plant(
    "raising-operation-left-out", "an operation that raises an exception is skipped, and its job continues", "cursed"
)
def raising_operation_left_out(patch: Patch) -> None:
    patch.set(machine, "end_blamed", lambda world, raised: not raised)


@plant("result-never-rerun", "a lost result that is still needed is not recomputed")
def result_never_rerun(patch: Patch) -> None:
    patch.set(tasks, "must_rerun", lambda world, job, task: False)


@plant(
    "part-applied-twice",
    "a part of a scheduler's answer is applied again when a new leader repeats it",
    "answers in parts",
    "crash within an answer",
)
def part_applied_twice(patch: Patch) -> None:
    patch.set(decisions, "is_next", lambda job, operation: job.decided < operation.seq <= job.last_event)


@plant("ends-as-they-come", "an ordered scheduler receives completion events in the order of arrival", "ordered")
def ends_as_they_come(patch: Patch) -> None:
    def task_ended(
        world: ClusterState, job: JobState, task: int, kind: str, name: str, values: dict[str, bytes], error: str
    ) -> None:
        if job.state == "running":
            events.emit(world, job, kind, task, name, values, error)

    patch.set(events, "task_ended", task_ended)


@plant("seed-follows-order", "a task's seed depends on the order in which tasks ended")
def seed_follows_order(patch: Patch) -> None:
    def cause(job: JobState, seq: int, action: StartTask) -> tuple[int | str, ...]:
        return ("event", seed64(seq), action.task)

    patch.set(decisions, "cause_of", cause)


@plant("snapshot-loses-sessions", "a snapshot omits which reports of each client have been applied")
def snapshot_loses_sessions(patch: Patch) -> None:
    def restore(cls: type[Machine], *data: Any) -> Machine:
        machine: Machine = plain.__func__(cls, *data)
        for client in machine.world.clients.values():
            client.acked = 0
        return machine

    plain: Any = Machine.__dict__["restore"]
    patch.set(Machine, "restore", classmethod(restore))


@plant("snapshot-takes-later-state", "an incremental snapshot includes changes made to a task after the snapshot began")
def snapshot_takes_later_state(patch: Patch) -> None:
    def make(old: Old) -> Old:
        def missing(self: TaskTable, number: int) -> Task:
            before = dict.get(self.before, number)
            task: Task = old(self, number)
            if isinstance(before, Task):
                self.before[number] = before
            return task

        return missing

    patch.wrap(TaskTable, "__missing__", make)


@plant("upload-forgotten", "the end of a job deletes programs that are still being uploaded")
def upload_forgotten(patch: Patch) -> None:
    def make(old: Old) -> Old:
        def drop(world: ClusterState) -> None:
            for name, program in list(world.programs.items()):
                if program.ended == jobs.NOT_YET_USED:
                    del world.programs[name]
            old(world)

        return drop

    patch.wrap(jobs, "drop_programs", make)


@plant("replica-decides", "an outcome depends on something that differs between replicas")
def replica_decides(patch: Patch) -> None:
    made = count()

    def begin(old: Old) -> Old:
        def init(self: ClusterState, *rulebook: Any) -> None:
            old(self, *rulebook)
            self.replica = next(made)  # type: ignore[attr-defined]

        return init

    def make(old: Old) -> Old:
        def seal(self: Machine, data: bytes) -> None:
            if self.world.index % 50 == 0 and self.world.replica % 2:  # type: ignore[attr-defined]
                self.world.note("here")
            old(self, data)

        return seal

    patch.wrap(ClusterState, "__init__", begin)
    patch.wrap(Machine, "_seal", make)
