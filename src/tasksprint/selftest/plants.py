"""All planted bugs. `PLANTS` maps their names to descriptions, and `planted` activates one."""

from tasksprint.selftest.plant_registry import PLANTS, planted
from tasksprint.selftest.planted_bugs import (  # noqa: F401  # Importing these modules registers their bugs.
    actors,
    agreement,
    calls,
    channels,
    clients,
    cluster,
    disks,
    executor,
    members,
    roles,
    view,
)

__all__ = ["PLANTS", "planted"]
