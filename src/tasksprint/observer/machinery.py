"""Keeps from the observer what Python does to find modules and packages, and to show the lines of a traceback."""

import linecache
import sys
from collections.abc import Callable
from functools import cache, wraps
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import ModuleType
from typing import Any

from tasksprint.observer.muting import unobserved

on_search: list[Callable[[str, ModuleSpec | None], None]] = []  # These get each module that is searched for on a path.
_found: set[str | None] = set()


@cache
def mute() -> None:
    find, get_code = PathFinder.find_spec.__func__, SourceFileLoader.get_code  # type: ignore[attr-defined]

    def find_spec(finder: type, name: str, *arguments: Any, **named: Any) -> ModuleSpec | None:
        with unobserved():
            spec: ModuleSpec | None = find(finder, name, *arguments, **named)
            for each in on_search:
                each(name, spec)
        if spec is not None:
            _found.add(spec.origin)
            if name == "importlib.metadata":
                _mute_after_import(spec)
        return spec

    def code_of(loader: SourceFileLoader, name: str) -> Any:
        if loader.path not in _found:  # It is loaded by its path, and so counts as a file.
            return get_code(loader, name)
        with unobserved():
            return get_code(loader, name)

    PathFinder.find_spec = classmethod(find_spec)  # type: ignore[assignment]
    SourceFileLoader.get_code = code_of  # type: ignore[assignment]
    for function in ("updatecache", "checkcache"):
        _mute(linecache, function)
    if "importlib.metadata" in sys.modules:
        _mute_metadata(sys.modules["importlib.metadata"])


def _mute_after_import(spec: Any) -> None:
    execute = spec.loader.exec_module

    def execute_and_mute(module: ModuleType) -> None:
        execute(module)
        _mute_metadata(module)

    spec.loader.exec_module = execute_and_mute


def _mute_metadata(module: ModuleType) -> None:
    """It lists every directory of `sys.path`."""
    _mute(module.FastPath, "search")


def _mute(owner: Any, name: str) -> None:
    @wraps(original := getattr(owner, name))
    def muted(*arguments: Any, **named: Any) -> Any:
        with unobserved():
            return original(*arguments, **named)

    setattr(owner, name, muted)
