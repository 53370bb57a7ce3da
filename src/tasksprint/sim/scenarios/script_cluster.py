"""The base of the scenarios in which a real Executor's script uses the simulated cluster."""

from collections.abc import Mapping, Sequence
from random import Random

from tasksprint.sim.executors.boots import Boots
from tasksprint.sim.executors.node_host import ExecutorPrograms
from tasksprint.sim.executors.puppets import Puppets
from tasksprint.sim.executors.script_host import ScriptHost
from tasksprint.sim.runtime.patch import Patch
from tasksprint.sim.runtime.world import MS_US, SECOND_US, World
from tasksprint.sim.scenarios.cluster import SimulatedCluster

# For each fault, the probability in thousandths that a run is forced to include it.
FEATURES = {"client crash": 300, "nodes crash": 200, "client pause": 100, "result lost": 200, "result damaged": 100}
PREEMPTION = (0.0, 0.0, 0.002, 0.02)  # A run has one of these values of `Turns.preemption`.


class ScriptCluster(SimulatedCluster):
    """A cluster with short tasks and faults that target them. A subclass creates the clients and the script."""

    faults_us = 8 * SECOND_US
    preloaded: Sequence[str] = ()  # The modules that the script and the nodes have imported when they start.
    node_environment: Mapping[str, str] = {}

    def __init__(self, world: World) -> None:
        rng = Random(f"script {world.seed}")
        world.about = (
            *world.about,
            "busy",
            *(name for name, share in FEATURES.items() if rng.randrange(1_000) < share),
        )
        super().__init__(world)
        self.faults.per_mille, self.faults.rough_per_mille = 100, 100
        self.client_faults.per_mille = 150
        self.boots = Boots(world)
        self.puppets: Puppets
        self.script: ScriptHost

    def _count_coordinators(self) -> int:
        return 3 if self.world.chance(300) else 1

    def _prepare(self, patch: Patch) -> None:
        super()._prepare(patch)
        self._prepare_puppets(patch)

    def _prepare_puppets(self, patch: Patch) -> None:
        self.puppets = Puppets(self.world, self.folder, patch.constants(), self.preloaded, self.plant)
        self.programs = ExecutorPrograms(
            self.puppets, self.boots, getattr(self, "programs", None), self.node_environment
        )

    def close(self) -> None:
        if hasattr(self, "script") and self.script.running:
            self.script.kill()
        super().close()
        if hasattr(self, "puppets"):
            self.puppets.close()

    def _start_under_faults(self, script: ScriptHost) -> None:
        """Start the script and the clients soon, and aim faults at their work."""
        world, self.script = self.world, script
        script.preemption = world.random.choice(PREEMPTION)
        self.faults.names.append(script.name)
        for client in self.clients:
            world.after(world.between(0, 100) * MS_US, self.client_faults.restart, client)
        world.after(world.between(0, 300) * MS_US, script.start)
        aimed = {**self.client_faults.aimed, "script disconnected": lambda _: self._disconnect_script()}
        world.injector.aim(aimed, world.between(300, 2_000) * MS_US)

    def _disconnect_script(self) -> None:
        self.world.counters.hit("script disconnected")
        self.network.break_connections_of(self.script.name, self.world.between(1, 2_000))

    def _run_fault_phase(self) -> None:
        self._wait(self._ended, self.faults_us)

    def _ended(self) -> bool:
        return self.script.exit_code is not None
