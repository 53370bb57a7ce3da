"""Turns the observer's events into facts about files, by comparing each path with what it was before its first use."""

import os
import stat
import sys
import tempfile
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import lru_cache
from time import time_ns

from tasksprint.limits import KIB, MIB
from tasksprint.observer import events
from tasksprint.observer.events import Event, Stamp, stamp_of
from tasksprint.trees.buffers import Buffers
from tasksprint.trees.entries import is_placeholder
from tasksprint.trees.scope import Scope, is_below_any, parents
from tasksprint.worker.uses import facts
from tasksprint.worker.uses.facts import TICK_NS, Fact

# A file gets a digest up to the first size, or if reading it takes a small share of the call's time. One that is only
# tested, or that every call may update, gets one up to the other two sizes.
DIGESTED_BYTES, DIGESTED_BYTES_PER_S, TESTED_BYTES, UPDATED_BYTES = 16 * MIB, 50 * MIB, 64 * KIB, MIB
DIGESTS_KEPT = 1_000
_CREATING = events.REPLACED | events.CREATED | events.MOVED


class Use:
    """All that has been done with one path since the last report."""

    __slots__ = ("before", "flags", "is_of_program", "names")

    def __init__(self, before: Stamp | None) -> None:
        self.before, self.flags, self.is_of_program = before, 0, False
        self.names: list[bytes] | None = None


class FileFacts:
    def __init__(self, scope: Scope, prefix: str, *, is_copy: bool, is_elsewhere: bool) -> None:
        """`prefix` precedes the script's paths in this process. `is_elsewhere` says that other paths differ too."""
        self._scope, self._prefix = scope, os.fsencode(prefix)
        self._is_copy, self._is_elsewhere = is_copy, is_elsewhere
        self._here = os.fsencode(os.path.realpath(scope.here) if not is_copy else scope.here).rstrip(b"/") + b"/"
        tops = *scope.tops, sys.prefix, sys.base_prefix, os.path.realpath(sys.base_prefix)
        self._ancestors = {os.fsencode(each) for top in tops for each in (top, *parents(top))}
        self._kept: dict[bytes, tuple[int, Stamp]] = {}  # The files that are still open for writing, with their uses.
        self._buffers = Buffers()  # Python's objects for those.
        self._mapped: set[int] = set()  # The inodes of those that are also in a writable memory map.
        self.sources: set[bytes] = set()  # The files of the script, and of the modules that this process has imported.
        self.is_lent: Callable[[str], bool] = lambda _: False

    @property
    def has_open_files(self) -> bool:
        return bool(self._kept)

    def flush(self) -> None:
        """Write what a call has left in the buffers of open files, which would otherwise count for a later one."""
        self._buffers.flush()

    def uses_in(self, found: Iterable[Event]) -> dict[bytes, Use]:
        uses = {path: Use(stamp) for path, (_, stamp) in self._kept.items()}
        for path, (flags, _) in self._kept.items():
            uses[path].flags = flags
        for event in found:
            use = uses.get(event.path) or uses.setdefault(event.path, Use(event.stamp))
            use.flags |= event.use
            use.is_of_program |= event.is_of_program
            use.names = event.names if use.names is None else use.names
        return uses

    def of(
        self, uses: dict[bytes, Use], took_s: float, *, is_call: bool, is_end: bool = True
    ) -> Iterator[tuple[bytes, Fact]]:
        """Yield the facts, each with its path. What is written outside a call is no fact."""
        most_bytes, written = max(DIGESTED_BYTES, int(took_s * DIGESTED_BYTES_PER_S)), dict[bytes, tuple[int, Stamp]]()
        for path, use in uses.items():
            is_writing = bool(use.flags & events.WRITING)
            now = stamp_of(path) if is_writing else use.before
            if is_writing and now is not None and now.is_file:
                written[path] = events.APPENDED if use.flags & events.APPENDED else events.UPDATED, now
            if is_writing and (not _is_same(use.before, now) or (is_call and self._hides_writes(path, took_s))):
                found = self._of_output(path, use, now, most_bytes) if is_call else ()
            elif is_writing and (now is None or not use.flags & (events.READ | events.LOOKING | _CREATING)):
                found = ()  # It is a temporary file, or a log that has got no line.
            else:
                found = self._of_input(path, use, most_bytes, is_call=is_call)
            yield from ((path, each) for each in found if self._counts(path))
        if is_end:
            self._keep(written)

    def _hides_writes(self, path: bytes, took_s: float) -> bool:
        """Return whether a call may have written to an open file without changing its stamp."""
        if path not in self._kept or (kept := self._kept[path])[0] != events.UPDATED:
            return False
        return kept[1].inode in self._mapped or time_ns() - kept[1].changed_ns < took_s * 1e9 + TICK_NS

    def name_of(self, path: bytes) -> bytes:
        path = self._in_script(path)
        return path[len(self._here) :] or b"." if (path + b"/").startswith(self._here) else path

    def _in_script(self, path: bytes) -> bytes:
        return path[len(self._prefix) :] if self._prefix and path.startswith(self._prefix + b"/") else path

    def _is_copied(self, path: bytes) -> bool:
        """Return whether the file at a path may have another inode and other times than the script's."""
        return self._is_copy if self._is_in_scope(path) else self._is_elsewhere

    def _is_in_scope(self, path: bytes) -> bool:
        return is_below_any(name := os.fsdecode(self._in_script(path)), self._scope.roots) or self.is_lent(name)

    def _counts(self, path: bytes) -> bool:
        """The settings, caches, temporary files and libraries of another machine are like its system's files."""
        if not self._is_elsewhere or self._is_in_scope(path):
            return True
        is_hidden = os.fsdecode(path).startswith(os.path.expanduser("~/."))
        is_library = path.endswith(b".so") or b".so." in os.path.basename(path)
        return not (is_hidden or is_library or is_below_any(os.fsdecode(path), [tempfile.gettempdir(), "/usr/local"]))

    def _of_input(self, path: bytes, use: Use, most_bytes: int, *, is_call: bool) -> Iterator[Fact]:
        stamp, name, is_copied = use.before, self.name_of(path), self._is_copied(path)
        is_foreign = is_copied and not self._is_in_scope(path)
        is_tested = not use.flags & (events.READ | events.STARTED | events.WRITING)
        if use.flags & events.STARTED and stamp is not None:
            yield facts.PROGRAM, name, is_foreign
        if use.names is not None:
            yield facts.LISTED, name, (use.names, is_copied)
        elif stamp is None or (is_foreign and use.flags & events.STARTED):
            yield (facts.UNSEEN if is_copied else facts.READ), name, None
        elif stamp.is_directory and (is_foreign or self._in_script(path) in self._ancestors):
            return
        elif stat.S_ISFIFO(stamp.mode) and not is_tested:
            yield facts.UNKNOWN, b"it has read the pipe " + name, None
        elif path in self.sources and not use.is_of_program and (is_tested or not is_call):
            return  # Its code counts instead, as after `Path(__file__).resolve()`.
        else:
            limit = TESTED_BYTES if is_tested else stamp.size if is_copied and not is_foreign else most_bytes
            if self.is_lent(os.fsdecode(self._in_script(path))):
                stamp, limit = _as_borrowed(path, stamp, limit)
            # Two writes within one tick of the clock can leave the same stamp, so a small file is read each time.
            read = _digest if stamp.size <= TESTED_BYTES else _kept_digest
            digest = read(path, stamp) if stamp.is_file and stamp.size <= limit else b""
            yield facts.READ, name, facts.state_of(stamp, digest, is_copy=is_copied)

    def _of_output(self, path: bytes, use: Use, now: Stamp | None, most_bytes: int) -> Iterator[Fact]:
        before, name, is_copied = use.before, self.name_of(path), self._is_copied(path)
        if now is None:
            yield facts.WRITTEN, name, None
            return
        is_in_place = now.is_file and not use.flags & (_CREATING | events.REMOVED)
        if is_in_place and use.flags & events.APPENDED and not use.flags & events.UPDATED:
            start = 0 if before is None or before.size > now.size or use.flags & events.READ else before.size
            # In a copy, the script has to find the new part in its own file.
            start = before.size if is_copied and before is not None else start
            yield facts.APPENDED, name, (start, now.size, facts.digest_of(path, start, now.size))
            return
        limit = now.size if is_copied else UPDATED_BYTES if is_in_place and before is not None else most_bytes
        digest = facts.digest_of(path, 0, now.size) if now.is_file and now.size <= limit else b""
        yield (facts.UPDATED if is_in_place else facts.WRITTEN), name, facts.state_of(now, digest, is_copy=is_copied)
        if now.is_directory and use.flags & events.MOVED and not now.link:
            for each in os.listdir(path):
                inner = path + b"/" + each
                yield from self._of_output(inner, use, stamp_of(inner), most_bytes)

    def _keep(self, written: dict[bytes, tuple[int, Stamp]]) -> None:
        """Find out which of these files are still open, since a write to those takes no path."""
        inodes = set()
        for each in os.listdir("/dev/fd") if written else ():
            with suppress(OSError):
                inodes.add(os.fstat(int(each)).st_ino)
        kept = {path: each for path, each in written.items() if each[1].inode in inodes}
        if kept.keys() - self._kept.keys():
            self._mapped = _in_writable_maps()
            unmapped = {stamp.inode for _, stamp in kept.values()} - self._mapped
            self._buffers.follow(unmapped)
        self._kept = kept


def _is_same(before: Stamp | None, now: Stamp | None) -> bool:
    return before == now or (
        before is not None and now is not None and before.is_directory and before.inode == now.inode
    )


def _as_borrowed(path: bytes, stamp: Stamp, limit: int) -> tuple[Stamp, int]:
    """A call that has first tested a file has seen a placeholder, whose place the contents may have taken since."""
    now = stamp_of(path)
    stamp = now if now is not None and now[:3] == stamp[:3] else stamp
    return stamp, -1 if stamp.is_file and stamp.size and is_placeholder(os.fsdecode(path), stamp.size) else limit


def _digest(path: bytes, stamp: Stamp) -> bytes:
    """Return the digest of an input, or b"" if it has changed since the call saw it."""
    digest = facts.digest_of(path, 0, stamp.size)
    return digest if stamp_of(path) == stamp else b""


_kept_digest = lru_cache(DIGESTS_KEPT)(_digest)


def _in_writable_maps() -> set[int]:
    """See proc_pid_maps(5)."""
    with suppress(OSError), open("/proc/self/maps", "rb") as maps:
        return {int(line.split()[4]) for line in maps if b" rw-s " in line}
    return set()
