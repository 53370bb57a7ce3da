"""The system calls that take a path, and the seccomp filter that stops them. See seccomp(2) and syscall(2)."""

import errno
import struct
from typing import NamedTuple

from tasksprint.observer.bypass import UNSEEN
from tasksprint.observer.events import (
    ALTERED,
    CREATED,
    GLANCED,
    HINDERED,
    LISTED,
    MOVED,
    READ,
    REMOVED,
    REPLACED,
    STARTED,
    TESTED,
)

BY_FLAGS, BY_STRUCTURE, BY_LENGTH = -1, -2, -3  # The use follows from the argument after the path.
NONE = -1


class Operand(NamedTuple):
    """A path that a system call uses. The first two fields are positions among its arguments, or NONE."""

    folder: int  # The descriptor from which the path starts, or which stands for it.
    path: int
    use: int


class SystemCall(NamedTuple):
    on_x86: int
    on_arm: int
    operands: tuple[Operand, ...]
    flags: int = NONE  # The position of flags that may have AT_EMPTY_PATH, with which it only asks about an open file.


class Machine(NamedTuple):
    column: int  # Its field in `SystemCall`.
    audit_number: int
    seccomp: int
    register_count: int
    number_register: int
    argument_registers: tuple[int, ...]
    result_register: int


MACHINES = {
    "x86_64": Machine(0, 0xC000003E, 317, 27, 15, (14, 13, 12, 7, 9, 8), 10),
    "aarch64": Machine(1, 0xC00000B7, 277, 34, 8, (0, 1, 2, 3, 4, 5), 0),
}


def _plain(*uses: int) -> tuple[Operand, ...]:
    return tuple(Operand(NONE, position, use) for position, use in enumerate(uses))


def _at(*uses: int) -> tuple[Operand, ...]:
    return tuple(Operand(2 * position, 2 * position + 1, use) for position, use in enumerate(uses))


CALLS = {
    "openat": SystemCall(257, 56, _at(BY_FLAGS)),
    "newfstatat": SystemCall(262, 79, _at(TESTED), flags=3),
    "statx": SystemCall(332, 291, _at(TESTED), flags=2),
    "getdents64": SystemCall(217, 61, (Operand(0, NONE, LISTED),)),
    "getdents": SystemCall(78, NONE, (Operand(0, NONE, LISTED),)),
    "open": SystemCall(2, NONE, _plain(BY_FLAGS)),
    "openat2": SystemCall(437, 437, _at(BY_STRUCTURE)),
    "creat": SystemCall(85, NONE, _plain(REPLACED)),
    "stat": SystemCall(4, NONE, _plain(TESTED)),
    "lstat": SystemCall(6, NONE, _plain(GLANCED)),
    "access": SystemCall(21, NONE, _plain(TESTED)),
    "faccessat": SystemCall(269, 48, _at(TESTED)),
    "faccessat2": SystemCall(439, 439, _at(TESTED)),
    "readlink": SystemCall(89, NONE, _plain(GLANCED)),
    "readlinkat": SystemCall(267, 78, _at(GLANCED)),
    "chdir": SystemCall(80, 49, _plain(TESTED)),
    "execve": SystemCall(59, 221, _plain(STARTED)),
    "execveat": SystemCall(322, 281, _at(STARTED)),
    "rename": SystemCall(82, NONE, _plain(REMOVED, MOVED)),
    "renameat": SystemCall(264, 38, _at(REMOVED, MOVED)),
    "renameat2": SystemCall(316, 276, _at(REMOVED, MOVED)),
    "link": SystemCall(86, NONE, _plain(READ, CREATED)),
    "linkat": SystemCall(265, 37, _at(READ, CREATED)),
    "symlink": SystemCall(88, NONE, (Operand(NONE, 1, CREATED),)),
    "symlinkat": SystemCall(266, 36, (Operand(1, 2, CREATED),)),
    "unlink": SystemCall(87, NONE, _plain(REMOVED)),
    "unlinkat": SystemCall(263, 35, _at(REMOVED)),
    "rmdir": SystemCall(84, NONE, _plain(REMOVED)),
    "mkdir": SystemCall(83, NONE, _plain(CREATED)),
    "mkdirat": SystemCall(258, 34, _at(CREATED)),
    "truncate": SystemCall(76, 45, _plain(BY_LENGTH)),
    "ftruncate": SystemCall(77, 46, (Operand(0, NONE, BY_LENGTH),)),
    "chmod": SystemCall(90, NONE, _plain(ALTERED)),
    "fchmodat": SystemCall(268, 53, _at(ALTERED)),
    "fchmodat2": SystemCall(452, 452, _at(ALTERED)),
    "utimensat": SystemCall(280, 88, _at(ALTERED)),
    "ptrace": SystemCall(101, 117, (Operand(NONE, NONE, HINDERED),)),
}
IO_URING_SETUP = 425
AT_SYMLINK_NOFOLLOW, AT_EMPTY_PATH = 0x100, 0x1000

# The instructions of classic BPF, the offsets in `struct seccomp_data`, and a filter's verdicts.
_LOAD, _IF_EQUAL, _IF_SET, _RETURN = 0x20, 0x15, 0x45, 0x06
_NUMBER, _ARCHITECTURE, _ARGUMENTS = 0, 4, 16
_ALLOW, _TRACE, _FAIL = 0x7FFF0000, 0x7FF00000, 0x00050000
_instruction = struct.Struct("HBBI")
INSTRUCTION_BYTES = _instruction.size


def by_number(machine: Machine) -> dict[int, SystemCall]:
    return {number: call for call in CALLS.values() if (number := (call.on_x86, call.on_arm)[machine.column]) != NONE}


def filter_for(machine: Machine) -> bytes:
    """Return the filter's program. It stops every system call of another architecture, whose numbers differ."""
    program = [(_LOAD, 0, 0, _ARCHITECTURE), (_IF_EQUAL, 1, 0, machine.audit_number), (_RETURN, 0, 0, _TRACE)]
    program += [(_LOAD, 0, 0, _NUMBER), (_IF_EQUAL, 0, 1, IO_URING_SETUP), (_RETURN, 0, 0, _FAIL | errno.ENOSYS)]
    for number, call in by_number(machine).items():
        body = [(_RETURN, 0, 0, _TRACE)]
        if call.flags != NONE:
            test = [(_LOAD, 0, 0, _ARGUMENTS + 8 * call.flags), (_IF_SET, 0, 1, AT_EMPTY_PATH)]
            body = [*test, (_RETURN, 0, 0, _ALLOW), *body]
        if NONE not in (first := call.operands[0])[:2]:
            test = [(_LOAD, 0, 0, _ARGUMENTS + 8 * first.folder), (_IF_EQUAL, 0, 1, UNSEEN)]
            body = [*test, (_RETURN, 0, 0, _ALLOW), *body]
        program += [(_IF_EQUAL, 0, len(body), number), *body]
    return b"".join(_instruction.pack(*each) for each in [*program, (_RETURN, 0, 0, _ALLOW)])
