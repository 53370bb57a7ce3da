"""Fails the calls that would go wrong because a package is unpacked at another path than the script's.

That happens to the user's packages that a machine neither shares nor has in its copy of the script's directory. A path
from `__file__` then leads to the unpacked files, which are deleted with the job. Two things are therefore errors:

- A file there is created, written or deleted, unless it is a cache or a mere reader of a SQLite database does that.
- The script's own path to those files is among a call's arguments or globals, or in a module. It would find nothing,
  and equal no path that the worker derives from `__file__`.
"""

import os
import re
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from tasksprint.basics.refusals import refusal
from tasksprint.observer.muting import unobserved
from tasksprint.pickling import layout, unpickling
from tasksprint.trees.paths_in_values import absolute_paths_in
from tasksprint.trees.scope import is_below_any
from tasksprint.worker.caller_code.user_code import REMEDY, UserCode

if TYPE_CHECKING:
    from tasksprint.trees.watcher import Watcher

# Caches, the index of a SQLite database, and the temporary files of `UserCode.repair` and of NFS.
_IS_IGNORED = re.compile(r"__pycache__|\..*cache|.*-shm|\.[0-9a-f]{8}-.*|\.nfs[0-9a-f]+").fullmatch


class UnsharedFiles:
    def __init__(self, code: UserCode) -> None:
        self._code = code
        self._copies: dict[str, int] = {}  # See `UserCode.unpacked_folders`.
        self._watcher: Watcher | None = None
        self._files: set[str] = set()  # The paths that the latest search has found.
        self._written = ""
        self._lacking: list[str] = []  # The script's paths of the packages, if they do not exist here.
        self._unchecked: list[str] = []  # Those that the sentry of the script's directory does not look for.
        self._names: re.Pattern[bytes] | None = None
        self._has_name = False  # Whether a pickle since the latest check may contain one of them.
        self._in_globals = self._in_modules = ""
        self._module_count = 0  # The number of imported modules when they were last searched.

    @unobserved()
    def update(self, checked: Sequence[str]) -> None:
        """Follow a new context. `checked` are the directories whose use the sentry of a copy checks."""
        if not (copies := self._code.unpacked_folders()).keys() <= self._copies.keys():
            from tasksprint.trees.watcher import Watcher

            self._copies |= copies
            self._watcher = self._watcher or Watcher()
            self._search(self._watcher, has_new_folders=True)
        self._lacking = [it for it in self._code.paths.by_origin if os.path.isabs(it) and not os.path.exists(it)]
        self._unchecked, self._module_count = [it for it in self._lacking if not is_below_any(it, checked)], 0
        if self._unchecked:
            if self._names is None:
                unpickling.observers.append(self._observe)
            self._names = re.compile(b"|".join(re.escape(os.fsencode(os.path.basename(it))) for it in self._unchecked))

    def on_table(self, values: Sequence[Any], *, changes_modules: bool) -> None:
        """Look at the globals that later calls can reach."""
        self._in_globals = _first_path(values, self._unchecked)
        self._module_count *= not changes_modules

    def check_paths(self, values: Sequence[Any] = ()) -> None:
        """Raise RuntimeError if a path of the script is among these values, the globals or the imported modules."""
        if not self._lacking:
            return
        if self._module_count != len(sys.modules):
            self._module_count, self._in_modules = len(sys.modules), _first_path(self._module_globals(), self._lacking)
        of_call, self._has_name = _first_path(values, self._unchecked) if self._has_name else "", False
        if path := of_call or self._in_globals or self._in_modules:
            place = "a call" if of_call else "a global of the script" if self._in_globals else "one of your modules"
            advice = REMEDY if is_below_any(path, self._unchecked) else "allow user namespaces there"
            raise refusal(
                f"{place} holds the path {path!r}, but {os.uname().nodename} has that package under another path: use "
                f"paths relative to the package, or {advice}"
            )

    def check_writes(self) -> None:
        """Raise RuntimeError if a call or an import has changed the unpacked files, in any worker of this machine."""
        if self._watcher is not None and not self._written and self._watcher.has_events():
            self._watcher.take({})
            self._search(self._watcher)
        if self._written:
            raise refusal(
                f"a worker on {os.uname().nodename} has changed {self._written!r} in its copy of your packages, from "
                f"which no file returns: write to the working directory instead, or {REMEDY}"
            )

    def _observe(self, pickled: bytes | memoryview) -> None:
        self._has_name = self._has_name or (self._names is not None and self._names.search(pickled) is not None)

    def _module_globals(self) -> Iterator[Any]:
        for module in filter(None, map(sys.modules.get, self._code.modules)):
            yield from (each for name, each in layout.own_dict(module).copy().items() if not str(name).startswith("__"))

    def _search(self, watcher: Watcher, *, has_new_folders: bool = False) -> None:
        found = {
            path: time_ns > unpacked_ns
            for folder, unpacked_ns in self._copies.items()
            for path, time_ns in _entries_in(folder, watcher)
        }
        changed = [path for path, is_newer in found.items() if is_newer or not (has_new_folders or path in self._files)]
        if changed := changed or sorted(self._files - found.keys()):
            self._written = os.path.basename(changed[0])
        self._files = set(found)


def _first_path(values: Iterable[Any], roots: Sequence[str]) -> str:
    return next(absolute_paths_in(values, roots, is_script=True), "") if roots else ""


def _entries_in(folder: str, watcher: Watcher) -> Iterator[tuple[str, int]]:
    """Yield each path with the time of its last write, which is 0 for a directory."""
    watcher.add(folder)
    with suppress(OSError), os.scandir(folder) as entries:
        for each in (it for it in entries if not _IS_IGNORED(it.name)):
            if each.is_dir(follow_symlinks=False):
                # A hidden directory is not sent, so an import may create one that the script has already.
                inside = [(each.path, 0), *_entries_in(each.path, watcher)]
                yield from (it for it in inside if it[1] or not each.name.startswith("."))
            # A reader of a SQLite database creates an empty log. See https://sqlite.org/walformat.html.
            elif (about := each.stat(follow_symlinks=False)).st_size or not each.name.endswith("-wal"):
                yield each.path, about.st_mtime_ns
