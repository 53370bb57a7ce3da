"""Runs a user's script without faults and then under seeds, and says how its outputs differ."""

from __future__ import annotations

import hashlib
import os
import tempfile
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tasksprint.limits import MIB
from tasksprint.sim.runtime.world import Violation, World
from tasksprint.sim.scenarios.user_script import Extent, Script, UserScriptCluster
from tasksprint.sim.user_scripts.folder_copy import FolderCopy
from tasksprint.sim.user_scripts.outputs import STDOUT, Content, Difference, Outputs, Reference, content_of
from tasksprint.sim.user_scripts.source import slow_imports

# How far the script's clock jumps at each reading in the run that reveals which outputs depend on it. A script with a
# deadline may fail with a large jump, so smaller ones are tried next.
CLOCK_JUMPS_US = (61_712_345, 1_312_345, 12_345)
TEXT_BYTES = 16 * MIB  # Of a larger file, only a digest is compared.


class CannotTest(Exception):
    """The script does not work in the simulator even without faults."""


@dataclass(frozen=True)
class Run:
    """One run of the script under a seed."""

    seed: int
    has_faults: bool
    differences: list[Difference]
    counters: Counter[str]
    repeated: Counter[str]  # For each function, how many of its calls ran more than once.
    trace: list[str]


def has_faults(seed: int) -> bool:
    """Return whether a seed has faults. The others vary only the duration of calls, and come first."""
    return seed % 10 >= 3


class Trial:
    """The runs of one script. Call `run_undisturbed` first."""

    def __init__(self, copy: FolderCopy, script: Script) -> None:
        self._copy, self._script = copy, script
        self.reference: Reference
        self.extent: Extent

    def run_undisturbed(self) -> None:
        """Find out what the script produces without faults. Raises CannotTest."""
        cluster, outputs = self._run(World(0), None, has_faults=False)
        if outputs.exit_code != 0:
            end = "does not end" if outputs.exit_code is None else f"exits with status {outputs.exit_code}"
            raise CannotTest(f"even without faults, the script {end}:\n{outputs.errors.rstrip()}".rstrip(":\n"))
        if not cluster.script.executors:
            raise CannotTest("the script has not created an Executor, so there is nothing to test")
        self.extent = Extent(len(cluster.runs), cluster.world.now_us - cluster.began_us, cluster.longest_us)
        others = (self._run(World(0), None, has_faults=False, clock_jump_us=jump)[1] for jump in CLOCK_JUMPS_US)
        self.reference = Reference(outputs, next((other for other in others if other.exit_code == 0), outputs))

    def run(self, seed: int, *, trace: bool = False) -> Run:
        world = World(seed, trace=trace)
        cluster, outputs = self._run(world, self.extent, has_faults=has_faults(seed))
        names = (cluster.names.get(task, "") for task, count in cluster.runs.items() if count > 1)
        repeated = Counter(name for name in names if name and not name.startswith("$"))
        differences = self.reference.differences(outputs)
        return Run(seed, has_faults(seed), differences, world.counters, repeated, world.lines or [])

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

        contents: dict[str, Content] = {STDOUT: content_of(plain(script.stdout))}
        for name, path in self._copy.changes().items():
            if path is not None and path.stat().st_size > TEXT_BYTES:
                with path.open("rb") as file:
                    contents[f"the file {name}"] = hashlib.file_digest(file, "sha256").digest()
            else:
                contents[f"the file {name}"] = None if path is None else content_of(plain(path.read_bytes()))
        errors = plain(cluster.stall.encode() or script.stderr).decode(errors="replace")
        return cluster, Outputs(script.exit_code, errors, contents)


@contextmanager
def trial_of(
    path: Path, arguments: Sequence[str], *, clients: int | None, slots: int | None, labels: Sequence[str]
) -> Iterator[Trial]:
    """Yield the trial of a script, and remove the copy of its directory afterwards. Raises TooLarge or OSError."""
    path = path.resolve()
    with tempfile.TemporaryDirectory(prefix="tasksprint-sim-") as parent:
        copy = FolderCopy(path.parent, Path(parent).resolve() / (path.parent.name or "root"))
        yield Trial(copy, Script(copy.path, [path.name, *arguments], slow_imports(path), clients, slots, labels))
