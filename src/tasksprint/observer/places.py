"""Decides which paths the observer leaves out: those of the system, of Python's installation and of TaskSprint."""

import os
import re
import sys
from collections.abc import Callable, Iterable
from typing import Protocol

from tasksprint.observer.events import Event

COUNTED, LEFT_OUT, OF_PACKAGES = range(3)
_OF_SOFTWARE = ("bin", "etc", "lib", "lib32", "lib64", "libexec", "libx32", "sbin", "include", "share")
SYSTEM = (
    *(f"{top}/{each}" for top in ("/usr", "/usr/local") for each in _OF_SOFTWARE), "/bin", "/dev", "/etc", "/lib",
    "/lib32", "/lib64", "/libx32", "/nix/store", "/proc", "/run", "/sbin", "/snap", "/sys", "/var/cache", "/var/db",
    "/var/run",
)  # fmt: skip
DATA_IN_SYSTEM = ("/dev/shm", "/run/media", "/run/secrets", f"/run/user/{os.getuid()}/gvfs")
_PACKAGES = re.compile(rb"/(?:site|dist)-packages(?:/|$)")
# Bytecode, and the semaphores and heaps of `multiprocessing`.
_TRANSIENT = re.compile(rb"/__pycache__(?:/|$)|^/dev/shm/(?:sem\.|pym-)")
_OF_COPY = re.compile(rb"/work-\d+/(?:root|overlay/merged)/")  # A copy of the script's files. See `trees.site`.
_OF_SQLITE = (b"-journal", b"-shm")  # A database has these beside it only while it is in use.


class BeforeUsing(Protocol):
    def __call__(self, name: bytes, use: int, check: Callable[[], object], *, is_counted: bool) -> tuple[bool, bytes]:
        """Prepare for any use of a path. Return whether it is to fail, and news for the process, if there is any.

        The old name of a rename is also READ. `check` raises ProcessLookupError once the thread has been killed.
        """


class Places:
    """The innermost of the listed directories decides, so a project may lie in `/etc`, and have a `.venv`."""

    def __init__(self, counted: Iterable[str], left_out: Iterable[str]) -> None:
        of_python = sys.prefix, sys.base_prefix, os.path.dirname(os.__file__)
        home, ours = os.path.expanduser("~"), os.path.dirname(os.path.dirname(__file__))
        others = [
            each for each in (*SYSTEM, *of_python, ours, *left_out) if each not in ("/", "/usr", "/usr/local", home)
        ]
        self._kinds = kinds = dict.fromkeys(_spellings(others), LEFT_OUT)
        kinds |= dict.fromkeys(_spellings([*DATA_IN_SYSTEM, *counted]), COUNTED)
        self._innermost = re.compile(b"(?:%b)(?=/|$)" % b"|".join(map(re.escape, sorted(kinds, key=len, reverse=True))))
        # The observer calls these with its own copy of this object, as it was when the observer started.
        self.is_protected: Callable[[bytes], bool] = lambda _: False  # Whether a change of the path is to fail.
        self.before_writing: Callable[[Event], None] = lambda _: None
        self.before_renaming: Callable[[bytes], None] = lambda _: None
        self.before_using: BeforeUsing | None = None

    def kind_of(self, path: bytes) -> int:
        if _TRANSIENT.search(path) or (path.endswith(_OF_SQLITE) and os.path.isfile(path.rpartition(b"-")[0])):
            return LEFT_OUT
        if _PACKAGES.search(path):
            return OF_PACKAGES
        kind = self._kinds[found[0]] if (found := self._innermost.match(path)) else COUNTED
        return COUNTED if kind == LEFT_OUT and _OF_COPY.search(path) else kind


def package_in(path: bytes) -> bytes:
    """Return the top-level module to which a path of the kind OF_PACKAGES belongs, or b""."""
    first = _PACKAGES.split(path)[-1].partition(b"/")[0]
    name, _, ending = first.partition(b".")
    return name if os.fsdecode(name).isidentifier() and (not ending or ending.endswith((b"py", b"so"))) else b""


def _spellings(paths: Iterable[str]) -> list[bytes]:
    return [os.fsencode(each) for path in paths for each in (os.path.abspath(path), os.path.realpath(path))]
