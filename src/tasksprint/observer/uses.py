"""Reports how a stopped system call is about to use its paths."""

import os
import stat
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from tasksprint.observer import events, kernel, mounts
from tasksprint.observer.channel import ROUND, Channel
from tasksprint.observer.events import APPENDED, BLIND, HINDERED, LISTED, READ, REPLACED, STARTED, TESTED, UPDATED
from tasksprint.observer.places import COUNTED, OF_PACKAGES, Places, package_in
from tasksprint.observer.system_calls import (
    ALL_BITS,
    AT_EMPTY_PATH,
    AT_SYMLINK_NOFOLLOW,
    BY_FLAGS,
    BY_LENGTH,
    BY_STRUCTURE,
    NONE,
    Operand,
    SystemCall,
)

_WORKING_DIRECTORY = -100 & ALL_BITS  # AT_FDCWD
_GONE = b" (deleted)"
_FIRST_LINE_BYTES = 256  # The kernel reads this much of a script to find its interpreter.


class Uses:
    """Its methods get a stopped thread, and raise OSError."""

    def __init__(self, threads: kernel.Threads, places: Places, channel: Channel) -> None:
        self._threads, self._places, self._channel = threads, places, channel
        self._round, self._reported = 0, dict[bytes, set[tuple[int, bool]]]()
        self._packages: set[bytes] = set()
        self.own: set[int] = set()  # The threads of the observed process.
        self.may_have_mounts = False  # Whether a path may lead to another file for a program than for the observer.

    def on_system_call(self, thread: int, call: SystemCall, arguments: Sequence[int]) -> bool:
        """Return whether the system call is forbidden."""
        flags, operands = 0 if call.flags == NONE else arguments[call.flags], call.operands
        if flags & AT_EMPTY_PATH and not (arguments[1] and self._threads.text(thread, arguments[1])):
            return False  # It only asks about an open file.
        if flags & AT_SYMLINK_NOFOLLOW:
            operands = (operands[0]._replace(use=events.GLANCED),)
        is_rename = operands[-1].use == events.MOVED
        if any([self._on_operand(thread, it, arguments, is_rename=is_rename) for it in operands]):  # noqa: C419
            return True
        if is_rename:
            self._places.before_renaming(self._path(thread, operands[0], arguments)[0])
        return False

    def _on_operand(self, thread: int, operand: Operand, arguments: Sequence[int], *, is_rename: bool) -> bool:
        """Report one use of a path, and return whether it is forbidden."""
        path, is_relative = self._path(thread, operand, arguments)
        if not path:
            return False
        use, kind, is_of_program = operand.use, self._places.kind_of(path), thread not in self.own
        if kind == OF_PACKAGES and use == BY_FLAGS and is_of_program:
            self._on_package(path)
        if use < 0:
            use = self._use(thread, use, arguments[max(operand.folder, operand.path) + 1])
        if (prepare := self._places.before_using) is not None:
            needs = use | READ if is_rename and use == events.REMOVED else use
            fails, news = prepare(path, needs, partial(self._threads.message, thread), is_counted=kind == COUNTED)
            if news:
                self._channel.put((events.LENT, news, None))
            if fails:
                return True
        if kind != COUNTED and use != STARTED:
            if operand.use == TESTED and is_of_program and path.rpartition(b"/")[0].endswith(b"bin"):
                self.report(events.SEARCHED, path, thread)
            return False
        self.report(use, path, thread, is_relative=is_relative)
        if use == STARTED:
            self._on_program(thread, path)
        return bool(use & events.WRITING) and self._places.is_protected(path)

    def _on_program(self, thread: int, path: bytes) -> None:
        if _needs_privilege(path):
            self.report(HINDERED, path, thread)
        if (interpreter := _interpreter_of(path)) and self._places.kind_of(interpreter) == COUNTED:
            self.report(STARTED, interpreter, thread)  # The kernel opens it without a system call.

    def _path(self, thread: int, operand: Operand, arguments: Sequence[int]) -> tuple[bytes, bool]:
        """Return the absolute path, or b"" for a pipe or the like, and whether it has led up from where it began."""
        path = b"" if operand.path == NONE else self._threads.text(thread, arguments[operand.path])
        is_relative = path.startswith((b"../", b"./../"))
        may_differ = self.may_have_mounts and thread not in self.own
        if not path.startswith(b"/"):
            folder = _WORKING_DIRECTORY if operand.folder == NONE else arguments[operand.folder] & ALL_BITS
            if folder == _WORKING_DIRECTORY and not path:
                return b"", False
            link = b"cwd" if folder == _WORKING_DIRECTORY else b"fd/%d" % folder
            if not (start := os.readlink(b"/proc/%d/%b" % (thread, link))).startswith(b"/") or start.endswith(_GONE):
                return b"", False
            path = b"%b/%b" % (start.rstrip(b"/"), path)
        elif may_differ:
            path = mounts.root_of(thread) + path
        if b"/.." in path:  # Above a link lies the parent of its target.
            before, step, after = (path + b"/").rpartition(b"/../")
            path = os.path.realpath(before + step) + b"/" + after if step else path
        path = os.path.normpath(b"/" + path.lstrip(b"/"))
        return mounts.as_seen_here(thread, path) if may_differ else path, is_relative

    def _use(self, thread: int, how: int, argument: int) -> int:
        if how == BY_LENGTH:
            return UPDATED if argument else REPLACED
        flags = self._threads.numbers(thread, argument, "Q")[0] if how == BY_STRUCTURE else argument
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

    def report(self, use: int, path: bytes, thread: int, *, is_relative: bool = False) -> None:
        if self._round != (latest := self._channel.words[ROUND]):
            self._round, self._reported = latest, {}
        is_of_program, reported = thread not in self.own, self._reported.setdefault(path, set())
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


def _interpreter_of(program: bytes) -> bytes:
    """Return the absolute path after "#!" in a script, or b""."""
    with suppress(OSError):
        if os.path.isfile(program) and os.access(program, os.X_OK):
            with open(program, "rb", buffering=0) as file:
                line = file.read(_FIRST_LINE_BYTES).partition(b"\n")[0]
            if line.startswith(b"#!") and line[2:].lstrip().startswith(b"/") and b"\0" not in line:
                return os.path.normpath(line[2:].split()[0])
    return b""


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
