"""Tests that replicas tolerate every fault of the Paxos-only simulation, and that every fault occurs."""

import pytest

from tasksprint.selftest.campaign import run_seed
from tasksprint.selftest.paxos_only.agreement import PaxosSimulation
from tasksprint.selftest.rare_events import PAXOS_EVENTS
from tasksprint.sim.counters import Counters

pytestmark = pytest.mark.slow

SEEDS = 30  # The minimum. More seeds run until every rare event has occurred.
MOST = 400


def test_seeds_pass_all_checks_and_reach_every_rare_event() -> None:
    counters = Counters()
    for seed in range(MOST):
        outcome = run_seed(seed, build=PaxosSimulation)
        assert outcome.ok, f"seed {seed}: {outcome.failure}"
        counters.update(outcome.counters)
        if seed + 1 >= SEEDS and not counters.silent(PAXOS_EVENTS):
            return
    pytest.fail(f"no seed reached these events: {counters.silent(PAXOS_EVENTS)}")
