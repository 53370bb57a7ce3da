"""Kills one program before a cgroup runs out of memory, so that the kernel does not kill all processes in the group.

Normally the kernel kills only the largest program, and this module is not needed. But with `memory.oom.group`, which
Kubernetes sets, the kernel kills the whole container. A task's `memory` option prevents that only in part, because it
limits each process separately and does not cover shared memory. So `MemoryWatch` polls the group's memory usage, more
often as the usage nears the limit. A program that allocates very quickly can still reach the limit first.
"""

import asyncio
from typing import Protocol

from tasksprint.limits import MIB
from tasksprint.programs.cgroup_limits import MemoryLimit, memory_limits

RESERVE_MAX = 512 * MIB
# The highest rate at which memory use is assumed to grow. It determines how soon the next check is due.
GROWTH_BYTES_PER_S = 8 << 30
CHECK_MIN_S, CHECK_MAX_S = 0.01, 1.0
RELEASE_S = 0.1  # The time that a killed program's child processes get to release their memory.


class Killable(Protocol):
    """A program that `MemoryWatch` may kill to free memory."""

    exit_code: int | None
    trouble: str
    memory_limit: int

    def resident_bytes(self) -> int: ...

    def kill(self) -> None: ...


def reserve(limit: MemoryLimit) -> int:
    """Return how many bytes of a cgroup's memory limit are withheld from tasks.

    Half of this reserve is for the daemon. The other half is the safety margin at which `MemoryWatch` kills a program.
    """
    return min(limit.size // 4, RESERVE_MAX) if limit.kills_all else 0


class MemoryWatch:
    """Kills one of a daemon's programs when the cgroup is about to run out of memory.

    It does nothing unless reaching the memory limit would kill all processes in the group, including the daemon.
    """

    def __init__(self) -> None:
        self._limit = next((limit for limit in memory_limits() if limit.kills_all), None)
        self._programs: list[Killable] = []
        self._victim: Killable | None = None
        self._timer: asyncio.TimerHandle | None = None

    def add(self, program: Killable) -> None:
        """Watch a program until it exits."""
        if self._limit is not None:
            self._programs.append(program)
            if self._timer is None:
                self._check_after(CHECK_MIN_S)

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._programs, self._victim, self._timer = [], None, None

    def _check_after(self, delay_s: float) -> None:
        self._timer = asyncio.get_running_loop().call_later(delay_s, self._check)

    def _check(self) -> None:
        assert self._limit is not None
        self._programs = [program for program in self._programs if program.exit_code is None]
        if not self._programs:
            self.close()
        elif self._victim is None:
            free = self._limit.size - reserve(self._limit) // 2 - self._limit.used()
            if free < 0:
                self._kill_largest(self._limit)
            self._check_after(min(max(free / GROWTH_BYTES_PER_S, CHECK_MIN_S), CHECK_MAX_S))
        elif self._victim.exit_code is None:
            self._check_after(CHECK_MIN_S)
        else:
            self._victim = None
            self._check_after(RELEASE_S)

    def _kill_largest(self, limit: MemoryLimit) -> None:
        """Kill the program whose memory use exceeds its task's `memory` option by the largest amount."""
        sizes = [(program, program.resident_bytes()) for program in self._programs]
        if sum(size for _, size in sizes) < reserve(limit):
            # The watched programs use little memory, so killing one would not help. Other processes in the cgroup, such
            # as another daemon's programs, must be using the memory.
            return
        victim, size = max(sizes, key=lambda pair: pair[1] - pair[0].memory_limit)
        victim.trouble = (
            f"out of memory: it used {size // MIB:,} MiB when its container was close to the limit of "
            f"{limit.size // MIB:,} MiB"
        )
        victim.kill()
        self._victim = victim
