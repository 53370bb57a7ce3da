"""Continues the system calls that an ignored signal has interrupted.

The kernel discards a signal that a process ignores, as most do with SIGCHLD, unless the process is traced. Many system
calls then restart by themselves. But those that signal(7) lists fail with EINTR, such as `epoll_wait`, or `recv` with a
timeout, and a large `write` to a pipe ends early. The observer has the thread repeat such a call for the remaining time
or bytes, and restores the arguments when it ends. The timeout of a socket is no argument, and so begins again.

This needs x86, because on ARM the result has overwritten the first argument by the time that the thread stops.
"""

import errno
import math
import os
import signal
import struct
import time
from collections.abc import Sequence
from typing import NamedTuple

from tasksprint.observer import kernel
from tasksprint.observer.system_calls import I386, TIMED_WAITS, X86_64, Condition, Convention, SystemCall

CALLS = {
    "close": SystemCall(3, 57, 6),
    "write": SystemCall(1, 64, 4),
    "sendto": SystemCall(44, 206, 369),
    "recvfrom": SystemCall(45, 207, 371),
}
_IGNORED_BY_DEFAULT = frozenset([signal.SIGCHLD, signal.SIGCONT, signal.SIGURG, signal.SIGWINCH])
_OF_FAILED_WRITES = frozenset([signal.SIGPIPE, signal.SIGXFSZ])  # Repeating the write would raise these again.
_RESTART = -514  # ERESTARTNOHAND. For this result, the kernel repeats the system call.
_CODE_SEGMENT, _SEGMENT_OF_I386 = 17, 0x23
_PEEK, _WAIT_FOR_ALL_BYTES = 0x2, 0x100
_STREAMS = (b"TCP", b"UNIX-STREAM")
_UNUSED_STACK_BYTES = 256  # The memory this far below the stack pointer is free.


class _Repeated(NamedTuple):
    registers: list[int]  # As they were after the interruption.
    convention: Convention
    done_bytes: int
    has_begun: bool = False


class Interruptions:
    """Its methods get a stopped thread, and raise OSError."""

    def __init__(self, threads: kernel.Threads) -> None:
        self._threads, self._machine = threads, threads.machine
        self._names = {
            (it, call[it.column]): name for it in (X86_64, I386) for name, call in (CALLS | TIMED_WAITS).items()
        }
        self._deadlines_ns: dict[int, int] = {}  # That of the latest timed wait of each thread.
        self.repeated: dict[int, _Repeated] = {}  # These threads must stop at the start and the end of a system call.

    def forget(self, thread: int) -> None:
        self._deadlines_ns.pop(thread, None)
        self.repeated.pop(thread, None)

    def on_timed_wait(self, thread: int, timeout: Condition, arguments: Sequence[int], convention: Convention) -> None:
        self._deadlines_ns.pop(thread, None)
        if timeout.none_of:
            self._deadlines_ns[thread] = time.monotonic_ns() + (arguments[timeout.position] & timeout.any_of) * 10**6
        elif convention is X86_64:
            seconds, rest_ns = self._threads.numbers(thread, arguments[timeout.position], "qq")
            self._deadlines_ns[thread] = time.monotonic_ns() + seconds * 10**9 + rest_ns

    def on_signal(self, thread: int, number: int) -> None:
        """The number is 0 if the thread has only been woken for the observer."""
        if X86_64 not in self._machine.conventions:
            return
        registers = self._threads.registers(thread)
        if (earlier := self.repeated.pop(thread, None)) is not None:  # This signal has come before the repetition.
            registers[:] = [*earlier.registers]
            self._threads.store(thread)
        convention = I386 if registers[_CODE_SEGMENT] == _SEGMENT_OF_I386 else X86_64
        call, result = registers[self._machine.number_register], self._threads.result()
        name, arguments = self._names.get((convention, call), ""), self._threads.arguments(convention)
        if result == -errno.EINTR:
            is_cut = not call >> 31 and name != "close"  # The descriptor is gone all the same.
        else:
            is_cut = (
                number not in _OF_FAILED_WRITES and 0 < result < arguments[2] and _takes_all(thread, name, arguments)
            )
        if not is_cut or (number and not _is_ignored(thread, number)):
            return
        repeated, places = _Repeated(registers[:], convention, max(result, 0)), convention.argument_registers
        timeout = TIMED_WAITS[name].only_if if name in TIMED_WAITS else None
        if repeated.done_bytes:
            registers[places[1]], registers[places[2]] = arguments[1] + result, arguments[2] - result
        elif timeout is not None and timeout.holds(arguments[timeout.position]) and thread in self._deadlines_ns:
            registers[places[timeout.position]] = self._remaining(thread, timeout, registers)
        registers[self._machine.result_register] = _RESTART
        self._threads.store(thread)
        self.repeated[thread] = repeated

    def _remaining(self, thread: int, timeout: Condition, registers: kernel.Registers) -> int:
        rest_ns = max(self._deadlines_ns[thread] - time.monotonic_ns(), 0)
        if timeout.none_of:
            return math.ceil(rest_ns / 10**6)
        address: int = registers[self._machine.stack_register] - _UNUSED_STACK_BYTES
        self._threads.write(thread, address, struct.pack("qq", *divmod(rest_ns, 10**9)))
        return address

    def on_start_or_end(self, thread: int) -> None:
        repeated = self.repeated.pop(thread)
        if not repeated.has_begun:
            self.repeated[thread] = repeated._replace(has_begun=True)
            return
        registers = self._threads.registers(thread)
        for each in repeated.convention.argument_registers[1:5]:
            registers[each] = repeated.registers[each]
        if repeated.done_bytes:
            registers[self._machine.result_register] = repeated.done_bytes + max(self._threads.result(), 0)
        self._threads.store(thread)


def _takes_all(thread: int, name: str, arguments: Sequence[int]) -> bool:
    """Return whether a system call waits until it has transferred all of its bytes."""
    if name != "recvfrom":
        return name in ("write", "sendto")
    if arguments[3] & (_PEEK | _WAIT_FOR_ALL_BYTES) != _WAIT_FOR_ALL_BYTES:
        return False
    return os.getxattr(f"/proc/{thread}/fd/{arguments[0]}", "system.sockprotoname").startswith(_STREAMS)


def _is_ignored(thread: int, number: int) -> bool:
    status, bit = kernel.status_of(thread), 1 << number - 1
    return bool(int(status[b"SigIgn"], 16) & bit) or (
        number in _IGNORED_BY_DEFAULT and not int(status[b"SigCgt"], 16) & bit
    )
