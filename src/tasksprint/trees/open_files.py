"""The files that this process has open. Replacing such a file would leave its user with the old one."""

import fcntl
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cached_property

from tasksprint.observer.bypass import unseen
from tasksprint.trees.memory_maps import Region, shared_regions


class OpenFiles:
    """Lists the descriptors and the maps when it is first asked, so make a new one for each step."""

    @cached_property
    def _by_inode(self) -> dict[tuple[int, int], list[int]]:
        found: dict[tuple[int, int], list[int]] = {}
        with suppress(OSError):
            for descriptor in map(int, os.listdir("/dev/fd")):
                try:
                    about = os.fstat(descriptor)
                except OSError:  # It belonged to the listing.
                    continue
                if stat.S_ISREG(about.st_mode):
                    found.setdefault((about.st_dev, about.st_ino), []).append(descriptor)
        return found

    @cached_property
    def _maps(self) -> dict[tuple[int, int], list[Region]]:
        found: dict[tuple[int, int], list[Region]] = {}
        for path, region in shared_regions():
            with suppress(OSError):  # An overlay may list another inode than `stat` reports.
                about = os.stat(path)
                found.setdefault((about.st_dev, about.st_ino), []).append(region)
        return found

    def maps(self, about: os.stat_result) -> list[Region]:
        """Return the shared memory maps of a file, which need no descriptor."""
        return self._maps.get((about.st_dev, about.st_ino), [])

    def flags(self, about: os.stat_result) -> dict[int, int]:
        """Return the descriptors of a file, each with the flags of its `open`."""
        found = {}
        for descriptor in self._by_inode.get((about.st_dev, about.st_ino), ()):
            with suppress(OSError):
                if os.path.samestat(os.fstat(descriptor), about):  # Another thread may have reused the number.
                    found[descriptor] = fcntl.fcntl(descriptor, fcntl.F_GETFL)
        return found

    @contextmanager
    def opened(self, path: str, about: os.stat_result, access: int = os.O_RDONLY) -> Iterator[int]:
        """Yield a descriptor for `pread` or `pwrite`.

        If the file is open for both already, that descriptor is used, because closing another would release the
        process's locks on it. See https://sqlite.org/howtocorrupt.html, section 2.2.
        """
        for descriptor, flags in self.flags(about).items():
            if flags & (os.O_ACCMODE | os.O_APPEND) == os.O_RDWR:
                yield descriptor
                return
        descriptor = os.open(path, access | os.O_NONBLOCK, dir_fd=unseen(path))
        try:
            yield descriptor
        finally:
            os.close(descriptor)


def write_at(descriptor: int, data: bytes, start: int) -> int:
    """Write all the data, and return where it ends."""
    end, rest = start + len(data), memoryview(data)
    while rest:
        rest = rest[os.pwrite(descriptor, rest, end - len(rest)) :]
    return end
