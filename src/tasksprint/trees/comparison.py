"""Finds out what a call has done to its copy, from the events of a watcher and the notes of the sentry."""

import fcntl
import os
import stat
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import NamedTuple

from msgspec.structs import replace

from tasksprint.limits import MIB
from tasksprint.trees import watcher
from tasksprint.trees.entries import (
    APPEND,
    DIRECTORY,
    FILE,
    LINK,
    METADATA,
    PLACEHOLDER,
    WRITE,
    Edit,
    Entry,
    blocks_of,
    starts_with,
)
from tasksprint.trees.open_files import OpenFiles
from tasksprint.trees.packs import PackWriter
from tasksprint.trees.private_copy import PrivateCopy, kind_of, lstat
from tasksprint.trees.scope import BYTECODE, child_of, is_in, parent_of
from tasksprint.trees.watcher import Events

# What a call is known to have done to a path. READ counts only before it has written there.
READ, APPENDED, REWRITTEN, UPDATED = (1 << bit for bit in range(4))
WRITTEN = APPENDED | REWRITTEN | UPDATED
# A larger file that has only been opened for writing, as a database is by its readers, is judged by its time,
# unless a write through a memory map can leave that as it is.
ALWAYS_HASHED_BYTES = 4 * MIB
MAPPED = 1 << 40  # This kind of event is no bit of Linux. It says that the file has been in a writable map.
_UNSURE = watcher.MODIFY | watcher.REPLACED | MAPPED


class Difference(NamedTuple):
    """A path that is not as the copy's entry says. A file in `left` has no blobs yet."""

    path: str
    seen: Entry | None
    left: Entry | None
    how: int = WRITE
    notes: int = 0
    keeps_inode: bool = False

    @property
    def intact(self) -> int:
        """The size of the file's start that is still the old one."""
        return self.seen.size if self.seen is not None and self.how != WRITE else 0


def notes_of(edit: Edit) -> int:
    """Return the notes that a call would have if it had made this edit."""
    use = {APPEND: APPENDED, WRITE: REWRITTEN}.get(edit.how, 0)
    return use | (0 if edit.is_blind else READ)


class Comparison:
    """One look at a copy."""

    def __init__(self, copy: PrivateCopy, events: Events, notes: Mapping[str, int], since_ns: int | None) -> None:
        """If some events may be missing, pass the file system's time at which the copy was last as its entries say."""
        self._copy, self._events, self._notes, self._since_ns = copy, events, notes, since_ns
        self.open_files = OpenFiles()
        self.found: dict[str, Difference] = {}
        self.held: dict[str, list[int]] = {}  # The files that the process has open for writing, with the descriptors.
        self.mapped: set[str] = set()  # Those that it can write to through a memory map.
        self.misused: list[str] = []  # The paths that are not sent, and that the call has read.
        self._done: set[str] = set()
        if since_ns is not None:
            self._compare("/", is_deep=True, is_suspect=False)
        for path in sorted({*events, *copy.lent, *(path for path, each in notes.items() if each & WRITTEN)}):
            if path not in self._done and self._is_reachable(path):
                kinds = events.get(path, 0)
                self._compare(path, is_deep=bool(kinds & watcher.REPLACED), is_suspect=False)

    def _is_reachable(self, path: str) -> bool:
        """Return whether the path's directory is still the one of the tree. Otherwise a deep comparison covers it."""
        above, changed = self._copy.entries.get(parent_of(path)), self.found.get(parent_of(path))
        return above is not None and above.kind == DIRECTORY and (changed is None or changed.how == METADATA)

    def _compare(self, path: str, *, is_deep: bool, is_suspect: bool) -> None:
        if path in self._copy.foreign or path.endswith(f"/{BYTECODE}"):
            return
        self._done.add(path)
        seen, about = self._copy.entries.get(path), lstat(self._copy.prefix + path)
        kind = 0 if about is None else kind_of(about)
        kinds = self._events.get(path, 0) | (watcher.REPLACED if is_suspect else 0)
        if (inode := self._copy.lent.get(path)) is not None:  # Its events are mostly those of the observer.
            is_rewritten = self._notes.get(path, 0) & REWRITTEN and kind == FILE
            kinds, is_deep = kinds & MAPPED | (watcher.MODIFY if is_rewritten else 0), True
            kinds |= 0 if about is not None and about.st_ino == inode else watcher.REPLACED
        if seen is not None and seen.kind == DIRECTORY and kind != DIRECTORY:
            self._remove_inside(path)
        if about is None or not kind:
            if seen is not None or about is not None:
                self.found[path] = Difference(path, seen, None)
        elif kind == LINK:
            left = Entry(LINK, target=self._target(path))
            if left != seen:
                self.found[path] = Difference(path, seen, left)
        elif kind == DIRECTORY:
            self._compare_directory(path, seen, about, kinds, is_deep=is_deep)
        else:
            self._compare_file(path, seen, about, kinds)

    def _remove_inside(self, folder: str) -> None:
        for path in self._copy.inside(folder):
            self._done.add(path)
            self.found[path] = Difference(path, self._copy.entries[path], None)
            self._remove_inside(path)

    def _target(self, path: str) -> bytes:
        target, prefix = os.readlink(self._copy.prefix + path), self._copy.prefix
        return os.fsencode(target.removeprefix(prefix) if target.startswith(f"{prefix}/") else target)

    def _compare_directory(
        self, path: str, seen: Entry | None, about: os.stat_result, kinds: int, *, is_deep: bool
    ) -> None:
        at, mode = self._copy.prefix + path, stat.S_IMODE(about.st_mode)
        is_new = seen is None or seen.kind != DIRECTORY
        # A directory's time follows from its entries, unless the call has set it afterwards.
        time_ns = about.st_mtime_ns if about.st_mtime_ns != about.st_ctime_ns else 0
        has_new_time = kinds & watcher.ATTRIB and seen is not None and seen.time_ns and time_ns not in (0, seen.time_ns)
        if seen is None or is_new:
            self.found[path] = Difference(path, seen, Entry(DIRECTORY, mode, time_ns))
        elif mode != seen.mode | stat.S_IRWXU or has_new_time:
            self.found[path] = Difference(path, seen, Entry(DIRECTORY, mode, time_ns), METADATA)
        if seen is not None and seen.unsent and not seen.size and kinds & watcher.ACCESS and not is_deep:
            self.misused.append(path)
        if is_deep or is_new:
            if mode & stat.S_IRWXU != stat.S_IRWXU:
                os.chmod(at, mode | stat.S_IRWXU)
            self._copy.watcher.add(path)
            for each in sorted({*self._copy.inside(path), *(child_of(path, name) for name in os.listdir(at))}):
                self._compare(each, is_deep=True, is_suspect=bool(kinds & watcher.REPLACED))

    def _compare_file(self, path: str, seen: Entry | None, about: os.stat_result, kinds: int) -> None:
        left = Entry(FILE, stat.S_IMODE(about.st_mode), about.st_mtime_ns, about.st_size)
        notes, is_file = self._notes.get(path, 0), seen is not None and seen.kind == FILE
        is_closed_log = notes & WRITTEN == APPENDED and kinds & (watcher.CLOSE_WRITE | MAPPED) == watcher.CLOSE_WRITE
        may_be_mapped = (kinds or notes or not is_file) and not is_closed_log
        if may_be_mapped and any(each.is_writable for each in self.open_files.maps(about)):
            self.mapped.add(path)
            kinds |= MAPPED
        if seen is not None and is_file and self._is_untouched(seen, about, kinds, notes):
            if seen.unsent and kinds & watcher.READ:
                self.misused.append(path)
            return
        flags = {it: each for it, each in self.open_files.flags(about).items() if each & os.O_ACCMODE != os.O_RDONLY}
        if flags:
            self.held[path] = list(flags)
            notes |= APPENDED if all(each & os.O_APPEND for each in flags.values()) else UPDATED
        keeps_inode = is_file and not kinds & watcher.REPLACED
        with self._opened(path, about) as descriptor:
            how = self._how(seen, left, descriptor, notes, keeps_inode=keeps_inode)
            is_by_map = keeps_inode and how == WRITE and not kinds & (watcher.MODIFY | watcher.ATTRIB)
            if is_by_map and seen is not None and left.time_ns == seen.time_ns and self._copy.watcher.is_exact:
                os.utime(descriptor)  # Whatever compares times, such as make, would miss the change.
                left = replace(left, time_ns=os.fstat(descriptor).st_mtime_ns)
            is_placeholder = left.size > 3 and PLACEHOLDER.startswith(os.pread(descriptor, len(PLACEHOLDER), 0))
        is_misread = seen and seen.unsent and kinds & (watcher.READ if is_placeholder else watcher.READ_FIRST)
        if is_misread or (is_placeholder and (how == WRITE or (how == METADATA and kinds & watcher.MODIFY))):
            self.misused.append(path)
        if seen is not None and is_file and left.mode == self._copy.mode_of(seen):
            left = replace(left, mode=seen.mode)
        if seen is None or how != METADATA or (left.mode, left.time_ns) != (seen.mode, seen.time_ns):
            self.found[path] = Difference(path, seen, left, how, notes, keeps_inode)

    def _is_untouched(self, seen: Entry, about: os.stat_result, kinds: int, notes: int) -> bool:
        stamp = about.st_size, about.st_mtime_ns, stat.S_IMODE(about.st_mode)
        if stamp != (seen.size, seen.time_ns, self._copy.mode_of(seen)) or kinds & _UNSURE:
            return False
        if self._since_ns is not None and about.st_ctime_ns >= self._since_ns:
            return False
        was_opened = kinds & watcher.CLOSE_WRITE or notes & WRITTEN
        return not was_opened or (seen.size > ALWAYS_HASHED_BYTES and self._copy.times_show_maps)

    def _how(self, seen: Entry | None, left: Entry, descriptor: int, notes: int, *, keeps_inode: bool) -> int:
        if notes & REWRITTEN or (seen is not None and seen.kind != FILE):
            return WRITE
        if seen is None or not seen.size:  # Only the flags of `open` can tell an append from a replacement.
            if seen is not None and not left.size:
                return METADATA
            return APPEND if notes & APPENDED or (notes & UPDATED and not left.size) else WRITE
        if seen.unsent:
            is_kept = os.pread(descriptor, min(seen.size, len(PLACEHOLDER)), 0) == PLACEHOLDER[: seen.size]
        else:
            is_kept = left.size >= seen.size and starts_with(descriptor, seen.blobs)
        if is_kept and left.size == seen.size:
            return METADATA
        # Without notes, the file was opened in an earlier call, or the machine has no observer.
        may_be_append = notes & APPENDED or not notes & UPDATED
        return APPEND if may_be_append and is_kept and keeps_inode and left.size > seen.size else WRITE

    @contextmanager
    def _opened(self, path: str, about: os.stat_result) -> Iterator[int]:
        at, is_readable = self._copy.prefix + path, about.st_mode & stat.S_IRUSR
        if not is_readable:
            os.chmod(at, about.st_mode | stat.S_IRUSR)
        try:
            with self.open_files.opened(at, about) as descriptor:
                yield descriptor
        finally:
            if not is_readable:
                os.chmod(at, about.st_mode)

    def edit(self, difference: Difference, name: str, writer: PackWriter) -> Edit:
        """Return a difference as an edit, and add its contents to a pack."""
        path, seen, left, how, notes, keeps_inode = difference
        if left is not None and left.kind == FILE and seen is not None and how == METADATA:
            left = replace(left, blobs=seen.blobs, unsent=seen.unsent)
        elif left is not None and left.kind == FILE:
            start, blob = difference.intact, None
            # A thread of the call may have removed the file since.
            with suppress(FileNotFoundError), self._opened(path, os.lstat(self._copy.prefix + path)) as descriptor:
                blob = writer.add_blob(blocks_of(descriptor, start, left.size - start))
            left = replace(left, size=blob[1], blobs=(blob,)) if blob and blob[1] else replace(left, size=0)
        is_blind = bool(notes & REWRITTEN and not notes & READ)
        is_lent = is_in(path, self._copy.lent_roots)
        return Edit(os.fsencode(name), seen, left, how, is_blind, keeps_inode, is_lent=is_lent)

    def may_have_buffers(self) -> bool:
        """Return whether the process has a file open that may get the writes of one call during another."""
        flushed = set()
        for reference in getattr(sys.modules.get("logging"), "_handlerList", ()):  # A handler flushes each record.
            with suppress(AttributeError, OSError, ValueError):
                flushed.add(reference().stream.fileno())
        return bool(self.mapped) or not all(map(flushed.issuperset, self.held.values()))

    def continue_held_files(self) -> None:
        """Let the descriptors that write a file from start to end append, because the file is about to be restored."""
        for descriptor in (each for descriptors in self.held.values() for each in descriptors):
            with suppress(OSError):
                flags, end = fcntl.fcntl(descriptor, fcntl.F_GETFL), os.fstat(descriptor).st_size
                if flags & os.O_ACCMODE == os.O_WRONLY and os.lseek(descriptor, 0, os.SEEK_CUR) == end:
                    fcntl.fcntl(descriptor, fcntl.F_SETFL, flags | os.O_APPEND)
