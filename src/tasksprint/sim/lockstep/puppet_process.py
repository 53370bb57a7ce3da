"""The simulator's handle on a puppet, and on the fork servers that start puppets."""

import atexit
import os
import sys
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from multiprocessing import Pipe
from multiprocessing.reduction import send_handle
from typing import Any

import psutil

from tasksprint.programs.node_process import threads
from tasksprint.sim.lockstep.messages import Blocked, Launch, Request, Step
from tasksprint.sim.runtime.world import Violation

SERVER = "tasksprint.sim.lockstep.fork_server"
SERVER_DESCRIPTOR = 3
# A puppet that neither answers nor uses the CPU for this long, in real time, is blocked on something that the simulator
# does not control.
STUCK_S = 20.0


class ForkServer:
    """A running fork server."""

    puppet_cpu_s = 0.0  # The CPU time of all puppets that have ended, whichever server forked them.

    def __init__(self, modules: Sequence[str]) -> None:
        self._connection, theirs = Pipe()
        # The hash seed is the one that programs get in a real cluster. Threads of numerical libraries would not survive
        # a fork.
        environment = {**os.environ, **threads(1), "PYTHONHASHSEED": "0", "PYTHONPATH": _import_path()}
        with theirs:
            actions = [(os.POSIX_SPAWN_DUP2, theirs.fileno(), SERVER_DESCRIPTOR)]
            command = [sys.executable, "-P", "-m", SERVER, *modules]
            self._pid = os.posix_spawn(sys.executable, command, environment, file_actions=actions, setpgroup=0)

    def fork(self, launch: Launch, descriptors: Sequence[int]) -> int:
        """Start a puppet with these descriptors as its stdin, stdout, stderr and channel, and return its process id."""
        self._connection.send(launch)
        for descriptor in descriptors:
            send_handle(self._connection, descriptor, self._pid)
        return int(self._connection.recv())

    def end(self, pid: int) -> int:
        """Kill a puppet unless it has exited, and return its exit code."""
        self._connection.send(pid)
        code, cpu_s = self._connection.recv()
        ForkServer.puppet_cpu_s += cpu_s
        return int(code)

    def close(self) -> None:
        self._connection.close()
        os.waitpid(self._pid, 0)


def _import_path() -> str:
    """Return a PYTHONPATH with which the server imports this very copy of TaskSprint."""
    root = __file__.rsplit(os.sep, __name__.count(".") + 1)[0]
    is_installed = os.path.basename(root) in ("site-packages", "dist-packages")
    return os.pathsep.join(filter(None, [os.environ.get("PYTHONPATH"), "" if is_installed else root]))


_servers: dict[tuple[str, ...], ForkServer] = {}


def fork_server(modules: Sequence[str]) -> ForkServer:
    """Return the server that has imported exactly these modules, and start it if necessary."""
    key = tuple(modules)
    if key not in _servers:
        _servers[key] = ForkServer(key)
    return _servers[key]


@atexit.register
def close_fork_servers() -> None:
    while _servers:
        _servers.popitem()[1].close()


os.register_at_fork(after_in_child=_servers.clear)


class Output:
    """A puppet's stdout or stderr. It is a file, so writing never blocks, and a crash loses nothing."""

    def __init__(self) -> None:
        self.file = tempfile.TemporaryFile("a+b", buffering=0)
        self._offset = 0

    def take(self) -> bytes:
        """Return what the puppet has written since the last call."""
        size = os.fstat(self.file.fileno()).st_size - self._offset
        data = os.pread(self.file.fileno(), size, self._offset) if size > 0 else b""
        self._offset += len(data)
        return data


class PuppetProcess:
    """A real process that runs only inside `step`. Its owner must call `close`."""

    def __init__(self, server: ForkServer, launch: Launch, name: str) -> None:
        self.name = name
        self.stdout, self.stderr = Output(), Output()
        self.exit_code: int | None = None
        self.wake_us: int | None = None  # The time at which the puppet needs its next step, even without events.
        self._server = server
        self._stdin_reader, self._stdin = os.pipe()
        os.set_blocking(self._stdin, False)
        self._unsent = bytearray()
        self._input_ends = False
        self._start(launch)

    def _start(self, launch: Launch) -> None:
        self._channel, theirs = Pipe()
        with theirs:
            descriptors = self._stdin_reader, self.stdout.file.fileno(), self.stderr.file.fileno(), theirs.fileno()
            self._pid = self._server.fork(launch, descriptors)
        self.exit_code = None
        self._receive()

    def replace(self, launch: Launch) -> None:
        """Replace the puppet by a new one with the same standard streams, as `exec` would."""
        self._end()
        self._start(launch)

    def write(self, data: bytes) -> None:
        self._unsent += data

    def end_input(self) -> None:
        self._input_ends = True

    def step(self, now_us: int, events: Sequence[Request] = ()) -> list[Request]:
        """Let the puppet run until all its threads are blocked or it exits, and return its requests."""
        requests: list[Request] = []
        self._feed()
        while self.exit_code is None:
            with suppress(OSError):  # The puppet has exited, which `_receive` finds out.
                self._channel.send(Step(now_us, list(events)))
            requests += self._receive()
            if not self._feed():
                break
            events = ()
        return requests

    def _feed(self) -> bool:
        """Move as much input into the pipe as fits, and return whether the puppet has something new to read."""
        if self._unsent:
            with suppress(BlockingIOError):
                del self._unsent[: os.write(self._stdin, self._unsent)]
                return True
        elif self._input_ends and self._stdin >= 0:
            os.close(self._stdin)
            self._stdin = -1
            return True
        return False

    def _receive(self) -> list[Request]:
        cpu_s = -1.0
        while not self._channel.poll(STUCK_S):
            before_s, cpu_s = cpu_s, self._cpu_s()
            if cpu_s == before_s:
                raise Violation(
                    "stuck", f"{self.name} waits for something outside the simulation, such as a pipe or a socket"
                )
        try:
            blocked: Blocked = self._channel.recv()
        except EOFError, OSError:
            self._end()
            return []
        self.wake_us = blocked.wake_us
        return blocked.requests

    def _cpu_s(self) -> float:
        puppet, total = psutil.Process(self._pid), 0.0
        for process in (puppet, *puppet.children(recursive=True)):
            with suppress(psutil.Error):
                times: Any = process.cpu_times()
                total += times.user + times.system + times.children_user + times.children_system
        return total

    def _end(self) -> None:
        if self.exit_code is None:
            self.exit_code, self.wake_us = self._server.end(self._pid), None
            self._channel.close()

    def close(self) -> None:
        """Kill the puppet, and release its streams. Calling this again has no effect."""
        if self.stdout.file.closed:
            return
        self._end()
        self.stdout.file.close()
        self.stderr.file.close()
        for descriptor in {self._stdin, self._stdin_reader} - {-1}:
            os.close(descriptor)
