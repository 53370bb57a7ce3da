"""Runs seeds one after another, and collects their failures and their counts of rare events."""

from __future__ import annotations

import math
import time
import traceback
from collections import Counter
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from random import Random
from typing import Protocol

from msgspec.structs import replace

from tasksprint.limits import ELECTION_MS
from tasksprint.sim.checkers.progress import ProgressChecker
from tasksprint.sim.counters import EXPECTED, Counters
from tasksprint.sim.lockstep.guest_process import ForkServer
from tasksprint.sim.observers.exemptions import Exemption
from tasksprint.sim.participants.coordinators import SimulatedCoordinator
from tasksprint.sim.paxos_only.agreement import PaxosSimulation
from tasksprint.sim.planted_bugs.registry import ABOUT, AGREEMENT, EXECUTOR
from tasksprint.sim.plants import planted
from tasksprint.sim.runtime.fault_injector import Fault
from tasksprint.sim.runtime.world import MS_US, Violation, World
from tasksprint.sim.scenarios.busy_cluster import BusyCluster
from tasksprint.sim.scenarios.cluster import SimulatedCluster
from tasksprint.sim.scenarios.executor_cluster import ExecutorCluster
from tasksprint.sim.scenarios.upgrade import UpgradedCluster


@dataclass(slots=True)
class SeedOutcome:
    """The result of simulating one seed. `failure` is empty if all checks passed."""

    ok: bool
    seed: int
    trace_hash: str
    failure: str
    checker: str
    counters: Counters
    virtual_ms: int
    trace: list[str] = field(default_factory=list)
    faults: list[Fault] = field(default_factory=list)
    exemptions: Counter[Exemption] = field(default_factory=Counter)


@dataclass(slots=True)
class Totals:
    """The combined results of a range of seeds. `silent` lists the expected rare events that never occurred."""

    seeds: int = 0
    failures: list[SeedOutcome] = field(default_factory=list)
    counters: Counters = field(default_factory=Counters)
    virtual_ms: int = 0
    cpu_s: float = 0.0
    exemptions: Counter[Exemption] = field(default_factory=Counter)

    @property
    def silent(self) -> list[str]:
        return self.counters.silent(EXPECTED)

    def add(self, outcome: SeedOutcome) -> None:
        self.seeds += 1
        self.counters.update(outcome.counters)
        self.exemptions.update(outcome.exemptions)
        self.virtual_ms += outcome.virtual_ms
        if not outcome.ok:
            self.failures.append(outcome)


class Scenario(Protocol):
    """A simulated system that can be run from start to end."""

    def run(self) -> None:
        """Run the simulation, and raise Violation if a check fails."""


Build = Callable[[World], Scenario]
# The percentage of seeds that run each scenario.
SCENARIOS: dict[type[PaxosSimulation | SimulatedCluster], int] = {
    PaxosSimulation: 52,
    BusyCluster: 37,
    ExecutorCluster: 8,
    SimulatedCluster: 3,
}
LATENCIES_PER_ELECTION = (
    10  # The election timeout must be at least this many times the one-way latency between machines.
)


def build(world: World) -> PaxosSimulation | SimulatedCluster:
    """Build a scenario that supports the faults and jobs required by `world.about`. If none are required, the seed
    selects the scenario.
    """
    if EXECUTOR in world.about:
        return ExecutorCluster(world)
    if world.about:
        return PaxosSimulation(world) if AGREEMENT in world.about else SimulatedCluster(world)
    return Random(f"world {world.seed}").choices(list(SCENARIOS), list(SCENARIOS.values()))[0](world)


def world_of(*, apart_ms: int = 0, upgrade: bool = False, executor: bool = False) -> Build:
    """Return a scenario builder that adds `apart_ms` of latency between machines.

    With `upgrade`, every run has a rolling upgrade. With `executor`, every run has an Executor's script.
    """

    def make(world: World) -> Scenario:
        simulation = (UpgradedCluster if upgrade else ExecutorCluster if executor else build)(world)
        simulation.network.apart_us = apart_ms * MS_US
        if LATENCIES_PER_ELECTION * apart_ms > ELECTION_MS:
            set_election_timeout(simulation, LATENCIES_PER_ELECTION * apart_ms)
        return simulation

    return make


def set_election_timeout(simulation: PaxosSimulation | SimulatedCluster, election_ms: int) -> None:
    """Set the election timeout from the start of the run, and scale the liveness deadlines by the same factor."""
    simulation.converge_us = simulation.converge_us * election_ms // ELECTION_MS
    if isinstance(simulation, SimulatedCluster):
        simulation.ends_us = simulation.ends_us * election_ms // ELECTION_MS
        for checker in simulation.watch.checkers:
            if isinstance(checker, ProgressChecker):
                checker.pause_us = checker.pause_us * election_ms // ELECTION_MS
    for machine in (simulation.hosts if isinstance(simulation, PaxosSimulation) else simulation.coordinators).values():
        machine.members = replace(machine.members, election_ms=election_ms)
        if isinstance(machine, SimulatedCoordinator):
            machine.decided = machine.members


def run_seed(
    seed: int,
    *,
    plant: str | None = None,
    trace: bool = False,
    build: Build = build,
    about: Collection[str] | None = None,
    only: Collection[str] | None = None,
) -> SeedOutcome:
    """Simulate one seed. The same arguments always give the same outcome.

    Parameters:
        seed: The seed, which determines the scenario, the jobs and the faults.
        plant: The name of a planted bug to activate.
        trace: Whether to keep the lines of the trace.
        build: The function that builds the scenario.
        about: Faults and jobs that the run must include. Default: those that the planted bug requires.
        only: If given, only faults with these labels are injected.

    Returns:
        The outcome. A failed check is reported in it, not raised.
    """
    world = World(seed, trace=trace, about=ABOUT.get(plant or "", ()) if about is None else about, only=only)
    failure = checker = ""
    with planted(plant):
        try:
            build(world).run()
        except Violation as violation:
            failure, checker = str(violation), violation.checker
        except Exception as error:  # A failed assertion in the code under test also fails the seed.
            checker = type(error).__name__
            failure = f"{checker}: {error}\n{traceback.format_exc(limit=-6)}"
    return SeedOutcome(
        not failure, seed, world.trace_hash(), failure, checker, world.counters, world.now_us // 1000,
        world.lines or [], world.injector.injected, world.exemptions,
    )  # fmt: skip


def run_seeds(
    start: int,
    count: int,
    *,
    plant: str | None = None,
    report: Callable[[SeedOutcome], None] | None = None,
    build: Build = build,
    cpu_s: float = math.inf,
) -> Totals:
    """Run `count` seeds from `start`, stopping early after `cpu_s` of CPU time. Pass each outcome to `report`."""
    totals = Totals()
    began = _cpu_s()
    for seed in range(start, start + count):
        outcome = run_seed(seed, plant=plant, build=build)
        totals.add(outcome)
        totals.cpu_s = _cpu_s() - began
        if report:
            report(outcome)
        if totals.cpu_s >= cpu_s:
            break
    return totals


def _cpu_s() -> float:
    """Return the CPU time of this process and of the real processes that its runs have used."""
    return time.process_time() + ForkServer.guest_cpu_s


def found_by(plant: str, start: int = 0, count: int = 1_000) -> SeedOutcome | None:
    """Run seeds with the planted (deliberately added) bug `plant`, and return the outcome of the first that fails, or
    None.
    """
    for seed in range(start, start + count):
        outcome = run_seed(seed, plant=plant)
        if not outcome.ok:
            return outcome
    return None
