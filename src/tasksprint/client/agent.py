"""The client's asyncio shell: it connects the state machine in `core` to sockets, node processes, files and time.

Every event is passed to the core immediately. The effects that the core requests are performed once per event loop
iteration (see `transport.effect_loop`), so a thousand finished tasks cost one round of effects, not a thousand.

`Agent` only creates the parts of the shell, connects them, and starts and stops them. They reach the core through the
`Runtime`, and none of them knows the agent.

    Events for the core                                Effects of the core
    CoordinatorConnection   messages                   CoordinatorConnection   dial and send
    NodeEvents              what nodes report          NodeLifecycle, Runs     start nodes, and run tasks on them
    Arrivals                results and fetched data   Stores, OutputStore     keep and delete data
    FetchServer             requests of peers          FetchQueue, FetchServer fetch and serve data
"""

import asyncio
import os
import secrets
import time
from collections.abc import Callable

from tasksprint import limits
from tasksprint.basics import exit_codes
from tasksprint.client.config import Config
from tasksprint.client.connection.coordinator_connection import CoordinatorConnection
from tasksprint.client.core import effects
from tasksprint.client.core.client import ClientCore
from tasksprint.client.data.arrivals import Arrivals
from tasksprint.client.data.caller_uploads import CallerUploads
from tasksprint.client.data.fetch_queue import FetchQueue
from tasksprint.client.data.fetch_server import FetchServer
from tasksprint.client.data.integrity import IntegrityChecker
from tasksprint.client.data.joined_uploads import join
from tasksprint.client.data.output_store import OutputStore
from tasksprint.client.data.ranges import Ranges, RangeServices
from tasksprint.client.data.result_copier import ResultCopier
from tasksprint.client.data.stores import Stores
from tasksprint.client.data.warrants import Warrants
from tasksprint.client.data_dir import set_aside_checkpoints
from tasksprint.client.nodes.events import NodeEvents
from tasksprint.client.nodes.lifecycle import NodeLifecycle
from tasksprint.client.nodes.runs import Runs
from tasksprint.client.nodes.table import NodeTable
from tasksprint.client.runtime import Performers, Runtime
from tasksprint.programs import gpus
from tasksprint.programs.processes import Processes, SystemProcesses
from tasksprint.storage import disk
from tasksprint.transfer.fetch import Fetcher
from tasksprint.transport import Server

__all__ = ["Agent", "Config"]


class Agent:
    """A running client, which feeds events to the core and performs the effects that it returns."""

    makes_cycles = True

    def __init__(
        self, config: Config, *, processes: Processes | None = None, clock: Callable[[], float] = time.monotonic
    ) -> None:
        # Lock the data directory. A second client in it would have the same id, and each would end the other's session.
        self._lock = disk.lock(config.folder / "lock")
        self.ended: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self.exit_code = exit_codes.STOPPED
        self.runtime = runtime = Runtime(config, self.ended, clock)
        self.config, self.id, self.name = config, runtime.id, runtime.identity.sender
        self.processes: Processes = SystemProcesses() if processes is None else processes
        # A part gets those that are created before it. It reaches a later one only through a function.
        self.nodes = nodes = NodeTable()
        self.stores = stores = Stores(runtime, lambda hash, offset: self.connection.request_program(hash, offset))
        warrants = Warrants(lambda job_id: job_id in runtime.core.numbers or job_id in runtime.core.kept.owners)
        self.fetcher = Fetcher(runtime.identity, shares_files=True, warrants=warrants)
        self._integrity = integrity = IntegrityChecker(runtime, stores.logs, lambda bad: runs.discard_nodes(bad))
        arrivals = Arrivals(runtime, stores, integrity, lambda attempt, result: self.fetch_server.made(attempt, result))
        self._uploads = uploads = CallerUploads(self.fetcher, runtime.job_folder, arrivals.made, arrivals.result_failed)
        services = RangeServices(runtime, stores.logs, integrity, self._push, lambda *end: self.events.node_done(*end))
        self._ranges = ranges = Ranges(services)
        self.output_store = OutputStore(runtime, warrants, config.folder / "kept", stores.remover)
        self.fetch_server: FetchServer = FetchServer(
            runtime, stores, nodes, integrity, uploads, ranges, self.output_store
        )
        self.server = Server(runtime.identity, {"fetch": self.fetch_server.handlers})
        self.connection: CoordinatorConnection = CoordinatorConnection(
            runtime, stores.programs, warrants, self.server, self.end
        )
        self.ready = self.connection.ready
        channels, has_pids = self.fetch_server.channels, isinstance(self.processes, SystemProcesses)
        self.events: NodeEvents = NodeEvents(
            runtime, stores, nodes, integrity, arrivals, ranges, channels, has_pids=has_pids
        )
        runs: Runs = Runs(runtime, stores, nodes, integrity, ranges, self.events)
        lifecycle = NodeLifecycle(runtime, stores, nodes, self.processes, self.events)
        performers = {**runs.performers, **lifecycle.performers, **self._performers(arrivals)}
        runtime.perform_with(performers, self.connection.send_heartbeat)
        stores.start_expiry()

    def _performers(self, arrivals: Arrivals) -> Performers:
        """Return the performers of all effects but those for nodes."""
        runtime, integrity, uploads = self.runtime, self._integrity, self._uploads
        fetch_queue = FetchQueue(self.fetcher, runtime.job_folder, arrivals, self.stores.logs.fetched)
        return {
            effects.Dial: self.connection.dialer.dial,
            effects.SendCoordinator: self.connection.send,
            effects.TakeGiven: lambda effect: (
                runtime.spawn(join(runtime, integrity, arrivals, effect)) if effect.parts else uploads.take(effect)
            ),
            effects.CopyResult: ResultCopier(self.fetcher, runtime.job_folder, arrivals).copy,
            effects.SlotsWanted: self._ranges.make_room,
            effects.FetchPieces: fetch_queue.fetch,
            effects.StopFetching: fetch_queue.stop,
            effects.Serve: self.fetch_server.serve,
            effects.ServeTogether: self.fetch_server.serve_together,
            effects.ServeGone: self.fetch_server.gone,
            effects.DropJob: self._drop_job,
            **self.stores.performers,
            **self.output_store.performers,
            effects.Defect: lambda effect: runtime.logger.error("%s", effect.text, exc_info=effect.error),
            effects.MoreWork: lambda effect: None,
            effects.Left: self._left,
        }

    def _push(self, job: int, at_once: bool) -> None:
        channels = self.fetch_server.channels
        (channels.push if at_once else channels.push_soon)(job)

    def _drop_job(self, effect: effects.DropJob) -> None:
        self._uploads.end_job(effect.job)
        self._ranges.end_job(effect.job)
        self.fetch_server.channels.end_job(effect.job_id)
        self.runtime.end_job(effect.job)
        self.stores.end_job(effect.job, effect.job_id)

    @property
    def core(self) -> ClientCore:
        """The state machine, which exists once `start` has returned."""
        return self.runtime.core

    @property
    def is_idle(self) -> bool:
        """Whether the client holds no job in memory."""
        return not self.core.jobs

    # --- Startup and shutdown ---

    async def start(self) -> None:
        """Start listening for fetch requests, create the core and begin connecting to the coordinators."""
        runtime, config = self.runtime, self.config
        set_aside_checkpoints(config.folder, self.stores.results.files())
        await self.server.listen(*config.listen)
        nonce, address = secrets.randbits(48) << 8, self.server.reached_at(config.advertise)
        runtime.core = core = ClientCore(
            *(self.id, nonce, address, config.slots, config.labels, config.coordinators),
            runtime.now_ms(),
            config.memory,
            held=self.stores.results.held,
        )
        core.session.processor = config.processor
        if config.ends_s:
            core.session.ends_ms = runtime.now_ms() + int((config.ends_s - config.calendar()) * 1_000)
        core.slots.gpus, core.slots.gpu_instances = len(config.gpus), gpus.instances_among(config.gpus)
        runtime.turns.begin(core)

    def leave(self) -> None:
        """Leave the cluster gracefully, handing back all tasks (on SIGTERM). A second call stops the client at once."""
        if self.core.leaving:
            self.end("stopped", exit_codes.STOPPED)
            return
        runtime, busy = self.runtime, [node for node in self.nodes.processes.values() if node.runs]
        running = [(self.nodes.job_of(node.number), node.runs[0].task, node.running_ms) for node in busy]
        self.core.leave(runtime.now_ms(), running)
        wait_ms = runtime.identity.timeouts.to_coordinator(limits.LEAVE_MS)
        runtime.loop.call_later(wait_ms / 1000, self.end, "the cluster did not answer")
        runtime.soon()

    def _left(self, effect: effects.Left) -> None:
        self.runtime.logger.info("this client has left the cluster, because it was drained or asked to stop, and exits")
        self.end("left the cluster", exit_codes.STOPPED)

    def end(self, reason: str, exit_code: int = exit_codes.FAILED) -> None:
        """Resolve `ended` with the reason why the client should exit, unless it is already resolved."""
        if not self.ended.done():
            self.exit_code = exit_code
            self.ended.set_result(reason)

    async def close(self) -> None:
        """Kill all nodes and release every connection, file and lock."""
        self.runtime.turns.close()
        self.connection.heartbeat_thread.suspend()
        for node in list(self.nodes.processes.values()):
            node.kill()
        self.stores.results.flush()
        self.output_store.close()
        self._integrity.close()
        self.fetcher.close()
        await self.server.close()
        self.processes.close()
        self.stores.logs.close()
        self.runtime.trace.close()
        os.close(self._lock)
