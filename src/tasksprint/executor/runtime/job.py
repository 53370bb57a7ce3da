"""The Executor's job on the cluster. Every task is started here, with the handler that gets its end."""

import asyncio
import contextlib
import os
import sys
from collections.abc import Callable
from concurrent.futures import Future
from itertools import groupby

from tasksprint.executor.caller_code.imported_code import file_of
from tasksprint.executor.runtime.backends import NODE, Backend, OpenBackend
from tasksprint.executor.runtime.output_display import OnUnwritable, OutputDisplay
from tasksprint.executor.runtime.output_relay import OutputRelay
from tasksprint.executor.runtime.package_warnings import LeftOutWarnings
from tasksprint.executor.runtime.restart_warnings import RestartWarnings
from tasksprint.executor.runtime.task_builder import is_step_with_change
from tasksprint.executor.runtime.thread import SessionThread
from tasksprint.executor.settings import ExecutorSettings
from tasksprint.limits import AUTOSCALER_REACTS_S, NAME_CHARS
from tasksprint.submitter.caller_job import CallerJob, End
from tasksprint.submitter.client_channels import ClientChannels
from tasksprint.submitter.client_list import ClientList
from tasksprint.submitter.errors import ClusterError
from tasksprint.view.operations import JobSpec, StartTask
from tasksprint.wire.call_output import NEWS, Entry
from tasksprint.wire.channel import Pushed
from tasksprint.wire.messages import CancelRequest

INTERACTIVE = "calls"  # The job's name when there is no script, as in a notebook or an interactive interpreter.
RECOUNT_INTERVALS = 3  # The slots are recounted once in this many of the intervals of the list of clients.


class ExecutorJob:
    """The cluster as the session's parts see it. Only the session's thread may call the methods."""

    on_news: Callable[[str, list[Entry]], None]  # It gets what a client says of its ranges.

    def __init__(
        self, backend: Backend, settings: ExecutorSettings, thread: SessionThread, on_unwritable: OnUnwritable
    ) -> None:
        self.backend, self.settings, self.thread = backend, settings, thread
        self._display = OutputDisplay(on_unwritable)
        self.nodes = backend.nodes
        self.is_local = self.nodes is not None
        self.is_own = backend.variables is not None  # Whether the cluster is a `Cluster` that the script has started.
        self.gate = self.nodes.gate_name if self.nodes is not None else ""
        # The session's thread writes, and any thread reads:
        self.cluster: Future[OpenBackend] = Future()  # Resolved when the cluster has been started or reached.
        self.workers = settings.workers or 1
        self.may_grow = False  # Whether `workers` is the size of a cluster that may get many more machines.
        self.first_task = 1  # The number of the first task of this process.
        self.leaves_traces = False  # Whether the cluster keeps cached results, or has run other jobs for the Executor.
        self.left_out = LeftOutWarnings(thread)
        # The session's thread, after `open`:
        self.calls: CallerJob
        self.clients: ClientList
        self.channels: ClientChannels
        self.restarts: RestartWarnings
        self._output: OutputRelay
        self._handlers: dict[int, Callable[[End], None]] = {}  # What to call at the end of each task.

    async def open(self, cluster: OpenBackend) -> None:
        settings = self.settings
        if cluster.listening is not None:
            await cluster.listening()
        spec = JobSpec(settings.name or _script_name(), [], NODE, b"null", settings.seed)
        self.calls = await CallerJob.open(
            cluster.connection,
            spec,
            settings.name,
            grace_s=settings.grace_s,
            outlasts_close=settings.outlasts_close,
            holds_back=is_step_with_change if settings.name else lambda end: False,
        )
        self.calls.results.parent_folder, self.first_task = cluster.folder, self.calls.next_task
        self.calls.is_temporary = self.backend.is_temporary
        self.clients = ClientList(self.calls.query)
        self.restarts = RestartWarnings(self.thread, self.clients)
        self.calls.restart_listeners.append(self.left_out.on_restart)
        self.channels = ClientChannels(self.thread, self.clients, cluster.connection.identity, self.calls.job_id)
        self.channels.receivers = {Pushed: self._on_pushed}
        self.channels.is_busy = lambda: bool(self._handlers)
        self._output = OutputRelay(self.thread, self.channels, self._display, self._on_task_end)

    def _on_pushed(self, client: str, chunk: Pushed) -> None:
        for is_news, entries in groupby(chunk.entries, lambda entry: entry.kind == NEWS):
            if is_news:
                self.on_news(client, list(entries))
            else:
                self._display.show(list(entries))

    async def close(self) -> None:
        try:
            self.restarts.report()
            self.left_out.close()
            await self._output.close()
        finally:
            self.channels.close()
            await self.calls.close()

    async def cancel(self) -> None:
        await self.cluster.result().connection.answer(lambda request: CancelRequest(request, self.calls.job_id))

    async def count_slots(self) -> None:
        # Include what an autoscaler can add. It sees only the calls that were sent, and `map` sends a few per worker.
        live = sum(row["slots"] for row in (await self.clients.get()).values())
        self.workers = live + self.clients.autoscaler.get("spare_slots", 0) or 1
        self.may_grow = not live or bool(self.clients.autoscaler) or self.is_own

    async def follow_slots(self, is_busy: Callable[[], bool]) -> None:
        while True:
            await asyncio.sleep(RECOUNT_INTERVALS * self.clients.interval_s)
            if is_busy():
                with contextlib.suppress(ClusterError):
                    await self.count_slots()

    async def awaits_machine(self, waited_s: float) -> bool:
        """Return whether a wait for a machine is routine, or is reported by `stall_warnings`. Raises ClusterError."""
        if self.is_local:
            return False
        has_slots = any(row["slots"] for row in (await self.clients.get()).values())
        if autoscaler := self.clients.autoscaler:
            return waited_s < AUTOSCALER_REACTS_S or bool(autoscaler.get("queued") or autoscaler.get("problem"))
        return self.is_own and not has_slots

    # --- Tasks ---

    @property
    def unfinished(self) -> int:
        return len(self._handlers)

    def start(
        self, task: StartTask, on_end: Callable[[End], None], prints: bool | None = None, name: object = None
    ) -> None:
        """Start a task. One that runs the user's code has a `name`, and its output is shown before `on_end`."""
        self._handlers[task.task] = on_end
        self.leaves_traces |= bool(task.cache)
        is_relayed = name is not None and (prints is not None or not self.is_local)
        self.calls.start(self._output.begin(task, prints, name) if is_relayed else task)

    async def run_errand(self, task: StartTask) -> End:
        """Start a task for the script's own purposes, and return its end. It is killed if this is cancelled."""
        ends = asyncio.Queue[End]()
        self.start(task, ends.put_nowait)
        try:
            return await ends.get()
        except asyncio.CancelledError:
            self.ignore(task.task)
            self.calls.kill(task.task)
            raise

    def adopt(self, task: int, on_end: Callable[[End], None]) -> None:
        """Handle the end of a task that an earlier process has started."""
        self._handlers[task] = on_end
        if not self.is_local:
            self._output.follow(task, is_announced=False)

    def ignore(self, task: int) -> None:
        self._handlers.pop(task, None)

    def deliver(self, end: End) -> None:
        self.left_out.on_end(end)
        self._output.deliver(end)

    def _on_task_end(self, end: End) -> None:
        if (handler := self._handlers.pop(end.task, None)) is not None:  # A task that only holds data has none.
            handler(end)
        elif end.task >= self.first_task:
            self.calls.acknowledge(end.task)


def _script_name() -> str:
    """Return the file name of this process's script, or the name of the module that was given to `python -m`."""
    main = sys.modules.get("__main__")
    path = main and file_of(main)
    if not isinstance(path, str) or path == "<stdin>":
        return INTERACTIVE
    module = getattr(getattr(main, "__spec__", None), "name", "__main__")
    name = os.path.basename(path) if module == "__main__" else module.removesuffix(".__main__")
    return os.fsencode(name).decode("utf-8", "replace")[:NAME_CHARS] or INTERACTIVE
