"""Finds what the script opens on first use, as in `if link is None: link = connect()`. A worker can open its own."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection
from inspect import CO_OPTIMIZED
from types import CodeType
from typing import Any

from tasksprint.worker.caller_code.object_graph import DYNAMIC_ACCESS
from tasksprint.worker.pickling import effects
from tasksprint.worker.pickling.effects import ASSIGNS, Effect


def find(codes: Collection[CodeType], functions: Collection[CodeType], ran: Collection[CodeType]) -> set[Any]:
    """Return the attributes, and the globals as "__main__.name", that are None until a function fills them.

    A worker must get the same object, so the script must not choose or change one, and no function may use it in
    another way. Of the script's `codes`, the `functions` are not running now, and those in `ran` may have run.
    """
    if any(map(_assigns_any_name, ran)):
        return set()
    blank, chosen, fillers, calls = set(), set(), defaultdict[Any, set[str]](set), defaultdict[Any, set[Any]](set)
    for code in codes:
        tested, call = {each.path for each in effects.of(code) if each.action == effects.TESTS}, None
        for each in effects.of(code):
            call = (each.path, each.arguments) if each.action == effects.CALLS else call
            if each.action != ASSIGNS:
                continue
            name, is_unguarded = _fields(code, each)[-1], code in ran and each.inputs and each.path not in tested
            if each.arguments == (((None,),),):
                blank.add(name)
            elif code not in functions or effects.uses_arguments(code, each) or is_unguarded:
                chosen.add(name)
            elif each.path in tested:
                fillers[name].add(code.co_name)
                calls[name].add(call)
    return {
        name
        for name in (blank & fillers.keys()) - chosen
        if len(calls[name]) == 1 and all(_is_safe(code, name, fillers[name]) for code in functions)
        if not any(_configures(code, name, fillers[name]) for code in ran)
    }


def _assigns_any_name(code: CodeType) -> bool:
    paths = (each.path for each in effects.of(code) if each.action in (ASSIGNS, effects.DROPS))
    has_module = {"sys", "modules"}.issubset(code.co_names) or "__main__" in code.co_names  # It may be the script.
    has_namespace = any("globals" in it or DYNAMIC_ACCESS.intersection(it) for it in paths)
    return has_module or has_namespace or "setattr" in code.co_names


def _is_safe(code: CodeType, name: Any, fillers: set[str]) -> bool:
    """Return whether a function fills a field, or calls one that does, if it uses it."""
    uses = [each for each in effects.of(code) if name in _fields(code, each)]
    assigns = any(each.action == ASSIGNS and _fields(code, each)[-1] == name for each in uses)
    return assigns or not uses or type(name) is tuple or not fillers.isdisjoint(code.co_names)


def _configures(code: CodeType, name: Any, fillers: set[str]) -> bool:
    """Return whether other code than its filler assigns something in a field's object."""
    stores = (each for each in effects.of(code) if each.action == ASSIGNS and code.co_name not in fillers)
    return any(name in _fields(code, it)[:-1] or any(each in it.path[:-1] for each in fillers) for it in stores)


def _fields(code: CodeType, effect: Effect) -> effects.Path:
    """Return an effect's path, with None for a local variable, and with "__main__." before a global."""
    is_in_class = not code.co_flags & CO_OPTIMIZED and code.co_name != "<module>"
    variable, *steps = effect.path
    if is_in_class and effect.action == ASSIGNS and not steps:
        return effect.path
    return None if variable in effects.local_variables(code) else f"__main__.{variable}", *steps
