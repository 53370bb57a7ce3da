"""The scenario that runs a generated Executor program, which compares every outcome with that of plain Python."""

from collections.abc import Callable
from typing import Any

from tasksprint.client.data.channels import Channels
from tasksprint.client.data.direct_calls import ActorCall
from tasksprint.client.data.fetch_server import FetchServer
from tasksprint.client.data.ranges import Range
from tasksprint.client.logs.output_queue import OutputQueue
from tasksprint.limits import RETURN_MS
from tasksprint.selftest.checkers.saved_actors import SavedActorChecker
from tasksprint.selftest.checkers.second_starts import SecondStartChecker
from tasksprint.selftest.executor_programs import generator
from tasksprint.selftest.faults.firewall import FIREWALL, running_host
from tasksprint.selftest.scenarios.checked_cluster import CheckedCluster
from tasksprint.sim.executors.script_host import ScriptHost
from tasksprint.sim.observers.checker import Checker
from tasksprint.sim.runtime.patch import Patch
from tasksprint.sim.runtime.world import MS_US, SECOND_US, World
from tasksprint.sim.scenarios.script_cluster import ScriptCluster
from tasksprint.view.actors import saved_states
from tasksprint.view.state import task_pages
from tasksprint.worker.file_requests import FILES

SHOWN_CHARS = 2_000  # How much of the script's stderr a failure shows.


class ExecutorCluster(ScriptCluster, CheckedCluster):
    """One run of a generated program."""

    ends_us = 180 * SECOND_US  # Each of several actors may have to wait for the holders of its saved state.

    def __init__(self, world: World) -> None:
        self._kinds = generator.choose_kinds(world.seed, world.about)
        self.preloaded = generator.modules_for(self._kinds)
        self._may_kill_script = generator.NAMED in self._kinds
        self._has_rebooted = False
        if not world.about and world.seed % 8 == 3:
            world.about = (FIREWALL,)
        super().__init__(world)
        self.disk_errors.per_mille = 30

    def _prepare(self, patch: Patch) -> None:
        super()._prepare(patch)
        if not {"actors", "awaited", "handles", generator.NAMED}.isdisjoint(self._kinds):
            # The arguments of a step that saves an actor change later, which is allowed only below this limit.
            patch.set(task_pages, "LARGE_BYTES", vars(saved_states)["LARGE_BYTES"])
        if self.world.has("letters cut", self.world.seed % 2 == 1):
            patch.wrap(Channels, "posted", self._cutting)
            patch.wrap(Channels, "write_mail", self._cutting)
            patch.wrap(ActorCall, "start", self._cutting)
            patch.wrap(Range, "take", self._cutting)
        if self.world.has("answers cut", not self.world.about and self.world.seed % 8 == 7):
            patch.wrap(OutputQueue, "take", self._cutting_answers)
        if self.world.has("holder of files lost", not self.world.about and self.world.seed % 8 == 6):
            patch.wrap(FetchServer, "_fetches", self._losing_holder)

    def _losing_holder(self, fetches: Callable[..., None]) -> Callable[..., None]:
        """Sometimes crash a client that is asked for a call's files, for so long that the call runs again."""
        world = self.world

        def lose(name: str) -> None:
            self.network.break_connections_of(name, 1)
            world.after(0, self.client_faults.crash, next(it for it in self.clients if it.name == name), 4 * SECOND_US)

        def handle(server: FetchServer, link: Any, message: Any, now_ms: int) -> None:
            if getattr(message, "key", "") == FILES and world.chance(300):
                world.injector.inject("holder of files lost", lose, running_host())
            fetches(server, link, message, now_ms)

        return handle

    def _cutting_answers(self, take: Callable[[OutputQueue], Any]) -> Callable[[OutputQueue], Any]:
        """Sometimes break a client's connections while it sends something to the script."""
        world = self.world

        def taking(queue: OutputQueue) -> Any:
            if (chunk := take(queue)) is not None and world.chance(50):
                world.after(
                    0, world.injector.inject, "answers cut", self.network.break_connections_of, running_host(), 1
                )
            return chunk

        return taking

    def _cutting(self, requested: Callable[..., None]) -> Callable[..., None]:
        """Wrap a client's handler of letters or calls, so that the script sometimes loses that client."""
        world = self.world

        def cut(client: str) -> None:
            world.counters.hit("letters cut")
            if world.chance(500):
                self.network.break_connections_of(client, MS_US)
            else:
                pairs = [(client, self.script.name), (self.script.name, client)]
                self.faults.cut_for(pairs, world.between(10, 20_000) * MS_US)

        def handle(*arguments: Any) -> None:
            requested(*arguments)
            if world.chance(50):
                world.after(world.between(0, 2 * MS_US), world.injector.inject, "letters cut", cut, running_host())

        return handle

    def _checkers(self) -> list[Checker]:
        self._starts = SecondStartChecker(lambda: self.shadow.running_jobs())
        return [*super()._checkers(), SavedActorChecker(self._holders), self._starts]

    def _holders(self, job_id: str, task: int) -> list[str]:
        return [client.name for client in self.clients if client.has_result(job_id, task)]

    def _populate(self) -> None:
        world = self.world
        for _ in range(world.between(2, 3)):
            self.add_client(start=False)
        command = generator.write_script(self.folder / "script", world.seed, self._kinds)
        script = ScriptHost(self, self.folder / "script", command, {"TZ": "UTC0"})  # The same on each machine.
        script.handlers["started_twice"] = self._starts.started_twice
        self._start_under_faults(script)
        if world.chance(200):
            world.injector.repeat("script pause", lambda: script.pause(world.between(10, 3_000) * MS_US), 2 * SECOND_US)
        if "actors" in self._kinds and world.has("holders reboot", world.seed % 8 == 5):
            world.injector.repeat("holders reboot", self._reboot_holders, 50 * MS_US)
        if self._may_kill_script:
            script.handlers["finished"] = self._spare_script
            world.injector.repeat("script killed", self._kill_script, 1_500 * MS_US)
            if world.has("machines reboot", world.seed % 2 == 0):
                world.injector.repeat("machines reboot", self._reboot_machines, 3 * SECOND_US)

    def _reboot_machines(self) -> None:
        """Reboot all clients, once. The marks of the script's directory then prove nothing."""
        if not self._has_rebooted:
            self._has_rebooted = True
            for client in self.clients:
                self.client_faults.reboot(client, self.world.between(10, 3_000) * MS_US)
                self.boots.reboot(client.name)

    def _reboot_holders(self) -> None:
        """Take all holders of a large saved state down for longer than RETURN_MS, while a new client joins."""
        world, jobs = self.world, self.shadow.running_jobs()
        saves = [(job, *each) for job in jobs for actor in job.actors.values() for each in actor.saves.items()]
        safe = [job.tasks[task].holders for job, task, save in saves if save.is_safe and not save.is_logged]
        if self._has_rebooted or not any(safe):
            return
        self._has_rebooted = True
        world.counters.hit("holders of a saved state rebooted")
        for client in [client for client in self.clients if client.name in safe[-1]]:
            self.client_faults.reboot(client, (RETURN_MS + world.between(5_000, 10_000)) * MS_US)
        self.add_client()

    def _kill_script(self) -> None:
        if self._may_kill_script and self.script.running:
            self.world.counters.hit("script killed")
            self.script.crash()
            self.world.after(self.world.between(0, 2_000) * MS_US, self.script.start)

    def _spare_script(self) -> None:
        """Stop killing the script, which is about to end its job."""
        self._may_kill_script = False

    def add_client(self, *, start: bool = True) -> None:
        super().add_client(start=False)
        client = self.clients[-1]
        client.mean_us = self.world.between(1, 40) * MS_US
        if start:
            client.start()

    def _await_ends(self) -> None:
        self._until(self._ended, self.ends_us, "the script has not ended")
        errors = self._errors()
        if self.script.exit_code:
            last_line = errors.strip().rpartition("\n")[2]
            self.world.violate("executor", f"the script exits with code {self.script.exit_code}: {last_line}\n{errors}")
        self._until(lambda: not self.shadow.running_jobs(), self.ends_us, "the job outlives its script")

    def _describe(self) -> str:
        return f"{super()._describe()}\n{self.script.stacks()}\n{self._errors()}".rstrip()

    def _errors(self) -> str:
        return self.script.stderr.decode(errors="replace")[-SHOWN_CHARS:]
