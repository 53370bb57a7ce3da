"""The puppet's side of the exchange with the simulator."""

import gc
import os
import sys
import tempfile
import traceback
from collections.abc import Callable
from contextlib import ExitStack, suppress
from importlib import import_module
from multiprocessing.connection import Connection
from typing import Any, NoReturn

from tasksprint.sim.lockstep import standard_library
from tasksprint.sim.lockstep.messages import BOOTED_US, Blocked, Launch, Request, Step
from tasksprint.sim.lockstep.turns import turns
from tasksprint.trees import sharing

# Automatic garbage collection would run finalizers at times that the seed does not determine. A puppet collects after
# this many steps instead.
COLLECT_STEPS = 250


class Simulator:
    """The simulator, as the code in a puppet sees it."""

    def __init__(self) -> None:
        # The handlers of the simulator's events, by name. They run between two turns, so they must not block.
        self.handlers: dict[str, Callable[..., None]] = {}
        self.read_us: Callable[[], int] = turns.read_us  # The source of all clocks that the puppet reads.
        self.folder = ""  # The directory in which the puppet has started.
        self._connection: Connection
        self._requests: list[Request] = []
        self._steps = 0

    def time_us(self) -> int:
        return self.read_us()

    def send(self, *request: Any) -> None:
        """Queue a request. The simulator receives it when all threads are blocked."""
        self._requests.append(request)

    def flush(self) -> None:
        """Block until the simulator has handled the queued requests."""
        turns.wait_until(lambda: not self._requests)

    def collect_garbage(self) -> None:
        """Run the garbage collector if it is due. Finalizers may block, so call this only in a thread's own turn."""
        if self._steps >= COLLECT_STEPS:
            self._steps = 0
            gc.collect()

    def run(self, launch: Launch, connection: Connection) -> NoReturn:
        """Become the puppet that `launch` describes, and exit when its main function returns."""
        code = 1
        try:
            with ExitStack() as stack:
                self._enter(launch, connection, stack)
                code = import_module(launch.main).main(*launch.arguments)
        except BaseException:
            traceback.print_exc()
        finally:
            for stream in (sys.stdout, sys.stderr, sys.__stdout__, sys.__stderr__):
                with suppress(Exception):  # The program may have closed or replaced the stream.
                    stream.flush()  # type: ignore[union-attr]
            with suppress(OSError):
                connection.send(Blocked(turns.now_us, self._requests))
            os._exit(code)

    def _enter(self, launch: Launch, connection: Connection, stack: ExitStack) -> None:
        self._connection, self.folder = connection, launch.folder
        turns.now_us, turns.idle = launch.now_us, self._exchange
        standard_library.seed(launch.entropy, launch.timing)
        os.chdir(launch.folder)
        os.environ.clear()
        os.environ.update(launch.environment)
        tempfile.tempdir = launch.temporary_folder
        _share_all_directories(int(launch.environment.get(BOOTED_US, 0)))
        for module, name, value in launch.constants:
            if module in sys.modules:
                setattr(sys.modules[module], name, value)
        if launch.plant is not None:
            stack.enter_context(import_module(launch.plant[0]).planted(launch.plant[1]))
        self._exchange(turns.now_us)

    def _exchange(self, wake_us: int | None) -> None:
        requests, self._requests = self._requests, []
        self._steps += 1
        try:
            self._connection.send(Blocked(wake_us, requests))
            step: Step = self._connection.recv()
        except EOFError, OSError:  # The simulator has gone.
            os._exit(1)
        turns.now_us = max(turns.now_us, step.now_us)
        for name, *arguments in step.events:
            self.handlers[name](*arguments)


def _share_all_directories(booted_us: int) -> None:
    """All puppets see one file system. Its inodes, times and free space differ between runs, so messages get others."""
    vars(sharing).update(
        _mark=lambda folder: (folder, ("", 0, 0), (turns.now_us, False), False, ("", 0), None),
        _sees=lambda mark: os.path.isdir(mark[0]) and mark[2][0] >= booted_us,
    )
    vars(os).update(statvfs=lambda path: os.statvfs_result((4096, 4096, *[1 << 28] * 6, 0, 255)))


simulator = Simulator()
