"""Runs whole clusters with their usual faults and checkers, while several machines have the same client id."""

import pytest

from tasksprint.coordinator.requests.client_requests import Sessions
from tasksprint.selftest.scenarios.checked_cluster import CheckedCluster
from tasksprint.sim.participants.clients import SimulatedClient
from tasksprint.sim.runtime.world import MS_US, Violation, World


class ClonedCluster(CheckedCluster):
    """Two clones of the first client start during the faults, and run until the jobs have ended."""

    def _populate(self):
        super()._populate()
        original, self.clones = self.clients[0], []
        for name in ("clone-1", "clone-2"):
            clone = SimulatedClient(self, name, self.folder / name, original.proof)
            clone.id = original.id
            clone.slots, clone.labels = original.slots, original.labels
            clone.memory, clone.gpus, clone.mean_us = original.memory, original.gpus, 30 * MS_US
            self.clones.append(clone)
            self.world.after(self.world.between(500, 6_000) * MS_US, clone.start)

    def _await_ends(self):
        super()._await_ends()
        self._stop_clones()

    def _stop_clones(self):
        for clone in self.clones:
            clone.life += 1  # A clone that has exited must not be restarted.
            if clone.running:
                clone.kill()

    def close(self):
        self._stop_clones()
        super().close()


@pytest.mark.integration
@pytest.mark.parametrize("seed", [2, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(3, 12))])
def test_jobs_end_although_a_machine_is_cloned(seed):
    ClonedCluster(World(seed)).run()


@pytest.mark.slow
def test_a_fight_for_the_session_is_noticed(monkeypatch):
    monkeypatch.setattr(Sessions, "_take_over", lambda *arguments: True)
    with pytest.raises(Violation, match="keep taking the session"):
        ClonedCluster(World(2)).run()
