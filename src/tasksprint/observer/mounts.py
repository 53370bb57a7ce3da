"""Translates the paths of a program with a root directory or mounts of its own, such as one in a container.

See proc_pid_mountinfo(5). The functions raise OSError.
"""

import os
import re
from functools import lru_cache
from typing import NamedTuple

_ESCAPE = re.compile(rb"\\([0-7]{3})")


class _Mount(NamedTuple):
    """Its paths end with a slash."""

    device: bytes
    source: bytes  # The directory of the device that is mounted.
    point: bytes


def root_of(thread: int) -> bytes:
    """Return what precedes a thread's absolute paths, in the form in which /proc shows its working directory."""
    return os.readlink(b"/proc/%d/root" % thread).rstrip(b"/")


def as_seen_here(thread: int, path: bytes) -> bytes:
    """Return the path by which this process reaches the same file. `path` begins with the thread's root.

    It stays as it is on a file system that only the thread has.
    """
    if os.path.samefile(f"/proc/{thread}/ns/mnt", "/proc/self/ns/mnt"):
        return path
    ours, place = _mounts_of("self"), _place(_mounts_of(thread), (path + b"/").removeprefix(root_of(thread)))
    if place is None or place == _place(ours, path + b"/"):
        return path
    device, inner = place
    having = [each for each in ours if each.device == device and inner.startswith(each.source)]
    paths = (it.point + inner[len(it.source) :] for it in sorted(having, key=lambda it: -len(it.source)))
    return os.path.normpath(next((each for each in paths if _place(ours, each) == place), path))


def _place(mounts: list[_Mount], path: bytes) -> tuple[bytes, bytes] | None:
    """Return the device of a path, and its path there. Of two mounts at one point, the later covers the other."""
    above = (each for each in reversed(mounts) if path.startswith(each.point))
    mount = max(above, key=lambda each: len(each.point), default=None)
    return mount and (mount.device, mount.source + path[len(mount.point) :])


def _mounts_of(process: int | str) -> list[_Mount]:
    with open(f"/proc/{process}/mountinfo", "rb") as file:
        return _parsed(file.read())


@lru_cache(16)
def _parsed(text: bytes) -> list[_Mount]:
    def folder(field: bytes) -> bytes:
        return _ESCAPE.sub(lambda found: bytes([int(found[1], 8)]), field).rstrip(b"/") + b"/"

    return [_Mount(it[2], folder(it[3]), folder(it[4])) for it in (line.split(b" ") for line in text.splitlines())]
