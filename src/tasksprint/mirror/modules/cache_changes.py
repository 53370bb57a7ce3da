"""Finds what the script has done to the caches of `functools`, whose results a worker normally computes itself.

A worker clears a cache that the script has cleared. Only the result of a module's function without arguments is sent.
A change to any other result is a missing setup if the script's running code shows it.

Sending a mutable result requires that the script names the function, and finding another that the change precedes the
first call, as in `load("a").rate = 2`. A change is not seen under an `if`, in a loop over results, in a function that
has returned or in the result's own method, nor if the script also clears that cache or a module holds a result of it.

If the script has cleared a cache and used it again, a worker keeps what its import has put there, unless all results
are atoms, one of the first `layout.ITEMS_MAX` differs, and the script has a `cache_clear()` that names the function.
"""

from collections.abc import Container, Iterable, Mapping
from typing import Any

from tasksprint.mirror.differences import IN_INITIALIZER
from tasksprint.mirror.modules.cached_functions import Contents, caches_in, digests
from tasksprint.mirror.reading.resolved_paths import Code
from tasksprint.mirror.reading.script_code import ScriptCode
from tasksprint.pickling import effects
from tasksprint.pickling.by_value import CachedFunction
from tasksprint.pickling.layout import Step, has_identity, is_atom, is_open, unwrapped
from tasksprint.pickling.module_locations import may_be_user_module
from tasksprint.sdk.cached_results import entries

_Effects = Iterable[tuple[Code, effects.Effect]]


def is_users_cache(value: Any) -> bool:
    return type(value) is CachedFunction and hasattr(value, "__wrapped__") and may_be_user_module(value.__module__)


def has_run(value: Any) -> bool:
    return _is_filled(value) and is_users_cache(value)


def has_one_result(cached: Any) -> bool:
    code = getattr(vars(cached).get("__wrapped__"), "__code__", None)
    has_inputs = code is None or code.co_argcount or code.co_kwonlyargcount or code.co_freevars
    return has_run(cached) and not has_inputs


def is_result_sent(cached: Any, script: ScriptCode) -> bool:
    if not has_one_result(cached):
        return False
    if is_atom(cached()):  # Any other effect of the function would be missing in a worker that has its result.
        return effects.only_reads(code := cached.__wrapped__.__code__) or effects.accumulates(code)
    return cached.__name__ in script.mentioned and is_open(type(cached()))


def stale(values: Mapping[int, Any], script: ScriptCode) -> dict[int, Contents]:
    """Return `Hints.caches` for the objects of some records."""
    caches = [(number, *it) for number, each in values.items() for it in caches_in(each).items()]
    past = list(script.past_effects()) if any(has_run(each) for *_, each in caches) else []
    steps: dict[Any, list[Step]] = {cached: [] for cached in _cleared(past)}
    # Only the assigned fields are compared, since the line may not have run, and others may differ in each process.
    steps |= {cached: assigned for cached, assigned in _changed(past).items() if is_result_sent(cached, script)}
    found: dict[int, Contents] = {}
    for number, name, each in caches:
        is_sent = not name and is_result_sent(each, script) and is_atom(each())
        if is_users_cache(each) and (is_sent or each in steps or not has_run(each)):
            found.setdefault(number, {})[name] = (compared := steps.get(each, [])), digests(each, compared)
    return found


class LostChanges:
    """Finds the functions whose results the script has changed, unless the initializer changes one too."""

    def __init__(self) -> None:
        self._settled: set[Any] = set()

    def note_initializer(self, functions: Iterable[Code]) -> None:
        self._settled.update(_changed((code, each) for code in functions for each in code.effects))

    def among(self, values: Iterable[Any], script: ScriptCode, sent: Container[Any]) -> dict[Any, tuple[str, bool]]:
        """Return the caches of some functions and classes, each with a text and whether an import of the script helps.

        `sent` has the `id` of each object of a module.
        """
        caches = {it for each in values for it in caches_in(each).values() if _is_filled(it)} - self._settled
        if not caches:
            return {}
        # Any function that is not running now may be part of a call, and so repeat the change.
        running = {id(code) for code, (_, is_running) in script.own_codes.items() if is_running}
        past = [each for each in script.past_effects() if id(each[0].code) in running]
        guarded, found = _changed(script.past_effects(only_guarded=True)), {}
        for each in caches.intersection(_changed(past, counts_conditional=False)) - _cleared(past):
            is_lost = all(has_identity(type(it)) and id(it) not in sent for _, it in entries(each))
            if is_lost and script.is_named_by_a_function(each.__name__):
                text = (
                    f"the script changes a result of the cached function {each.__qualname__}, but each worker computes"
                )
                found[each] = (
                    f"{text} its own: change a copy, or repeat the change {IN_INITIALIZER}",
                    each not in guarded,
                )
        return found


def _cleared(past: _Effects) -> set[Any]:
    holders = (code.objects_on(each.path)[-2] for code, each in past if each.path[-1] == "cache_clear")
    return set(filter(_is_filled, map(unwrapped, holders)))


def _changed(past: _Effects, *, counts_conditional: bool = True) -> dict[Any, list[Step]]:
    """Return the cached functions whose results are changed, each with the fields, as `rate` in `get().rate = 2`."""
    found: dict[Any, list[Step]] = {}
    for code, (action, path, lines, *_) in past:
        is_method = action == effects.DROPS and path[-1] in effects.CONTAINER_METHODS
        if not (path[1:] and (is_method or action == effects.ASSIGNS)):
            continue
        # Unlike `Code.without_aliases`, stop at the call, and at a variable that is reassigned and so may hold a copy.
        while effects.RESULT not in path and path[0] in code.definitions and len(code.stores.get(path[:1], ())) == 1:
            path = next(iter(code.definitions[path[0]].arguments), ("",)) + path[1:]
        if path.count(effects.RESULT) == 1:
            at = path.index(effects.RESULT)
            called = unwrapped(code.value_of(path[:at]))
            blocks = (it.lines for it in code.effects if it.action == effects.TESTS and it.path != (effects.GUARD,))
            if type(called) is CachedFunction and (counts_conditional or all(lines.start not in it for it in blocks)):
                found.setdefault(called, []).append(path[at + 1])
    return found


def _is_filled(value: Any) -> bool:
    return type(value) is CachedFunction and hasattr(value, "__name__") and value.cache_info().currsize > 0
