"""Starts daemons as child processes, collects their logs, and restarts them as a policy decides.

A local cluster and a host of a long-running cluster both use it. Each daemon runs with `--owned`, so it exits when its
parent does.
"""

import asyncio
import contextlib
import json
import logging
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from msgspec import Struct, field

from tasksprint.basics import exit_codes
from tasksprint.local.errors import LocalError
from tasksprint.local.log import ClusterLog, exit_reason
from tasksprint.programs.child import describe_exit
from tasksprint.programs.early_daemons import EarlyDaemons
from tasksprint.programs.processes import Child, SystemProcesses

PAUSE_S, PAUSE_MAX_S = 0.5, 30.0
KILLED_S = 10.0  # How long to wait for killed processes. They exit immediately unless a disk stalls.


class SupervisedDaemon(Struct):
    """A daemon, and the state of its latest process."""

    name: str
    words: list[str]  # The arguments of `tasksprint` for the next start.
    environment: Mapping[str, str] | None = None
    early_daemons: EarlyDaemons | None = None  # One of them may become its first process.
    child: Child | None = None
    output: bytes = b""
    ready: Any = None  # The JSON line that the daemon prints when it is ready, once it has done so.
    restarts: int = 0
    reason: str = ""  # Why its latest process has ended.
    settled: asyncio.Event = field(default_factory=asyncio.Event)  # Set when it is ready, or has stopped before that.
    stopped: asyncio.Event = field(default_factory=asyncio.Event)  # Set when it has exited and is not restarted.

    @property
    def is_running(self) -> bool:
        return self.child is not None and self.child.exit_code is None


# Given a daemon that has exited and its exit code, returns the seconds until its restart, or None to leave it stopped.
RestartPolicy = Callable[[SupervisedDaemon, int], float | None]


def with_backoff(daemon: SupervisedDaemon, code: int) -> float | None:
    """Restart a daemon that fails after it was ready, unless it has stopped on request or was removed."""
    if daemon.ready is None or code in (exit_codes.STOPPED, exit_codes.REMOVED):
        return None
    return min(PAUSE_S * (1 << min(daemon.restarts, 10)), PAUSE_MAX_S)


class DaemonSupervisor:
    """The supervisor of some daemons. As an async context manager, it kills those that still run on exit."""

    program: Sequence[str] = ("@python", "-m", "tasksprint")

    def __init__(
        self, folder: Path, policy: RestartPolicy = with_backoff, processes: SystemProcesses | None = None
    ) -> None:
        self.folder = folder
        self.daemons: dict[str, SupervisedDaemon] = {}
        self.empty = asyncio.Event()  # Set when all daemons have exited and none will be restarted.
        self.ending = False  # Once true, daemons that exit are not restarted.
        self.has_removed_folders = True  # False if the process that removes temporary directories has not started.
        self._policy = policy
        self._processes = processes or SystemProcesses()
        self._log = ClusterLog(folder)
        # This logger is not registered with `logging`, because one process may run several supervisors.
        self._logger = logging.Logger("supervisor", logging.INFO)
        self._logger.addHandler(self._log)

    async def __aenter__(self) -> DaemonSupervisor:
        return self

    async def __aexit__(self, *error: object) -> None:
        self.ending = True
        running = [daemon for daemon in self.daemons.values() if daemon.is_running]
        for daemon in running:
            assert daemon.child is not None
            daemon.child.kill()
        try:
            await _until_stopped(running, KILLED_S)
        finally:
            self._log.close()
            self.has_removed_folders = not self._processes.close()

    def add(self, daemon: SupervisedDaemon) -> None:
        """Start a daemon without waiting for it."""
        self.daemons[daemon.name] = daemon
        self.launch(daemon)

    async def start(self, name: str, first: list[str], again: list[str]) -> Any:
        """Start a daemon with the arguments `first`, and return its `ready` line. Restarts use the arguments `again`.

        Raises LocalError if the daemon cannot start.
        """
        self.add(daemon := SupervisedDaemon(name, first))
        daemon.words = again
        await daemon.settled.wait()
        if daemon.ready is None:
            raise LocalError(f"the {name} cannot run: {daemon.reason}")
        return daemon.ready

    async def command(self, words: list[str], timeout_s: float) -> None:
        """Run a `tasksprint` command, and kill it if it has not exited after `timeout_s`."""
        ended: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        child = self._processes.start(
            [*self.program, *words],
            folder=self.folder,
            on_output=None,
            on_stderr=lambda data: self._log.add(words[0], data),
            on_exit=ended.set_result,
        )
        await asyncio.wait([ended], timeout=timeout_s)
        child.kill()

    async def stop(self, timeout_s: float, *, at_once: bool = False) -> None:
        """Ask all daemons to stop, and wait for at most `timeout_s` in total.

        Unless `at_once` is set, they are stopped in reverse order, so that the client can deregister while the
        coordinator still runs. Otherwise its running attempts would count against the retries of their tasks.
        """
        self.ending = True
        running = [daemon for daemon in reversed(self.daemons.values()) if daemon.is_running]
        groups = [running] if at_once else [[daemon] for daemon in running]
        for group in groups:
            for daemon in group:
                if daemon.is_running and daemon.child is not None:  # It may have exited in the meantime.
                    if at_once:
                        daemon.child.close_input()
                    daemon.child.terminate()
            await _until_stopped(group, timeout_s / len(groups))

    def launch(self, daemon: SupervisedDaemon) -> None:
        """Start a process for a daemon that is not running."""
        if self.ending:
            self._mark_stopped(daemon)
            return
        daemon.output = b""
        daemon.stopped.clear()
        self.empty.clear()
        daemon.child = self._processes.start(
            [*self.program, *daemon.words, "--owned"],
            folder=self.folder,
            environment=daemon.environment,
            early_daemons=daemon.early_daemons,
            on_output=lambda data: self._on_output(daemon, data),
            on_stderr=lambda data: self._log.add(daemon.name, data),
            on_exit=lambda code: self._exited(daemon, code),
        )
        self._logger.info("%(daemon)s is process %(pid)s", {"daemon": daemon.name, "pid": daemon.child.pid})

    def _on_output(self, daemon: SupervisedDaemon, data: bytes) -> None:
        if daemon.ready is None:
            daemon.output += data
            line, newline, _ = daemon.output.partition(b"\n")
            if newline:
                daemon.ready = json.loads(line)
                daemon.settled.set()

    def _exited(self, daemon: SupervisedDaemon, code: int) -> None:
        assert daemon.child is not None
        daemon.reason = exit_reason(daemon.child.tail) or describe_exit(code)
        if not self.ending:
            self._logger.warning("%(daemon)s has ended: %(reason)s", {"daemon": daemon.name, "reason": daemon.reason})
        pause_s = None if self.ending else self._policy(daemon, code)
        if pause_s is None:
            self._mark_stopped(daemon)
        else:
            daemon.restarts += 1
            asyncio.get_running_loop().call_later(pause_s, self.launch, daemon)

    def _mark_stopped(self, daemon: SupervisedDaemon) -> None:
        daemon.stopped.set()
        daemon.settled.set()
        if all(each.stopped.is_set() for each in self.daemons.values()):
            self.empty.set()


async def _until_stopped(daemons: list[SupervisedDaemon], timeout_s: float) -> None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            for daemon in daemons:
                await daemon.stopped.wait()
