"""The reboots of simulated machines, and the check that a machine still knows the script's directory after one.

A simulated mark of a directory has the time at which it was made, and proves nothing on a machine that has booted since
(`lockstep.puppet`).
"""

from tasksprint.sim.lockstep.messages import BOOTED_US
from tasksprint.sim.runtime.world import World


class Boots:
    """When each machine has last booted, and which marks it has accepted."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._booted_us: dict[str, int] = {}
        self._accepted: set[tuple[str, str, str, int]] = set()

    def reboot(self, machine: str) -> None:
        self._booted_us[machine] = self._world.now_us

    def variables(self, machine: str) -> dict[str, str]:
        """Return what a node on the machine finds in its environment."""
        return {BOOTED_US: str(self._booted_us[machine])} if machine in self._booted_us else {}

    def judged(self, machine: str, job_id: str, path: str, marked_us: int, *, is_accepted: bool) -> None:
        """Check a node's verdict on a mark."""
        key = machine, job_id, path, marked_us
        if is_accepted:
            self._accepted.add(key)
            if marked_us < self._booted_us.get(machine, 0):
                self._world.counters.hit("directory recognized after a reboot")
        elif key in self._accepted:
            self._world.violate("directories", f"{machine} has shared the script's directory, but no longer knows it")
