"""The temporary clusters that the user's running programs have started on this machine, such as an Executor's.

Each has a file in `~/.tasksprint/running/` that only the user can read. Its program holds a POSIX lock on that file,
which the system releases however the program ends, and which a forked child does not inherit.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import sys
from collections.abc import Iterator
from pathlib import Path

import msgspec
from msgspec import Struct

from tasksprint.basics.home import home


class OwnCluster(Struct):
    """How to reach a temporary cluster, and whose it is."""

    cluster: str
    coordinators: list[str]
    secret_file: str
    program: str
    pid: int


@contextlib.contextmanager
def announced(cluster: str, coordinators: list[str], secret_file: Path) -> Iterator[None]:
    """List a cluster of this process during a `with` block. It stays unlisted if the home directory is read-only."""
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(OSError, RuntimeError, UnicodeError):  # RuntimeError: there is no home directory.
            own_clusters()  # This removes the files of programs that were killed.
            program = os.path.basename(getattr(sys, "argv", [""])[0])
            entry = OwnCluster(cluster, coordinators, str(secret_file), program, os.getpid())
            home().mkdir(mode=0o700, parents=True, exist_ok=True)
            _folder().mkdir(mode=0o700, parents=True, exist_ok=True)
            path = _folder().absolute() / f"{os.getpid()}-{cluster}.json"
            descriptor = os.open(path.with_suffix(".new"), os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
            stack.callback(os.close, descriptor)
            stack.callback(_remove, path)
            fcntl.lockf(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            os.write(descriptor, msgspec.json.encode(entry))
            path.with_suffix(".new").replace(path)
        yield


def own_clusters() -> list[OwnCluster]:
    """Return the clusters of the user's other running programs, ordered by process id."""
    found = []
    for path in _folder().glob("*.json"):
        if path.name.startswith(f"{os.getpid()}-"):  # Closing a second descriptor would release this process's lock.
            continue
        with contextlib.suppress(OSError, msgspec.DecodeError), open(path, "rb") as file:
            try:
                fcntl.lockf(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
                path.unlink()
            except (BlockingIOError, PermissionError):
                found.append(msgspec.json.decode(file.read(), type=OwnCluster))
    return sorted(found, key=lambda each: (each.pid, each.cluster))


def _folder() -> Path:
    return home() / "running" / os.uname().nodename  # Several machines may share the home directory.


def _remove(path: Path) -> None:
    for each in (path, path.with_suffix(".new")):
        with contextlib.suppress(OSError):
            each.unlink()
