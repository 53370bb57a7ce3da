"""Finds what the script has done to the caches of `functools`, whose results a worker normally computes itself.

A worker clears a cache that the script has cleared. Only the result of a module's function without arguments is sent,
so a change to any other result causes a warning.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from tasksprint.basics.user_warnings import warn_user
from tasksprint.executor.caller_code.script_code import ScriptCode
from tasksprint.worker.caller_code.cached_functions import Contents, caches_in, digests, unwrapped
from tasksprint.worker.caller_code.resolved_paths import Code
from tasksprint.worker.pickling import effects
from tasksprint.worker.pickling.by_value import CachedFunction
from tasksprint.worker.pickling.layout import Step
from tasksprint.worker.pickling.module_locations import may_be_user_module


def is_users_cache(value: Any) -> bool:
    return type(value) is CachedFunction and hasattr(value, "__wrapped__") and may_be_user_module(value.__module__)


def has_run(value: Any) -> bool:
    return _is_filled(value) and is_users_cache(value)


def has_one_result(cached: Any) -> bool:
    code = getattr(vars(cached).get("__wrapped__"), "__code__", None)
    has_inputs = code is None or code.co_argcount or code.co_kwonlyargcount or code.co_freevars
    return has_run(cached) and not has_inputs


def stale(values: Mapping[int, Any], script: ScriptCode) -> dict[int, Contents]:
    """Return `Hints.caches` for the objects of some records."""
    caches = [(number, *it) for number, each in values.items() for it in caches_in(each).items()]
    past = list(script.past_effects()) if any(has_run(each) for *_, each in caches) else []
    cleared = (code.objects_on(each.path)[-2] for code, each in past if each.path[-1] == "cache_clear")
    # Only the assigned fields are compared, since the line may not have run, and others may differ in each process.
    steps = {cached: assigned for cached, assigned in _changed(past).items() if has_one_result(cached)}
    steps |= {cached: [] for cached in map(unwrapped, cleared) if has_run(cached)}
    found: dict[int, Contents] = {}
    for number, name, each in caches:
        if is_users_cache(each) and (each in steps or not has_run(each)):
            found.setdefault(number, {})[name] = (compared := steps.get(each, [])), digests(each, compared)
    return found


class LostChanges:
    """Warns once for each function whose result the script has changed, unless the initializer changes one too."""

    def __init__(self) -> None:
        self._settled: set[Any] = set()

    def note_initializer(self, functions: Iterable[Code]) -> None:
        self._settled.update(_changed((code, each) for code in functions for each in code.effects))

    def report(self, values: Iterable[Any], script: ScriptCode) -> None:
        """Check the caches among some functions and classes that the workers get."""
        caches = {it for each in values for it in caches_in(each).values() if _is_filled(it)} - self._settled
        unsent = {it for it in caches if not has_one_result(it) and script.is_named_by_a_function(it.__name__)}
        # Any function that is not running now may be part of a call.
        past = (it for it in script.past_effects() if script.own_codes.get(it[0].code, (None, False))[1])
        for each in unsent.intersection(_changed(past)) if unsent else ():
            self._settled.add(each)
            warn_user(
                f"the script changes a result of the cached function {each.__qualname__}, but each worker computes its "
                "own: repeat the change in an initializer, or change a copy if the calls do not need it",
                RuntimeWarning,
            )


def _changed(past: Iterable[tuple[Code, effects.Effect]]) -> dict[Any, list[Step]]:
    """Return the cached functions whose results are changed, each with the fields, as `rate` in `get().rate = 2`."""
    found: dict[Any, list[Step]] = {}
    for code, (action, path, *_) in past:
        is_method = action == effects.DROPS and path[-1] in effects.CONTAINER_METHODS
        if not (path[1:] and (is_method or action == effects.ASSIGNS)):
            continue
        # A variable that is assigned something else too may hold a copy by now.
        while effects.RESULT not in path and path[0] in code.definitions and len(code.stores.get(path[:1], ())) == 1:
            path = next(iter(code.definitions[path[0]].arguments), ("",)) + path[1:]
        if path.count(effects.RESULT) == 1:
            at = path.index(effects.RESULT)
            if type(called := unwrapped(code.value_of(path[:at]))) is CachedFunction:
                found.setdefault(called, []).append(path[at + 1])
    return found


def _is_filled(value: Any) -> bool:
    return type(value) is CachedFunction and hasattr(value, "__name__") and value.cache_info().currsize > 0
