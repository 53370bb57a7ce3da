"""Runs whole clusters with their usual faults and checkers, while most clients accept no connections."""

import pytest
from tests.selftest.seeds import run_until

from tasksprint.selftest.campaign import run_seed
from tasksprint.selftest.faults.firewall import FIREWALL
from tasksprint.selftest.scenarios.busy_cluster import BusyCluster
from tasksprint.transport.routes import Routes


def behind_a_firewall(world):
    world.about = (FIREWALL,)
    return BusyCluster(world)


@pytest.mark.integration
def test_jobs_end_although_their_relays_break():
    assert run_until(behind_a_firewall, "relay broken")["connection relayed"]


@pytest.mark.slow
def test_the_jobs_need_the_relay(monkeypatch):
    monkeypatch.setattr(Routes, "entry_to", lambda *_: "")
    assert not all(run_seed(seed, build=behind_a_firewall).ok for seed in range(5))
