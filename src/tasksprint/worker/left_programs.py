"""The programs that calls have started and left running. Only Linux can list them."""

import os
import resource
import sys
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from typing import NamedTuple

from tasksprint.observer.bypass import unseen
from tasksprint.trees.scope import is_below


class Written(NamedTuple):
    """A file that a process has open for writing."""

    path: str
    appends: bool


def may_be_in_group() -> bool:
    """Return whether another process may be running in this one's process group."""
    return sys.platform != "linux" or bool(running())


def fork_mark() -> object:
    """Return None if this process has a child, and otherwise a value that changes when it has had another."""
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return resource.getrusage(resource.RUSAGE_CHILDREN).ru_minflt
    return None


def running(folder: str = "", *, in_namespace: bool = False) -> list[int]:
    """Return the other processes of this one's group.

    A program may have left the group, so those that work below `folder` count too, and with `in_namespace`, those that
    share this process's mounts.
    """
    if sys.platform != "linux":
        return []
    found, group, mounts = [], os.getpgrp(), os.readlink("/proc/self/ns/mnt") if in_namespace else ""
    launchers = 1, os.getppid()  # In a sandbox, they are in the group too.
    for pid in {*map(int, filter(str.isdecimal, os.listdir("/proc")))} - {os.getpid(), *launchers}:
        with suppress(OSError):  # The process may have ended, or belong to another user.
            is_ours = os.getpgid(pid) == group or (mounts and _link(f"/proc/{pid}/ns/mnt") == mounts)
            is_ours = is_ours or (folder and is_below(_link(f"/proc/{pid}/cwd"), folder))
            if is_ours and _link(f"/proc/{pid}/exe"):  # A zombie has no link.
                found.append(pid)
    return sorted({*found} - {_observer()}) if found else []


def _observer() -> int:
    with open("/proc/self/status", "rb") as status:
        return next((int(line.split()[1]) for line in status if line.startswith(b"TracerPid:")), 0)


def name_of(pid: int) -> str:
    with suppress(OSError), open(f"/proc/{pid}/comm", errors="replace") as file:
        return file.read().strip()
    return str(pid)


def written_by(pid: int) -> list[Written]:
    found = []
    for _, target, flags in _descriptors(pid):
        if target.startswith("/") and flags & os.O_ACCMODE != os.O_RDONLY and not target.endswith(" (deleted)"):
            found.append(Written(target, bool(flags & os.O_APPEND)))
    return found


def used_by(pid: int) -> list[str]:
    """Return the working directory of a process, and the files that it has open for writing."""
    with suppress(OSError):
        return [_link(f"/proc/{pid}/cwd"), *(each.path for each in written_by(pid))]
    return []


def pipes_of(pids: Iterable[int]) -> set[str]:
    return {target for pid in pids for _, target, _ in _descriptors(pid) if target.startswith("pipe:")}


def close_pipes(pipes: Collection[str]) -> None:
    """Give the readers of these pipes the end of their input, as this process's exit would.

    Helpers such as the resource tracker of `multiprocessing` run until then.
    """
    null = os.open(os.devnull, os.O_WRONLY)
    for descriptor, target, flags in list(_descriptors(os.getpid())):
        if target in pipes and flags & os.O_ACCMODE == os.O_WRONLY:
            os.dup2(null, descriptor, inheritable=False)  # Its owner may still use the number.
    os.close(null)


def _descriptors(pid: int) -> Iterator[tuple[int, str, int]]:
    """Yield the number, the target and the flags of each descriptor of a process."""
    with suppress(OSError):
        for name in os.listdir(f"/proc/{pid}/fd"):
            with suppress(OSError):
                target = _link(f"/proc/{pid}/fd/{name}")
                with open(f"/proc/{pid}/fdinfo/{name}", "rb") as about:
                    flags = next(int(line.split()[1], 8) for line in about if line.startswith(b"flags:"))
                yield int(name), target, flags


def _link(path: str) -> str:
    return os.readlink(path, dir_fd=unseen(path))
