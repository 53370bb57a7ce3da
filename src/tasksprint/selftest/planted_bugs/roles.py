"""Planted bugs in access control and backups."""

from __future__ import annotations

from tasksprint.coordinator.requests import authorization, requests
from tasksprint.coordinator.shell import backups
from tasksprint.selftest.plant_registry import CLUSTER, plant
from tasksprint.sim.runtime.patch import Patch


@plant(CLUSTER, "roles")
def backup_without_log(patch: Patch) -> None:
    """A backup contains the last snapshot, but not the log entries after it."""
    patch.wrap(backups, "history", lambda history: lambda replica, index: (history(replica, index)[0], []))


@plant(CLUSTER, "roles")
def jobs_of_others_shown(patch: Patch) -> None:
    """A user who joined with a token can see every job."""
    for module in (requests, authorization):
        patch.set(module, "not_yours", lambda *job: "")
