"""Runs whole clusters with their usual faults and checkers, while no client accepts connections."""

import asyncio

import pytest

from tasksprint.selftest.scenarios.checked_cluster import CheckedCluster
from tasksprint.sim.runtime.world import Violation, World
from tasksprint.transport import dialer


class RelayingCluster(CheckedCluster):
    uses_relays = True


@pytest.fixture
def firewall(monkeypatch):
    """Drop connections to clients. Return the list of their hosts."""
    connect, dropped = dialer._connect, []

    async def filtered(link, host, port):
        if not host.startswith("coordinator"):
            dropped.append(host)
            await asyncio.Event().wait()
        await connect(link, host, port)

    monkeypatch.setattr(dialer, "_connect", filtered)
    return dropped


@pytest.mark.slow
def test_jobs_end_although_all_data_must_be_relayed(firewall):
    for seed in range(1, 5):
        RelayingCluster(World(seed)).run()
    assert firewall


@pytest.mark.slow
def test_the_jobs_need_the_relay(firewall):
    with pytest.raises(Violation):
        CheckedCluster(World(1)).run()
