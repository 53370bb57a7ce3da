"""Finds where a module is stored, and whether it is the user's own or an installed one."""

from __future__ import annotations

import importlib.util
import os
import sys
from contextlib import suppress
from importlib.machinery import PathFinder
from typing import NamedTuple

from tasksprint.worker.pickling.user_paths import is_user_path

_NEVER_USER_MODULES = frozenset(["__main__", "__mp_main__", "tasksprint", *sys.builtin_module_names])


class Location(NamedTuple):
    file: str  # The module's file, or "" for a namespace package.
    folders: tuple[str, ...] | None  # The directories of a package, or None for a plain module.


def may_be_user_module(name: str) -> bool:
    """Return False if the module is known to be installed, and True otherwise."""
    if name.partition(".")[0] in _NEVER_USER_MODULES:
        return False
    return name not in sys.modules or is_user_module(name, location_of(name))


def is_user_module(name: str, location: Location | None) -> bool:
    if location is None or name.partition(".")[0] in _NEVER_USER_MODULES:
        return False
    if location.file:
        return is_user_path(location.file, name.count(".") + (location.folders is not None))
    return location.folders is not None and all(is_user_path(each, name.count(".")) for each in location.folders)


def location_of(name: str) -> Location | None:
    """Find a module without importing it or its parents."""
    with suppress(Exception):  # `sys.modules` and import hooks may contain arbitrary objects that raise.
        if name in sys.modules:
            # Bypass the module's attribute hooks, because they would load a lazily imported module.
            attributes = object.__getattribute__(sys.modules[name], "__dict__")
            file, folders = attributes.get("__file__"), attributes.get("__path__")
        else:
            parent = name.rpartition(".")[0]
            if not parent:
                spec = importlib.util.find_spec(name)
            elif (above := location_of(parent)) and above.folders:
                spec = PathFinder.find_spec(name.rpartition(".")[2], list(above.folders))
            else:
                return None
            assert spec is not None
            file, folders = spec.origin if spec.has_location else None, spec.submodule_search_locations
        return Location((file and os.path.abspath(file)) or "", None if folders is None else tuple(folders))
    return None
