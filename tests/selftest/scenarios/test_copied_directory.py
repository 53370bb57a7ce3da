"""Tests that a coordinator that started from a copy of its data directory comes to trust that directory."""

from tasksprint.selftest.campaign import run_seed
from tasksprint.selftest.scenarios.checked_cluster import CheckedCluster
from tasksprint.sim.runtime.world import SECOND_US
from tasksprint.storage.recovery import STAMP


class CopyOnFullDisk(CheckedCluster):
    """Restarts a follower from an old copy on a full disk, and later frees some space."""

    def _count_coordinators(self) -> int:
        return 3

    def _run(self) -> None:
        for host in self.coordinators.values():
            host.start()
        self.world.run(SECOND_US)
        host = next(host for host in self.coordinators.values() if not host.leads)
        assert self._wait(lambda: host.disk.is_settled, SECOND_US)
        host.disk.keep_copy()
        self.world.run(3 * SECOND_US)
        host.kill()
        assert host.disk.put_copy_back()
        host.journal.replaced()
        self.disk_faults.replaced(host, "old disk copy restored", list(host.journal.records))
        host.disk.fill()
        host.start()
        self.world.run(6 * SECOND_US)
        assert host.votes, "the journal's space is preallocated, so the coordinator rejoins"
        assert not host.disk.is_stamped(host.folder / STAMP)
        host.disk.free()
        assert self._wait(lambda: host.disk.is_stamped(host.folder / STAMP), 2 * SECOND_US), "it is still a copy"

    def _prepare(self, patch: object) -> None:
        """Keep the default limits."""


def test_a_copy_that_rejoined_on_a_full_disk_is_trusted_once_there_is_space() -> None:
    outcome = run_seed(1, build=CopyOnFullDisk, only=())
    assert outcome.ok, outcome.failure
