"""Starts and stops node processes when the core asks for it."""

from functools import partial
from pathlib import Path

from tasksprint.client.core import effects, node_numbers
from tasksprint.client.data.shared_items import PROGRAM_FILES
from tasksprint.client.data.stores import Stores
from tasksprint.client.nodes.events import NodeEvents
from tasksprint.client.nodes.table import NodeTable
from tasksprint.client.program_cache import PROGRAM
from tasksprint.client.runtime import Performers, Runtime
from tasksprint.programs import gpus
from tasksprint.programs.node_process import NodeProcess, threads
from tasksprint.programs.processes import Processes
from tasksprint.sdk import inheritance, machine_faults
from tasksprint.stored_names import CALLS_NODE


class NodeLifecycle:
    """Prepares the directory and the environment of each node. Its process then reports to `events`."""

    def __init__(
        self, runtime: Runtime, stores: Stores, nodes: NodeTable, processes: Processes, events: NodeEvents
    ) -> None:
        self._runtime, self._stores, self._nodes = runtime, stores, nodes
        self._processes, self._worker_ends, self._events = processes, events.worker_ends, events

    @property
    def performers(self) -> Performers:
        return {
            effects.StartNode: self._prepare,
            effects.SetNodeDeadline: self._set_deadline,
            effects.StopNode: self._stop,
            effects.AwaitWorkers: self._worker_ends.wait,
            effects.HurryWorkers: self._worker_ends.hurry,
        }

    def _prepare(self, effect: effects.StartNode) -> None:
        stores, info = self._stores, effect.info
        self._nodes.expect(effect.node, info.job)
        stores.logs.begin(info)
        if info.program:
            stores.shared_items.used(info, PROGRAM_FILES, info.program)
            folder = self._runtime.job_folder(info.job_id) / PROGRAM
            stores.programs.unpacked(info.program, folder, partial(self._start, effect, folder))
            return
        folder = self._runtime.job_folder(info.job_id) / "work"
        try:
            folder.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            reason = machine_faults.describe(error, self._runtime.config.folder)
            self._start(effect, folder, f"cannot create the directory {folder}: {reason}")
        else:
            self._start(effect, folder, "")

    def _start(self, effect: effects.StartNode, folder: Path, error: str) -> None:
        if not self._nodes.is_wanted(effect.node):
            return  # The node was stopped while its directory was being prepared.
        if error:
            self._events.gone(effect.node, "start", error)
            return
        config, own_id, info = self._runtime.config, self._runtime.id, effect.info
        environment = {**threads(effect.cores), **gpus.visible([config.gpus[each] for each in effect.gpus])}
        environment |= inheritance.of_user(info.owner, is_guest=info.is_guest)
        node = NodeProcess(
            self._stores.input_copies.command(info, folder),
            job=info.job_id,
            folder=folder,
            number=effect.node,
            worker=effect.serial + 1,
            # Legacy: under the rules of release 0.8, all machines of a job have the same serials.
            pid_key=node_numbers.pid_key(info.job_id if info.machine else info.job_id + own_id, effect.serial),
            machine=info.machine,
            owner=self._events,
            processes=self._processes,
            environment=environment,
            # A node without a slot mostly waits for I/O and should respond quickly, so it keeps normal priority.
            nice=config.nice if effect.cores else 0,
            relay=partial(self._events.relay, info.job) if CALLS_NODE in info.node else None,
        )
        node.start_ms = self._runtime.identity.timeouts.to_client(node.start_ms)
        self._nodes.processes[effect.node] = node
        node.start()

    def _set_deadline(self, effect: effects.SetNodeDeadline) -> None:
        if (node := self._nodes.processes.get(effect.node)) is not None:
            node.end_by(effect.at_ms / 1000 if effect.at_ms else None)

    def _stop(self, effect: effects.StopNode) -> None:
        job = self._nodes.job_of(effect.node)
        if (node := self._nodes.remove(effect.node)) is not None:
            self._worker_ends.stop(node, job)
