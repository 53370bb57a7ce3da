"""How much memory this machine has for tasks."""

import os

from tasksprint.programs.cgroup_limits import memory_limits
from tasksprint.programs.memory_watch import reserve
from tasksprint.programs.slurm_allocation import allocation


def memory_bytes() -> int:
    """Return the number of bytes of memory available to tasks, or 0 if that is unknown.

    This is the lowest of the physical memory, the cgroups' limits and Slurm's allocation. If exceeding a cgroup's limit
    would make the kernel kill the client too, a safety margin is subtracted from that limit.
    """
    sizes = [_physical_bytes(), *(limit.size - reserve(limit) for limit in memory_limits())]
    if allocated := allocation():
        sizes.append(allocated.memory)
    return min((size for size in sizes if size > 0), default=0)


def _physical_bytes() -> int:
    try:
        return os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    except ValueError, OSError, AttributeError:
        return 0
