"""Collects what a worker needs to make its imports look like the script's."""

from __future__ import annotations

import sys
import warnings
from collections.abc import Sequence

from tasksprint.executor.caller_code.module_snapshots import ModuleSnapshots
from tasksprint.executor.caller_code.repeated_imports import Repeated, repeated_imports
from tasksprint.executor.caller_code.script_code import fingerprint
from tasksprint.executor.caller_code.user_modules import UserModules
from tasksprint.executor.pickling.module_locations import may_be_user_module
from tasksprint.worker.caller_code import library_settings
from tasksprint.worker.caller_code.imported_modules import Imports
from tasksprint.worker.pickling import by_value

SETTINGS_BYTES = 1 << 20


class ScriptImports:
    """The user modules to send, their state, the imports to repeat, and the settings of libraries."""

    def __init__(self, modules: UserModules, snapshots: ModuleSnapshots) -> None:
        self._modules, self._snapshots = modules, snapshots
        self._repeated: Repeated = {}
        self._settings: dict[str, bytes] = {}
        self._reads_settings = False
        self._reloads = 0
        self._seen: tuple[object, int] = (None, -1)  # The script's code and the snapshot's version at the last update.

    def read_settings(self, is_wanted: bool) -> None:
        """Take the settings of each library from now on, when the first call after its import is submitted."""
        self._reads_settings = is_wanted

    def update(self, needed: set[str]) -> bool:
        """Add the modules that a call needs, and return whether the workers need a new context."""
        modules, snapshots = self._modules, self._snapshots
        has_new_code, script_version = modules.update(needed), fingerprint()
        if not has_new_code and self._seen == (script_version, snapshots.version):
            return False
        snapshots.read_script()
        before = (self._seen[1], self._repeated, len(self._settings))
        is_growing = True
        while is_growing:
            if modules.reloads != self._reloads:
                self._reloads = modules.reloads
                snapshots.reset()
            snapshots.include(modules.pinned)
            found = repeated_imports(snapshots.script, modules.mentions)
            # A user module that is not sent cannot be imported by a call, and so cannot be a host.
            self._repeated = {name: hosts for name, hosts in found.items() if any(map(self._may_be_imported, hosts))}
            is_growing = modules.update(
                snapshots.changes.modules | snapshots.script.changed | set(filter(may_be_user_module, self._repeated))
            )
            has_new_code |= is_growing
        self._take_settings()
        self._seen = (script_version, snapshots.version)
        return has_new_code or before != (snapshots.version, self._repeated, len(self._settings))

    def _may_be_imported(self, name: str) -> bool:
        return name in self._modules.pinned or not may_be_user_module(name)

    def _take_settings(self) -> None:
        names = (library_settings.MODULES & sys.modules.keys()) - self._settings.keys() if self._reads_settings else ()
        for name in sorted(names):
            settings = library_settings.read(name)
            if not by_value.small_pickle(settings, SETTINGS_BYTES):
                for key in [key for key, each in settings.items() if not by_value.small_pickle(each, SETTINGS_BYTES)]:
                    del settings[key]
                    text = f"the setting {key!r} of {name} cannot be pickled, so it does not reach the workers"
                    warnings.warn(text, RuntimeWarning, stacklevel=1)
            self._settings[name] = by_value.small_pickle(settings, SETTINGS_BYTES)

    def described(self, snapshot: Sequence[bytes | int], *, reports_draws: bool) -> Imports:
        script, order = self._snapshots.script, [name for name in list(sys.modules) if name in self._modules.pinned]
        direct = {each.module for each in script.imports}
        late = {
            name: ([each for each in order[: order.index(name)] if each in direct], used)
            for name, used in script.used_before.items()
            if name in order
        }
        repeated: list[tuple[str, list[str]]] = []
        for name, hosts in self._repeated.items():
            # The modules that the script imported before this one must not see its effects.
            earlier = [each for each in order[: order.index(name)] if each in direct] if name in order else []
            repeated += [(each, sorted(hosts)) for each in [*earlier, name]]
        unrepeated: dict[str, list[str]] = {}
        for module, function in sorted(script.unrepeated) if self._reads_settings else ():
            unrepeated.setdefault(module, []).append(function)
        return Imports(
            snapshot, self._snapshots.generation, repeated, late, dict(self._settings), unrepeated, reports_draws
        )
