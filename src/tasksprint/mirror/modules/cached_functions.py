"""Compares and fills the caches of `functools.cache` and `lru_cache`, which offer no interface for either."""

from collections.abc import Sequence
from typing import Any

from tasksprint.limits import MIB
from tasksprint.pickling import layout, trial_copies
from tasksprint.pickling.by_value import CachedFunction
from tasksprint.pickling.layout import Step
from tasksprint.sdk.cached_results import entries

# For each cache's name in `caches_in`, the fields of its results that are compared, and their digests in the script.
Contents = dict[str, tuple[list[Step], set[bytes]]]


def caches_in(value: Any) -> dict[str, Any]:
    """Return a cached function under the name "", or a class's cached static methods, class methods and properties."""
    members = layout.own_dict(value).copy() if issubclass(type(value), type) else {}
    found = {"": value, **{name: layout.unwrapped(it) for name, it in members.items() if layout.functions_in(it)}}
    return {name: each for name, each in found.items() if type(each) is CachedFunction}


def digests(cached: Any, steps: Sequence[Step]) -> set[bytes]:
    """Return the digests of some fields of the first results. Without steps, only results that are atoms count."""
    found = set()
    for key, result in entries(cached)[: layout.ITEMS_MAX]:
        fields = [layout.fields_of(result).get(step, result) for step in steps]
        found.add(trial_copies.digest((key, fields or (layout.is_atom(result) and result)), limit_bytes=MIB))
    return found


def clear_stale(value: Any, of_script: Contents) -> None:
    """Clear those of `caches_in(value)` in which this worker's import has left an entry that the script lacks.

    A difference is no proof that the script has cleared a cache, and the import may have changed a mutable result. Such
    a result is therefore dropped only if the script's cache is empty, or if the script's result replaces it.
    """
    for name, cached in (each for each in caches_in(value).items() if each[0] in of_script):
        steps, expected = of_script[name]
        is_replaceable = steps or all(layout.is_atom(result) for _, result in entries(cached))
        if not expected or (is_replaceable and not digests(cached, steps) <= expected):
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
