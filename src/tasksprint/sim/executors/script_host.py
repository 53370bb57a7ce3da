"""The simulated machine on which an Executor's script runs. It connects that puppet to the simulated network."""

import asyncio
import errno
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Protocol, cast

from tasksprint.sim.executors.puppets import SCRIPT, Puppets
from tasksprint.sim.executors.script_setup import ScriptSetup
from tasksprint.sim.lockstep.messages import Request
from tasksprint.sim.lockstep.puppet_process import PuppetProcess
from tasksprint.sim.participants.coordinators import NAME, SECRET
from tasksprint.sim.runtime.hosts import Host
from tasksprint.sim.runtime.network import Network
from tasksprint.sim.runtime.world import World
from tasksprint.transport import Identity


class ScriptContext(Protocol):
    world: World
    network: Network
    addresses: dict[int, str]
    patience_ms: int
    puppets: Puppets


class ScriptHost(Host):
    """A machine that runs a script in the directory `folder`."""

    def __init__(
        self, cluster: ScriptContext, folder: Path, command: Sequence[str], environment: Mapping[str, str]
    ) -> None:
        super().__init__(cluster.world, cluster.network, "script", folder)
        self.exit_code: int | None = None
        self.stdout = self.stderr = b""
        self.pid, self.traceback = 0, ""  # Its real process id, and the exception that has ended it.
        self.warnings: set[str] = set()  # What TaskSprint has logged in the script.
        self.executors = 0  # The number of Executors that the script has created.
        self.entropy = ""  # The seed of the script's own random numbers. By default, it depends on the run's seed.
        self.preemption, self.clock_jump_us = 0.0, 0  # See `ScriptSetup`.
        # The handlers of the puppet's requests, by name. A scenario may add its own.
        self.handlers: dict[str, Callable[..., None]] = {
            "connect": self._connect,
            "connection": lambda number, name, *arguments: self._relays[number].perform(name, *arguments),
            "count": self.world.counters.hit,
            "executor_opened": self._count_executor,
            "raised": partial(setattr, self, "traceback"),
            "started": partial(setattr, self, "pid"),
            "violation": self.world.violate,
            "warned": self.warnings.add,
        }
        self._cluster, self._command, self._environment = cluster, tuple(command), environment
        self._puppet: PuppetProcess
        self._relays: dict[int, _Relay] = {}
        self._events: list[Request] = []
        self._timer_us: int | None = None
        self._is_step_due = False

    def setup(self) -> ScriptSetup:
        cluster, world = self._cluster, self.world
        return ScriptSetup(
            self._command, tuple(cluster.addresses.values()), Identity(SECRET, NAME, "command"), cluster.patience_ms,
            world.seed, tuple(world.about), self.preemption, self.clock_jump_us,
        )  # fmt: skip

    def begin(self) -> None:
        puppets = self._cluster.puppets
        launch = puppets.launch(SCRIPT, (self.setup(),), self.folder, self._environment, self.entropy)
        self._puppet = puppets.start(launch, "the script")
        self._puppet.end_input()
        self._relays, self._events, self._timer_us, self._is_step_due = {}, [], None, False
        self._step()

    def forget(self) -> None:
        self._puppet.close()

    def stacks(self) -> str:
        """Return where the script's threads are waiting, for the report of a script that does not end."""
        if not self.running:
            return ""
        requests = self._puppet.step(self.world.now_us, [("stacks",)])
        return "".join(request[1] for request in requests if request[0] == "stacks")

    def send(self, *event: Any) -> None:
        """Pass an event to the puppet in the next iteration of this machine's loop."""
        self._events.append(event)
        self._step_soon()

    def _step_soon(self) -> None:
        if not self._is_step_due:
            self._is_step_due = True
            self.loop.outside(self._step)

    def _step(self) -> None:
        puppet, events = self._puppet, self._events
        self._events, self._is_step_due = [], False
        requests = puppet.step(self.world.now_us, events)
        self.stdout += puppet.stdout.take()
        self.stderr += puppet.stderr.take()
        for name, *arguments in requests:
            self.handlers[name](*arguments)
        if puppet.exit_code is not None:
            self.exit_code = puppet.exit_code
            self.exit(f"exit code {puppet.exit_code}")
        elif puppet.wake_us is not None and puppet.wake_us != self._timer_us:
            self._timer_us = puppet.wake_us
            self.world.after(max(puppet.wake_us - self.world.now_us, 0), self._expired, self.life, puppet.wake_us)

    def _expired(self, life: int, wake_us: int) -> None:
        if (life, wake_us) == (self.life, self._timer_us):
            self._timer_us = None
            self._step_soon()

    def ended(self, reason: str) -> None:
        """Do nothing, because a script that has exited is not restarted."""

    def _count_executor(self) -> None:
        self.executors += 1

    def _connect(self, number: int, host: str, port: int) -> None:
        self._relays[number] = _Relay(self, number, (host, port))


class _Relay(asyncio.Protocol):
    """The simulator's end of one `RelayedTransport`."""

    def __init__(self, host: ScriptHost, number: int, address: tuple[str, int]) -> None:
        self._host, self._number = host, number
        self._transport: asyncio.Transport | None = None
        self._is_full = self._owes_room = False
        self._connecting = host.loop.create_task(self._connect(address))

    async def _connect(self, address: tuple[str, int]) -> None:
        try:
            await self._host.loop.create_connection(lambda: self, *address)
        except OSError as error:
            self.connection_lost(error)

    def perform(self, name: str, *arguments: Any) -> None:
        """Call a method of the simulated transport for the puppet."""
        if name == "confirm_room":
            self._owes_room = True
            self._confirm_room()
        elif self._transport is None:
            self._connecting.cancel()  # Before it is connected, the puppet can only give up.
        else:
            getattr(self._transport, name)(*arguments)

    def _confirm_room(self) -> None:
        if self._owes_room and not self._is_full:
            self._owes_room = False
            self._send("room")

    def _send(self, *event: Any) -> None:
        self._host.send("connection", self._number, *event)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._send("connected", {name: transport.get_extra_info(name) for name in ("sockname", "peername")})

    def data_received(self, data: bytes) -> None:
        self._send("data", data)

    def connection_lost(self, error: Exception | None) -> None:
        self._send("ended", 0 if error is None else getattr(error, "errno", errno.EIO))

    def pause_writing(self) -> None:
        self._is_full = True

    def resume_writing(self) -> None:
        self._is_full = False
        self._confirm_room()
