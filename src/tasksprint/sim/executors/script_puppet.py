"""Runs a script in a puppet as `python script.py` would, with all its Executors connected to the simulated cluster."""

import asyncio
import inspect
import itertools
import logging
import os
import sys
import tempfile
import threading
import traceback
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from types import ModuleType
from typing import Any

import tasksprint
from tasksprint.api.connect import ClusterAddress
from tasksprint.executor import executor, opening
from tasksprint.executor.caller_code import variables
from tasksprint.executor.caller_code.context import Contexts
from tasksprint.executor.runtime import log_records, output_display
from tasksprint.executor.runtime.backends import OpenBackend
from tasksprint.sim.executors.relayed_loop import RelayedLoop
from tasksprint.sim.executors.script_setup import CLOCK_ERROR_US, ScriptSetup
from tasksprint.sim.lockstep.puppet import simulator
from tasksprint.sim.lockstep.turns import turns
from tasksprint.sim.participants.colocation import colocate
from tasksprint.sim.runtime.patch import Patch
from tasksprint.sim.runtime.world import World
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.transport import link, routes
from tasksprint.worker import lifecycle
from tasksprint.worker.caller_code import receiver
from tasksprint.worker.packages import file_digests

RIGHT_CLOCK = ("tasksprint", "asyncio", "concurrent")  # The packages that never read a wrong clock.

receiver.preload("sender")


class SimulatedBackend:
    """The backend of every Executor in the script, whichever cluster the script asks for."""

    nodes = None
    is_temporary, variables = False, None

    def __init__(self, setup: ScriptSetup, *, replaces_local: bool) -> None:
        self._setup, self.replaces_local = setup, replaces_local

    def new_loop(self) -> asyncio.AbstractEventLoop:
        return RelayedLoop()

    @asynccontextmanager
    async def open(self) -> AsyncIterator[OpenBackend]:
        setup = self._setup
        simulator.send("executor_opened")
        connection = ClusterConnection(list(setup.coordinators), setup.identity, patience_ms=setup.patience_ms)
        try:
            yield OpenBackend(connection, Path(tempfile.mkdtemp()), is_local=self.replaces_local)
        finally:
            await connection.close()


class _AsLocal:
    """Makes an Executor seem local, so that its calls get the script's directory, import path and environment."""

    is_local = True

    def __init__(self, data: Any) -> None:
        self._data = data

    def __getattr__(self, name: str) -> Any:
        return getattr(self._data, name)


def main(setup: ScriptSetup) -> int:
    patch = Patch()
    _redirect_executors(setup, patch)
    patch.set(file_digests, "of_script", lambda packages: ({}, []))  # All puppets have the same files.
    patch.set(variables, "at_start", dict(os.environ).copy)  # The process was started as the simulator's fork server.
    patch.set(link, "encrypting", lambda *, dials: None)
    patch.set(routes, "is_enabled", lambda: False)
    patch.wrap(logging.Logger, "callHandlers", _reporting_warnings)
    simulator.send("started", os.getpid())
    colocate(World(setup.seed, about=setup.about), patch)
    turns.preemption = setup.preemption
    if setup.clock_jump_us:
        simulator.read_us = _wrong_clock(setup.clock_jump_us)
    simulator.handlers["stacks"] = lambda: simulator.send("stacks", _main_stack())
    code = _run(setup.command)
    lifecycle.finish()
    return code


def _wrong_clock(jump_us: int) -> Callable[[], int]:
    """Return a clock that is right only for TaskSprint and for the standard library's timeouts."""
    errors_us = itertools.count(CLOCK_ERROR_US, jump_us)

    def read_us() -> int:
        modules = (str(frame.f_globals.get("__name__")) for frame, _ in traceback.walk_stack(sys._getframe()))
        reader = next((name for name in modules if not name.startswith("tasksprint.sim.")), "")
        return turns.read_us() + (0 if reader.partition(".")[0] in RIGHT_CLOCK else next(errors_us))

    return read_us


def _reporting_warnings(emit: Callable[..., None]) -> Callable[..., None]:
    """Tell the simulator TaskSprint's warnings. To suppress them would change the order in which threads run."""

    def report(logger: logging.Logger, record: logging.LogRecord) -> None:
        if logger.name == "tasksprint":
            simulator.send("warned", record.getMessage())
        emit(logger, record)

    return report


def _refuse(what: str) -> Callable[..., Any]:
    def refuse(*_: Any, **__: Any) -> Any:
        raise RuntimeError(f"{what} cannot be used in a script that `tasksprint sim` runs")

    return refuse


def _main_stack() -> str:
    """Return where the main thread waits, without the simulator's own frames."""
    frames = traceback.extract_stack(sys._current_frames()[threading.main_thread().ident or 0])
    first = next((index + 1 for index, frame in enumerate(frames) if frame.name == _run.__name__), 0)
    own = os.path.dirname(inspect.getfile(type(turns)))
    shown = itertools.takewhile(lambda frame: not frame.filename.startswith(own), frames[first:])
    return "The script waits here:\n" + "".join(traceback.format_list(list(shown))).rstrip()


def _redirect_executors(setup: ScriptSetup, patch: Patch) -> None:
    def limited(settings: Callable[..., Any]) -> Callable[..., Any]:
        # A local cluster has exactly `workers` slots, but the simulated one may have more.
        return lambda *fields, **named: settings(*fields, **named | {"in_flight_max": named["workers"]})

    def as_asked(init: Callable[..., None]) -> Callable[..., None]:
        return lambda self, owner, *rest: init(
            self, _AsLocal(owner) if owner._job.backend.replaces_local else owner, *rest
        )

    patch.set(opening, "LocalBackend", lambda *_: SimulatedBackend(setup, replaces_local=True))
    patch.set(opening, "RemoteBackend", lambda *_: SimulatedBackend(setup, replaces_local=False))
    patch.set(opening, "resolve_address", lambda *_: ClusterAddress((), "simulated", Path()))
    patch.wrap(opening, "ExecutorSettings", limited)
    patch.wrap(Contexts, "__init__", as_asked)
    patch.set(executor.Executor, "mapreduce", _refuse("MapReduce"))
    vars(tasksprint)["Cluster"] = _refuse("tasksprint.Cluster")  # It would start or reach a real cluster.
    # As on a real cluster, the output of calls may be repeated. It is not the script's own, so it is not compared.
    patch.wrap(output_display, "write", lambda write: lambda _, data: write(sys.stderr, data))
    patch.set(log_records.RecordHandlers, "handle", lambda *_: None)


def _run(command: tuple[str, ...]) -> int:
    """Run the script as the main module, and return its exit code."""
    path = os.path.abspath(command[0])
    module = sys.modules["__main__"] = ModuleType("__main__")
    module.__file__ = path
    sys.argv[:] = command
    sys.path.insert(0, os.path.dirname(path))
    try:
        exec(compile(Path(path).read_bytes(), path, "exec", dont_inherit=True), vars(module))
    except SystemExit as end:
        if end.code is None or isinstance(end.code, int):
            return (end.code or 0) & 0xFF
        print(end.code, file=sys.stderr)
        return 1
    except BaseException as error:
        lines = traceback.format_exception(type(error), error, error.__traceback__ and error.__traceback__.tb_next)
        print(*lines, sep="", end="", file=sys.stderr)
        simulator.send("raised", "".join(lines))
        return 1
    return 0
