"""Reads and fills the caches of `functools.cache` and `lru_cache`, which offer no interface for either."""

from __future__ import annotations

import gc
from collections.abc import Sequence
from typing import Any

from tasksprint.limits import MIB
from tasksprint.worker.pickling import layout, trial_copies
from tasksprint.worker.pickling.by_value import CachedFunction
from tasksprint.worker.pickling.layout import Step

Contents = dict[str, tuple[list[Step], set[bytes]]]  # For some of `caches_in`, the steps and the result of `digests`.


def caches_in(value: Any) -> dict[str, Any]:
    """Return a cached function under the name "", or a class's cached static methods, class methods and properties."""
    members = layout.own_dict(value).copy() if issubclass(type(value), type) else {}
    found = {"": value, **{name: unwrapped(it) for name, it in members.items() if layout.functions_in(it)}}
    return {name: each for name, each in found.items() if type(each) is CachedFunction}


def unwrapped(method: Any) -> Any:
    return next(iter(layout.functions_in(method).values()), method)


def entries(cached: Any) -> list[tuple[Any, Any]]:
    """Return the keys and the results in a cache, or [] for any other object."""
    if type(cached) is not CachedFunction:
        return []
    # See `lru_cache_tp_traverse` in CPython's Modules/_functoolsmodule.c. After the cache's type, it lists a key, a
    # result and a link's type for each entry if there is a size limit, and then the dict.
    parts, info = gc.get_referents(cached)[1:], cached.cache_info()
    if info.maxsize is None:
        return list(parts[0].copy().items())
    return list(zip(parts[: 3 * info.currsize : 3], parts[1::3], strict=False))


def digests(cached: Any, steps: Sequence[Step]) -> set[bytes]:
    """Return a digest of each entry, or of these fields of its result. It is `b""` for a large or unpicklable one."""
    parts = ((key, [layout.fields_of(each).get(it, each) for it in steps] or each) for key, each in entries(cached))
    return {trial_copies.digest(each, limit_bytes=MIB) for each in parts}


def clear_stale(value: Any, of_script: Contents) -> None:
    """Clear those of `caches_in(value)` in which this worker's import has left an entry that the script lacks."""
    for name, (steps, expected) in of_script.items():
        if (cached := caches_in(value).get(name)) and not (expected and digests(cached, steps) <= expected):
            cached.cache_clear()


def prime(cached: Any, result: Any) -> None:
    """Make an empty cache of a function without arguments return `result`, without running the function."""
    function = cached.__wrapped__
    code, defaults = function.__code__, function.__defaults__
    function.__code__, function.__defaults__ = (lambda result: result).__code__, (result,)
    try:
        cached()
    finally:
        function.__code__, function.__defaults__ = code, defaults
