"""All planted bugs. `PLANTS` maps their names to descriptions, and `planted` activates one."""

from tasksprint.sim.planted_bugs import (  # noqa: F401  # Importing these modules registers their bugs.
    actors,
    agreement,
    calls,
    clients,
    cluster,
    disks,
    executor,
    members,
    roles,
    view,
)
from tasksprint.sim.planted_bugs.registry import PLANTS, planted

__all__ = ["PLANTS", "planted"]
