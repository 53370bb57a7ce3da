"""Tells the workers which fields of the modules the script's code may mean by the names that it uses."""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterable
from types import CodeType
from typing import Any

from tasksprint.executor.caller_code.script_code import ScriptCode
from tasksprint.worker.caller_code.object_graph import Uses
from tasksprint.worker.caller_code.owners import Owner, at_end, mentions, of_global, references
from tasksprint.worker.caller_code.resolved_paths import Code
from tasksprint.worker.pickling import bytecode, effects
from tasksprint.worker.pickling.effects import ASSIGNS, Effect
from tasksprint.worker.pickling.layout import global_at, own_dict

_ONLY_READING = [(each.__name__,) for each in (len, print, range)]


def uses_of(script: ScriptCode, names: Collection[Any], modules: Collection[str]) -> Uses:
    """Return how the script uses some names, which are fields of the modules or of the objects in them."""
    found: list[dict[Any, set[Owner]]] = [{} for _ in Uses()]
    written, mentioned, in_functions, called, exposed, given, stored = found

    def add(target: dict[Any, set[Owner]], used: Iterable[tuple[Any, Owner]]) -> None:
        for name, owner in used:  # An owner with one name is a module, because that of a class also has `object`.
            target.setdefault(name, set()).add(of_global(owner[0], name, modules) if len(owner) == 1 else owner)

    def expose(code: Code, effect: Effect) -> None:
        if effect.action not in (effects.READS, effects.IMPORTS) and effect.path not in _ONLY_READING:
            for path in (effect.path, *(each for each in effect.arguments if isinstance(each[0], str))):
                add(exposed, references(code, path, names))
                add(given, at_end(code, path, names))

    rebound = _rebound(script)
    for each, (scope, has_run) in script.own_codes.items():
        if _is_generated(each, scope):
            continue
        code = Code(each, scope, is_rebound=rebound.__contains__)
        used = mentions(code, set(each.co_names).intersection(names))
        add(mentioned, used)
        add(in_functions, () if has_run else used)
        for effect in code.effects:
            action, path = effect[:2]
            add(written, at_end(code, path, names) if action == ASSIGNS and path[1:] else ())
            if path[1:] and (action == effects.DROPS or (action == effects.CALLS and has_run)):
                add(called, references(code, path[:-1], names))
            if effect.is_for_effect or action == ASSIGNS:  # The function may have run, as a command of click does.
                expose(code, effect)
    for each, scope in (it for it in script.reached.items() if not _is_generated(*it)):
        code = Code(each, scope, is_rebound=rebound.__contains__)
        for effect in code.effects:
            expose(code, effect)
            is_field = effect.action == ASSIGNS and effect.path[1:] and not each.co_name.endswith("__")
            if is_field and effect.path[0] not in each.co_varnames[: each.co_argcount]:
                add(stored, (it for it in at_end(code, effect.path, names) if it[1]))
    return Uses(*found)


def _rebound(script: ScriptCode) -> set[Any]:
    """Return the globals and attributes that may have held another object while the script ran."""
    stores = (it.path for each in script.reached for it in effects.of(each) if it.action == ASSIGNS)
    found = bytecode.stored_repeatedly({*script.own_codes, *script.reached}) | script.written
    for module in (name for name, variable in script.imports if variable == "*"):
        offered = own_dict(sys.modules.get(module)).copy()
        found.update(name for name, each in offered.items() if each is not global_at("__main__", name))
    return found.union(path[-1] for path in stores if path[1:])


def _is_generated(function: CodeType, scope: dict[str, Any]) -> bool:
    """Return whether a function is a method that `dataclass` or the like has made. It uses only its own instances."""
    return function.co_name.endswith("__") and function.co_qualname.partition(".")[0] not in scope
