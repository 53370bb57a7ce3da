"""Finds a module, and whether it is the user's or an installed one. Scripts and workers use the same test."""

import importlib.util
import os
import site
import sys
from contextlib import suppress
from functools import cache
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType
from typing import Any, NamedTuple

from tasksprint.observer.muting import unobserved

SPAWNED = "__mp_main__"  # The script's name in a spawned child of `multiprocessing`, and while a worker imports it.
SCRIPT_NAMES = ("__main__", SPAWNED)
_NEVER_USER_MODULES = frozenset([*SCRIPT_NAMES, "tasksprint", *sys.builtin_module_names])
NOT_LIBRARIES = frozenset([*SCRIPT_NAMES, "tasksprint", "IPython", "ipykernel"])


class Location(NamedTuple):
    file: str  # The module's file, or "" for a namespace package.
    folders: tuple[str, ...] | None  # The directories of a package, or None for a plain module.


def may_be_user_module(name: str) -> bool:
    """Return False if the module is known to be installed, and True otherwise."""
    if name not in sys.modules:
        return name is not None and name.partition(".")[0] not in _NEVER_USER_MODULES  # A `__module__` may be None.
    # This is asked for most objects that are sent, so the usual kind of module gets a cached answer.
    if type(module := sys.modules.get(name)) is ModuleType and type(file := vars(module).get("__file__")) is str:
        return _is_user_file(name, file)
    return is_user_module(name, location_of(name))


@cache
def _is_user_file(name: str, file: str) -> bool:
    """`file` is only part of the cache key, since another module may get the same name."""
    return is_user_module(name, location_of(name))


def is_library(name: str) -> bool:
    """Return whether a module is imported, and is part of Python or of an installed package."""
    return name in sys.modules and name.partition(".")[0] not in NOT_LIBRARIES and not may_be_user_module(name)


def is_user_spec(spec: ModuleSpec) -> bool:
    return is_user_module(spec.name, _location(spec.has_location and spec.origin, spec.submodule_search_locations))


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
        return _location(file, folders)
    return None


def _location(file: Any, folders: Any) -> Location:
    return Location(os.path.abspath(file) if file else "", None if folders is None else tuple(folders))


@cache
@unobserved()
def is_user_path(path: str, depth: int) -> bool:
    """Return whether a path is outside all installation directories.

    `depth` is the number of package directories between the path and its entry in `sys.path`.
    """
    if "/site-packages/" in path or "/dist-packages/" in path or path.startswith(_installed()):
        return False
    try:
        return not _has_distributions(folder := path.rsplit("/", depth + 1)[0] or "/", os.stat(folder).st_mtime_ns)
    except OSError:
        return True


@cache
def _has_distributions(folder: str, changed_ns: int) -> bool:
    """Return whether `pip install --target` has filled a directory. `changed_ns` is only part of the cache key."""
    return any(entry.endswith(".dist-info") for entry in os.listdir(folder))


@cache
def _installed() -> tuple[str, ...]:
    """Return the directories of the standard library and installed packages, which every machine should have."""
    # Import hooks call this, so it cannot ask `sysconfig`, whose first use imports a module and is not reentrant.
    standard = os.path.dirname(os.__file__)
    compiled = os.path.join(sys.base_exec_prefix, sys.platlibdir, os.path.basename(standard))
    folders = {standard, compiled, *site.getsitepackages(), site.getusersitepackages()}
    return tuple(f"{folder.rstrip('/')}/" for folder in folders if folder)
