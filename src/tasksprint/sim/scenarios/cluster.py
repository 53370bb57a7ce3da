"""The main scenario: a whole cluster with coordinators, clients, nodes, schedulers and submitters.

A run injects faults for a while. Then it ends the faults of a random majority of the coordinators and of at least one
client ("heals" them). Every job must end within a deadline, with the same answer as without faults.

The simulator keeps its own copy of the replicated state machine, the *shadow*, which the checkers inspect. The shadow
applies each chosen log entry before any replica does, and is occasionally replaced by a copy restored from its
snapshot.
"""

from __future__ import annotations

import logging
import os
import random
import tempfile
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any

from tasksprint import limits
from tasksprint.client.core import effects
from tasksprint.client.host.machine_load import MachineLoad
from tasksprint.client.logs import recent_activity
from tasksprint.client.logs.recent_activity import Load
from tasksprint.members import founders
from tasksprint.programs.processes import Processes
from tasksprint.sdk import machine_faults
from tasksprint.sim.checkers.all_of_clusters import cluster_checkers
from tasksprint.sim.checkers.base import Checker, CheckerSet
from tasksprint.sim.checkers.digests import DigestChecker
from tasksprint.sim.checkers.leftovers import leftovers
from tasksprint.sim.faults.client_disk_full import FullDisks
from tasksprint.sim.faults.client_faults import ClientFaults
from tasksprint.sim.faults.coordinator_changes import CoordinatorChanges
from tasksprint.sim.faults.coordinator_disk_errors import DiskErrors
from tasksprint.sim.faults.data_dir_faults import DataDirFaults
from tasksprint.sim.faults.drains import Drains
from tasksprint.sim.faults.faults import Faults
from tasksprint.sim.faults.injected_exceptions import InjectedError, inject_into_client_core
from tasksprint.sim.faults.poison_operations import PoisonOperations, applied
from tasksprint.sim.faults.program_faults import Behaviour
from tasksprint.sim.faults.small_limits import shrink_cluster
from tasksprint.sim.observers.failure_report import describe
from tasksprint.sim.observers.ground_truth import GroundTruth
from tasksprint.sim.observers.slow_snapshot import SlowSnapshot
from tasksprint.sim.observers.stall_causes import POLL_US, StallCauses
from tasksprint.sim.participants.callers import SimulatedCaller
from tasksprint.sim.participants.clients import SimulatedClient
from tasksprint.sim.participants.colocation import colocate
from tasksprint.sim.participants.coordinators import PORT, SimulatedCoordinator
from tasksprint.sim.participants.operators import Operator
from tasksprint.sim.participants.output_fetchers import OutputRetention
from tasksprint.sim.participants.roles import Roles
from tasksprint.sim.participants.senders import SimulatedSender, listening
from tasksprint.sim.participants.submitters import Plan, SimulatedSubmitter
from tasksprint.sim.participants.visitors import Visitor
from tasksprint.sim.runtime import plant_registry
from tasksprint.sim.runtime.hosts import Host
from tasksprint.sim.runtime.network import Network, choose_bandwidth
from tasksprint.sim.runtime.patch import Patch
from tasksprint.sim.runtime.processes import VirtualProcesses
from tasksprint.sim.runtime.run_folder import run_folder
from tasksprint.sim.runtime.world import MS_US, SECOND_US, BeyondTolerance, World
from tasksprint.sim.workloads.edge_case_scripts import FIRST_JOBS, LIAR
from tasksprint.sim.workloads.job_plans import plan_job, protocol_violators
from tasksprint.sim.workloads.programs import JobPrograms
from tasksprint.sim.workloads.scripted import ScriptedPrograms
from tasksprint.storage import disk
from tasksprint.transfer import large, serve
from tasksprint.transport import link as links
from tasksprint.transport import routes, server
from tasksprint.view import RULES, Machine
from tasksprint.view.client_changes import Assign
from tasksprint.view.clients.liveness import silent_ms
from tasksprint.view.operations import Submit, unpack_entry
from tasksprint.view.tasks.vote_tally import is_distrusted
from tasksprint.wire.credentials import SUBMITTER
from tasksprint.wire.messages import FromCoordinator
from tasksprint.wire.results import split_result_key

SAFETY_US = 12 * SECOND_US
# The time within which every running client must reach a leader and learn that the jobs have ended.
CLEANUP_US = 15 * SECOND_US
LOGGER = logging.getLogger("tasksprint")
CACHE_MISS_RATE = 0.1  # The probability of a simulated page cache miss when a client reads a result to send it.


class TraceHandler(logging.Handler):
    """Writes log records to the trace, and fails the run if one carries an exception that was not injected."""

    def __init__(self, world: World, folder: Path) -> None:
        super().__init__()
        self._world = world
        self._folder = str(folder)  # This path may differ between runs, so it must not enter the trace.

    def emit(self, record: logging.LogRecord) -> None:
        who = getattr(record, "who", record.name)
        text = record.getMessage().replace(self._folder, "")
        self._world.note(f"log {record.levelname.lower()} {who}: {text}")
        error = record.exc_info[1] if record.exc_info else None
        if error is not None and not isinstance(error, InjectedError):
            self._world.fail(error)


class ShadowReplica:
    """Represents the simulator's own copy of the state machine, as replica 0, in the digest checker."""

    voter = 0


class SimulatedCluster:
    """One run of a whole simulated cluster."""

    patience_ms = 600_000  # The timeout of simulated commands, long enough to outlast all faults.
    rulebook = RULES
    uses_relays = False  # Whether coordinators relay connections. That would hide many partitions from the clients.
    faults_us = SAFETY_US  # The time at which the faults end, at the latest.
    converge_us = 10 * limits.ELECTION_MS * MS_US
    ends_us = 40 * SECOND_US  # The deadline for all jobs to end after the faults have ended.

    def __init__(self, world: World):
        self.world = world
        voters = tuple(range(1, self._count_coordinators() + 1))
        self.truth = GroundTruth(voters)
        self.digests = DigestChecker()
        self.watch = CheckerSet([*self._checkers(), self.digests], world)
        self.network = Network(world)
        self.network.bytes_per_ms = choose_bandwidth(world)
        self.shadow = Machine()
        self.needs_all_clients = False  # Whether the jobs can finish only if the faults of all clients end.
        self.is_equipped = False  # Whether the clients have GPUs, labels and a memory limit.
        self.folder = Path()  # The parent directory of all machines' data directories.
        self.addresses = {voter: f"coordinator-{voter}:{PORT}" for voter in voters}
        self.coordinators = {
            voter: SimulatedCoordinator(self, voter, Path("coordinators", str(voter)), founders(voters, self.addresses))
            for voter in voters
        }
        self.programs: JobPrograms = ScriptedPrograms()
        self.packed: dict[str, bytes] = {}  # The packed program files by hash.
        self.clients: list[SimulatedClient] = []
        self.submitters: list[SimulatedSubmitter] = []
        self.callers: list[SimulatedCaller] = []
        self.senders: list[SimulatedSender] = []
        self.visitors: list[Visitor] = []
        hosts = list(self.coordinators.values())
        self.faults = Faults(world, self.network, hosts, [host.name for host in hosts])
        self.disk_faults = DataDirFaults(world, self.faults, self.truth, self.watch, hosts)
        self.disk_errors = DiskErrors(world, self.faults, hosts)
        self.client_faults = ClientFaults(self)
        self.coordinator_changes = CoordinatorChanges(self)
        self.drains = Drains(self)
        self.behaviour = Behaviour(world)  # The timing and the faults of schedulers and nodes.
        self.full_disks = FullDisks(world, self.behaviour, self.clients)
        self.causes = StallCauses(self)
        self.roles, self.retention, self.poison_operations = (
            Roles(world),
            OutputRetention(world),
            PoisonOperations(world),
        )
        # The probability, in thousandths, that the simulator takes a snapshot of its own copy of the state machine
        # after a log entry.
        self.shadow_snapshots = world.between(0, 100)
        # The ids of all jobs whose submission is in the log. They are kept here because the replicated state forgets
        # old jobs.
        self.logged: set[str] = set()
        self._snapshot: SlowSnapshot | None = None
        self._crashed: Counter[tuple[str, int]] = Counter()  # The number of injected crashes for each (job id, task).

    # --- hooks that other scenarios override ----------------------------------------------------------------

    def _count_coordinators(self) -> int:
        return (3, 3, 3, 3, 5, 1)[self.world.between(0, 5)]

    def _checkers(self) -> list[Checker]:
        return cluster_checkers()

    def _populate(self) -> None:
        """Create the clients, the jobs and the other participants."""
        world = self.world
        first = (FIRST_JOBS.get(world.seed % 16), *world.about)
        self.is_equipped = "choosy" in first
        for _ in range((1, 2, 2, 3, 3, 4)[world.between(0, 5)]):
            self.add_client(start=False)
        self.needs_all_clients = "voted" in first  # A task with a quorum needs two clients that agree on its result.
        while self.needs_all_clients and self.clients[-1].name != LIAR:
            self.add_client(start=False)
        for number in range(world.between(1, 3)):
            self.add_submitter(plan_job(world, number, self.folder), within_ms=8_000)
        for plan in protocol_violators(world):
            self.add_submitter(plan, within_ms=8_000)
        if world.has("visitors", world.chance(400)):
            self.visitors.append(Visitor(self, "visitor", self.folder / "visitor", lambda: self.faults.over))
            self.visitors[0].start()
        if self.roles.apply:
            self.visitors.append(Operator(self, "operator", self.folder / "operator", lambda: self.faults.over))
            self.visitors[-1].start()
        if world.has("callers", world.seed % 7 == 6):
            self._add_callers()

    def _add_callers(self) -> None:
        world = self.world
        for number in range(world.between(1, 2)):
            name = f"caller-{number}"
            caller = SimulatedCaller(self, name, self.folder / name, stays=world.chance(600))
            self.callers.append(caller)
            self.faults.names.append(name)
            world.after(world.between(0, 4_000) * MS_US, caller.start)
            for _ in range(world.between(0, 2)):
                world.after(world.between(1_000, 12_000) * MS_US, caller.die)
        self._add_sender()

    def _add_sender(self) -> None:
        count = self.world.between(1, 20)
        self.add_submitter(listening(f"{self.world.between(0, 1 << 60):032x}", count), within_ms=4_000)
        listener = self.submitters[-1]
        sender = SimulatedSender(self, "sender", self.folder / "sender", listener, count)
        self.senders.append(sender)
        self.faults.names.append(sender.name)
        listener.when_submitted = sender.start

    def _task_started(self, task: tuple[str, int], node: Any) -> None:
        self.watch.notify("task_started", self.shadow, task, node)
        self.client_faults.began_task(node.machine)

    def _run_fault_phase(self) -> None:
        """Run the simulation until the time at which the faults end."""
        self.world.run(self.faults_us)

    def _ended(self) -> bool:
        return all(one.outcome is not None for one in self.submitters) and all(one.has_ended() for one in self.callers)

    def _await_ends(self) -> None:
        self._until(self._ended, self.ends_us, "a job has not ended")

    # --- the run --------------------------------------------------------------------------------------------

    def run(self) -> None:
        """Run the simulation, and raise Violation if a check fails."""
        kind = f"{type(self).__name__} {sorted(self.world.about)} {plant_registry.active()}"
        with run_folder(self.world.seed, kind) as folder:
            try:
                with Patch() as patch:
                    self._install_environment(folder, patch)
                    self._prepare(patch)
                    with suppress(BeyondTolerance):
                        self._run()
            finally:
                self.close()

    def _prepare(self, patch: Patch) -> None:
        shrink_cluster(self.world, patch)

    def _install_environment(self, folder: Path, patch: Patch) -> None:
        """Give the machines their directories, and make clocks, random bytes and logging deterministic."""
        for host in self.coordinators.values():
            host.folder = folder / host.name
        self.folder = folder
        # Keep temporary files in the run's directory, so that those of killed processes are deleted with it.
        patch.set(tempfile, "tempdir", str(folder))
        chance = Random(self.world.seed).randbytes
        patch.set(os, "urandom", chance)
        patch.set(links, "encrypting", lambda *, dials: None)
        patch.set(routes, "is_enabled", lambda: self.uses_relays)
        patch.set(serve, "clock", lambda: self.world.now_us / 1e6)
        # Start the simulated wall clock at 10 s, so that a credential with an expiry time of 1 s has already expired.
        calendar = SimpleNamespace(time=lambda: 10 + self.world.now_us / 1e6)
        for module in (links, server):
            patch.set(module, "time", calendar)
        # This generator decides which reads miss the page cache, and how long writes take.
        cold = Random(f"cold {self.world.seed}")
        patch.set(large, "clock", lambda: cold.random() / 25)
        patch.set(serve, "read_cached", lambda *what: None if cold.random() < CACHE_MISS_RATE else os.pread(*what))
        patch.set(random, "_urandom", chance)  # The `secrets` module draws from this function.
        patch.set(LOGGER, "handlers", [TraceHandler(self.world, folder)])
        patch.set(LOGGER, "propagate", False)
        self.poison_operations.enter(patch)
        self.full_disks.enter(folder, patch)
        inject_into_client_core(self.behaviour, patch)
        colocate(self.world, patch)
        patch.set(MachineLoad, "now", lambda load: Load())
        patch.set(recent_activity, "PYTHON", "")
        patch.set(machine_faults, "is_full", lambda folder: self.behaviour.had_no_space(Path(folder).parent.name))
        patch.set(disk, "check_room", lambda folder: self.behaviour.check_room(folder.name))

    def close(self) -> None:
        """Kill all simulated processes."""
        users = (*self.visitors, *self.callers, *self.senders, *self.submitters)
        for host in (*users, *self.clients, *self.coordinators.values()):
            if host.running:
                host.kill()

    def _run(self) -> None:
        world = self.world
        self._populate()
        self.behaviour.misbehave()
        self.behaviour.has_retry = self.allows_crash
        self.behaviour.has_spare = self.can_spare
        self.behaviour.task_started = self._task_started
        self.behaviour.task_stopped = lambda task, node: self.watch.notify("task_stopped", task, node)
        self.behaviour.hangs = self.causes.hangs
        self.faults.begin()
        self.disk_faults.begin()
        self.disk_errors.begin()
        self.client_faults.begin(self.faults_us)
        self.coordinator_changes.begin()
        self.drains.begin()
        self._check_periodically()
        for host in self.coordinators.values():
            host.start()
        for client in self.clients:
            world.after(world.between(0, 2 * SECOND_US), self.client_faults.restart, client)
        self._run_fault_phase()
        healed = self._heal()
        self._await_ends()
        self.retention.fetch_again(self, self.submitters, self.clients, self.shadow, self._until)
        self.retention.remove_all(self, self.clients, lambda: self.shadow, self._until)
        self._until(lambda: self._converged(healed), self.converge_us, "the healed coordinators do not converge")
        self._until(
            lambda: not self.coordinator_changes.staying(), self.converge_us, "a removed coordinator is still running"
        )
        is_right = lambda: self.disk_faults.is_settled(self.truth.voters)  # noqa: E731
        self._until(is_right, self.converge_us, "a coordinator with corrupted memory is still running")
        self._wait(lambda: not leftovers(self), CLEANUP_US)
        for submitter in self.submitters:
            submitter.verify()
        self.poison_operations.verify(self.submitters)
        for caller in self.callers:
            caller.verify()
        for sender in self.senders:
            sender.verify()
        self.watch.notify("finish", self)
        world.counters["entries overwritten"] += self.truth.overwritten
        world.counters["entry chosen after two elections"] += self.truth.late
        self._count_view()

    def admit(self, host: SimulatedCoordinator) -> None:
        """Add a new coordinator to the cluster and start it."""
        host.folder = self.folder / host.name
        self.coordinators[host.voter] = host
        self.addresses[host.voter] = f"{host.name}:{PORT}"  # Processes that start later get this address too.
        self.faults.add(host)
        self.disk_faults.add(host)
        self.disk_errors.hosts.append(host)
        host.start()

    def add_client(self, *, start: bool = True) -> None:
        number = len(self.clients)
        name = f"client-{'abcdefgh'[number] if number < 8 else number + 1}"
        name, proof = self.roles.client(name)
        client = SimulatedClient(self, name, self.folder / name, proof)
        self.clients.append(client)
        self.faults.names.append(client.name)
        if self.is_equipped:
            client.equip()
        if start:
            client.start()

    def add_submitter(self, plan: Plan, *, within_ms: int) -> None:
        name = f"command-{len(self.submitters)}"
        self.retention.plan(plan)
        submitter = SimulatedSubmitter(self, name, plan, self.folder / name, self.roles.proof(SUBMITTER, name))
        submitter.restart_keepers = lambda: self.retention.restart_keepers(self.clients, self.shadow)
        self.submitters.append(submitter)
        self.faults.names.append(submitter.name)
        if plan.program:
            self.packed[plan.spec.program] = plan.program
        self.world.after(self.world.between(0, within_ms) * MS_US, submitter.start)

    # --- the end of the run ---------------------------------------------------------------------------------

    def _heal(self) -> list[SimulatedCoordinator]:
        self.disk_errors.heal()
        targets = self.disk_faults.heal(everybody=self.coordinator_changes.happen)
        self.client_faults.heal()
        self.behaviour.heal()
        for client in self.clients:
            # Shorten the tasks, so that the remaining work fits within the deadline.
            client.mean_us = min(client.mean_us, 30 * MS_US)
        return [host for host in self.coordinators.values() if host in targets]

    def _converged(self, healed: list[SimulatedCoordinator]) -> bool:
        """Return whether all voters whose faults have ended are nearly up to date.

        A small lag is allowed, because the log never stops growing.
        """
        still_there = [host.applied_index for host in healed if host.voter in self.truth.voters]
        return min(still_there) >= len(self.truth.chosen) - 3

    def _until(self, done: Callable[[], bool], within_us: int, complaint: str) -> None:
        if not self._wait(done, within_us):
            self.world.violate("liveness", f"{complaint}: {self._describe()}")

    def _check_periodically(self) -> None:
        self.watch.notify(
            "periodic_check", self.shadow, self.world.now_us, self.causes.cluster_cause(), self.causes.waiting()
        )
        self.world.after(POLL_US, self._check_periodically)

    def _wait(self, done: Callable[[], bool], within_us: int) -> bool:
        """Run until `done` returns True, for at most `within_us`. Return whether it did so in time."""
        deadline_us = self.world.now_us + within_us
        while not done():
            if self.world.now_us >= deadline_us:
                return False
            self.world.run(self.world.now_us + 50 * MS_US)
        return True

    def _describe(self) -> str:
        return describe(self.coordinators.values(), self.submitters, self.shadow, len(self.truth.chosen))

    def _count_view(self) -> None:
        counters = self.world.counters
        for job in self.shadow.world.jobs.values():
            counters["task run again"] += job.reruns
            counters["job nondeterministic"] += job.nondeterministic
            counters["scheduler restarted"] += job.generation - 1
            counters["leadership handed over"] += len(job.handovers)

    # --- callbacks from the simulated machines --------------------------------------------------------------

    def processes(self, host: Host) -> Processes:
        """Return the launcher for a machine's child processes."""
        task_us = host.task_us if isinstance(host, SimulatedClient) else lambda: 0
        return VirtualProcesses(host.loop, host.name, self.programs, self.behaviour, task_us)

    def choose(self, host: SimulatedCoordinator, index: int, data: bytes) -> None:
        """Advance the simulator's own state machine to `index` and run the checkers, before a replica applies that
        entry.
        """
        chosen = self.truth.chosen
        if index > len(chosen):
            self.world.violate(
                "chosen", f"replica {host.voter} applies entry {index}, but only {len(chosen)} entries are chosen"
            )
        while self.shadow.index < index:
            entry = chosen[self.shadow.index]
            operations = unpack_entry(entry)
            self.logged |= {operation.job_id for operation in operations if isinstance(operation, Submit)}
            self.watch.notify("before_entry", self.shadow, operations)
            shadow = applied(self.shadow, chosen)
            if shadow is not self.shadow:
                self.shadow, self._snapshot = shadow, None
            self.watch.notify("after_entry", self.shadow, operations)
            self.digests.applied(ShadowReplica, self.shadow.index, entry, self.shadow.digest)  # type: ignore[arg-type]
            self.shadow.take()
            if any(job.parked_count for job in self.shadow.world.jobs.values()):
                self.world.counters.hit("report parked")
            if self._snapshot is not None:
                restored = self._snapshot.applied(entry)
                if restored is not None:
                    self.shadow, self._snapshot = restored, None
                    self.world.counters.hit("state restored from its snapshot")
            elif self.world.chance(self.shadow_snapshots):
                self._snapshot = SlowSnapshot(self.shadow)
            self._hit_within_answer()

    def _hit_within_answer(self) -> None:
        """Sometimes crash the leader while a scheduler's answer is partly logged, if the run requires this fault."""
        if "crash within an answer" not in self.world.about or self.faults.over:
            return
        if any(job.next_part for job in self.shadow.world.jobs.values()) and self.world.chance(100):
            self.world.after(0, self.faults.crash_leader)

    def elected(self, host: SimulatedCoordinator) -> None:
        self.world.counters.hit("election")
        self.world.note(f"{host.name} leads {host.replica.ballot}")
        for job in self.shadow.world.jobs.values():
            if job.state == "running" and job.next_part:
                self.world.counters.hit("leader change within an answer")
        self.faults.elected(host)

    def early_event_sent(self, host: SimulatedCoordinator, job_id: str, seq: int) -> None:
        self.world.counters.hit("event sent early")
        self.behaviour.early.add((host.name, job_id, seq))
        self.faults.early_event_sent(host)

    def ran(self, client: SimulatedClient, assign: Assign) -> None:
        self.world.counters.hit("attempt started")
        if assign.attempt >= 3:
            self.world.counters.hit("third attempt")
        self.watch.notify("ran", client.name, client.agent.core.session.incarnation, assign)

    def dropped(self, client: SimulatedClient, effect: effects.DropResult) -> None:
        session = client.agent.core.session
        result = (effect.job_id, effect.task, effect.attempt)
        self.watch.notify("dropped", self.shadow, client.name, session.incarnation, *result)

    def results_recovered(self, client: SimulatedClient, results: Mapping[str, Iterable[int]]) -> None:
        self.watch.notify(
            "results_recovered",
            client.name,
            {(job, *split_result_key(name)) for job in results for name in results[job]},
        )

    def coordinator_sent(self, sender: str, message: FromCoordinator) -> None:
        self.watch.notify("coordinator_sent", self.shadow, sender.removeprefix("client "), message)

    def submitted(self, submitter: SimulatedSubmitter) -> None:
        if submitter.plan.job_id not in self.logged:
            detail = f"{submitter.name}: the submission was acknowledged, but the job is not in the log"
            self.world.violate("acknowledged", detail)

    def allows_crash(self, job_id: str, task: int) -> bool:
        """Return whether the task has a retry left for another injected crash. If it has, count that crash."""
        number = self.shadow.job_number(job_id)
        job = self.shadow.job(number) if number is not None else None
        known = job.tasks.get(task) if job is not None else None
        if known is None or self._crashed[job_id, task] >= known.spec.retries:
            return False
        self._crashed[job_id, task] += 1
        return True

    def can_spare(self, machine: str) -> bool:
        """Return whether another healthy machine could take over the work of `machine`, so that a fault there is
        harmless.
        """
        if any(machine == host.name for host in self.coordinators.values()):
            return True
        awake = [client.name for client in self.clients if client.running and not client.paused]
        others = [name for name in awake if name != machine and not self.behaviour.is_impaired(name)]
        states = [state for state in map(self.shadow.client, others) if state is not None and state.alive]
        # Ignore clients close to their timeout, which may be declared dead before the failure is reported.
        responsive = [state for state in states if 2 * silent_ms(self.shadow.world, state) < state.timeout_ms]
        return any(state.draining is None and not is_distrusted(state) for state in responsive)
