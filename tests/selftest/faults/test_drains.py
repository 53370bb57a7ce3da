"""Tests that draining clients one after another causes no task to be recomputed."""

import pytest
from tests.selftest.seeds import run_until

from tasksprint.selftest.scenarios.checked_cluster import CheckedCluster
from tasksprint.sim.runtime.world import World


class Drained(CheckedCluster):
    """A cluster in which clients are drained, with the other faults turned off."""

    def __init__(self, world: World) -> None:
        world.about = ("cluster",)  # This turns off the faults that are selected by the seed's number.
        super().__init__(world)
        self.faults.kinds, self.client_faults.kinds = {}, {}
        self.disk_faults.per_mille = self.disk_errors.per_mille = self.disk_errors.short_per_mille = 0
        self.behaviour.misbehave = lambda: None  # type: ignore[method-assign]
        self.drains.per_mille = 1_000

    def _heal(self):
        self.needs_all_clients = True  # Otherwise healing would crash some of the clients.
        return super()._heal()


@pytest.mark.slow
def test_drained_clients_hand_their_results_to_other_clients() -> None:
    """A coordinator that takes snapshots during a drain must reach the same state as the others."""
    assert not run_until(Drained, "client left", "snapshot taken")["task run again"]
