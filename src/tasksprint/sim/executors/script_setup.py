"""What the simulator tells the guest that runs a script."""

from __future__ import annotations

from typing import NamedTuple

from tasksprint.transport import Identity


class ScriptSetup(NamedTuple):
    command: tuple[str, ...]  # The script's path and its arguments.
    coordinators: tuple[str, ...]
    identity: Identity
    patience_ms: int
    seed: int
    about: tuple[str, ...]  # See `World.about`.
    preemption: float  # See `Turns.preemption`.
    # If this is not 0, the clock that the script itself reads is wrong, and jumps this far at each reading.
    clock_jump_us: int
