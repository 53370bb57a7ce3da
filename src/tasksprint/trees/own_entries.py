"""The entries that a worker process needs in its copy, whatever the versions have.

There are three kinds: what its imports and its initializer have written, the files that it has left open, and what an
actor has done in steps whose changes no version has yet.
"""

from collections.abc import Container, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from tasksprint.trees.comparison import Comparison, Difference
from tasksprint.trees.entries import APPEND, Entry
from tasksprint.trees.packs import Pack, PackWriter
from tasksprint.trees.private_copy import Tree, lstat
from tasksprint.trees.scope import parents


class _Own(NamedTuple):
    left: Entry | None
    seen: Entry | None  # It gives way to any other entry than this one,
    step: int = 0  # or for an actor, to the version that has the files of this step.


class OwnEntries:
    def __init__(self, folder: str, prefix: str) -> None:
        """The contents are stored in `folder`. `prefix` is that of the copy."""
        self._folder, self._prefix = folder, prefix
        self._entries: dict[str, _Own] = {}
        self.packs: list[Pack] = []
        self.held: set[str] = set()  # The files that the process has open for writing.
        self.mapped: set[str] = set()  # Those that it can write to through a memory map.
        self.setup: dict[str, Difference] = {}  # What it has written before the running call.
        self.has_earlier_writes = False  # Whether the next change may have writes from before its call.

    @property
    def paths(self) -> set[str]:
        return set(self._entries)

    def above(self, version: Tree, delivered: int) -> dict[str, Entry | None]:
        """Return the entries that must cover those of a version, and forget the ones that it has replaced."""
        self._entries = {
            path: each
            for path, each in self._entries.items()
            if (each.step > delivered if each.step else version.get(path) == each.seen or path in self.held)
        }
        return {path: it.left for path, it in self._entries.items() if it.step or version.get(path) == it.seen}

    def among(self, paths: Container[str], tree: Tree) -> dict[str, Entry | None]:
        """Return the entries that these paths must get back when a call's change is undone."""
        return {path: it.left for path, it in self._entries.items() if path in paths and tree.get(path) == it.seen}

    def add_setup(self, found: Comparison, tree: Tree) -> None:
        """Store what has been written outside any call. An appended line must arrive once, so it does not stay."""
        new = [each for each in found.found.values() if each.how != APPEND and self.setup.get(each.path) != each]
        self._store(new, found, tree)
        self.has_earlier_writes |= bool(new) or any(each.left and each.left.size for each in found.found.values())
        self.setup |= {each.path: each for each in new}

    def _store(self, new: Sequence[Difference], found: Comparison, tree: Tree) -> None:
        if not new:
            return
        path = f"{self._folder}/own-{len(self.packs)}"
        with open(path, "wb") as stream:
            writer = PackWriter(stream)
            edits = [found.edit(each, each.path, writer) for each in new]
            writer.finish()
        self.packs.append(Pack(path))
        for difference, edit in zip(new, edits, strict=True):
            self._entries[difference.path] = _Own(edit.left, tree.get(difference.path))

    def add_step(self, step: int, entries: Mapping[str, Entry | None]) -> None:
        self._entries |= {path: _Own(entry, None, step) for path, entry in entries.items()}

    def forget_steps(self) -> None:
        self._entries = {path: each for path, each in self._entries.items() if not each.step}

    def hold(self, found: Comparison, tree: Tree) -> bool:
        """Keep the new files that a call has left open. Return whether an earlier one has been closed.

        They are emptied, unless they are mapped.
        """
        found.continue_held_files()
        self.has_earlier_writes = found.may_have_buffers()
        held, self.mapped = found.held.keys() | found.mapped, found.mapped
        closed = {path for path in self.held - held if not self._is_open(path, found)}
        ended = [it for it in closed - self.setup.keys() if it in self._entries and self._entries[it].left is not None]
        for path in ended:
            del self._entries[path]
        self.held = (self.held - closed) | held
        unknown = held - self._entries.keys()
        mapped = (found.found.get(path) for path in unknown & found.mapped)
        self._store([each for each in mapped if each is not None and each.seen is None], found, tree)
        for path in unknown:
            for each in (path, *parents(path)):
                if (new := found.found.get(each)) is not None and new.seen is None and new.left is not None:
                    self._entries.setdefault(each, _Own(replace(new.left, size=0), None))
        return bool(ended)

    def _is_open(self, path: str, found: Comparison) -> bool:
        about = lstat(self._prefix + path)
        return about is not None and bool(found.open_files.flags(about))
