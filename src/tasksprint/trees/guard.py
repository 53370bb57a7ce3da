"""Follows how a call's Python code uses paths: to learn the flags of `open`, and to stop it at missing files.

It relies on audit events (https://docs.python.org/3/library/audit_events.html), which other programs and most compiled
libraries do not raise. Their reads are found afterwards, by `comparison`.
"""

import errno
import os
import shlex
import sys
import types
from collections.abc import Callable, Container, Sequence
from contextlib import suppress
from functools import wraps
from pathlib import Path
from typing import Any

from tasksprint.basics import refusals
from tasksprint.trees import entries, same_path
from tasksprint.trees.comparison import APPENDED, LOOKED, READ, REWRITTEN, UPDATED, WRITTEN
from tasksprint.trees.entries import DIRECTORY, FILE
from tasksprint.trees.paths_in_values import absolute_paths_in, texts_in
from tasksprint.trees.private_copy import PrivateCopy, lstat
from tasksprint.trees.repeated_import import RepeatedImport
from tasksprint.trees.scope import BYTECODE, Scope, is_below, is_below_any, parent_of, parents
from tasksprint.trees.stranded import TemporaryFolders

SHALLOW_MAX = 1_000  # The search for a relative path looks at every call, but only at this many objects.
NOTES_MAX = 100_000  # Beyond this, a call's reads are not noted.
# These read the script's sources and list `sys.path` for their own purposes, and can do without.
MACHINERY = ("importlib", "linecache", "tokenize", "pkgutil", "pkg_resources", "zipimport", "_frozen_importlib")
CHANGING = ("os.rmdir", "os.chmod", "os.utime", "os.truncate")  # Their first argument is the path.
GO_BETWEENS = ("tasksprint.trees", "pathlib")  # The search for who uses a path looks past these modules.
# These tell whether an open file is empty, and raise no event. A function that has them counts as having asked.
SIZE_QUERIES = frozenset({"tell", "fstat"})
REASONS = {  # Each may have a gap for the guard's advice.
    0: "it is a copy of a file that is not sent: {}",
    entries.HOME: "the working directory is the home directory or lies above it, so it is not sent: {}",
    entries.TOO_LARGE: "its directory has more than 1 GiB or 100,000 files, so that is not sent: {}",
    entries.FURTHER: "the files have grown beyond the limit of what is sent: {}",
    entries.NO_ROOM: "the files of earlier calls would fill a machine's disk: give the clients more space, or {}",
    entries.NOT_LISTED: "it is in outputs=, but not in files=: {}",
    entries.UNREADABLE: "it cannot be read on the script's machine",
    entries.CYCLE: "it is a link to a directory that contains it: {}",
    entries.CREDENTIALS: "credentials are sent only if they are named: {}",
}


class Unavailable(RuntimeError):
    """A call needs a path that its machine lacks. It is no OSError, which `glob` and many programs would ignore."""

    def __reduce__(self) -> Any:
        return RuntimeError, self.args, {refusals.MARK: True}


class Guard:
    """The guard of one copy. It acts while it `is_on`."""

    def __init__(
        self, scope: Scope, copy: PrivateCopy, mounted: Sequence[str], own: Sequence[str], *, is_overlay: bool
    ) -> None:
        """`own` has the directories that the worker itself uses."""
        self._scope, self._copy, self._mounted, self._is_overlay = scope, copy, mounted, is_overlay
        self.is_on = False
        self.advice = "name what the calls read in files=[...]"
        self.unreadable: Sequence[str] = ()  # The script's paths that lead nowhere, or to other files.
        self.unwritable: Sequence[str] = ()
        self.exempt: Sequence[str] = ()  # The machine's own directories among those.
        self.importing: RepeatedImport | None = None
        self.violation = ""  # The first error that has been raised, which the call may have caught.
        self.has_notes = False  # Whether there is a violation, or a path may have been written.
        self._uses: dict[str, int] = {}
        self._temporary = TemporaryFolders([*scope.roots, *own])
        self._handlers: dict[str, Callable[..., None]] = {
            "open": self._on_open, "os.listdir": self._on_list, "os.scandir": self._on_list,
            "os.rename": self._on_rename, "os.remove": self._on_remove, "os.system": self._on_shell,
            "subprocess.Popen": self._on_program, "sqlite3.connect": self._on_database,
            "os.mkdir": self._on_mkdir, "tempfile.mkdtemp": self._on_mkdtemp,
            **dict.fromkeys(CHANGING, self._on_change),
        }  # fmt: skip
        _guards.append(self)
        if len(_guards) == 1:
            _install(frozenset(self._handlers))

    def notes(self) -> dict[str, int]:
        """Return what the call is known to have done to the paths of the tree that it has written."""
        found: dict[str, int] = {}
        for path, use in self._uses.copy().items():
            if use & WRITTEN and (inside := self._inside(os.path.realpath(path))):
                found[inside] = found.get(inside, 0) | use
        return found

    def note(self, path: str, use: int) -> None:
        if (before := self._uses.get(path, 0)) & WRITTEN:
            use &= WRITTEN
        self.has_notes |= bool(use & WRITTEN)
        if use & WRITTEN or len(self._uses) < NOTES_MAX:
            self._uses[path] = before | use

    def forget(self, paths: Container[str]) -> None:
        """Drop the notes about some paths of the tree."""
        self._uses = {it: use for it, use in self._uses.items() if self._inside(os.path.realpath(it)) not in paths}

    def reset(self) -> None:
        if self._uses or self.violation or self.has_notes:
            self._uses, self.violation, self.has_notes = {}, "", False
            self._temporary.made.clear()

    def stranded(self) -> str:
        """Return a file that the call has left in what may be a temporary directory of the script, or ""."""
        written = [path for path, use in self._uses.copy().items() if use & WRITTEN and not self._inside(path)]
        return self._temporary.left(written)

    def refuse_later(self, reason: str) -> None:
        """Make the running call fail, whatever it returns."""
        self.violation, self.has_notes = self.violation or reason, True

    def on_raised(self, error: BaseException) -> None:
        """If the call has ended with the guard's own error, its outcome says enough."""
        if isinstance(error, Unavailable):
            self.violation = ""

    def note_command(self, line: str, folder: str = "") -> None:
        """Note the files to which a shell's command line redirects its output."""
        words = shlex.shlex(line, posix=True, punctuation_chars=True)
        words.whitespace_split, before = True, ""
        with suppress(ValueError):
            for word in words if ">" in line else ():
                if before in (">", ">>", "&>", "&>>", ">|") and (path := _absolute(os.path.join(folder, word))):
                    self.note(path, APPENDED if before.endswith(">>") else REWRITTEN | READ)
                before = word

    def why_unsent(self, path: str) -> str:
        entry = next(filter(None, (self._copy.entries.get(each) for each in (path, *parents(path)))))
        reason = REASONS[entry.unsent].format(self.advice)
        return f"{os.uname().nodename} does not have {self._scope.shown(path)!r}, because {reason}"

    def why_unreachable(self, path: str) -> str:
        top = next((each for each in reversed(self._scope.roots) if is_below(path, each)), path)
        if self._copy.entries.get(top, entries.Entry(DIRECTORY)).unsent:
            return self.why_unsent(path) + (", and write to relative paths" if path not in self._copy.entries else "")
        relative = os.path.relpath(path, self._scope.here)
        return (
            f"{os.uname().nodename} has the script's files under another path, so {path!r} does not lead to them: use "
            f"relative paths, such as {relative!r}, or allow user namespaces there, with {same_path.SETTING}"
        )

    # --- Arguments and globals ---

    def unusable_in(
        self, values: Sequence[Any], *, may_be_absolute: bool, may_be_relative: bool = True
    ) -> tuple[str, str] | None:
        """Return a path among some objects that the call could not use, with the reason."""
        if may_be_absolute and self.unreadable:
            for path in absolute_paths_in(values, self.unreadable):
                if self._is_blocked(path, self.unreadable, is_new=not os.path.lexists(path)):
                    return path, self.why_unreachable(path)
        if may_be_relative and self._copy.unsent and any(map(self._is_withheld, self._scope.tops)):
            for text, is_path in texts_in(values, SHALLOW_MAX):
                path = self._inside(_absolute(text)) if is_path or "/" in text or "." in text[1:] else ""
                if path and self._is_withheld(path):
                    return path, self.why_unsent(path)
        return None

    def _is_withheld(self, path: str) -> bool:
        entry = next(filter(None, (self._copy.entries.get(each) for each in (path, *parents(path)))))
        is_new = entry.kind == DIRECTORY and entry.size and path not in self._copy.entries
        return entry.unsent in (entries.HOME, entries.TOO_LARGE) and not is_new

    def _is_blocked(self, path: str, roots: Sequence[str], *, is_new: bool = False) -> bool:
        """What stays behind on the script's machine, and what a system has in such a place, is the machine's own.

        Below a directory that is not sent, the machine may also read what the script lacks, but not write it.
        """
        root = next((each for each in roots if is_below(path, each)), None)
        if root is None or is_below_any(path, [*self._mounted, *self.exempt, self._copy.prefix]):
            return False
        name = path[len(root) :].lstrip("/").partition("/")[0]
        top = self._copy.entries.get(root)
        if top is not None and top.unsent and name:
            is_known = is_new or not top.size or os.path.join(root, name) in self._copy.entries
            is_systems = root.count("/") == 1 and root != os.path.expanduser("~") and top.unsent == entries.HOME
            return is_known and not name.startswith(".") and not (is_systems and os.path.lexists(path))
        return not (name.startswith(".") and root in self._scope.tops and os.path.lexists(path))

    # --- Events ---

    def handle(self, event: str, arguments: tuple[Any, ...]) -> None:
        self._handlers[event](*arguments)

    def _inside(self, path: str) -> str:
        """Return the path in the tree to which a path of this process leads, or ""."""
        if is_below(path, prefix := self._copy.prefix):
            return path[len(prefix) :] or "/"
        return path if is_below_any(path, self._mounted) and not is_below_any(path, self.exempt) else ""

    def _on_open(self, name: Any, _: Any, flags: int) -> None:
        if not (path := _absolute(name)) or f"/{BYTECODE}/" in path:
            return
        access, use = flags & os.O_ACCMODE, READ
        if access != os.O_RDONLY:
            use = APPENDED if flags & os.O_APPEND else REWRITTEN if flags & (os.O_TRUNC | os.O_EXCL) else UPDATED
            use |= READ * (access == os.O_RDWR and use == UPDATED)
            use |= LOOKED * (use == APPENDED and not SIZE_QUERIES.isdisjoint(_user_frame().f_code.co_names))
        elif self.hides(path):
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), name)
        if use & WRITTEN:
            self._on_change(name)
        elif self._is_blocked(path, self.unreadable) and os.path.isabs(name):
            self._refuse(self.why_unreachable(path))
        if self._copy.unsent and (inside := self._inside(path)) and self._lacks(inside, is_read=bool(use & READ)):
            self._refuse(self.why_unsent(inside))
        self.note(path, use)

    def _on_change(self, name: Any, *_: Any) -> None:
        path = _absolute(name) if self.unwritable else ""
        if path and os.path.isabs(name) and self._is_blocked(path, self.unwritable, is_new=True):
            self._refuse(self.why_unreachable(path))

    def _on_mkdir(self, name: Any, _: int, folder: int) -> None:
        self._on_change(name)
        if folder == -1 and (path := _absolute(name)) and not self._inside(path):
            self._temporary.on_mkdir(path)
            self.has_notes |= bool(self._temporary.made)

    def _on_mkdtemp(self, name: Any) -> None:
        self._temporary.on_mkdtemp(_absolute(name))

    def hides(self, name: Any) -> bool:
        """Return whether a path is a credential file that is not sent, and that the running import need not find."""
        if self.importing is None:
            return False
        entry = self._copy.entries.get(self._inside(path := _absolute(name)) or path)
        return entry is not None and entry.unsent == entries.CREDENTIALS and self.importing.may_miss_file()

    def on_absent(self, name: Any) -> None:
        """Take note that a call has asked for a path, and has been told that there is nothing."""
        if (path := _absolute(name)) and not self.hides(path):
            if path in self._copy.entries and self._is_blocked(path, self.unreadable) and not os.path.lexists(path):
                self._refuse(self.why_unreachable(path))
            self.note(path, LOOKED)

    def _lacks(self, path: str, *, is_read: bool) -> bool:
        """Return whether using the path would give another result than on the script's machine."""
        entry, about = self._copy.entries.get(path), lstat(self._copy.prefix + path)
        if entry is not None and about is not None:
            is_untouched = (about.st_size, about.st_mtime_ns) == (entry.size, entry.time_ns)
            return is_read and entry.kind == FILE and bool(entry.unsent) and is_untouched
        is_new = not is_read and os.path.isdir(self._copy.prefix + parent_of(path))
        if entry is not None or about is not None or is_new:
            return False
        above = next(filter(None, map(self._copy.entries.get, parents(path))))
        return above.kind == DIRECTORY and bool(above.unsent) and not above.size

    def _on_database(self, name: Any) -> None:
        if name not in ("", ":memory:"):
            self._on_open(name, None, os.O_RDWR)

    def _on_list(self, name: Any) -> None:
        if not (self._copy.unsent or self.unreadable) or not (path := _absolute("." if name is None else name)):
            return
        if self._is_blocked(path, self.unreadable):
            self._refuse(self.why_unreachable(path))
        if self._copy.unsent and (inside := self._inside(path)):
            entry = self._copy.entries.get(inside)
            if (entry is not None and entry.kind == DIRECTORY and entry.unsent) or self._lacks(inside, is_read=True):
                self._refuse(self.why_unsent(inside))

    def _on_rename(self, source: Any, target: Any, *folders: int) -> None:
        if folders != (-1, -1) or not ((old := _absolute(source)) and (new := _absolute(target))):
            return
        for name, path in (source, old), (target, new):
            self._on_change(name)
            self.note(path, REWRITTEN)
        entry = self._copy.entries.get(self._inside(old)) if self._is_overlay else None
        if entry is not None and entry.kind == DIRECTORY and os.path.isdir(old):
            self.is_on = False
            try:
                same_path.free_for_renaming(old)
            finally:
                self.is_on = True

    def _on_remove(self, name: Any, folder: int) -> None:
        if folder == -1 and (path := _absolute(name)):
            self._on_change(name)
            self.note(path, REWRITTEN)

    def _on_shell(self, line: str | bytes) -> None:
        self.note_command(os.fsdecode(line))

    def _on_program(self, _: Any, words: Any, folder: Any, *rest: Any) -> None:
        if isinstance(words, list) and words[1:2] == ["-c"] and words[2:] and os.fsdecode(words[0]).endswith("sh"):
            self.note_command(os.fsdecode(words[2]), os.fsdecode(folder or ""))

    def _refuse(self, reason: str) -> None:
        if not _user_frame().f_globals.get("__name__", "").startswith(MACHINERY):
            self.refuse_later(reason)
            raise Unavailable(reason)


_guards: list[Guard] = []  # Only the latest can be on.


def _install(events: frozenset[str]) -> None:
    def hook(event: str, arguments: tuple[Any, ...]) -> None:
        if event in events and _guards[-1].is_on:
            _guards[-1].handle(event, arguments)

    sys.addaudithook(hook)
    # Asking for a file raises no event. A call that writes a header if there is no file yet must not go unnoticed.
    for name in ("exists", "isfile", "getsize"):
        setattr(os.path, name, asked := _noting(getattr(os.path, name)))
        setattr(sys.modules["genericpath"], name, asked)
    for name in ("exists", "is_file"):
        setattr(Path, name, _noting(getattr(Path, name)))


def _noting(ask: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(ask)
    def asked(*arguments: Any, **named: Any) -> Any:
        answer = None
        try:
            answer = ask(*arguments, **named)
            return False if answer is True and arguments and _guards[-1].hides(arguments[0]) else answer
        finally:
            if not answer and arguments and _guards[-1].is_on:
                _guards[-1].on_absent(arguments[0])

    return asked


def _user_frame() -> types.FrameType:
    """Return the frame of the function that is using a path."""
    frame = sys._getframe()
    while frame.f_back is not None and frame.f_globals.get("__name__", "").startswith(GO_BETWEENS):
        frame = frame.f_back
    return frame


def _absolute(name: Any) -> str:
    """Return the absolute path for an argument of a system call, or "" if it is a descriptor or no path."""
    try:
        return os.path.abspath(os.fsdecode(name))
    except TypeError, ValueError, OSError:
        return ""
