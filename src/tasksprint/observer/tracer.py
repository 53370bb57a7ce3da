"""The observer: it waits for stopped system calls, reports their paths, and lets them continue."""

import errno
import os
import signal
import stat
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from tasksprint.observer import events, kernel, system_calls
from tasksprint.observer.channel import ROUND, Channel
from tasksprint.observer.events import APPENDED, BLIND, HINDERED, LISTED, READ, REPLACED, STARTED, TESTED, UPDATED
from tasksprint.observer.muting import IGNORES_NEW, MUTED
from tasksprint.observer.places import COUNTED, OF_PACKAGES, Places, package_in
from tasksprint.observer.system_calls import BY_FLAGS, BY_LENGTH, BY_STRUCTURE, NONE, Machine, Operand

_WORKING_DIRECTORY = -100 & 0xFFFFFFFF  # AT_FDCWD
_GONE = b" (deleted)"
_STOPPING = frozenset([signal.SIGSTOP, signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU])
# The system call fails too, or the thread has been killed, or the descriptor is not open.
_HARMLESS = frozenset([errno.EFAULT, errno.ESRCH, errno.ENOENT])


class Tracer:
    def __init__(self, process: int, machine: Machine, places: Places, channel: Channel) -> None:
        self._process, self._machine, self._places, self._channel = process, machine, places, channel
        self._reader, self._calls = kernel.Reader(machine), system_calls.by_number(machine)
        self._round, self._reported = 0, dict[bytes, set[tuple[int, bool]]]()
        self._packages: set[bytes] = set()
        self._own: set[int] = set()  # The threads of the observed process.
        self._ignored: set[int] = set()

    def seize(self) -> None:
        """Trace the process, whose threads must not start others meanwhile. Raises OSError."""
        self._reader.memory(self._process, id(self), 1)  # This process is a fork of that one.
        for thread in map(int, os.listdir(f"/proc/{self._process}/task")):
            kernel.seize(thread)
            self._own.add(thread)

    def run(self) -> None:
        """Return once no traced process is left."""
        words, ptrace = self._channel.words, kernel.ptrace
        with suppress(ChildProcessError):
            while True:
                thread, status = os.waitpid(-1, kernel.WAIT_FOR_ALL)
                event, number = status >> 16, status >> 8 & 0xFF
                if event == kernel.EVENT_SECCOMP:
                    if thread != words[MUTED] and thread not in self._ignored:
                        self._on_system_call(thread)
                    ptrace(kernel.CONTINUE, thread, None, None)
                elif not os.WIFSTOPPED(status):
                    self._own.discard(thread)
                    self._ignored.discard(thread)
                elif event == kernel.EVENT_STOP and number in _STOPPING:
                    ptrace(kernel.LISTEN, thread, None, None)
                else:
                    if event == kernel.EVENT_STOP:
                        self._on_start(thread)
                    ptrace(kernel.CONTINUE, thread, None, None if event else number)

    def _on_start(self, thread: int) -> None:
        if os.path.exists(f"/proc/{self._process}/task/{thread}"):
            self._own.add(thread)
        elif self._channel.words[IGNORES_NEW]:
            self._ignored.add(thread)

    def _on_system_call(self, thread: int) -> None:
        try:
            registers = self._reader.registers(thread)
            if registers is None or (call := self._calls.get(registers[self._machine.number_register])) is None:
                self._report(BLIND, b"it has started a program for another architecture", thread)
                return
            arguments = [registers[each] for each in self._machine.argument_registers]
            is_glance = call.flags != NONE and arguments[call.flags] & system_calls.AT_SYMLINK_NOFOLLOW
            operands = [call.operands[0]._replace(use=events.GLANCED)] if is_glance else call.operands
            is_rename = call.operands[-1].use == events.MOVED
            if any([self._on_operand(thread, it, arguments, is_rename=is_rename) for it in operands]):  # noqa: C419
                self._reader.fail(thread, errno.EACCES)
            elif is_rename:
                self._places.before_renaming(self._path(thread, call.operands[0], arguments)[0])
        except OSError as error:
            if error.errno not in _HARMLESS:
                self._report(BLIND, b"it has started a program that forbids reading its memory", thread)

    def _on_operand(self, thread: int, operand: Operand, arguments: Sequence[int], *, is_rename: bool) -> bool:
        """Report one use of a path, and return whether it is forbidden."""
        if (use := operand.use) == HINDERED:
            self._report(HINDERED, os.readlink(b"/proc/%d/exe" % thread), thread)
            return False
        path, is_relative = self._path(thread, operand, arguments)
        if not path:
            return False
        kind, is_of_program = self._places.kind_of(path), thread not in self._own
        if kind == OF_PACKAGES and use == BY_FLAGS and is_of_program:
            self._on_package(path)
        if use < 0:
            use = self._use(thread, use, arguments[max(operand.folder, operand.path) + 1])
        if (prepare := self._places.before_using) is not None:
            needs = use | READ if is_rename and use == events.REMOVED else use
            fails, news = prepare(path, needs, partial(self._reader.registers, thread), is_counted=kind == COUNTED)
            if news:
                self._channel.put((events.LENT, news, None))
            if fails:
                return True
        if kind != COUNTED and use != STARTED:
            if operand.use == TESTED and is_of_program and path.rpartition(b"/")[0].endswith(b"bin"):
                self._report(events.SEARCHED, path, thread)
            return False
        if use == STARTED and _needs_privilege(path):
            self._report(HINDERED, path, thread)
        self._report(use, path, thread, is_relative=is_relative)
        return bool(use & events.WRITING) and self._places.is_protected(path)

    def _path(self, thread: int, operand: Operand, arguments: Sequence[int]) -> tuple[bytes, bool]:
        """Return the absolute path, or b"" for a pipe or the like, and whether it has led up from where it began."""
        path = b"" if operand.path == NONE else self._reader.text(thread, arguments[operand.path])
        is_relative = path.startswith((b"../", b"./../"))
        if not path.startswith(b"/"):
            folder = _WORKING_DIRECTORY if operand.folder == NONE else arguments[operand.folder] & 0xFFFFFFFF
            if folder == _WORKING_DIRECTORY and not path:
                return b"", False
            link = b"cwd" if folder == _WORKING_DIRECTORY else b"fd/%d" % folder
            if not (start := os.readlink(b"/proc/%d/%b" % (thread, link))).startswith(b"/") or start.endswith(_GONE):
                return b"", False
            path = b"%b/%b" % (start.rstrip(b"/"), path)
        if b"/.." in path:  # Above a link lies the parent of its target.
            before, step, after = (path + b"/").rpartition(b"/../")
            path = os.path.realpath(before + step) + b"/" + after if step else path
        return os.path.normpath(b"/" + path.lstrip(b"/")), is_relative

    def _use(self, thread: int, how: int, argument: int) -> int:
        if how == BY_LENGTH:
            return UPDATED if argument else REPLACED
        flags = int.from_bytes(self._reader.memory(thread, argument, 8), "little") if how == BY_STRUCTURE else argument
        if flags & (os.O_PATH | os.O_DIRECTORY):
            return TESTED
        access = flags & os.O_ACCMODE
        if flags & os.O_CREAT and flags & os.O_EXCL:
            return events.CREATED
        if flags & os.O_TRUNC:
            return REPLACED
        writing = APPENDED if flags & os.O_APPEND else UPDATED if access or flags & os.O_CREAT else 0
        return writing if access == os.O_WRONLY else writing | READ

    def _on_package(self, path: bytes) -> None:
        if (name := package_in(path)) and name not in self._packages:
            self._packages.add(name)
            self._channel.put((events.PACKAGE, name, None))

    def _report(self, use: int, path: bytes, thread: int, *, is_relative: bool = False) -> None:
        if self._round != (latest := self._channel.words[ROUND]):
            self._round, self._reported = latest, {}
        is_of_program, reported = thread not in self._own, self._reported.setdefault(path, set())
        if (use, is_of_program) in reported:
            return
        reported.add((use, is_of_program))
        stamp, names = None if use == BLIND else events.stamp_of(path), None
        if use & (events.REMOVED | events.MOVED) and stamp is not None and stamp.link:
            reported.clear()  # From now on, the path may lead to another file.
        if use & events.WRITING:
            self._places.before_writing(events.Event(use, path, stamp))
        if use == LISTED:
            with suppress(OSError):
                names = os.listdir(path)
        self._channel.put((use, path, stamp and tuple(stamp), is_of_program, names, is_relative))


def _needs_privilege(program: bytes) -> bool:
    """Return whether a program would run as another user or group, or with capabilities."""
    with suppress(OSError):
        if not stat.S_ISREG((about := os.stat(program)).st_mode) or os.statvfs(program).f_flag & os.ST_NOSUID:
            return False
        if about.st_mode & stat.S_ISUID and about.st_uid != os.geteuid():
            return True
        is_other_group = about.st_mode & stat.S_ISGID and about.st_gid not in (os.getegid(), *os.getgroups())
        return os.geteuid() != 0 and bool(is_other_group or os.getxattr(program, "security.capability"))
    return False
