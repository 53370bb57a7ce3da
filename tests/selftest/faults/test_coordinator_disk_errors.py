"""Tests that every kind of coordinator disk fault occurs in the simulator, and that the cluster tolerates it."""

import pytest
from tests.selftest.seeds import run_until

from tasksprint import limits
from tasksprint.coordinator.core.coordinator import Coordinator
from tasksprint.selftest.campaign import run_seed
from tasksprint.selftest.scenarios.checked_cluster import CheckedCluster
from tasksprint.sim.runtime.patch import Patch
from tasksprint.sim.runtime.world import World

pytestmark = pytest.mark.slow

FAULTS = {
    "disk lost",
    "data directory emptied",
    "old disk copy restored",
    "corruption detected",
    "journal truncated",
    "disk full",
    "sync failed",
    "disk hung",
}


class FailingDisks(CheckedCluster):
    """A cluster whose coordinators have frequent disk faults, but no other crashes or partitions."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.faults.kinds = {}
        self.disk_faults.per_mille = self.disk_errors.per_mille = 1_000
        self.disk_faults.mean_ms = (300, 1_000)

    def _count_coordinators(self) -> int:
        return 3

    def _prepare(self, patch: Patch) -> None:
        super()._prepare(patch)
        patch.set(limits, "SNAPSHOT_EVERY_BYTES", 2_000)  # Take snapshots often, so that there are some to corrupt.


def test_every_kind_of_disk_fault_occurs_and_all_checks_pass() -> None:
    run_until(FailingDisks, *FAULTS)


class NearlyFullDisks(FailingDisks):
    """A cluster in which the only disk fault is a nearly full disk on the leader."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.disk_faults.per_mille = self.disk_errors.per_mille = 0
        self.disk_errors.short_per_mille = 1_000


def test_a_leader_with_a_nearly_full_disk_resigns() -> None:
    run_until(NearlyFullDisks, "leader low on disk space")
    with Patch() as patch:
        patch.set(Coordinator, "slow_disk", lambda self, now_ms: None)
        failures = (run_seed(seed, build=NearlyFullDisks).failure for seed in range(20))
        assert "nearly full" in next(filter(None, failures))


class SoleNearlyFullDisk(NearlyFullDisks):
    def _count_coordinators(self) -> int:
        return 1


def test_a_sole_coordinator_keeps_leading_with_a_nearly_full_disk() -> None:
    run_until(SoleNearlyFullDisk, "leader low on disk space")
