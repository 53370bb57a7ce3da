"""The virtual clock and the seeded random sources that a user's program sees inside the simulator.

A program that reads the clock or an unseeded random source is nondeterministic. The simulator must find that mistake,
and a seed must reproduce it. During a run, the clock therefore shows virtual time, and sources that normally use the
system's entropy use the seed. `time.sleep` takes virtual time, and reading the clock takes one microsecond.
"""

from __future__ import annotations

import io
import sys
from random import Random

from tasksprint.sim.runtime.patch import Patch
from tasksprint.sim.runtime.system_sources import replace_clocks, replace_entropy, seed_global_generators
from tasksprint.sim.runtime.world import SECOND_US, World


class VirtualEnvironment:
    """Replaces the clock and the random sources from `enter` until the patch is undone."""

    def __init__(self) -> None:
        self.world: World | None = None
        self._slept_us = 0

    def enter(self, world: World, patch: Patch) -> None:
        self.world, self._slept_us = world, 0
        replace_clocks(patch, self._read_us, self._sleep)
        # In a real process, stdin carries the protocol, so user code cannot read it.
        patch.set(sys, "stdin", io.StringIO())
        replace_entropy(patch, Random(world.seed).randbytes)
        seed_global_generators(world.seed)

    def slept_us(self) -> int:
        """Return how long the program has slept since the last call."""
        slept, self._slept_us = self._slept_us, 0
        return slept

    def _read_us(self) -> int:
        assert self.world is not None
        self._slept_us += 1  # Advance the clock, so that a busy wait ends.
        return self.world.now_us + self._slept_us

    def _sleep(self, seconds: float) -> None:
        self._slept_us += int(seconds * SECOND_US)
