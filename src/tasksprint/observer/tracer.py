"""The observer: it waits for threads that have stopped, passes each to the part that it concerns, and continues it."""

import errno
import os
import signal
from collections.abc import Sequence
from contextlib import suppress

from tasksprint.observer import kernel, system_calls
from tasksprint.observer.channel import Channel
from tasksprint.observer.events import BLIND, HINDERED
from tasksprint.observer.interruptions import Interruptions
from tasksprint.observer.leak_checks import LeakChecks
from tasksprint.observer.muting import IGNORES_NEW, MUTED
from tasksprint.observer.places import Places
from tasksprint.observer.rings import Rings, Unreadable
from tasksprint.observer.system_calls import Machine, Stop
from tasksprint.observer.uses import Uses

_STOPPING = frozenset([signal.SIGSTOP, signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU])
# The system call fails too, or the thread has been killed, or the descriptor is not open.
_HARMLESS = frozenset([errno.EFAULT, errno.ESRCH, errno.ENOENT])


class Tracer:
    def __init__(self, process: int, machine: Machine, places: Places, channel: Channel) -> None:
        self._process, self._words, self._stops = process, channel.words, system_calls.stops_for(machine)
        self._threads = threads = kernel.Threads(machine)
        self._uses, self._rings = Uses(threads, places, channel), Rings(threads)
        self._interruptions, self._checks = Interruptions(threads), LeakChecks(threads)
        self._known: set[int] = set()
        self._ignored: set[int] = set()

    def seize(self) -> None:
        """Trace the process, whose threads must not start others meanwhile. Raises OSError."""
        self._threads.memory(self._process, id(self), 1)  # This process is a fork of that one.
        for thread in map(int, os.listdir(f"/proc/{self._process}/task")):
            kernel.seize(thread)
            self._on_start(thread)

    def run(self) -> None:
        """Return once no traced process is left."""
        checks = self._checks
        with suppress(ChildProcessError):
            while True:
                thread, status = checks.released.pop() if checks.released else os.waitpid(-1, system_calls.WAIT_FOR_ALL)
                if not os.WIFSTOPPED(status):
                    self._on_end(thread)
                elif thread in checks.attached:
                    checks.held[thread] = status
                else:
                    self._on_stop(thread, status >> 16, status >> 8 & 0xFF)

    def _on_start(self, thread: int) -> None:
        self._known.add(thread)
        if os.path.exists(f"/proc/{self._process}/task/{thread}"):
            self._uses.own.add(thread)
        elif self._words[IGNORES_NEW]:
            self._ignored.add(thread)

    def _on_end(self, thread: int) -> None:
        for each in self._known, self._uses.own, self._ignored:
            each.discard(thread)
        self._forget(thread)

    def _forget(self, thread: int) -> None:
        for part in self._interruptions, self._rings, self._checks:
            part.forget(thread)

    def _on_stop(self, thread: int, event: int, number: int) -> None:
        if thread not in self._known:
            self._on_start(thread)
        if event == kernel.EVENT_STOP and number in _STOPPING:
            kernel.ptrace(kernel.LISTEN, thread, None, None)
            return
        is_signal = not event and number != kernel.AT_SYSTEM_CALL
        try:
            if event == kernel.EVENT_SECCOMP:
                self._on_filter(thread)
            elif is_signal or event == kernel.EVENT_STOP:
                self._interruptions.on_signal(thread, number if is_signal else 0)
            elif event == kernel.EVENT_EXEC:
                self._forget(thread)
            elif event:
                self._checks.on_new_child(thread)
            else:
                self._on_start_or_end(thread)
        except Unreadable:
            self._on_blind(thread, b"uses io_uring in a way that cannot be followed")
        except OSError as error:
            if error.errno not in _HARMLESS and not is_signal:
                is_denied = isinstance(error, PermissionError)
                self._on_blind(thread, b"forbids reading its memory" if is_denied else b"uses a path that is too long")
        is_followed = thread in self._interruptions.repeated or thread in self._rings.setting_up
        request = kernel.UNTIL_SYSTEM_CALL if is_followed else kernel.CONTINUE
        kernel.ptrace(request, thread, None, number if is_signal else None)

    def _on_start_or_end(self, thread: int) -> None:
        if thread in self._interruptions.repeated:
            self._interruptions.on_start_or_end(thread)
        if thread in self._rings.setting_up:
            self._rings.after_setup(thread)

    def _counts(self, thread: int) -> bool:
        return thread != self._words[MUTED] and thread not in self._ignored

    def _on_filter(self, thread: int) -> None:
        threads = self._threads
        if (code := threads.message(thread)) == system_calls.FOREIGN:
            self._on_blind(thread, b"is built for another architecture")
        elif (stop := self._stops.get(code)) is None:
            threads.skip(thread, -errno.ENOSYS)  # That is what the program's own filter does without a tracer.
        elif not stop.call.operands:
            threads.registers(thread)
            self._on_other_call(thread, stop, threads.arguments(stop.convention))
        elif self._counts(thread):
            threads.registers(thread)
            if self._uses.on_system_call(thread, stop.call, threads.arguments(stop.convention)):
                threads.skip(thread, -errno.EACCES)

    def _on_other_call(self, thread: int, stop: Stop, arguments: Sequence[int]) -> None:
        match stop.name:
            case name if name in system_calls.TIMED_WAITS and stop.call.only_if:
                with suppress(PermissionError):  # Its timeout then begins again after an interruption.
                    self._interruptions.on_timed_wait(thread, stop.call.only_if, arguments, stop.convention)
            case name if name in system_calls.MOUNTING:
                self._uses.may_have_mounts = True
            case "io_uring_setup":
                self._rings.on_setup(thread, arguments)
            case "io_uring_enter" if self._counts(thread):
                if any([self._on_request(thread, *each) for each in self._rings.submitted(thread, arguments)]):  # noqa: C419
                    self._threads.skip(thread, -errno.EACCES)
            case "clone" | "clone3":
                self._checks.on_clone(thread, stop, arguments)
            case "wait4":
                self._checks.on_wait(thread, arguments)
            case "ptrace" if not self._checks.answers_ptrace(thread, arguments) and self._counts(thread):
                self._uses.report(HINDERED, os.readlink(b"/proc/%d/exe" % thread), thread)

    def _on_request(self, thread: int, call: system_calls.SystemCall, arguments: Sequence[int]) -> bool:
        """A request that is going to fail must not hide those after it."""
        try:
            return self._uses.on_system_call(thread, call, arguments)
        except OSError as error:
            if error.errno not in _HARMLESS:
                raise
        return False

    def _on_blind(self, thread: int, reason: bytes) -> None:
        if self._counts(thread):
            with suppress(OSError):  # The thread has been killed, so its system call does not run.
                self._uses.report(BLIND, b"its program %b %b" % (kernel.status_of(thread)[b"Name"], reason), thread)
