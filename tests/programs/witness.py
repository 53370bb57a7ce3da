"""Fake owners of programs, which record their callbacks and let tests wait for them."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any

import psutil
from tests.waiting import wait_until

from tasksprint.programs.node_process import NodeProcess, Run
from tasksprint.programs.processes import Processes
from tasksprint.programs.scheduler_process import SchedulerProcess

WAIT_S = 10.0


class FakeOwner:
    """Records each callback as a tuple whose first item is its kind."""

    def __init__(self) -> None:
        self.told: list[tuple[Any, ...]] = []
        self.log = ""
        self._changed = asyncio.Event()

    def record(self, *what: Any) -> None:
        self.told.append(what)
        self._changed.set()

    async def until(self, holds: Callable[[], object]) -> None:
        async with asyncio.timeout(WAIT_S):
            while not holds():
                self._changed.clear()
                await self._changed.wait()

    def kinds(self) -> list[str]:
        return [what[0] for what in self.told]

    async def has(self, kind: str) -> tuple[Any, ...]:
        """Wait for the first callback of this kind, and return it."""
        await self.until(lambda: kind in self.kinds())
        return next(what for what in self.told if what[0] == kind)


class FakeNodeOwner(FakeOwner):
    def __init__(self, command: list[str], folder: Path, processes: Processes) -> None:
        super().__init__()
        self.folder = folder
        self.node = NodeProcess(command, job="j", folder=folder, number=3, owner=self, processes=processes)
        self.node.start()

    def run(self, task: int, name: str = "a", args: bytes = b"{}", timeout_ms: int = 0) -> Run:
        run = Run(task, 1, name, args, [], task, str(self.folder / str(task)), timeout_ms)
        self.node.run(run)
        return run

    def node_ready(self, node: Any, ready: Any) -> None:
        self.record("ready", ready)

    def node_done(self, node: Any, run: Run, done: Any, run_us: int) -> None:
        assert run_us >= 0
        self.record("done", run.task, done)

    def node_failed(self, node: Any, run: Run, kind: str, error: str) -> None:
        self.record("failed", run.task, kind, error)

    def node_cancelled(self, node: Any, run: Run) -> None:
        self.record("cancelled", run.task)

    def node_gave_back(self, node: Any, run: Run) -> None:
        self.record("gave back", run.task)

    def node_checkpoint(self, node: Any, run: Run, checkpoint: Any) -> None:
        self.record("checkpoint", run.task, checkpoint.content)

    def node_progress(self, node: Any, run: Run, progress: Any) -> None:
        self.record("progress", run.task, progress)

    def node_log(self, node: Any, run: Run | None, text: str) -> None:
        self.log += text
        self.record("log", run.task if run else 0, text)

    def node_ended(self, node: Any, kind: str, error: str, unstarted: list[Run]) -> None:
        self.record("ended", kind, error, [run.task for run in unstarted])


class FakeSchedulerOwner(FakeOwner):
    def __init__(self, command: list[str], folder: Path, processes: Processes, **more: Any) -> None:
        super().__init__()
        self.scheduler = SchedulerProcess(
            command, job="j", seed=7, folder=folder, owner=self, processes=processes, **more
        )
        self.scheduler.start()

    def scheduler_ready(self, scheduler: Any, ready: Any) -> None:
        self.record("ready", ready)

    def scheduler_part(self, scheduler: Any, part: Any) -> None:
        self.record("part", part)

    def scheduler_saved(self, scheduler: Any, saved: Any) -> None:
        self.record("saved", saved)

    def scheduler_log(self, scheduler: Any, text: str) -> None:
        self.log += text
        self.record("log", text)

    def scheduler_failed(self, scheduler: Any, kind: str, error: str) -> None:
        self.record("failed", kind, error)

    def scheduler_closed(self, scheduler: Any) -> None:
        self.record("closed")


def has_exited(pid: int) -> bool:
    """Return whether a process, which need not be a child of this one, has exited."""
    try:
        return psutil.Process(pid).status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


def gone(pids: list[int], within_s: float = WAIT_S) -> bool:
    """Return whether these processes all exit in time."""
    try:
        return wait_until(lambda: all(map(has_exited, pids)), timeout_s=within_s)
    except AssertionError:
        return False


class Watched(FakeOwner):
    """A child process with its recorded output and callbacks."""

    def __init__(self, command: list[str], folder: Path, processes: Processes, **more: object) -> None:
        super().__init__()
        self.output = b""
        self.child = processes.start(
            command,
            folder=folder,
            on_output=self._output,
            on_stderr=lambda data: self.record("stderr", data),
            on_exit=lambda code: self.record("exit", code),
            **more,  # type: ignore[arg-type]
        )

    def _output(self, data: bytes) -> None:
        self.output += data
        self.record("output")
