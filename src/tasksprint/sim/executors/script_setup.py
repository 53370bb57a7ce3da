"""What the simulator tells the puppets that run a script and its calls."""

from typing import NamedTuple

from tasksprint.transport import Identity

# The initial error of a wrong clock, about 400 days and 13 hours. It changes every part of a printed date.
CLOCK_ERROR_US = 34_607_071_234_567
# A node that has this variable gets a wrong clock and other entropy, which reveals the names that its calls make up.
OTHER_NAMES = "SIMULATED_OTHER_NAMES"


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
