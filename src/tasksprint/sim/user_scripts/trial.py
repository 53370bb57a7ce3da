"""Runs a user's script without faults and then under seeds, and says how its outputs differ."""

from __future__ import annotations

import os
import tempfile
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tasksprint.sim.runtime.world import Violation, World
from tasksprint.sim.scenarios.user_script import Activity, Extent, Script, UserScriptCluster
from tasksprint.sim.user_scripts.advice import simulator_limits
from tasksprint.sim.user_scripts.file_contents import read_changes
from tasksprint.sim.user_scripts.folder_copy import FolderCopy
from tasksprint.sim.user_scripts.outputs import STDOUT, Difference, Ignored, Outputs, Reference, content_of, last_error
from tasksprint.sim.user_scripts.source import slow_imports

# How far the script's clock jumps at each reading in the run that reveals which outputs depend on it. A script with a
# deadline may fail with a large jump, so smaller ones are tried next.
CLOCK_JUMPS_US = (61_712_345, 1_312_345, 12_345)


class CannotTest(Exception):
    """The script does not work in the simulator even without faults."""


@dataclass(frozen=True)
class Run:
    """One run of the script under a seed."""

    seed: int
    has_faults: bool
    differences: list[Difference]
    counters: Counter[str]
    activity: Activity
    trace: list[str]


def has_faults(seed: int) -> bool:
    """Return whether a seed has faults. The others vary only the duration of calls, and come first."""
    return seed % 10 >= 3


class Trial:
    """The runs of one script. Call `run_undisturbed` first."""

    def __init__(self, copy: FolderCopy, script: Script, ignored: Ignored) -> None:
        self._copy, self._script, self._ignored = copy, script, ignored
        self.reference: Reference
        self.extent: Extent

    def run_undisturbed(self) -> None:
        """Find out what the script produces without faults. Raises CannotTest."""
        cluster, outputs = self._run(World(0), None, has_faults=False)
        if outputs.exit_code != 0:
            end = "does not end" if outputs.exit_code is None else f"exits with status {outputs.exit_code}"
            report = f"even without faults, the script {end}:\n{outputs.errors.rstrip()}".rstrip(":\n")
            raise CannotTest("\n".join([report, *simulator_limits(last_error(outputs.errors))]))
        if not cluster.script.executors:
            raise CannotTest("the script has not created an Executor, so there is nothing to test")
        self.extent = Extent(len(cluster.runs), cluster.world.now_us - cluster.began_us, cluster.longest_us)
        others = (self._run(World(0), None, has_faults=False, clock_jump_us=jump)[1] for jump in CLOCK_JUMPS_US)
        self.reference = Reference(outputs, next((other for other in others if other.exit_code == 0), outputs))

    def run(self, seed: int, *, trace: bool = False) -> Run:
        world = World(seed, trace=trace)
        cluster, outputs = self._run(world, self.extent, has_faults=has_faults(seed))
        differences = self.reference.differences(outputs)
        return Run(seed, has_faults(seed), differences, world.counters, cluster.activity(), world.lines or [])

    def _run(
        self, world: World, extent: Extent | None, *, has_faults: bool, clock_jump_us: int = 0
    ) -> tuple[UserScriptCluster, Outputs]:
        self._copy.renew()
        cluster = UserScriptCluster(world, self._script, extent, has_faults=has_faults, clock_jump_us=clock_jump_us)
        try:
            cluster.run()
        except Violation as violation:
            if violation.checker != "stuck":
                raise
            cluster.stall = violation.detail
        script = cluster.script

        def plain(data: bytes) -> bytes:
            """Remove the temporary paths, of which the simulator's own differs between runs."""
            data = data.replace(os.fsencode(self._copy.path), os.fsencode(self._copy.original))
            return data.replace(os.fsencode(cluster.folder), os.fsencode(tempfile.gettempdir()))

        changes = {name: path for name, path in self._copy.changes().items() if not self._ignored.has_file(name)}
        files = read_changes(self._copy.path, changes, plain)
        contents = {STDOUT: content_of(plain(script.stdout))} | {f"the file {name}": files[name] for name in files}
        contents = {name: self._ignored.without_lines(content) for name, content in contents.items()}
        errors = plain(cluster.stall.encode() or script.stderr).decode(errors="replace")
        return cluster, Outputs(script.exit_code, errors, contents)


@contextmanager
def trial_of(
    path: Path,
    arguments: Sequence[str],
    *,
    clients: int | None,
    slots: int | None,
    labels: Sequence[str],
    ignored: Ignored,
) -> Iterator[Trial]:
    """Yield the trial of a script, and remove the copy of its directory afterwards. Raises TooLarge or OSError."""
    path = path.resolve()
    with tempfile.TemporaryDirectory(prefix="tasksprint-sim-") as parent:
        copy = FolderCopy(path.parent, Path(parent).resolve() / (path.parent.name or "root"))
        yield Trial(
            copy, Script(copy.path, [path.name, *arguments], slow_imports(path), clients, slots, labels), ignored
        )
