"""A worker's own ledger of its loans: what it offers the observer, what that has added, and what has to go again."""

import os
import stat
from collections.abc import Collection, Iterable, Sequence
from types import FunctionType
from typing import Any

from tasksprint.trees import entries
from tasksprint.trees.entries import DIRECTORY, Entry
from tasksprint.trees.loans import naming
from tasksprint.trees.loans.cache import Cache
from tasksprint.trees.loans.messages import Board, Loan, Offer
from tasksprint.trees.open_files import OpenFiles, write_at
from tasksprint.trees.paths_in_values import OBJECTS_MAX, PLAIN, texts_in
from tasksprint.trees.private_copy import PrivateCopy, lstat, remove
from tasksprint.trees.scope import Scope, is_below_any, is_in, parents

# Each call's arguments are searched this far. Only if that finds a path are they searched in full.
GLANCE_OBJECTS, GLANCE_ITEMS = 2_000, 64
LENDABLE = (entries.HOME, entries.TOO_LARGE, entries.FURTHER, entries.NO_ROOM, entries.NOT_LISTED, entries.LENT)


class Ledger:
    def __init__(self, scope: Scope, copy: PrivateCopy, cache: Cache, *, may_mount: bool) -> None:
        self._scope, self._copy, self.cache, self.may_mount = scope, copy, cache, may_mount
        self._keys: set[str] = set()
        self.board, self._round = Board(), 0
        self.offered: frozenset[str] = frozenset()  # The roots of the running call.
        self.lasting: frozenset[str] = frozenset()  # Those of the initializer, which all calls have too.
        self.roots: set[str] = set()  # Those for which the script has answered, and whose entries are in the copy.
        self.kept: set[str] = set()  # The entries of earlier calls that are in use, with their directories.
        self._bound: set[str] = set()
        self._fixed: set[str] = set()  # The directories that are mounted, and those above them.
        self._is_open = False

    # --- Before a call ---

    def roots_in(self, called: object, positional: Sequence[Any], named: dict[str, Any]) -> frozenset[str]:
        """Return the paths among a call's function and arguments that the copy may lack."""
        is_bare = type(called) is FunctionType and called.__closure__ is None and not named
        if is_bare and PLAIN.issuperset(map(type, positional)):
            texts = [each for each in positional if type(each) is str]
            return self._roots_among(texts) if texts else self.lasting
        values = called, positional, named
        if not self._roots_among(it for it, _ in texts_in(values, GLANCE_OBJECTS, width=GLANCE_ITEMS)) - self.lasting:
            return self.lasting
        return self._roots_among(it for it, _ in texts_in(values, OBJECTS_MAX))

    def _roots_among(self, texts: Iterable[str]) -> frozenset[str]:
        paths = set(naming.paths_named(texts, self._scope.here, with_inner=bool(self._copy.unsent)))
        return self.lasting.union(filter(self._may_lack, paths)) if paths else self.lasting

    def _may_lack(self, path: str) -> bool:
        if path == "/" or naming.stays_behind(path, self._scope):
            return False
        if not is_below_any(path, self._scope.roots) or is_in(path, self.roots):
            return True
        nearest = next(each for each in (path, *parents(path)) if each in self._copy.entries)
        entry = self._copy.entries[nearest]
        return entry.unsent in LENDABLE and (nearest == path or (entry.kind == DIRECTORY and not entry.size))

    def offer(self, roots: frozenset[str], task: int, spared: Iterable[str]) -> None:
        self.offered, self._is_open = roots, True
        self.board.put(Offer(self._round, task, roots, frozenset([*self.kept, *spared])))

    def withdraw(self) -> None:
        """Return once the observer borrows nothing more."""
        if self._is_open:
            self._is_open = False
            self.board.withdraw()
            os.access("/", os.F_OK)  # The observer handles one system call at a time.

    def end_offer(self) -> None:
        if self.offered:
            self.withdraw()
            self.offered = frozenset()

    # --- During a call ---

    def add(self, loan: Loan) -> None:
        copy, scope = self._copy, self._scope
        roots, bound = [*map(os.fsdecode, loan.roots)], [*map(os.fsdecode, loan.bound)]
        self.roots.update(roots)
        self._keys.update(loan.keys)
        copy.lent_roots.update(it for it in roots if scope.outputs is None or not is_below_any(it, scope.tops))
        self._bound.update(bound)
        copy.shown.update(map(os.fsdecode, loan.shown), bound)
        fixed = {it for each in (*bound, *map(os.fsdecode, loan.rebuilt)) for it in (each, *parents(each))}
        self._fixed |= fixed
        found = {os.fsdecode(path): each for path, each in loan.entries.items()}
        for path in fixed.union(map(os.fsdecode, loan.folders)).difference(found):
            if path not in copy.entries and (about := lstat(copy.prefix + path)) is not None:
                found[path] = self._partial(path, stat.S_IMODE(about.st_mode)), about.st_ino
        copy.assume({path: entry for path, (entry, _) in found.items()})
        copy.lent |= {path: inode for path, (_, inode) in found.items()}
        copy.watch(it for it, (entry, _) in found.items() if entry is not None and entry.kind == DIRECTORY)
        copy.foreign.difference_update(found)
        foreign = [*map(os.fsdecode, loan.foreign)]
        copy.covered.update(foreign)
        copy.foreign.update(each for each in foreign if each not in copy.entries)

    def _partial(self, folder: str, mode: int) -> Entry:
        """The script judges what a call has missed outside its directory, as it does on the machine's own disk."""
        return Entry(DIRECTORY, mode, unsent=entries.LENT if is_below_any(folder, self._scope.roots) else 0)

    # --- After a call ---

    def written_now(self, candidates: Iterable[str]) -> set[str]:
        """Return those of the borrowed files that this process can write to without naming them again."""
        found, files = set[str](), OpenFiles()
        for path in self._copy.lent.keys() & {*candidates, *self.kept}:
            if (about := lstat(self._copy.prefix + path)) is not None and stat.S_ISREG(about.st_mode):
                is_open = any(each & os.O_ACCMODE != os.O_RDONLY for each in files.flags(about).values())
                if is_open or any(each.is_writable for each in files.maps(about)):
                    found.add(path)
        return found

    def renew_placeholders(self, paths: Iterable[str]) -> None:
        """A short placeholder that stays in the copy has grown by what was appended."""
        for path in self._copy.lent.keys() & paths:
            if (entry := self._copy.entries.get(path)) is not None and entry.kind != DIRECTORY and entry.unsent:
                _renew_placeholder(self._copy.prefix + path, entry.size)

    def give_back(self, in_use: Collection[str]) -> set[str]:
        """Remove the borrowed files that are not in use. Return the paths that must get their version's entries again.

        A file is never overwritten, so that whatever still reads it keeps its contents.
        """
        self.withdraw()
        self.cache.take_back(self._keys)
        self._keys = set()
        copy, needed = self._copy, {it for path in in_use for it in (path, *parents(path))}
        self._round, self.kept, lent = self._round + 1, needed & copy.lent.keys(), copy.lent
        stays = self.kept | {it for it in self._fixed & lent.keys() if not is_below_any(it, self._scope.roots)}
        gone, folders = lent.keys() - stays, dict[str, Entry | None]()
        for path in sorted(gone, reverse=True):
            if (entry := copy.entries.get(path)) is not None and entry.kind != DIRECTORY:
                with_links = os.path.realpath(folder := os.path.dirname(copy.prefix + path)) != folder
                if not with_links:  # The call may have put a link in place of a directory.
                    remove(copy.prefix + path)
                folders[path] = None
        for path in stays:
            if (entry := copy.entries.get(path)) is not None and entry.kind == DIRECTORY:
                folders[path] = self._partial(path, entry.mode)
        self.renew_placeholders(stays)
        copy.assume(folders)
        copy.lent = {path: lent[path] for path in self.kept}
        ended = self.roots - needed
        self.roots -= ended
        copy.lent_roots -= ended
        copy.shown -= ended - self._bound
        return gone


def _renew_placeholder(at: str, size: int) -> None:
    if (about := lstat(at)) is not None and about.st_size >= size and not entries.is_placeholder(at, size):
        with OpenFiles().opened(at, about, os.O_WRONLY) as descriptor:
            write_at(descriptor, entries.PLACEHOLDER[:size], 0)
        os.utime(at, ns=(about.st_atime_ns, about.st_mtime_ns))
