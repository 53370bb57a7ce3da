"""Planted bugs in the coordinator and the client."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

from tasksprint import limits
from tasksprint.client.core.client import ClientCore
from tasksprint.client.core.coordinator_search import CoordinatorSearch
from tasksprint.client.core.effects import DropLeftovers
from tasksprint.client.core.session import ClientSession
from tasksprint.client.program_cache import ProgramCache
from tasksprint.client.results.inventory import Inventory
from tasksprint.coordinator.core import coordinator, effects
from tasksprint.coordinator.core.coordinator import Coordinator
from tasksprint.coordinator.core.outbox import Outbox
from tasksprint.coordinator.requests.client_requests import Sessions
from tasksprint.coordinator.requests.requests import HeldRequests
from tasksprint.coordinator.schedulers import scheduler_instances, standby_feed
from tasksprint.coordinator.schedulers.early_event import EarlyEvent
from tasksprint.coordinator.schedulers.handover import PROGRAM, Handover
from tasksprint.coordinator.schedulers.scheduler_instance import SchedulerInstance
from tasksprint.coordinator.schedulers.scheduler_instances import SchedulerInstances
from tasksprint.paxos import proposer
from tasksprint.programs.node_process import NodeProcess
from tasksprint.selftest.plant_registry import plant
from tasksprint.sim.runtime.patch import Patch
from tasksprint.transport.link_health import LinkAction, LinkHealth
from tasksprint.view import JobState
from tasksprint.view.operations import Submit
from tasksprint.wire import handshake, node_protocol
from tasksprint.wire import messages as wire

Old = Callable[..., Any]


@plant("answer-before-commit", "a submission is acknowledged before it is committed")
def answer_before_commit(patch: Patch) -> None:
    def submit(self: Coordinator, link: int, message: wire.SubmitJob) -> None:
        self._offer(Submit(message.job_id, message.spec))
        self._send(link, wire.Answer(message.request, "", b""))

    patch.set(Coordinator, "_submit", submit)
    patch.set(Coordinator, "_HANDLERS", {**Coordinator._HANDLERS, wire.SubmitJob: submit})


@plant("event-fed-twice", "a scheduler instance receives its last event again when its coordinator becomes leader")
def event_fed_twice(patch: Patch) -> None:
    def make(old: Old) -> Old:
        def leadership(self: SchedulerInstances, gained: bool) -> None:
            old(self, gained)
            for job, instance in self.instances.items():
                state = self.machine.job(job)
                saved = state.saved[0] if state is not None else 0
                if instance.fed == instance.answered > saved:
                    instance.fed = instance.answered = instance.fed - 1

        return leadership

    patch.wrap(SchedulerInstances, "leadership", make)


@plant(
    "early-event-kept",
    "a deposed leader keeps a scheduler instance that received an event that was never logged",
    "cut off when early",
)
def early_event_kept(patch: Patch) -> None:
    patch.set(EarlyEvent, "take_back", lambda self: setattr(self, "job", 0))


@plant("early-behind-others", "a scheduler receives an event early, although other operations precede its report")
def early_behind_others(patch: Patch) -> None:
    patch.set(Sessions, "_is_next", lambda self: not self._early.job)


@plant("save-leaves-gap", "a scheduler instance that is behind the saved state skips the events up to that state")
def save_leaves_gap(patch: Patch) -> None:
    def feed(self: SchedulerInstances, job: int) -> None:
        instance = self.instances.get(job)
        if (
            instance is None
            or instance.state != "good"
            or instance.fed != instance.answered
            or instance.saving
            or instance.paused
        ):
            return
        found = self.machine.events(job, instance.fed, 1_000, 1 << 20)
        if found:
            instance.fed = found[-1].seq
            self.effects.append(effects.FeedScheduler(job, instance.number, found))

    patch.set(SchedulerInstances, "feed", feed)


@plant(
    "save-starves-copy",
    "a new leader's lagging scheduler instance receives no events while a save is due",
    "crash leader",
)
def save_starves_copy(patch: Patch) -> None:
    def due(instance: SchedulerInstance, state: JobState) -> bool:
        # Make the scheduler's state due for saving after fewer events, but only in an instance that lags behind the
        # log. If the previous leader's instance also saved this often, the new leader would never find a save due.
        every = 3 if instance.answered < state.decided else limits.SAVE_EVERY_EVENTS
        return instance.can_save and instance.answered - max(state.saved[0], instance.asked) >= every

    patch.set(SchedulerInstance, "is_save_due", due)
    # Send events in small batches, and to standby instances late, so that a new leader's instance lags behind.
    patch.set(scheduler_instances, "FEED_EVENTS", 5)
    patch.set(standby_feed, "WARM_FEED_MS", 300)


@plant(
    "sick-leader-fails-job",
    "a leader that cannot run a scheduler fails the job instead of handing over leadership",
    "scheduler sick",
)
def sick_leader_fails_job(patch: Patch) -> None:
    patch.set(Handover, "judge", lambda self, state, time_ms: PROGRAM)


@plant("offered-outlives-session", "the leader mistakes a new session's first reports for duplicates")
def offered_outlives_session(patch: Patch) -> None:
    def make(old: Old) -> Old:
        def received(self: Sessions, link: int, message: wire.SendReports) -> None:
            known = max((n for (name, _), n in self.offered.items() if name == message.client), default=0)
            if message.sequence > known:
                old(self, link, message)

        return received

    patch.wrap(Sessions, "reports", make)


@plant(
    "folder-thought-there",
    "a client that was declared dead assumes that its deleted program files still exist",
    "client pause",
    "programs",
    "lasting",
)
def folder_thought_there(patch: Patch) -> None:
    def make(old: Old) -> Old:
        def end_job(self: ProgramCache, folder: Path) -> Path:
            ready = list(self._ready)
            gone: Path = old(self, folder)
            self._ready |= {each: {} for each in ready}  # Without a list of its files, a directory looks intact.
            return gone

        return end_job

    patch.wrap(ProgramCache, "end_job", make)


@plant("reports-not-repeated", "a client does not resend unacknowledged reports after reconnecting")
def reports_not_repeated(patch: Patch) -> None:
    def make(old: Old) -> Old:
        def resume(self: ClientSession) -> None:
            batches = list(self.reports.batches)
            self.reports.batches.clear()
            old(self)
            self.reports.batches.extend(batches)

        return resume

    patch.wrap(ClientSession, "resume", make)


@plant("session-kept-after-death", "a client that was declared dead does not reset the sequence number of its reports")
def session_kept_after_death(patch: Patch) -> None:
    def make(old: Old) -> Old:
        def expired(self: ClientSession, *arguments: Any) -> None:
            sequence = self.reports._sequence
            old(self, *arguments)
            self.reports._sequence = sequence

        return expired

    patch.wrap(ClientSession, "expired", make)


@plant("every-refusal-obeyed", "a client reconnects or registers once for every refusal in a batch")
def every_refusal_obeyed(patch: Patch) -> None:
    def make(old: Old) -> Old:
        def message(self: ClientCore, message: wire.FromCoordinator, now_ms: int) -> None:
            if isinstance(message, wire.NotLeader):
                self.session.search.next_coordinator(now_ms, message.address)
            elif isinstance(message, wire.Unregistered):
                self._unregistered()
            else:
                old(self, message, now_ms)

        return message

    patch.wrap(ClientCore, "message", make)
    patch.set(HeldRequests, "refuse", lambda self, link, answer: self.send(link, answer))


@plant(
    "stopped-client-lets-run",
    "the tasks of a paused client keep running after they are reassigned",
    "lasting",
    "paused at work",
)
def stopped_client_lets_run(patch: Patch) -> None:
    patch.set(NodeProcess, "end_by", lambda self, at_s: None)


@plant("leftovers-kept", "a restarted client keeps results that are no longer needed", "client crash")
def leftovers_kept(patch: Patch) -> None:
    def make(old: Old) -> Old:
        def take(self: ClientCore) -> list[Any]:
            return [effect for effect in old(self) if not isinstance(effect, DropLeftovers)]

        return take

    patch.wrap(ClientCore, "take", make)


@plant(
    "judged-before-named",
    "a client discards unlisted results before it has finished reporting its stored results",
    "client crash",
    "results in parts",
)
def judged_before_named(patch: Patch) -> None:
    patch.set(Inventory, "is_complete", True)


@plant("sent-before-durable", "the coordinator sends messages before the writes that they depend on are durable")
def sent_before_durable(patch: Patch) -> None:
    def make(old: Old) -> Old:
        def put(self: Outbox, *arguments: Any, **named: Any) -> list[effects.Effect]:
            found: list[effects.Effect] = old(self, *arguments, **named)
            while self._held:
                _, to, message = self._held.popleft()
                found.append(effects.SendPeer(to, message))
            return found

        return put

    patch.wrap(Outbox, "put", make)


@plant("quiet-for-ever", "a leader never checks whether its own unacknowledged writes have become durable")
def quiet_for_ever(patch: Patch) -> None:
    def wanted(self: Outbox) -> list[effects.Effect]:
        return []

    patch.set(Outbox, "wanted", wanted)


@plant("refused-client-waits", "a client that all coordinators have refused waits five seconds before it retries")
def refused_client_waits(patch: Patch) -> None:
    def make(old: Old) -> Old:
        def dial(self: CoordinatorSearch, now_ms: int, *, delay_ms: int = 0) -> None:
            old(self, now_ms, delay_ms=5_000 if delay_ms else 0)

        return dial

    patch.wrap(CoordinatorSearch, "dial", make)


@plant("mistakes-let-in", "requests enter the log without validation", "visitors")
def mistakes_let_in(patch: Patch) -> None:
    patch.set(coordinator, "check", lambda message: None)


@plant("stranger-let-in", "the handshake does not verify the peer's proof of identity")
def stranger_let_in(patch: Patch) -> None:
    patch.set(handshake._Side, "_check_proof", lambda self, proof: None)


@plant(
    "program-asked-once",
    "a client does not resume a program download after reconnecting",
    "programs",
    "link breaks",
    "client from leader",
)
def program_asked_once(patch: Patch) -> None:
    patch.set(ProgramCache, "resend_requests", lambda self: None)


@plant(
    "log-in-one-message",
    "a leader sends all entries that a follower lacks in one message, however large",
    "heavy",
    "crash",
    "isolate",
)
def log_in_one_message(patch: Patch) -> None:
    patch.set(proposer, "MESSAGE_BYTES", 1 << 40)
    patch.set(proposer, "UNANSWERED_BYTES", 1 << 40)


@plant("depth-unchecked", "the nesting depth of a node's result is not limited", "illegal_node")
def depth_unchecked(patch: Patch) -> None:
    patch.set(node_protocol, "nested_too_deeply", lambda text: "")


@plant("silence-unnoticed", "a silent connection is kept until TCP retransmits, instead of being replaced")
def silence_unnoticed(patch: Patch) -> None:
    patch.set(LinkHealth, "wrote", lambda self, *times: LinkAction.FINE)
