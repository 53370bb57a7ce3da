"""Pickles a library's marker, such as `_MISSING = object()`, by name, because the library compares it by identity."""

from __future__ import annotations

import sys
from contextlib import suppress
from functools import cache, lru_cache
from inspect import CO_OPTIMIZED
from typing import Any

from tasksprint.worker.pickling import bytecode, effects, layout
from tasksprint.worker.pickling.module_locations import is_library


def reduce(value: object) -> Any:
    """Reduce a bare `object()` that a library defines as a global or a class attribute, or return NotImplemented."""
    from pkgutil import resolve_name

    for module, route in _places(len(sys.modules)).get(id(value), ()):
        if layout.follow(sys.modules.get(module), route) is value and route[-1] in _defined_by(module):
            return resolve_name, (f"{module}:{'.'.join(route)}",)
    return NotImplemented


@lru_cache(1)
def _places(module_count: int) -> dict[int, list[tuple[str, tuple[str, ...]]]]:
    """Return the modules that have each marker, by its `id`, and the routes to it. The count is the cache's key."""
    found: dict[int, list[Any]] = {}
    for module in list(sys.modules):
        for key, route in _markers_in(module, len(layout.own_dict(sys.modules.get(module)))):
            found.setdefault(key, []).append((module, route))
    return found


@cache
def _markers_in(module: str, size: int) -> list[tuple[int, tuple[str, ...]]]:
    """The number of the module's globals is part of the cache's key, because its import may be in progress."""
    is_named = is_library(module) and all(map(str.isidentifier, module.split(".")))
    outer = [((name,), each) for name, each in layout.own_dict(sys.modules.get(module)).copy().items() if is_named]
    classes = ((route, layout.own_dict(each)) for route, each in outer if issubclass(type(each), type))
    inner = [
        ((*route, name), it) for route, own in classes if own.get("__module__") == module for name, it in own.items()
    ]
    return [(id(each), route) for route, each in [*outer, *inner] if type(each) is object]


@cache
def _defined_by(module: str) -> set[str]:
    """Return the names to which a module's import assigns `object()`. A worker's import may lack any other marker."""
    with suppress(Exception):  # A compiled module has no code.
        loader: Any = sys.modules[module].__loader__
        bodies = (each for each in bytecode.nested(loader.get_code(module)) if not each.co_flags & CO_OPTIMIZED)
        found = (it for each in bodies for it in effects.of(each) if it.action == effects.ASSIGNS)
        return {each.path[-1] for each in found if each.arguments == (("object", effects.RESULT),)}
    return set()
