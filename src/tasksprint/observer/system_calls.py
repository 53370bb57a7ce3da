"""The system calls that the observer has to see, and the seccomp filter that stops them. See seccomp(2), syscall(2)."""

import struct
from typing import NamedTuple

from tasksprint.observer.bypass import UNSEEN
from tasksprint.observer.events import (
    ALTERED,
    CREATED,
    GLANCED,
    LISTED,
    MOVED,
    READ,
    REMOVED,
    REPLACED,
    STARTED,
    TESTED,
    UPDATED,
)

BY_FLAGS, BY_STRUCTURE, BY_LENGTH = -1, -2, -3  # The use follows from the argument after the path.
NONE = -1
AT_SYMLINK_NOFOLLOW, AT_EMPTY_PATH = 0x100, 0x1000
CLONE_UNTRACED, WAIT_FOR_ALL = 0x800000, 0x40000000
ALL_BITS, SIGN_BIT = 0xFFFFFFFF, 0x80000000


class Operand(NamedTuple):
    """A path that a system call uses. The first two fields are positions among its arguments, or NONE."""

    folder: int  # The descriptor from which the path starts, or which stands for it.
    path: int
    use: int


class Condition(NamedTuple):
    """A test of the lower 32 bits of an argument."""

    position: int
    any_of: int
    none_of: int = 0

    def holds(self, argument: int) -> bool:
        return bool(argument & self.any_of and not argument & self.none_of)


class SystemCall(NamedTuple):
    on_x86: int
    on_arm: int
    on_i386: int
    operands: tuple[Operand, ...] = ()
    flags: int = NONE  # The position of flags that may have AT_SYMLINK_NOFOLLOW and AT_EMPTY_PATH.
    only_if: Condition | None = None  # The filter lets it pass otherwise.


class Convention(NamedTuple):
    """A way to make system calls. The registers are positions in the kernel's `user_regs_struct`."""

    column: int  # Its field in `SystemCall`.
    audit_number: int
    argument_registers: tuple[int, ...]
    mask: int  # The bits of an argument.


class Machine(NamedTuple):
    conventions: tuple[Convention, ...]  # The first is that of Python.
    seccomp: int
    register_count: int
    number_register: int
    result_register: int
    stack_register: int


X86_64 = Convention(0, 0xC000003E, (14, 13, 12, 7, 9, 8), (1 << 64) - 1)
ARM_64 = Convention(1, 0xC00000B7, (0, 1, 2, 3, 4, 5), (1 << 64) - 1)
I386 = Convention(2, 0x40000003, (5, 11, 12, 13, 14, 4), ALL_BITS)
MACHINES = {"x86_64": Machine((X86_64, I386), 317, 27, 15, 10, 19), "aarch64": Machine((ARM_64,), 277, 34, 8, 0, 31)}


def _plain(*uses: int) -> tuple[Operand, ...]:
    return tuple(Operand(NONE, position, use) for position, use in enumerate(uses))


def _at(*uses: int) -> tuple[Operand, ...]:
    return tuple(Operand(2 * position, 2 * position + 1, use) for position, use in enumerate(uses))


def _opened(use: int) -> tuple[Operand, ...]:
    return (Operand(0, NONE, use),)


WITH_PATHS = {
    "openat": SystemCall(257, 56, 295, _at(BY_FLAGS)),
    "newfstatat": SystemCall(262, 79, NONE, _at(TESTED), flags=3),
    "fstatat64": SystemCall(NONE, NONE, 300, _at(TESTED), flags=3),
    "statx": SystemCall(332, 291, 383, _at(TESTED), flags=2),
    "getdents64": SystemCall(217, 61, 220, _opened(LISTED)),
    "getdents": SystemCall(78, NONE, 141, _opened(LISTED)),
    "open": SystemCall(2, NONE, 5, _plain(BY_FLAGS)),
    "openat2": SystemCall(437, 437, 437, _at(BY_STRUCTURE)),
    "creat": SystemCall(85, NONE, 8, _plain(REPLACED)),
    "stat": SystemCall(4, NONE, 106, _plain(TESTED)),
    "stat64": SystemCall(NONE, NONE, 195, _plain(TESTED)),
    "lstat": SystemCall(6, NONE, 107, _plain(GLANCED)),
    "lstat64": SystemCall(NONE, NONE, 196, _plain(GLANCED)),
    "access": SystemCall(21, NONE, 33, _plain(TESTED)),
    "faccessat": SystemCall(269, 48, 307, _at(TESTED)),
    "faccessat2": SystemCall(439, 439, 439, _at(TESTED)),
    "readlink": SystemCall(89, NONE, 85, _plain(GLANCED)),
    "readlinkat": SystemCall(267, 78, 305, _at(GLANCED)),
    "chdir": SystemCall(80, 49, 12, _plain(TESTED)),
    "statfs": SystemCall(137, 43, 99, _plain(TESTED)),
    "statfs64": SystemCall(NONE, NONE, 268, _plain(TESTED)),
    "getxattr": SystemCall(191, 8, 229, _plain(TESTED)),
    "lgetxattr": SystemCall(192, 9, 230, _plain(GLANCED)),
    "listxattr": SystemCall(194, 11, 232, _plain(TESTED)),
    "llistxattr": SystemCall(195, 12, 233, _plain(GLANCED)),
    "name_to_handle_at": SystemCall(303, 264, 341, _at(READ)),  # The file can then be opened without a path.
    "execve": SystemCall(59, 221, 11, _plain(STARTED)),
    "execveat": SystemCall(322, 281, 358, _at(STARTED)),
    "rename": SystemCall(82, NONE, 38, _plain(REMOVED, MOVED)),
    "renameat": SystemCall(264, 38, 302, _at(REMOVED, MOVED)),
    "renameat2": SystemCall(316, 276, 353, _at(REMOVED, MOVED)),
    "link": SystemCall(86, NONE, 9, _plain(READ, CREATED)),
    "linkat": SystemCall(265, 37, 303, _at(READ, CREATED)),
    "symlink": SystemCall(88, NONE, 83, (Operand(NONE, 1, CREATED),)),
    "symlinkat": SystemCall(266, 36, 304, (Operand(1, 2, CREATED),)),
    "unlink": SystemCall(87, NONE, 10, _plain(REMOVED)),
    "unlinkat": SystemCall(263, 35, 301, _at(REMOVED)),
    "rmdir": SystemCall(84, NONE, 40, _plain(REMOVED)),
    "mkdir": SystemCall(83, NONE, 39, _plain(CREATED)),
    "mkdirat": SystemCall(258, 34, 296, _at(CREATED)),
    "mknod": SystemCall(133, NONE, 14, _plain(CREATED)),
    "mknodat": SystemCall(259, 33, 297, _at(CREATED)),
    "truncate": SystemCall(76, 45, 92, _plain(BY_LENGTH)),
    "truncate64": SystemCall(NONE, NONE, 193, _plain(UPDATED)),
    "ftruncate": SystemCall(77, 46, 93, _opened(BY_LENGTH)),
    "ftruncate64": SystemCall(NONE, NONE, 194, _opened(UPDATED)),
    "chmod": SystemCall(90, NONE, 15, _plain(ALTERED)),
    "fchmodat": SystemCall(268, 53, 306, _at(ALTERED)),
    "fchmodat2": SystemCall(452, 452, 452, _at(ALTERED)),
    "chown": SystemCall(92, NONE, 182, _plain(ALTERED)),
    "chown32": SystemCall(NONE, NONE, 212, _plain(ALTERED)),
    "fchownat": SystemCall(260, 54, 298, _at(ALTERED)),
    "utime": SystemCall(132, NONE, 30, _plain(ALTERED)),
    "utimes": SystemCall(235, NONE, 271, _plain(ALTERED)),
    "futimesat": SystemCall(261, NONE, 299, _at(ALTERED)),
    "utimensat": SystemCall(280, 88, 320, _at(ALTERED)),
    "utimensat_time64": SystemCall(NONE, NONE, 412, _at(ALTERED)),
}
# The condition names the timeout, which is a number of milliseconds if it has a sign, and otherwise a `timespec`.
TIMED_WAITS = {
    "epoll_wait": SystemCall(232, NONE, 256, only_if=Condition(3, ALL_BITS, SIGN_BIT)),
    "epoll_pwait": SystemCall(281, 22, 319, only_if=Condition(3, ALL_BITS, SIGN_BIT)),
    "epoll_pwait2": SystemCall(441, 441, 441, only_if=Condition(3, ALL_BITS)),
    "rt_sigtimedwait": SystemCall(128, 137, 177, only_if=Condition(2, ALL_BITS)),
    "semtimedop": SystemCall(220, 192, NONE, only_if=Condition(3, ALL_BITS)),
    "io_getevents": SystemCall(208, 4, 247, only_if=Condition(4, ALL_BITS)),
}
MOUNTING = {
    "mount": SystemCall(165, 40, 21),
    "move_mount": SystemCall(429, 429, 429),
    "chroot": SystemCall(161, 51, 61),
    "setns": SystemCall(308, 268, 346),
}
CALLS = WITH_PATHS | TIMED_WAITS | MOUNTING | {
    "io_uring_setup": SystemCall(425, 425, 425),
    "io_uring_enter": SystemCall(426, 426, 426, only_if=Condition(1, ALL_BITS)),  # It submits requests.
    "clone": SystemCall(56, 220, 120, only_if=Condition(0, CLONE_UNTRACED)),
    "clone3": SystemCall(435, 435, 435),
    "ptrace": SystemCall(101, 117, 26),
    "wait4": SystemCall(61, 260, 114, only_if=Condition(2, WAIT_FOR_ALL)),
}  # fmt: skip

# The filter tells the observer by a code why it has stopped a thread. Any other code comes from a program's own filter.
FOREIGN = 0x7A00  # The system call has an unknown convention.
_X32 = 0x40000000  # This bit of a number selects one such convention.
# The instructions of classic BPF, the offsets in `struct seccomp_data`, and a filter's verdicts.
_LOAD, _JUMP, _IF_EQUAL, _IF_SET, _RETURN = 0x20, 0x05, 0x15, 0x45, 0x06
_NUMBER, _ARCHITECTURE, _ARGUMENTS = 0, 4, 16
_ALLOW, _TRACE = (_RETURN, 0, 0, 0x7FFF0000), 0x7FF00000
_instruction = struct.Struct("HBBI")
INSTRUCTION_BYTES = _instruction.size

type _Program = list[tuple[int, int, int, int]]


class Stop(NamedTuple):
    name: str
    call: SystemCall
    convention: Convention
    number: int


def stops_for(machine: Machine) -> dict[int, Stop]:
    """Return the system calls that the filter stops, by their codes."""
    found = (Stop(name, call, it, call[:3][it.column]) for it in machine.conventions for name, call in CALLS.items())
    return dict(enumerate((each for each in found if each.number != NONE), FOREIGN + 1))


def filter_for(machine: Machine) -> bytes:
    stops, foreign = stops_for(machine), (_RETURN, 0, 0, _TRACE | FOREIGN)
    program = [(_LOAD, 0, 0, _ARCHITECTURE)]
    for convention in machine.conventions:
        part = [(_LOAD, 0, 0, _NUMBER), (_IF_SET, 0, 1, _X32), foreign]
        for code, stop in stops.items():
            if stop.convention is convention:
                body = [*_exemptions(stop.call), (_RETURN, 0, 0, _TRACE | code)]
                part += [(_IF_EQUAL, 0, len(body), stop.number), *body]
        program += [(_IF_EQUAL, 1, 0, convention.audit_number), (_JUMP, 0, 0, len(part) + 1), *part, _ALLOW]
    return b"".join(_instruction.pack(*each) for each in [*program, foreign])


def _exemptions(call: SystemCall) -> _Program:
    """AT_EMPTY_PATH is none, although some versions of `fstat` use it: it only permits an empty path."""
    if (test := call.only_if) is not None:
        load = _LOAD, 0, 0, _ARGUMENTS + 8 * test.position
        return [load, (_IF_SET, 1, 0, test.none_of), (_IF_SET, 1, 0, test.any_of), _ALLOW]
    if call.operands and NONE not in (first := call.operands[0])[:2]:
        return [(_LOAD, 0, 0, _ARGUMENTS + 8 * first.folder), (_IF_EQUAL, 0, 1, UNSEEN), _ALLOW]
    return []
