"""Runs seeds one after another, and collects their failures and their counts of rare events."""

import math
import time
import traceback
from collections import Counter
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from typing import Protocol

from tasksprint.selftest.rare_events import EXPECTED
from tasksprint.sim.counters import Counters
from tasksprint.sim.lockstep.puppet_process import ForkServer
from tasksprint.sim.observers.exemptions import Exemption
from tasksprint.sim.runtime.fault_injector import Fault
from tasksprint.sim.runtime.world import Violation, World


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


def run_seed(
    seed: int, build: Build, *, trace: bool = False, about: Collection[str] = (), only: Collection[str] | None = None
) -> SeedOutcome:
    """Simulate one seed. The same arguments always give the same outcome.

    Parameters:
        seed: The seed, which determines the scenario, the jobs and the faults.
        build: The function that builds the scenario.
        trace: Whether to keep the lines of the trace.
        about: Faults and jobs that the run must include.
        only: If given, only faults with these labels are injected.

    Returns:
        The outcome. A failed check is reported in it, not raised.
    """
    world = World(seed, trace=trace, about=about, only=only)
    failure = checker = ""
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
    run: Callable[[int], SeedOutcome],
    start: int,
    count: int,
    *,
    report: Callable[[SeedOutcome], None] | None = None,
    cpu_s: float = math.inf,
) -> Totals:
    """Run `count` seeds from `start`, stopping early after `cpu_s` of CPU time. Pass each outcome to `report`."""
    totals = Totals()
    began = _cpu_s()
    for seed in range(start, start + count):
        outcome = run(seed)
        totals.add(outcome)
        totals.cpu_s = _cpu_s() - began
        if report:
            report(outcome)
        if totals.cpu_s >= cpu_s:
            break
    return totals


def _cpu_s() -> float:
    """Return the CPU time of this process and of the real processes that its runs have used."""
    return time.process_time() + ForkServer.puppet_cpu_s
