"""The lifecycle that node and scheduler processes share: start, handshake, startup timeout and exit.

A subclass defines the greeting, the handling of output and how the owner is notified of the exit. Each exit has one
`EndReason`. The first call of `_end`, `close` or `kill` sets that reason, and without such a call it is derived from
the exit code. Unless the exit was requested, the error message ends with the tail of the program's stderr.
"""

import asyncio
import logging
import signal
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple, Protocol

from tasksprint.basics.defects import describe_defect
from tasksprint.limits import CANCEL_GRACE_MS, START_MS
from tasksprint.programs.child import StartError, describe_exit
from tasksprint.programs.processes import Child, Processes
from tasksprint.sdk import machine_faults
from tasksprint.wire.lines import Lines
from tasksprint.wire.node_protocol import quoted

_logger = logging.getLogger(__name__)
# The kinds of exit that this process requested, and that therefore are not the program's fault.
WANTED = frozenset(["closed", "killed"])
# How long to wait before reporting that SIGTERM ended a program, in case this daemon is about to get the signal too.
# Slurm signals one process after another, which takes a while on a busy machine.
SIGTERM_DELAY_S = 2.0
# Long timers run in steps of this length. If a step fires later than planned by more than this length, the process is
# assumed to have been suspended, and the step is repeated.
TIMER_STEP_MS = 2_000


class EndReason(NamedTuple):
    """Why a program ended: a kind such as "crash" or "closed", and an error message."""

    kind: str
    error: str


class ProtocolState(Protocol):
    """The state machine of a protocol. `ready` is None until the program has sent its `ready` message."""

    @property
    def ready(self) -> object: ...


class UserProcess(ABC):
    """The base class for supervising a user's node or scheduler program."""

    NOUN: str  # The name for the program in error messages, such as "the node".
    NICE = 0
    pid_key = machine = 0  # See `Start`.
    protocol: ProtocolState

    def __init__(
        self,
        command: Sequence[str],
        *,
        folder: str | Path,
        processes: Processes,
        environment: Mapping[str, str] | None = None,
    ) -> None:
        self.ended = False
        self.closing = False
        self.start_ms = START_MS  # The time in which the program must become ready. The owner may lengthen it.
        self.was_start_disturbed = False  # Whether a signal or its sandbox ended the program before it was ready.
        self._command, self._folder = command, str(folder)
        self._processes, self._environment = processes, environment
        self._lines = Lines()
        self._child: Child | None = None
        self._end_reason: EndReason | None = None  # Set once this process has decided to end the program.
        self._timer: asyncio.TimerHandle | None = None

    # --- Methods that subclasses implement ---

    @abstractmethod
    def _send_hello(self, child: Child) -> None:
        """Send `hello`, and anything else that the program needs before it becomes ready."""

    @abstractmethod
    def _send_bye(self, child: Child) -> None:
        """Send `bye`."""

    @abstractmethod
    def _on_stdout(self, data: bytes) -> None: ...

    @abstractmethod
    def _on_stderr(self, data: bytes) -> None: ...

    @abstractmethod
    def _notify_ended(self, kind: str, error: str) -> None:
        """Notify the code that started the program (its owner) that the program has ended. This is called once.

        `kind` is "closed" (as requested), "start", "crash", or the kind that was passed to `_end`.
        """

    @abstractmethod
    def _crash_context(self) -> str:
        """Return a phrase for the end of a crash message that says what the program was doing."""

    def _printed_callback(self) -> Callable[[bytes], None] | None:
        """Return the value for `Start.on_printed`."""
        return None

    # --- Methods for the owner ---

    def start(self) -> None:
        """Start the program. The owner is notified when the program is ready or has ended.

        If the program cannot be started, the owner is notified before this method returns.
        """
        self._loop = asyncio.get_running_loop()
        try:
            self._child = self._processes.start(
                self._command,
                folder=self._folder,
                on_output=self._on_stdout,
                on_stderr=self._on_stderr,
                on_printed=self._printed_callback(),
                on_exit=self._exited,
                environment=self._environment,
                nice=self.NICE,
                expendable=True,
                pid_key=self.pid_key,
                machine=self.machine,
            )
        except StartError as error:
            self.ended = True
            self._notify_ended("start", str(error))
            return
        self._send_hello(self._child)
        self._set_timer(self.start_ms, self._not_ready)

    @property
    def pid(self) -> int:
        return self._child.pid if self._child else 0

    @property
    def is_ready(self) -> bool:
        """Whether work can be sent to the program."""
        return self.protocol.ready is not None and not self.ended and not self.closing and self._end_reason is None

    def close(self) -> None:
        """Send `bye`, and kill the program if it has not exited after its grace period."""
        if self.ended or self.closing or self._child is None:
            return
        self._close_as_asked()
        self._send_bye(self._child)
        self._child.close_input()
        self._set_timer(self._exit_grace_ms(), self._child.kill)

    def _exit_grace_ms(self) -> int:
        return CANCEL_GRACE_MS

    def kill(self) -> None:
        """Kill the program immediately. `_notify_ended` is called once it has exited."""
        if self._child is not None and not self.ended:
            self._close_as_asked()
            self._child.kill()

    def _close_as_asked(self) -> None:
        self.closing = True
        self._end_reason = self._end_reason or EndReason("closed", "")

    def _on_internal_error(self, error: Exception) -> None:
        """Kill the program after an internal error in handling its output, so that the daemon itself keeps running."""
        _logger.error("%s was killed after an internal error in handling its output", self.NOUN, exc_info=error)
        self._end(
            "protocol", f"{describe_defect(error)} occurred while handling output from {self.NOUN}: please report it"
        )

    # --- Timers ---

    def _not_ready(self) -> None:
        self._end("start", f"{self.NOUN} did not send 'ready' within {self.start_ms / 1000:g} s")

    def _set_timer(self, delay_ms: float, call: Callable[[], None]) -> None:
        """Call `call` after `delay_ms`, not counting time during which this process was suspended."""
        self._stop_timer()
        step_ms = min(delay_ms, TIMER_STEP_MS)
        due_s = self._loop.time() + step_ms / 1000
        self._timer = self._loop.call_later(step_ms / 1000, self._step_timer, delay_ms, step_ms, due_s, call)

    def _step_timer(self, delay_ms: float, step_ms: float, due_s: float, call: Callable[[], None]) -> None:
        late_ms = (self._loop.time() - due_s) * 1000
        left_ms = delay_ms if late_ms > TIMER_STEP_MS else delay_ms - step_ms - max(late_ms, 0)
        if left_ms > 0:
            self._set_timer(left_ms, call)
        else:
            call()

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    # --- Process exit ---

    def _end(self, kind: str, error: str) -> None:
        """Record why the program must end and kill it. `_notify_ended` is called once it has exited."""
        if self._end_reason is None:
            self._end_reason = EndReason(kind, error)
        if self._child is not None:
            self._child.kill()

    def _exited(self, code: int) -> None:
        self.ended = True
        if code == -signal.SIGTERM and self._end_reason is None:
            # At the end of an allocation, Slurm sends SIGTERM to all processes, so this daemon may be about to get it
            # too. Wait, so that the work is then returned to the cluster instead of being counted as failed.
            self._loop.call_later(SIGTERM_DELAY_S, self._report_exit, code)
        else:
            self._report_exit(code)

    def _report_exit(self, code: int) -> None:
        assert self._child is not None
        self._stop_timer()
        kind, error = self._end_reason or self._reason_from_exit(self._child, code)
        if kind not in WANTED:
            error = with_tail(error, self._child.tail)
        self._notify_ended(kind, error)

    def _reason_from_exit(self, child: Child, code: int) -> tuple[str, str]:
        what = f"{self.NOUN} {describe_exit(code)}"
        if child.trouble:
            what = f"{self.NOUN} was killed: {child.trouble}"
        if self.protocol.ready is None:
            self.was_start_disturbed = not child.trouble and (machine_faults.is_killed(code) or child.has_lost_mount)
            return "start", f"{what} before it sent 'ready'"
        if self._lines.pending and not child.trouble:
            what += f" in the middle of the line {quoted(self._lines.pending)}"
        return "crash", what + self._crash_context()


def with_tail(error: str, tail: str) -> str:
    """Append the tail of the program's stderr, if there is any, to an error message."""
    return f"{error}; the end of its stderr:\n{tail}" if tail else error
