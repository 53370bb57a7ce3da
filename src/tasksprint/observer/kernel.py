"""The functions of the C library that the observer needs and Python lacks. See ptrace(2) and process_vm_readv(2)."""

import ctypes
import errno
import os
import struct
from ctypes import addressof, c_long, c_void_p

from tasksprint.observer.system_calls import INSTRUCTION_BYTES, X86_64, Convention, Machine, filter_for

CONTINUE, GET_X86_REGISTERS, _SET_X86_REGISTERS, ATTACH, DETACH, UNTIL_SYSTEM_CALL = 7, 12, 13, 16, 17, 24
_GET_MESSAGE, GET_REGISTERS, _SET_REGISTERS, _SEIZE, _INTERRUPT, LISTEN = 0x4201, *range(0x4204, 0x4209)
EVENT_EXEC, EVENT_SECCOMP, EVENT_STOP = 4, 7, 128
AT_SYSTEM_CALL = 0x85  # After UNTIL_SYSTEM_CALL, this stands for the signal at the start and the end of a system call.
# Stop at the filter's request and after `exec`, mark system calls, follow forks, vforks and threads, and kill them all
# if the tracer dies.
_OPTIONS = 0x80 | 0x10 | 0x1 | 0x2 | 0x4 | 0x8 | 0x100000
GENERAL_REGISTERS, _ARM_SYSTEM_CALL = 1, 0x404
_SET_NAME, _SET_NO_NEW_PRIVILEGES, _SET_TRACER = 15, 38, 0x59616D61
_SET_FILTER, _FOR_ALL_THREADS, _KEEP_SPECULATION = 1, 1, 4
_FIRST_BYTES, _PATH_BYTES = 256, 4_096

_library = ctypes.CDLL(None, use_errno=True)
ptrace, _control, _call = _library.ptrace, _library.prctl, _library.syscall
_read_memory, _write_memory = _library.process_vm_readv, _library.process_vm_writev
ptrace.argtypes, ptrace.restype = [c_long, c_long, c_void_p, c_void_p], c_long
_read_memory.argtypes = _write_memory.argtypes = [c_long, c_void_p, c_long, c_void_p, c_long, c_long]
_read_memory.restype = _write_memory.restype = c_long
_control.argtypes, _call.argtypes = [ctypes.c_int, *[c_void_p] * 4], [c_long, c_long, c_long, c_void_p]

type Registers = ctypes.Array[ctypes.c_uint64]


def _checked(result: int, function: str) -> int:
    if result < 0:
        raise OSError(number := ctypes.get_errno(), f"{function}: {os.strerror(number)}")
    return result


def seize(thread: int) -> None:
    _checked(ptrace(_SEIZE, thread, None, _OPTIONS), "ptrace")


def interrupt(thread: int) -> None:
    _checked(ptrace(_INTERRUPT, thread, None, None), "ptrace")


def register_set(thread: int, kind: int, most_bytes: int) -> bytes:
    buffer = ctypes.create_string_buffer(most_bytes)
    _checked(ptrace(GET_REGISTERS, thread, kind, described := (c_void_p * 2)(addressof(buffer), most_bytes)), "ptrace")
    return buffer.raw[: described[1]]


def status_of(thread: int) -> dict[bytes, bytes]:
    """See proc_pid_status(5)."""
    with open(f"/proc/{thread}/status", "rb") as file:
        return {name: value.strip() for name, _, value in (line.partition(b":") for line in file)}


def allow_tracer(process: int) -> None:
    """Let a process trace this one although it is not an ancestor. This fails, and is not needed, without Yama."""
    _control(_SET_TRACER, process, None, None, None)


def set_name(name: bytes) -> None:
    _control(_SET_NAME, name, None, None, None)


def install_filter(machine: Machine) -> None:
    code = ctypes.create_string_buffer(program := filter_for(machine))
    described = struct.pack("HP", len(program) // INSTRUCTION_BYTES, addressof(code))
    _checked(_control(_SET_NO_NEW_PRIVILEGES, 1, None, None, None), "prctl")
    result = _call(machine.seccomp, _SET_FILTER, _FOR_ALL_THREADS | _KEEP_SPECULATION, described)
    if result < 0 and ctypes.get_errno() == errno.EINVAL:  # gVisor and Linux before 4.17 lack the second flag.
        result = _call(machine.seccomp, _SET_FILTER, _FOR_ALL_THREADS, described)
    if _checked(result, "seccomp"):
        raise OSError("a thread has a seccomp filter of its own")


class Threads:
    """Reads and writes the registers and the memory of stopped threads. Its methods raise OSError."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self._registers, self._message = (ctypes.c_uint64 * machine.register_count)(), (ctypes.c_uint64 * 1)()
        self._text = ctypes.create_string_buffer(_PATH_BYTES)
        # Each is a `struct iovec`.
        self._of_registers = (c_void_p * 2)(addressof(self._registers), ctypes.sizeof(self._registers))
        self._here, self._there = (c_void_p * 2)(addressof(self._text), _PATH_BYTES), (c_void_p * 2)()
        # The requests of x86 use the same layout for a 32-bit thread.
        self._is_x86 = X86_64 in machine.conventions
        self._get, self._set = (
            (GET_X86_REGISTERS, _SET_X86_REGISTERS) if self._is_x86 else (GET_REGISTERS, _SET_REGISTERS)
        )
        self._where = (None, self._registers) if self._is_x86 else (GENERAL_REGISTERS, self._of_registers)

    def message(self, thread: int) -> int:
        """Return the filter's code, or the id of the thread that has just been started."""
        _checked(ptrace(_GET_MESSAGE, thread, None, self._message), "ptrace")
        return int(self._message[0])

    def registers(self, thread: int) -> Registers:
        """The array is the same each time."""
        _checked(ptrace(self._get, thread, *self._where), "ptrace")
        return self._registers

    def store(self, thread: int) -> None:
        """Give a thread the registers that have just been read and changed."""
        _checked(ptrace(self._set, thread, *self._where), "ptrace")

    def arguments(self, convention: Convention) -> list[int]:
        """Return the arguments of a system call among the registers that have just been read."""
        registers, mask = self._registers, convention.mask
        return [registers[each] & mask for each in convention.argument_registers]

    def result(self) -> int:
        """Return the result of a system call among the registers that have just been read."""
        return ctypes.c_int64(self._registers[self.machine.result_register]).value

    def skip(self, thread: int, result: int) -> None:
        """Keep a thread's system call from running, and give it a result. That is negative for an error."""
        self.registers(thread)[self.machine.result_register] = result
        if self._is_x86:
            self._registers[self.machine.number_register] = -1
        else:
            number = ctypes.c_int(-1)
            described = (c_void_p * 2)(addressof(number), ctypes.sizeof(number))
            _checked(ptrace(_SET_REGISTERS, thread, _ARM_SYSTEM_CALL, described), "ptrace")
        self.store(thread)

    def memory(self, thread: int, address: int, size: int) -> bytes:
        """Return at most 4,096 bytes, and fewer than `size` if the memory ends first."""
        self._there[0], self._there[1] = address, size
        count = _checked(_read_memory(thread, self._here, 1, self._there, 1, 0), "process_vm_readv")
        return ctypes.string_at(self._text, count)

    def numbers(self, thread: int, address: int, layout: str) -> tuple[int, ...]:
        """Read a structure. `layout` is a format of `struct`."""
        size = struct.calcsize(layout)
        return struct.unpack(layout, self.memory(thread, address, size).ljust(size, b"\0"))

    def text(self, thread: int, address: int) -> bytes:
        text, end, _ = self.memory(thread, address, _FIRST_BYTES).partition(b"\0")
        return text if end else self.memory(thread, address, _PATH_BYTES).partition(b"\0")[0]

    def write(self, thread: int, address: int, data: bytes) -> None:
        buffer = ctypes.create_string_buffer(data)
        here, there = (c_void_p * 2)(addressof(buffer), len(data)), (c_void_p * 2)(address, len(data))
        _checked(_write_memory(thread, here, 1, there, 1, 0), "process_vm_writev")
