"""Finds the script's writes through memory maps, for which inotify has no event until the file is closed.

A file is *held* while this process has it open for reading and writing, or has a writable map of it. Only `open` can
make a file held, so the descriptors and maps are listed again only after inotify has reported one.
"""

import fcntl
import os
from contextlib import suppress

from xxhash import xxh3_128

from tasksprint.trees import memory_maps, watcher
from tasksprint.trees.entries import blocks_of
from tasksprint.trees.open_files import OpenFiles
from tasksprint.trees.scope import parent_of
from tasksprint.trees.stamps import Stamp, is_settled, stamp_of
from tasksprint.trees.watcher import Events, Watcher

_CLOSE = watcher.CLOSE_WRITE | watcher.CLOSE_NOWRITE


class HeldFiles:
    def __init__(self, *, is_wanted: bool) -> None:
        self.openings = Watcher(is_wanted=is_wanted)  # Reading causes so many events that they need their own queue.
        self._inodes: dict[str, int] = {}  # Those of the files that are followed,
        self._paths: dict[int, list[str]] = {}  # and the reverse.
        self._held: set[int] = set()
        self._mapped: dict[int, bool] = {}
        self._pages = 0  # The size of the maps when they were listed.
        self._must_list = True
        self._digests: dict[str, bytes] = {}
        self._trusted: dict[str, Stamp] = {}  # Any further write changes these stamps.
        self._changes_times: dict[int, bool] = {}  # For each device.

    def watch(self, path: str) -> None:
        self.openings.add(path, watcher.OPEN | _CLOSE)

    def follow(self, path: str, inode: int) -> None:
        if self._inodes.get(path) != inode:
            self.forget(path)
            self._inodes[path] = inode
            self._paths.setdefault(inode, []).append(path)
            self._must_list = True  # It may have been opened under another name.

    def forget(self, path: str) -> None:
        if (inode := self._inodes.pop(path, None)) is not None:
            self._paths[inode].remove(path)
            if not self._paths[inode]:
                del self._paths[inode]

    @property
    def may_have_changed(self) -> bool:
        """Whether `take` may find something although no file has been opened."""
        return self._must_list or bool(self._held)

    def take(self, events: Events) -> None:
        """Add an event for each file that has become held since the last call, or has changed while it was."""
        earlier = self._held
        if self._must_list or self.openings.has_events():
            self._list()
        open_files, before, self._digests = OpenFiles(), self._digests, {}
        for path in (each for inode in self._held | earlier for each in self._paths.get(inode, ())):
            with suppress(OSError):  # If it is gone, inotify reports that.
                self._digests[path] = self._digest(path, before.get(path, b""), open_files)
                if self._digests[path] != before.get(path):
                    events[path] = events.get(path, 0) | watcher.MODIFY
        self._trusted = {path: stamp for path, stamp in self._trusted.items() if path in self._digests}

    def _list(self) -> None:
        """Find the held files. Listing the maps takes milliseconds, so a file that has just been read does not."""
        events: Events = {}
        is_complete, self._must_list = self.openings.take(events), False
        opened, pages = _open_inodes(), _pages_beside_data()
        # inotify merges equal events, so a file may be open although its last event is a closing.
        used = ((self._inodes[path], kinds) for path, kinds in events.items() if path in self._inodes)
        is_in_doubt = any(inode in self._mapped or not kinds & _CLOSE for inode, kinds in used)
        if is_in_doubt or not is_complete or pages != self._pages or self._held.difference(opened, self._mapped):
            self._mapped, self._pages = _mapped_inodes(), pages
        opened.update(inode for inode, is_writable in self._mapped.items() if is_writable)
        self._held = {inode for inode in opened if inode in self._paths}

    def _digest(self, path: str, before: bytes, open_files: OpenFiles) -> bytes:
        """Only a write to a clean page changes a file's times, so its stamp counts once all pages are clean."""
        about, found = os.stat(path), xxh3_128()
        if self._trusted.get(path) == stamp_of(about):
            return before
        if about.st_dev not in self._changes_times:
            self._changes_times[about.st_dev] = memory_maps.changes_times(parent_of(os.path.realpath(path)))
        with open_files.opened(path, about) as descriptor:
            is_trusted = self._changes_times[about.st_dev] and is_settled(about)
            if is_trusted:
                os.fsync(descriptor)
            for block in blocks_of(descriptor, 0, about.st_size):
                found.update(block)
        if is_trusted:
            self._trusted[path] = stamp_of(about)
        return found.digest()


def _open_inodes() -> set[int]:
    found = set()
    with suppress(OSError):
        for descriptor in map(int, os.listdir("/dev/fd")):
            with suppress(OSError):
                if fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE == os.O_RDWR:
                    found.add(os.fstat(descriptor).st_ino)
    return found


def _mapped_inodes() -> dict[int, bool]:
    """Return the files in shared maps, and whether one of those is writable."""
    found: dict[int, bool] = {}
    for path, region in memory_maps.shared_regions():
        with suppress(OSError):
            inode = os.stat(path).st_ino
            found[inode] = found.get(inode, False) or region.is_writable
    return found


def _pages_beside_data() -> int:
    """Return a number that grows with each shared map, but not with the heap. See proc_pid_statm(5)."""
    with suppress(OSError), open("/proc/self/statm", "rb", 0) as file:
        size, *_, data, _ = map(int, file.read(256).split())
        return size - data
    return 0
