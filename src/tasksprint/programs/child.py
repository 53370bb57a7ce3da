"""A child process on pipes, with a clean environment, non-blocking I/O and its own process group.

The pipes are read and written directly from the event loop (`add_reader`, `add_writer`). This behaves the same on
asyncio and uvloop, and keeps every buffer bounded: output stays in the pipe while the owner pauses reading, unread
input is capped, and only the tail of stderr is kept.

A child's exit is handled in a fixed order. First the pidfd becomes readable. Then the process group is killed. The
child has not been reaped yet, so its pid is still reserved and the signal cannot reach an unrelated group. Finally the
child is reaped, its pipes are drained, and `on_exit` is called once, as the last callback.
"""

import asyncio
import contextlib
import fcntl
import os
import resource
import select
import shutil
import signal
import struct
import subprocess
import sys
import termios
import threading
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from tasksprint.limits import CHILD_BUFFER_BYTES, MIB, STDERR_TAIL_BYTES
from tasksprint.programs import fork_server, forks
from tasksprint.programs.cgroup import with_children
from tasksprint.programs.cgroup_tree import read_text
from tasksprint.programs.command_variables import without_values
from tasksprint.programs.deadlines import Deadlines
from tasksprint.programs.early_daemons import EarlyDaemons
from tasksprint.programs.inherited import clean_environment, no_core_dumps
from tasksprint.programs.pid_classes import start_in_class
from tasksprint.programs.reaper import Reaper
from tasksprint.programs.sandbox import Sandbox, exit_code, hidden_paths
from tasksprint.sdk import inheritance

# The maximum number of bytes to read from a pipe at once. That is up to a thousand short replies, which take about 20
# ms to handle. Further output waits for the next event loop iteration.
READ_BYTES = 16 << 10
LONG_LINES_BYTES = 256 << 10  # The same, after a read that has had few lines.
PRINTED_BYTES = MIB  # What a child prints is read whole, so that no line is cut that it has written at once.
WRITE_BYTES = 256 << 10
# The maximum number of reads from a pipe after the child has exited. It is enough to empty the pipe, but finite in case
# another process keeps writing.
DRAIN_READS = 64
CLOSED_GRACE_S = 0.5  # A child that closes its stdout is killed unless it exits within this time.
AUTOGROUP_TRIES, AUTOGROUP_RETRY_S = 100, 0.11
NICE_MAX = 19  # The highest nice value, which gives the lowest scheduling priority.
# The amount by which a child's oom_score_adj is raised, and the maximum value. When memory runs out, the kernel prefers
# to kill processes with a higher value.
OOM_SCORE_STEP, OOM_SCORE_MAX = 500, 1000
PYTHON = "@python"


class StartError(Exception):
    """The program could not be started. The message explains why to the user."""


def expanded(command: Sequence[str]) -> list[str]:
    """Return the command with "@python" replaced by this machine's interpreter. Raises StartError if it is empty."""
    if not command or not command[0]:
        raise StartError("the command is empty")
    return [each for word in command for each in (inheritance.python() if word == PYTHON else [word])]


def describe_exit(code: int) -> str:
    """Describe a `Popen.returncode` in words, to follow a subject such as "the node"."""
    if code >= 0:
        return f"exited with code {code}"
    try:
        name = signal.Signals(-code).name
    except ValueError:
        name = f"signal {-code}"
    return f"was ended by {name}" + (" (out of memory?)" if -code == signal.SIGKILL else "")


class ChildProcess:
    """A running program.

    It must be created inside a running event loop. All callbacks come from that loop, and none from the constructor.
    """

    def __init__(
        self,
        command: Sequence[str],
        *,
        folder: str | Path,
        reaper: Reaper,
        deadlines: Deadlines,
        on_output: Callable[[bytes], None] | None,
        on_stderr: Callable[[bytes], None] | None,
        on_exit: Callable[[int], None],
        on_printed: Callable[[bytes], None] | None = None,
        environment: Mapping[str, str] | None = None,
        nice: int = 0,
        expendable: bool = False,
        pid_key: int = 0,
        machine: int = 0,
        sandbox: Sandbox | None = None,
        early_daemons: EarlyDaemons | None = None,
    ) -> None:
        """Start the program, or raise StartError. If `on_output` is None, its stdout is discarded.

        With `on_printed`, a program that is not forked gets a third pipe, which `inheritance.PRINTED` names. Data from
        that pipe and from stderr is then reported only after all that the program has written to stdout before it.
        """
        self._on_printed, self._printed = on_printed, -1
        self._sandbox, self._hidden, self._pid_key = sandbox, list[str](), pid_key
        self._machine = machine if sandbox is None else 0
        self._loop = asyncio.get_running_loop()
        self._reaper, self._deadlines = reaper, deadlines
        self._send_signal = os.killpg
        self._on_output, self._on_stderr, self._on_exit = on_output, on_stderr, on_exit
        self._tail = b""
        self._waiting: deque[bytes | memoryview] = deque()
        self._waiting_bytes = 0
        self._flushing = False  # True if a flush is scheduled or is waiting for the pipe to become writable.
        self._closing_input = False
        self._paused = False
        self._resting, self._read_bytes = False, READ_BYTES
        self._closed_timer: asyncio.TimerHandle | None = None
        self.exit_code: int | None = None
        # Why this process killed the child (misuse of its pipes, or lack of memory), or "" if it did not.
        self.trouble = ""
        self.memory_limit = 0  # The child's memory limit in bytes, or 0 for none.
        self._stdin = self._stdout = self._stderr = self._pidfd = -1
        self._process = self._popen(command, folder, environment, early_daemons)
        self.pid = self._process.pid
        try:
            self._adopt(nice)
        except OSError as error:  # For example, there are no file descriptors left.
            self._abandon()
            raise StartError(f"cannot start {command[0]!r}: {error.strerror}") from None
        if expendable:
            self._prefer_as_oom_victim()

    # --- Starting ---

    def _adopt(self, nice: int) -> None:
        self._reaper.add(self.pid)
        if self._sandbox is not None and self._sandbox.group is not None:
            self._sandbox.group.add(self.pid)
        self._limit(nice)
        self._stdin = self._take("stdin")
        self._stdout = self._take("stdout")
        self._stderr = self._take("stderr")
        for descriptor, reader in self._readers():
            self._loop.add_reader(descriptor, reader)
        self._pidfd = self._watch()

    def _abandon(self) -> None:
        """Kill and clean up a child that was started but cannot be supervised."""
        self.kill()
        self._process.wait()
        self._reaper.remove(self.pid)
        self._drop_input()
        self._close_readers()
        for pipe in (self._process.stdin, self._process.stdout, self._process.stderr):
            if pipe is not None:
                pipe.close()

    def _popen(
        self,
        command: Sequence[str],
        folder: str | Path,
        environment: Mapping[str, str] | None,
        early_daemons: EarlyDaemons | None,
    ) -> subprocess.Popen[bytes] | fork_server.ForkedProcess:
        command, variables = without_values(command, clean_environment(environment))
        argv = expanded(command)
        where = str(folder)
        if not os.path.isdir(where):
            raise StartError(f"cannot start {argv[0]!r}: its working directory {where} does not exist")
        if early_daemons is not None and (taken := early_daemons.take(argv, where, variables)):
            return taken
        if self._sandbox is None and (forked := fork_server.fork(argv, where, variables)):
            return forked
        if self._sandbox is not None:
            # Check here that the program exists. Otherwise the sandbox would start, and report the error only later.
            if _which(argv[0], where, variables["PATH"]) is None:
                raise StartError(f"cannot start {argv[0]!r}: no such program")
            try:
                argv = self._sandbox.around(argv, folder, variables, self._pid_key)
            except OSError as error:
                raise StartError(f"cannot start {argv[0]!r}: cannot prepare its sandbox: {error}") from None
            self._hidden = hidden_paths(argv)
        passed = inheritance.descriptors(variables)
        try:
            with no_core_dumps(), forks.postponed, contextlib.ExitStack() as opened:
                if self._on_printed is not None:
                    self._printed, printed = os.pipe()
                    opened.callback(os.close, printed)
                    os.set_blocking(self._printed, False)
                    passed, variables[inheritance.PRINTED] = [*passed, printed], str(printed)
                start: partial[Any] = partial(
                    subprocess.Popen,
                    argv,
                    cwd=where,
                    env=variables,
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE if self._on_output else subprocess.DEVNULL,
                    stderr=subprocess.PIPE,
                    bufsize=0,
                    start_new_session=True,
                    pass_fds=passed,
                )
                return start_in_class(start, self._machine)
        except (OSError, ValueError) as error:
            self._close_readers()
            reason = getattr(error, "strerror", None) or str(error)
            if isinstance(error, FileNotFoundError) and shutil.which(argv[0], path=variables["PATH"]) is None:
                reason = "no such program"
            raise StartError(f"cannot start {argv[0]!r}: {reason}") from None

    def _take(self, name: str) -> int:
        """Take over the pipe `name` as a non-blocking descriptor. Return -1 if there is no such pipe."""
        pipe = getattr(self._process, name)
        if pipe is None:
            return -1
        descriptor = os.dup(pipe.fileno())
        pipe.close()
        setattr(self._process, name, None)
        os.set_blocking(descriptor, False)
        return descriptor

    def _limit(self, nice: int) -> None:
        """Lower the child's priority by `nice` relative to this process, and disable the child's core dumps.

        The value is relative so that a child of `nice -n 15 tasksprint run` never has a higher priority than its
        parent.
        """
        nice = min(os.getpriority(os.PRIO_PROCESS, 0) + nice, NICE_MAX)
        with contextlib.suppress(OSError):
            if nice > 0:
                # Set the priority of the whole process group, because in a sandbox the user's program is a child of the
                # process that was started.
                os.setpriority(os.PRIO_PGRP, self.pid, nice)
            if sys.platform == "linux":
                resource.prlimit(self.pid, resource.RLIMIT_CORE, (0, 0))
        if nice > 0:
            self._lower_session(nice, AUTOGROUP_TRIES)

    def _prefer_as_oom_victim(self) -> None:
        """Make the kernel kill this program, and not the daemon, when memory runs out. Linux only.

        The program's OOM score is set relative to the daemon's, because Kubernetes or systemd may already have raised
        the daemon's score.
        """
        score = min(int(read_text(Path("/proc/self/oom_score_adj")) or 0) + OOM_SCORE_STEP, OOM_SCORE_MAX)
        # Include the descendants, because a sandbox may already have started the program as its child.
        for pid in with_children(self.pid):
            with contextlib.suppress(OSError):
                Path(f"/proc/{pid}/oom_score_adj").write_text(str(score))

    def resident_bytes(self) -> int:
        """Return the memory that the program and its descendants occupy. Linux only."""
        counts = (read_text(Path(f"/proc/{pid}/statm")).split() for pid in with_children(self.pid))
        return sum(int(pages[1]) for pages in counts if pages) * resource.getpagesize()

    def limit_memory(self, size: int) -> None:
        """Limit the program's data segment to `size` bytes, or lift the limit if `size` is 0. Linux only.

        Allocations beyond the limit fail. Memory that is already allocated is not affected.
        """
        self.memory_limit = size
        if sys.platform != "linux":
            return
        for pid in [self.pid] if self._sandbox is None else with_children(self.pid):
            with contextlib.suppress(OSError):
                _, hard = resource.prlimit(pid, resource.RLIMIT_DATA)
                soft = size if size and (hard == resource.RLIM_INFINITY or size < hard) else hard
                resource.prlimit(pid, resource.RLIMIT_DATA, (soft, hard))

    def _lower_session(self, nice: int, tries: int) -> None:
        """Lower the priority of the child's session (its Linux autogroup).

        With autogroups, a process's nice value only counts within its session. The child leads its own session, so it
        would otherwise get as much CPU time as this daemon. The kernel allows only ten such changes per second across
        all unprivileged users, so a refused change is retried up to `tries` times.
        """
        if self.exit_code is not None:
            return
        try:
            file = os.open(f"/proc/{self.pid}/autogroup", os.O_WRONLY | os.O_CLOEXEC)
            try:
                os.write(file, b"%d" % nice)
            finally:
                os.close(file)
        except BlockingIOError:
            if tries:
                self._loop.call_later(AUTOGROUP_RETRY_S, self._lower_session, nice, tries - 1)
        except OSError:
            return  # This system has no autogroups.

    def _watch(self) -> int:
        if sys.platform == "linux" and hasattr(os, "pidfd_open"):  # The conda-forge build of Python lacks pidfd_open.
            with contextlib.suppress(OSError):  # Old kernels do not support pidfds.
                descriptor = os.pidfd_open(self.pid)
                self._loop.add_reader(descriptor, self._ended)
                return descriptor
        threading.Thread(target=self._wait_in_thread, daemon=True).start()
        return -1

    def _wait_in_thread(self) -> None:
        os.waitid(os.P_PID, self.pid, os.WEXITED | os.WNOWAIT)
        with contextlib.suppress(RuntimeError):  # The event loop is already closed.
            self._loop.call_soon_threadsafe(self._ended)

    # --- Writing ---

    @property
    def backlog(self) -> int:
        """The number of bytes that are queued for the child's stdin."""
        return self._waiting_bytes

    def write(self, data: bytes) -> None:
        """Queue bytes for the child's stdin. They are sent together in the next event loop iteration, or by `flush`."""
        if self._stdin < 0 or self._closing_input:
            return
        self._waiting.append(data)
        self._waiting_bytes += len(data)
        if self._waiting_bytes > CHILD_BUFFER_BYTES:
            self.trouble = f"it does not read its input ({CHILD_BUFFER_BYTES // MIB} MiB wait for it)"
            self._drop_input()
            self.kill()
        elif not self._flushing:
            self._flushing = True
            self._loop.call_soon(self._flush)

    def flush(self) -> None:
        """Send the queued bytes now."""
        if self._waiting:
            self._flush()

    def close_input(self) -> None:
        """Close the child's stdin once the queued bytes have been sent."""
        self._closing_input = True
        if not self._waiting:
            self._drop_input()

    def _flush(self) -> None:
        if self._stdin < 0:
            return
        self._flushing = False
        try:
            while self._waiting:
                self._send(self._next_batch())
        except BlockingIOError:
            self._flushing = True
            self._loop.add_writer(self._stdin, self._flush)
            return
        # The child closed its stdin. The problem is reported later, when the child exits or times out.
        except OSError:
            self._drop_input()
            return
        self._loop.remove_writer(self._stdin)
        if self._closing_input:
            self._drop_input()

    def _next_batch(self) -> bytes | memoryview:
        """Remove about WRITE_BYTES of data from the queue for the child's stdin, and return that data."""
        first = self._waiting.popleft()
        if not self._waiting or len(first) >= WRITE_BYTES:
            return first
        batch = [first]
        size = len(first)
        while self._waiting and size < WRITE_BYTES:
            batch.append(self._waiting.popleft())
            size += len(batch[-1])
        return b"".join(batch)

    def _send(self, data: bytes | memoryview) -> None:
        try:
            sent = os.write(self._stdin, data)
        except BlockingIOError:
            self._waiting.appendleft(data)
            raise
        self._waiting_bytes -= sent
        if sent < len(data):
            self._waiting.appendleft(memoryview(data)[sent:])

    def _drop_input(self) -> None:
        self._waiting.clear()
        self._waiting_bytes = 0
        if self._stdin >= 0:
            self._loop.remove_writer(self._stdin)
            os.close(self._stdin)
            self._stdin = -1

    # --- Reading ---

    @property
    def has_lost_mount(self) -> bool:
        return not all(map(os.path.exists, self._hidden))

    @property
    def tail(self) -> str:
        """The last part of the child's stderr."""
        return self._tail.decode("utf-8", "replace").strip()

    def pause(self) -> None:
        """Stop reading the child's stdout, and with `on_printed` all of its pipes, until `resume` is called."""
        for descriptor, _ in self._readers():
            if descriptor == self._stdout or self._on_printed is not None:
                self._loop.remove_reader(descriptor)
        self._paused = True

    def resume(self) -> None:
        for descriptor, reader in self._readers() if self._paused else ():
            self._loop.add_reader(descriptor, reader)
        self._paused = False

    def _readers(self) -> list[tuple[int, Callable[[], None]]]:
        pipes = self._stdout, self._stderr, self._printed
        readers = self._read_output, self._read_stderr, self._read_printed
        return [(pipe, reader) for pipe, reader in zip(pipes, readers, strict=True) if pipe >= 0]

    def rest(self, length_ms: int) -> None:
        """Stop reading the child's stdout for `length_ms`.

        The output that accumulates meanwhile is then read in one batch, which saves wakeups.
        """
        if self._stdout >= 0 and not self._resting:
            self._resting = True
            self._loop.remove_reader(self._stdout)
            self._loop.call_later(length_ms / 1000, self._rested)

    def _rested(self) -> None:
        self._resting = False
        if self._stdout >= 0 and not self._paused:
            self._read_output()
            if self._stdout >= 0 and not self._paused and not self._resting:
                self._loop.add_reader(self._stdout, self._read_output)

    @property
    def has_output(self) -> bool:
        """Whether the child has written something to its stdout that is not read yet, or has closed it."""
        if self._stdout < 0:
            return True
        poll = select.poll()
        poll.register(self._stdout, select.POLLIN)
        return bool(poll.poll(0))

    def read_printed(self) -> None:
        """With `on_printed`, report now what the child has written to that pipe and to stderr."""
        if self._printed >= 0 and not self._paused:
            poll, readers = select.poll(), {self._printed: self._read_printed, self._stderr: self._read_stderr}
            for descriptor in readers.keys() - {-1}:
                poll.register(descriptor, select.POLLIN)
            for descriptor, _ in poll.poll(0):
                readers[descriptor]()

    def _read_output(self) -> None:
        data = _read(self._stdout, self._read_bytes)
        if data:
            assert self._on_output is not None
            if len(data) >= READ_BYTES:
                self._adapt_reads(has_long_lines=data.count(b"\n", 0, READ_BYTES) < 4)
            self._on_output(data)
        elif data is not None:
            self._stdout = self._close_reader(self._stdout)
            if self.exit_code is None:
                self._closed_timer = self._loop.call_later(CLOSED_GRACE_S, self._closed_its_output)

    def _adapt_reads(self, *, has_long_lines: bool) -> None:
        """Read long lines in larger parts, and let the child write several without waiting."""
        if has_long_lines and self._read_bytes == READ_BYTES and sys.platform == "linux":
            with contextlib.suppress(OSError):
                fcntl.fcntl(self._stdout, fcntl.F_SETPIPE_SZ, LONG_LINES_BYTES)
        self._read_bytes = LONG_LINES_BYTES if has_long_lines else READ_BYTES

    def _read_stderr(self) -> None:
        data = _read(self._stderr) if self._on_printed is None else self._read_after_output(self._stderr)
        if data:
            self._tail = (self._tail + data)[-STDERR_TAIL_BYTES:]
            if self._on_stderr is not None:
                self._on_stderr(data)
        elif data is not None:
            self._stderr = self._close_reader(self._stderr)

    def _read_printed(self) -> None:
        data = self._read_after_output(self._printed)
        if data:
            assert self._on_printed is not None
            self._on_printed(data)
        elif data is not None:
            self._printed = self._close_reader(self._printed)

    def _read_after_output(self, descriptor: int) -> bytes | None:
        """Read printed text, after the replies that the child has written before it.

        Text that arrives meanwhile stays in the pipe, because it may follow a reply that has not been read.
        """
        (size,) = struct.unpack("i", fcntl.ioctl(descriptor, termios.FIONREAD, bytes(4)))
        for _ in range(DRAIN_READS):
            if self._stdout < 0 or not self.has_output:
                break
            self._read_output()
        return _read(descriptor, size or PRINTED_BYTES)

    def _closed_its_output(self) -> None:
        self.trouble = "it closed its output but kept running"
        self.kill()

    def _close_readers(self) -> None:
        self._stdout, self._stderr, self._printed = map(self._close_reader, (self._stdout, self._stderr, self._printed))

    def _close_reader(self, descriptor: int) -> int:
        if descriptor >= 0:
            self._loop.remove_reader(descriptor)
            os.close(descriptor)
        return -1

    # --- Stopping ---

    def kill(self) -> None:
        """Send SIGKILL to the whole process group. `on_exit` is called later."""
        self._signal(signal.SIGKILL)

    def terminate(self) -> None:
        """Send SIGTERM to the whole process group."""
        self._signal(signal.SIGTERM)

    def spare_group(self, *, spares: bool = True) -> None:
        """Let the other processes of the child's group run on when the child ends or is killed."""
        self._send_signal = os.kill if spares else os.killpg

    def end_by(self, at_s: float | None) -> None:
        """Set a deadline at which the child's process group is killed, even if this process is suspended by then.

        `at_s` is a time on the monotonic clock, or None to remove the deadline.
        """
        if self.exit_code is None:
            self._deadlines.set(self.pid, at_s)

    def _signal(self, number: int) -> None:
        if self.exit_code is None:
            with contextlib.suppress(ProcessLookupError, PermissionError):
                self._send_signal(self.pid, number)

    def _ended(self) -> None:
        if self.exit_code is not None:
            return
        self.kill()
        # Clear the deadline before reaping the child. Afterwards its pid could be reused, and the deadline could kill
        # an unrelated process.
        self._deadlines.set(self.pid, None)
        code = self._process.wait()
        self.exit_code = code if self._sandbox is None else exit_code(code)
        self._reaper.remove(self.pid)
        if self._pidfd >= 0:
            self._loop.remove_reader(self._pidfd)
            os.close(self._pidfd)
        if self._closed_timer:
            self._closed_timer.cancel()
            self._closed_timer = None
        self._drop_input()
        for _ in range(DRAIN_READS):
            if self._stderr >= 0:
                self._read_stderr()
            if self._printed >= 0:
                self._read_printed()
            if self._stdout >= 0 and not self._paused:
                self._read_output()
        self._close_readers()
        on_exit = self._on_exit
        # Drop the callbacks, which form a reference cycle with the object that supervises this child. The cycle would
        # never be freed, because daemons do not run Python's cyclic garbage collector.
        self._on_output = self._on_stderr = self._on_printed = None
        del self._on_exit
        on_exit(self.exit_code)


def _which(program: str, folder: str, path: str) -> str | None:
    return shutil.which(os.path.join(folder, program) if "/" in program else program, path=path)


def _read(descriptor: int, size: int = READ_BYTES) -> bytes | None:
    """Return the available bytes, b"" at end of file, or None if the read would block."""
    try:
        return os.read(descriptor, size)
    except BlockingIOError:
        return None
    except OSError:
        return b""
