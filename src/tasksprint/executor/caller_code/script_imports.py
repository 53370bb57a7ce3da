"""Collects what a worker needs to make its imports look like the script's."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Any

from tasksprint.executor.caller_code.module_snapshots import ModuleSnapshots
from tasksprint.executor.caller_code.repeated_imports import repeated_imports
from tasksprint.executor.caller_code.script_code import current_version, module_of
from tasksprint.executor.caller_code.user_modules import UserModules
from tasksprint.user_warnings import warn_user
from tasksprint.worker import settings
from tasksprint.worker.caller_code.imported_modules import Imports
from tasksprint.worker.pickling import by_value
from tasksprint.worker.pickling.module_locations import may_be_user_module

SETTINGS_BYTES = 1 << 20


class ScriptImports:
    """The user modules to send, their state, the imports to repeat, and the settings of libraries."""

    def __init__(self, modules: UserModules, snapshots: ModuleSnapshots) -> None:
        self._modules, self._snapshots = modules, snapshots
        self._repeated: dict[str, set[str]] = {}
        self._settings: dict[str, bytes] = {}
        self.sends_settings = False  # Whether the workers get the settings of libraries.
        self._reloads = 0
        self._seen: tuple[object, int] = (None, -1)  # The script's code and the snapshot's version at the last update.

    def update(self, needed: set[str]) -> bool:
        """Add the modules that a call needs, and return whether the workers need a new context."""
        modules, snapshots = self._modules, self._snapshots
        has_new_code, script_version = modules.update(needed), current_version()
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
                snapshots.changes.modules
                | snapshots.script.changed_modules()
                | set(filter(may_be_user_module, self._repeated))
            )
            has_new_code |= is_growing
        self._take_settings()
        self._seen = (script_version, snapshots.version)
        return has_new_code or before != (snapshots.version, self._repeated, len(self._settings))

    def _may_be_imported(self, name: str) -> bool:
        return name in self._modules.pinned or not may_be_user_module(name)

    def _take_settings(self) -> None:
        names = (settings.LIBRARIES & sys.modules.keys()) - self._settings.keys() if self.sends_settings else ()
        for name in sorted(names):
            values = settings.read_library(name)
            self._settings[name] = by_value.small_pickle(values, SETTINGS_BYTES) or _picklable_part(name, values)

    def described(self, snapshot: Sequence[bytes | int], *, reports_draws: bool) -> Imports:
        script, order = self._snapshots.script, [name for name in list(sys.modules) if name in self._modules.pinned]
        direct = {module_of(name) for name, _ in script.imports}

        def imported_before(name: str) -> list[str]:
            return [each for each in order[: order.index(name)] if each in direct] if name in order else []

        late = {name: (imported_before(name), used) for name, used in script.used_before.items() if name in order}
        # The modules that the script imported before a repeated one come first, because they must not see its effects.
        repeated = [
            (each, sorted(hosts)) for name, hosts in self._repeated.items() for each in [*imported_before(name), name]
        ]
        unrepeated: dict[str, list[str]] = {}
        for module, function in sorted(script.unrepeated) if self.sends_settings else ():
            unrepeated.setdefault(module, []).append(f"{module}.{function}")
        return Imports(
            snapshot, self._snapshots.generation, repeated, late, dict(self._settings), unrepeated, reports_draws
        )


def _picklable_part(library: str, settings: dict[Any, Any]) -> bytes:
    """Return a pickle of the settings that can be pickled, and warn about the others."""
    picklable = {key: each for key, each in settings.items() if by_value.small_pickle(each, SETTINGS_BYTES)}
    for key in (key for key in settings if key not in picklable):
        warn_user(f"the setting {key!r} of {library} cannot be pickled, so it does not reach the workers")
    return by_value.small_pickle(picklable, SETTINGS_BYTES)
