"""Lets the leak check of AddressSanitizer and LeakSanitizer work in a traced program.

At its exit, such a program starts a *checker* with CLONE_UNTRACED, which attaches to each thread, reads its registers,
and detaches (LLVM's sanitizer_stoptheworld_linux_libcdep.cpp). Both steps would fail here, because the filter needs a
tracer, and a thread can have only one. So the observer clears the flag, and answers the checker's requests itself.
"""

import errno
import os
import signal
import struct
from collections.abc import Sequence

from tasksprint.observer import kernel
from tasksprint.observer.system_calls import CLONE_UNTRACED, I386, Stop

REGISTER_SET_BYTES = 1 << 16
_STOPPED = struct.pack("i", signal.SIGSTOP << 8 | 0x7F)  # A status of `wait`.


class LeakChecks:
    """The methods for system calls get a stopped thread, and raise OSError."""

    def __init__(self, threads: kernel.Threads) -> None:
        self._threads = threads
        self._starting: set[int] = set()  # The threads that are about to start a checker.
        self._parents: dict[int, int] = {}  # The thread that has started each checker.
        self.attached: dict[int, int] = {}  # The checker of each thread that has one.
        self.held: dict[int, int] = {}  # The status of those that have stopped since.
        self.released: list[tuple[int, int]] = []  # The threads whose status the observer has yet to handle.

    def forget(self, thread: int) -> None:
        self._starting.discard(thread)
        self.held.pop(thread, None)
        self.attached.pop(thread, None)
        if self._parents.pop(thread, None) is not None:
            for each in [it for it, checker in self.attached.items() if checker == thread]:
                self._release(each)

    def on_clone(self, thread: int, stop: Stop, arguments: Sequence[int]) -> None:
        if stop.name == "clone":
            self._threads.registers(thread)[stop.convention.argument_registers[0]] &= ~CLONE_UNTRACED
            self._threads.store(thread)
            if stop.convention is not I386 and os.path.samefile(f"/proc/{thread}/ns/pid", "/proc/self/ns/pid"):
                self._starting.add(thread)
        elif (flags := self._threads.numbers(thread, arguments[0], "Q")[0]) & CLONE_UNTRACED:
            self._threads.write(thread, arguments[0], struct.pack("Q", flags & ~CLONE_UNTRACED))

    def on_new_child(self, thread: int) -> None:
        if thread in self._starting:
            self._starting.remove(thread)
            self._parents[self._threads.message(thread)] = thread

    def answers_ptrace(self, checker: int, arguments: Sequence[int]) -> bool:
        """Return False unless this is the request of a leak check."""
        request, thread, kind, address = arguments[:4]
        is_known = request in (kernel.ATTACH, kernel.DETACH, kernel.GET_REGISTERS, kernel.GET_X86_REGISTERS)
        if checker not in self._parents or not is_known:
            return False
        if not os.path.exists(f"/proc/{self._parents[checker]}/task/{thread}"):
            return not os.path.exists(f"/proc/{thread}")  # The kernel tells that the thread has ended.
        try:
            self._serve(checker, request, thread, kind, address)
        except OSError as error:
            self._threads.skip(checker, -(error.errno or errno.ESRCH))
        else:
            self._threads.skip(checker, 0)
        return True

    def _serve(self, checker: int, request: int, thread: int, kind: int, address: int) -> None:
        if request == kernel.ATTACH:
            kernel.interrupt(thread)
            self.attached[thread] = checker
        elif self.attached.get(thread) != checker:
            raise ProcessLookupError
        elif request == kernel.DETACH:
            self._release(thread)
        elif request == kernel.GET_X86_REGISTERS:
            self._threads.write(checker, address, bytes(self._threads.registers(thread)))
        else:
            buffer, size = self._threads.numbers(checker, address, "QQ")
            self._threads.write(
                checker, buffer, found := kernel.register_set(thread, kind, min(size, REGISTER_SET_BYTES))
            )
            self._threads.write(checker, address, struct.pack("QQ", buffer, len(found)))

    def on_wait(self, checker: int, arguments: Sequence[int]) -> None:
        """Until the thread has stopped, the checker is made to ask again. A main thread that has ended never stops."""
        if self.attached.get(thread := arguments[0]) != checker:
            return
        if thread in self.held:
            self._threads.write(checker, arguments[1], _STOPPED)
            self._threads.skip(checker, thread)
        elif not kernel.status_of(thread)[b"State"].startswith(b"Z"):
            self._threads.skip(checker, -errno.EINTR)

    def _release(self, thread: int) -> None:
        del self.attached[thread]
        if thread in self.held:
            self.released.append((thread, self.held.pop(thread)))
