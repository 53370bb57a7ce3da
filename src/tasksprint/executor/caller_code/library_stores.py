"""Finds where a library's function stores what the script gives it. Those places are compared in the workers."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from functools import lru_cache
from types import FunctionType, ModuleType
from typing import Any

from tasksprint.executor.caller_code.library_objects import Place
from tasksprint.executor.caller_code.resolved_paths import Code, is_instance
from tasksprint.worker import settings
from tasksprint.worker.pickling import by_value, bytecode, effects
from tasksprint.worker.pickling.effects import ASSIGNS, Effect
from tasksprint.worker.pickling.layout import has_identity
from tasksprint.worker.pickling.module_locations import is_library

DEPTH_MAX = 2  # The number of calls inside a library that are followed.
COVERED = frozenset(name.partition(".")[0] for name in settings.LIBRARIES)  # The libraries whose settings are known.


@lru_cache(4_096)
def globals_changed(function: FunctionType, *, is_for_effect: bool) -> list[Place]:
    """Return the globals of a library's function if it stores what it is given, or only stores constants."""
    outer, namespace = function.__code__, function.__globals__
    assigned, used = bytecode.globals_assigned(outer), bytecode.globals_used(function)
    data = {name for name in used if has_identity(type(namespace.get(name))) and not callable(namespace.get(name))}
    found = [(it, effects.local_variables(code)) for code in bytecode.nested(outer) for it in effects.of(code)]
    is_setter = (
        is_for_effect and bool(assigned) and all(it.action == ASSIGNS for it, _ in found if it.path[0] in assigned)
    )
    for each in (each for each, local in found if each.inputs & local and each.action in (ASSIGNS, effects.DROPS)):
        if len(each.path) == 1 and each.path[0] in assigned:
            is_setter |= is_for_effect or (outer.co_argcount > 0 and each.arguments == (tuple(each.inputs),))
        is_setter |= is_for_effect and each.path[0] in data
    module = namespace.get("__name__", "")
    return [Place(module, "", name, True) for name in sorted(assigned | data) if is_setter and is_library(module)]


def arguments_stored(call: Effect, caller: Code, depth: int = 0) -> Iterator[Place]:
    """Yield the attributes of modules and classes in which a call for an effect stores its arguments.

    The function may pass them on to another, as PyYAML's `add_representer` does.
    """
    *_, holder, called = caller.objects_on(call.path)
    is_method = issubclass(type(called), type) or (type(called) is FunctionType and is_instance(holder))
    if is_method or (callee := caller.callee(call)) is None:
        return
    module = str(callee.scope.get("__name__"))
    if not is_library(top := module.partition(".")[0]) or top in COVERED or top in sys.stdlib_module_names:
        return
    code, found = callee.code, callee.effects
    parameters, local = code.co_varnames[: code.co_argcount], effects.local_variables(code)
    returned = {each.path[:-1] for each in found if each.action == effects.RETURNS}  # The caller drops these results.
    for each in found:
        is_dropped = each.action == effects.DROPS or (each.action == effects.CALLS and each.path in returned)
        if (is_dropped or each.action == ASSIGNS) and each.inputs & local:
            start = callee.value_of(each.path[:1])
            if each.path[1:] and issubclass(type(start), type | ModuleType):
                yield from _attributes(each, start)
            if each.inputs.isdisjoint(parameters):
                continue
            if each.path[0] not in local and (has_identity(type(start)) if each.path[1:] else not is_dropped):
                yield Place(module, "", each.path[0], True)
            if is_dropped and depth < DEPTH_MAX:
                yield from arguments_stored(each, callee, depth + 1)


def _attributes(effect: Effect, start: Any) -> Iterator[Place]:
    """Yield what an effect changes if its path starts at a library's module or class."""
    name, is_inside = effect.path[1], len(effect.path) > 2
    if not isinstance(name, str) or not (effect.action == ASSIGNS or is_inside):
        return
    if issubclass(type(start), type):
        for kind in (start, owner_of(start, name)):  # The call may give a subclass its own copy.
            if is_library(kind.__module__) and by_value.is_importable(kind):
                yield Place(kind.__module__, kind.__qualname__, name, True)
    elif not is_inside and is_library(start.__name__):
        yield Place(start.__name__, "", name, True)


def owner_of(kind: type, name: str) -> type:
    return next((each for each in kind.__mro__ if name in vars(each)), kind)
