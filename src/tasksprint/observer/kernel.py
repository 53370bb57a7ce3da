"""The functions of the C library that the observer needs and Python lacks. See ptrace(2) and process_vm_readv(2)."""

import ctypes
import os
import struct
from ctypes import addressof, c_long, c_void_p

from tasksprint.observer.system_calls import INSTRUCTION_BYTES, MACHINES, Machine, filter_for

CONTINUE, LISTEN, _GET_REGISTERS, _SET_REGISTERS, _SEIZE = 7, 0x4208, 0x4204, 0x4205, 0x4206
EVENT_SECCOMP, EVENT_STOP = 7, 128
WAIT_FOR_ALL = 0x40000000
# Stop at the filter's request, follow forks, vforks and threads, and kill them all if the tracer dies.
_OPTIONS = 0x80 | 0x2 | 0x4 | 0x8 | 0x100000
_GENERAL_REGISTERS, _ARM_SYSTEM_CALL = 1, 0x404
_SET_NAME, _SET_NO_NEW_PRIVILEGES, _SET_TRACER = 15, 38, 0x59616D61
_SET_FILTER, _FOR_ALL_THREADS, _KEEP_SPECULATION = 1, 1, 4
_FIRST_BYTES, _PATH_BYTES = 256, 4_096

_library = ctypes.CDLL(None, use_errno=True)
ptrace, _read_memory, _control, _call = _library.ptrace, _library.process_vm_readv, _library.prctl, _library.syscall
ptrace.argtypes, ptrace.restype = [c_long, c_long, c_void_p, c_void_p], c_long
_read_memory.argtypes, _read_memory.restype = [c_long, c_void_p, c_long, c_void_p, c_long, c_long], c_long
_control.argtypes, _call.argtypes = [ctypes.c_int, *[c_void_p] * 4], [c_long, c_long, c_long, c_void_p]


def _checked(result: int, function: str) -> int:
    if result < 0:
        raise OSError(number := ctypes.get_errno(), f"{function}: {os.strerror(number)}")
    return result


def seize(thread: int) -> None:
    _checked(ptrace(_SEIZE, thread, None, _OPTIONS), "ptrace")


def allow_tracer(process: int) -> None:
    """Let a process trace this one although it is not an ancestor. This fails, and is not needed, without Yama."""
    _control(_SET_TRACER, process, None, None, None)


def set_name(name: bytes) -> None:
    _control(_SET_NAME, name, None, None, None)


def install_filter(machine: Machine) -> None:
    code = ctypes.create_string_buffer(program := filter_for(machine))
    described = struct.pack("HP", len(program) // INSTRUCTION_BYTES, addressof(code))
    _checked(_control(_SET_NO_NEW_PRIVILEGES, 1, None, None, None), "prctl")
    if _checked(_call(machine.seccomp, _SET_FILTER, _FOR_ALL_THREADS | _KEEP_SPECULATION, described), "seccomp"):
        raise OSError("a thread has a seccomp filter of its own")


class Reader:
    """Reads the registers and the memory of stopped threads. Its methods raise OSError."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._registers = (ctypes.c_uint64 * machine.register_count)()
        self._text = ctypes.create_string_buffer(_PATH_BYTES)
        self._size = ctypes.sizeof(self._registers)
        # Each is a `struct iovec`.
        self._of_registers = (c_void_p * 2)(addressof(self._registers), self._size)
        self._here, self._there = (c_void_p * 2)(addressof(self._text), _PATH_BYTES), (c_void_p * 2)()

    def registers(self, thread: int) -> ctypes.Array[ctypes.c_uint64] | None:
        """Return None if the thread runs code for another architecture."""
        self._of_registers[1] = self._size
        _checked(ptrace(_GET_REGISTERS, thread, _GENERAL_REGISTERS, self._of_registers), "ptrace")
        return self._registers if self._of_registers[1] == self._size else None

    def fail(self, thread: int, error: int) -> None:
        """Skip the system call whose registers have just been read, and make it return an error."""
        self._registers[self._machine.result_register] = -error
        if self._machine is MACHINES["aarch64"]:
            number = ctypes.c_int(-1)
            described = (c_void_p * 2)(addressof(number), ctypes.sizeof(number))
            _checked(ptrace(_SET_REGISTERS, thread, _ARM_SYSTEM_CALL, described), "ptrace")
        else:
            self._registers[self._machine.number_register] = -1
        _checked(ptrace(_SET_REGISTERS, thread, _GENERAL_REGISTERS, self._of_registers), "ptrace")

    def memory(self, thread: int, address: int, size: int) -> bytes:
        """Return fewer bytes if the memory ends first."""
        self._there[0], self._there[1] = address, size
        count = _checked(_read_memory(thread, self._here, 1, self._there, 1, 0), "process_vm_readv")
        return ctypes.string_at(self._text, count)

    def text(self, thread: int, address: int) -> bytes:
        text, end, _ = self.memory(thread, address, _FIRST_BYTES).partition(b"\0")
        return text if end else self.memory(thread, address, _PATH_BYTES).partition(b"\0")[0]
