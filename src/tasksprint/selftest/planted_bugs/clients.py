"""Planted bugs in how clients handle full disks and retained outputs."""

from __future__ import annotations

from tasksprint.client import effect_errors
from tasksprint.sdk import machine_faults
from tasksprint.selftest.plant_registry import CLUSTER, plant
from tasksprint.sim.runtime.patch import Patch
from tasksprint.view.jobs import retained_outputs


@plant("single_try", "clients' disks full", "client sick")
def full_disk_costs_a_try(patch: Patch) -> None:
    """A write that fails on a client's full disk uses up one of the task's retries."""
    patch.set(effect_errors, "_kind", lambda error: "protocol")
    patch.set(machine_faults, "of_client_error", lambda error, otherwise: otherwise)


@plant(CLUSTER, "keeping", "shuffle")
def removed_outputs_stay(patch: Patch) -> None:
    """Clients are not notified when their retained outputs are removed."""
    patch.set(retained_outputs, "drop_copy", lambda world, client, number: client.keeps.pop(number, None))
