"""Starts the real processes of one run, and makes sure that they end with it."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from tasksprint.sim.lockstep.messages import Launch
from tasksprint.sim.lockstep.puppet_process import PuppetProcess, fork_server
from tasksprint.sim.runtime.world import World

SCRIPT, NODE = "tasksprint.sim.executors.script_puppet", "tasksprint.sim.executors.node_puppet"


class Puppets:
    """The puppets of one run."""

    def __init__(
        self,
        world: World,
        folder: Path,
        constants: Sequence[tuple[str, str, int]],
        preloaded: Sequence[str],
        plant: tuple[str, str] | None,
    ) -> None:
        """Prepare to start puppets that have the given limits and have already imported the modules `preloaded`."""
        self._world, self._folder, self._constants, self._plant = world, folder, tuple(constants), plant
        self._server = fork_server([SCRIPT, NODE, *preloaded, *(plant or ())[:1]])
        self._started: list[PuppetProcess] = []
        self._launches = 0

    def launch(
        self, main: str, arguments: tuple[Any, ...], folder: Path, environment: Mapping[str, str], entropy: str = ""
    ) -> Launch:
        """Describe a new puppet. Unless `entropy` is given, its random numbers differ from those of all others."""
        self._launches += 1
        timing = f"{self._world.seed} puppet {self._launches}"
        return Launch(
            main, arguments, str(folder), dict(environment), entropy or timing, timing, self._world.now_us,
            str(self._folder), self._plant, self._constants,
        )  # fmt: skip

    def start(self, launch: Launch, name: str) -> PuppetProcess:
        self._started.append(PuppetProcess(self._server, launch, name))
        return self._started[-1]

    def close(self) -> None:
        while self._started:
            self._started.pop().close()
