"""Runs a user's Executor script once, on a cluster with or without faults.

The cluster has its real limits, and only faults that TaskSprint promises to tolerate. It has no checkers, because the
subject of the test is the script.
"""

import os
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tasksprint.executor.runtime.task_builder import STEP_PREFIX
from tasksprint.sim.executors.script_host import ScriptHost
from tasksprint.sim.runtime.patch import Patch
from tasksprint.sim.runtime.world import MS_US, SECOND_US, World
from tasksprint.sim.scenarios.cluster import waits
from tasksprint.sim.scenarios.script_cluster import ScriptCluster
from tasksprint.view.placement import gpu_labels
from tasksprint.view.tasks import retries

CLIENTS, SLOTS, GPUS = 3, 8, ("0", "1")  # The default size of the cluster, and the GPUs of each client.
GATHER_US = 2 * SECOND_US  # Without faults, every client has registered by this time.
STALLED_US = 300 * SECOND_US  # A script is assumed to hang if it prints nothing and no call ends for this long.
FAULTS_MAX_US = 60 * SECOND_US
TASK_MAX_US = 50 * MS_US  # The upper limit of the mean time that the simulator adds to a call.
CRASHES_AT_WORK = 2  # How many clients are crashed during a call in an average run with faults.
CRASH_CHANCE_MAX = 0.7  # Even in a script with very few calls, a call has a chance to finish without a crash.


@dataclass(frozen=True)
class Script:
    """A user's script, and the cluster that it needs."""

    folder: Path
    command: Sequence[str]
    preloaded: Sequence[str] = ()
    clients: int | None = None
    slots: int | None = None
    labels: Sequence[str] = ()


@dataclass(frozen=True)
class Extent:
    """How much a script does in a run without faults."""

    tasks: int
    virtual_us: int
    longest_us: Mapping[str, int]  # The duration of the longest task of each name.


@dataclass(frozen=True)
class Activity:
    """What the tasks of one run have done, in the user's terms."""

    repeated: Counter[str]  # For each function, actor and stream, how many of its tasks ran more than once.
    has_rerun_calls: bool  # Whether a plain call ran more than once.
    has_resumed: bool  # Whether a call resumed from a checkpoint.
    has_actors: bool
    has_streams: bool


class UserScriptCluster(ScriptCluster):
    """One run of a user's script."""

    def __init__(
        self, world: World, script: Script, extent: Extent | None, *, has_faults: bool, clock_jump_us: int = 0
    ) -> None:
        """Without an `extent`, calls take hardly any time. `clock_jump_us` is described in `ScriptSetup`."""
        self._has_faults, self._clock_jump_us = has_faults, clock_jump_us
        if not has_faults:
            world.drift = 0
        super().__init__(world)
        self.preloaded, self.node_environment = script.preloaded, os.environ
        self.needs_all_clients = True
        # A call rightly fails if one machine after another cannot start Python or store its result. No script can
        # prevent that, so these faults would only cause false alarms.
        del self.client_faults.kinds["client sick"], self.client_faults.aimed["client sick"]
        self.runs: Counter[tuple[str, int]] = Counter()  # How often each (job id, task) has started on a node.
        self.names: dict[tuple[str, int], str] = {}
        self.longest_us: Counter[str] = Counter()  # See `Extent`.
        self._has_resumed = False
        self._started_us: dict[tuple[str, int], int] = {}
        self.stall = ""  # Why the script has not ended, if it has not.
        self.began_us = 0
        self._user_script, self._extent = script, extent
        if extent is not None:
            self.faults_us = min(self.faults_us + 2 * extent.virtual_us, FAULTS_MAX_US)

    def activity(self) -> Activity:
        # Only an actor has a constructor. The other steps with this prefix belong to streams.
        steps = {name for name in self.names.values() if name.startswith(STEP_PREFIX)}
        actors = {name.removesuffix(".__init__") for name in steps if name.endswith(".__init__")}

        def owner(name: str) -> str:
            if name not in steps:
                return name
            actor = name if name in actors else name.rpartition(".")[0]
            return actor if actor in actors else f"stream {name.removeprefix(STEP_PREFIX)}"

        names = (self.names.get(task, "") for task, count in self.runs.items() if count > 1)
        repeated = [name for name in names if name and not name.startswith("$")]
        return Activity(
            Counter(map(owner, repeated)),
            has_rerun_calls=not steps.issuperset(repeated),
            has_resumed=self._has_resumed,
            has_actors=bool(actors),
            has_streams=not actors.issuperset(map(owner, steps)),
        )

    def _count_coordinators(self) -> int:
        return super()._count_coordinators() if self._has_faults else 1

    def _prepare(self, patch: Patch) -> None:
        # Real machines rarely die so often that a call is suspected of killing them.
        patch.set(retries, "CLIENT_DEATHS", 1_000)
        self._prepare_puppets(patch)

    def add_client(self, *, start: bool = True) -> None:
        super().add_client(start=False)
        client, script = self.clients[-1], self._user_script
        client.slots, client.gpus = script.slots or SLOTS, GPUS
        client.labels = [*script.labels, *gpu_labels.offered(len(GPUS))]
        # The added time is kept small for a script with many calls, so that its run stays short.
        most_us = min(self.faults_us // max(self._extent.tasks, 1), TASK_MAX_US) if self._extent else 0
        client.mean_us = self.world.between(most_us // 10, most_us) + 100
        if start:
            client.start()

    def _run(self) -> None:
        for _ in range(self._user_script.clients or CLIENTS):
            self.add_client(start=False)
        script = self.script = ScriptHost(self, self._user_script.folder, self._user_script.command, os.environ)
        # The script's own random numbers are the same in every run, because they do not depend on faults.
        script.entropy, script.clock_jump_us = "script", self._clock_jump_us
        self.behaviour.task_started, self.behaviour.task_stopped = self._task_started, self._task_stopped
        for host in self.coordinators.values():
            host.start()
        if self._has_faults:
            self._run_with_faults(script)
        else:
            for client in self.clients:
                client.start()
            self.world.run(GATHER_US)
            self.began_us = self.world.now_us
            script.start()
        self._await_ends()

    def _run_with_faults(self, script: ScriptHost) -> None:
        self._start_under_faults(script)
        if self.world.seed % 4 == 0:  # By chance alone, few of the default seeds would have this fault.
            self.world.injector.repeat("script disconnected", self._disconnect_script, SECOND_US)
        self.faults.begin()
        self.client_faults.begin(self.faults_us)
        self._run_fault_phase()
        self._heal()

    def _task_started(self, task: tuple[str, int], node: Any) -> None:
        self.runs[task] += 1
        self._started_us[task] = self.world.now_us
        job = self.shadow.find_job(task[0])
        if job is not None and (known := job.tasks.get(task[1])) is not None:
            self.names[task] = known.spec.name
            self._has_resumed |= task[1] in job.task_data.checkpoints
        if self._has_faults and self._extent:
            self._plan_crash(task, node.machine, self._extent)

    def _plan_crash(self, task: tuple[str, int], machine: str, extent: Extent) -> None:
        """Sometimes crash the machine at a random point of the task that it has just started.

        Faults at random times would rarely hit the few calls of a short script.
        """
        world = self.world
        if world.random.random() < min(CRASHES_AT_WORK / max(extent.tasks, 1), CRASH_CHANCE_MAX):
            client = next(client for client in self.clients if client.name == machine)
            own_us = min(extent.longest_us.get(self.names.get(task, ""), 0), max(self.faults_us - world.now_us, 0))
            delay_us = world.between(0, own_us + client.mean_us)
            world.after(delay_us, world.injector.inject, "crash at work", self.client_faults.crash, client)

    def _task_stopped(self, task: tuple[str, int], node: Any) -> None:
        name = self.names.get(task, "")
        self.longest_us[name] = max(self.longest_us[name], self.world.now_us - self._started_us[task])

    def _await_ends(self) -> None:
        while not self._ended():
            before = self._progress()
            if not self._wait(lambda: self._ended() or self._progress() != before, STALLED_US):  # noqa: B023
                reasons = [waits(job, self.shadow) for job in self.shadow.running_jobs()]
                rule = f"No call has ended and nothing was printed for {STALLED_US // SECOND_US // 60} virtual minutes."
                rule += " If a call or a sleep is meant to take that long, shorten it for this test."
                self.stall = "\n".join(filter(None, [rule, *reasons, self.script.stacks()]))
                return

    def _progress(self) -> tuple[object, ...]:
        return len(self.script.stdout), [(job.counts.done, job.counts.failed) for job in self.shadow.running_jobs()]
