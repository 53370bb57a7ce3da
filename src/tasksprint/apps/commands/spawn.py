"""Starts a command and waits for its end, with little more overhead than the system's own.

`posix_spawn` does not copy this process, and a command given as words is started without a shell.  Output is read from
pipes and not written to files by the command itself: on a full disk the error must be ours, since commands often
ignore a failed write.

Invariant: a command stays in this process's group, so killing the group ends the command too.
"""

from __future__ import annotations

import contextlib
import math
import os
import select
import shlex
import shutil
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple

Command = list[str] | str  # words, or a line for the shell
Sink = Callable[[bytes], object]

ENDING_S = (0.2, 0.1, 0.05)  # the waits after each SIGTERM to a command that timed out; then it is killed
POLL_MIN_S, POLL_MAX_S = 0.0001, 0.05  # between two checks of whether a command has exited
READ_BYTES = 1 << 16
DRAIN_READS = 16  # after a command's exit: enough for the largest pipe, but not for what a survivor writes for ever
NOT_STARTED = 126  # the exit code that shells use for this
BUILTINS = ("cd", "kill", "printf", "pwd", "test", "time")  # programs of these names behave unlike the shell's own
_RESET = [signal.SIGPIPE, signal.SIGXFSZ]  # Python ignores these, and a child would inherit that


class Ended(NamedTuple):
    """How a command ended.  `code` is -1 when it timed out."""

    code: int
    signal: int
    began: float  # seconds since 1970
    seconds: float


class Streams(NamedTuple):
    """Where a command's input comes from and its output goes.  By default there is no input, and output is dropped."""

    stdin: str | None = None  # a file, which the command reads through a pipe
    stdout: Sink = len
    stderr: Sink = len


class Spawner:
    """Runs one command at a time."""

    def __init__(self, shell: str, environment: Mapping[str, str]) -> None:
        self.shell, self.environment = shutil.which(shell) or "/bin/sh", dict(environment)
        self._programs: dict[str, str | None] = {}  # name → path

    def run(self, command: Command, timeout_s: float = 0, streams: Streams | None = None) -> Ended:
        """Run the command to its end; a `timeout_s` of 0 is no limit.  An error of a sink kills it and is raised."""
        began, since = time.time(), time.monotonic()
        streams = streams or Streams()
        with contextlib.closing(_Pipes(streams)) as pipes:
            try:
                pid = self._start(command, pipes.child_ends)
            except OSError as error:  # for example, an argument that is too long for the system
                streams.stderr(f"cannot start the command: {error.strerror}\n".encode())
                return Ended(NOT_STARTED, 0, round(began, 3), 0.0)
            finally:
                pipes.close_child_ends()
            in_time = False
            try:
                # The shell does not wait for >(...), which may still be writing a file.
                to_the_end = isinstance(command, str) and ">(" in command
                in_time = pipes.follow(pid, since + timeout_s if timeout_s else math.inf, to_the_end=to_the_end)
            finally:
                if not in_time:
                    _end(pid)
                status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
            pipes.drain()
        code = max(status, 0) if in_time else -1
        return Ended(code, max(-status, 0), round(began, 3), round(time.monotonic() - since, 6))

    def _start(self, command: Command, descriptors: list[int]) -> int:
        if isinstance(command, list):
            if program := self._program(command):
                with contextlib.suppress(OSError):  # for example, a script without #!, which the shell can run
                    return self._spawn(program, command, descriptors)
            command = shlex.join(command)
        return self._spawn(self.shell, [os.path.basename(self.shell), "-c", command], descriptors)

    def _program(self, words: list[str]) -> str | None:
        """Return the file that the shell would execute for these words, or None if the shell itself is needed."""
        name = words[0] if words else ""
        if name in BUILTINS or f"BASH_FUNC_{name}%%" in self.environment:
            return None
        if words in (["echo", "--help"], ["echo", "--version"]):  # the shell's echo prints these as they are
            return None
        if name not in self._programs:
            self._programs[name] = shutil.which(name, path=self.environment.get("PATH", os.defpath))
        return self._programs[name]

    def _spawn(self, program: str, words: list[str], descriptors: list[int]) -> int:
        actions = [(os.POSIX_SPAWN_DUP2, descriptor, number) for number, descriptor in enumerate(descriptors)]
        return os.posix_spawn(program, words, self.environment, file_actions=actions, setsigdef=_RESET)


class _Pipes:
    """The standard streams of one command."""

    def __init__(self, streams: Streams) -> None:
        self.child_ends = [os.open(os.devnull, os.O_RDONLY) if streams.stdin is None else _piped(streams.stdin)]
        self._sinks: dict[int, Sink] = {}
        self._poll = select.poll()
        for sink in (streams.stdout, streams.stderr):
            reader, writer = os.pipe()
            self.child_ends.append(writer)
            self._sinks[reader] = sink
            self._poll.register(reader, select.POLLIN)

    def close_child_ends(self) -> None:
        for descriptor in self.child_ends:
            os.close(descriptor)

    def follow(self, pid: int, deadline_s: float, *, to_the_end: bool) -> bool:
        """Pass on the output until the pipes close or, unless `to_the_end`, the command exits.

        Return False if the deadline comes first.
        """
        while self._sinks:
            left_s = deadline_s - time.monotonic()
            self._read(max(0, min(left_s, POLL_MAX_S)))
            if self._sinks and not to_the_end and _has_exited(pid):  # a background process may keep the pipes open
                return True
            if left_s <= 0:
                return False
        return deadline_s == math.inf or _ends_by(pid, deadline_s)

    def drain(self) -> None:
        for _ in range(DRAIN_READS):
            if not self._sinks or not self._read(0):
                break

    def _read(self, wait_s: float) -> bool:
        ready = self._poll.poll(wait_s * 1000)
        for descriptor, _ in ready:
            if data := os.read(descriptor, READ_BYTES):
                self._sinks[descriptor](data)
            else:
                self._poll.unregister(descriptor)
                del self._sinks[descriptor]
                os.close(descriptor)
        return bool(ready)

    def close(self) -> None:
        """Keep reading pipes that a background process still holds, or SIGPIPE would end it."""
        self._sinks = dict.fromkeys(self._sinks, len)
        self.drain()
        for descriptor in self._sinks:
            threading.Thread(target=_discard, args=(descriptor,), daemon=True).start()


def _discard(descriptor: int) -> None:
    while os.read(descriptor, READ_BYTES):
        pass
    os.close(descriptor)


def _piped(path: str) -> int:
    """Return a pipe that delivers the file.  Programs such as wc behave differently when they get the file itself."""
    source = open(path, "rb")
    reader, writer = os.pipe()

    def feed() -> None:
        with contextlib.suppress(BrokenPipeError), source, open(writer, "wb") as pipe:
            shutil.copyfileobj(source, pipe)

    threading.Thread(target=feed, daemon=True).start()
    return reader


def _has_exited(pid: int) -> bool:
    if sys.platform == "darwin":  # Python has no waitid there before 3.13
        import psutil

        return bool(psutil.Process(pid).status() == psutil.STATUS_ZOMBIE)
    return os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT | os.WNOHANG) is not None


def _ends_by(pid: int, deadline_s: float) -> bool:
    pause_s = POLL_MIN_S
    while not _has_exited(pid):
        left_s = deadline_s - time.monotonic()
        if left_s <= 0:
            return False
        time.sleep(min(pause_s, left_s))
        pause_s = min(2 * pause_s, POLL_MAX_S)
    return True


def _end(pid: int) -> None:
    """Send SIGTERM to the command and its descendants, then kill those that are left."""
    everyone = list(family(pid))  # after its exit, its children can no longer be found
    for patience in ENDING_S:
        for each in everyone:
            _signal(each, signal.SIGTERM)
        if _ends_by(pid, time.monotonic() + patience):
            break
    for each in everyone:
        _signal(each, signal.SIGKILL)


def _signal(pid: int, number: int) -> None:
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.kill(pid, number)


def family(pid: int) -> Iterator[int]:
    """A process and its descendants, children first."""
    for child in _children(pid):
        yield from family(child)
    yield pid


def _children(pid: int) -> list[int]:
    if sys.platform == "linux":
        with contextlib.suppress(OSError), open(f"/proc/{pid}/task/{pid}/children") as file:
            return [int(child) for child in file.read().split()]
        return []
    import psutil  # it takes longer to import than most commands do

    try:
        return [child.pid for child in psutil.Process(pid).children()]
    except psutil.Error:
        return []
