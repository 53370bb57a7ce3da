"""Tells the workers which fields of the modules the script's code may mean by the names that it uses."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from typing import Any

from tasksprint.executor.caller_code.script_code import ScriptCode
from tasksprint.worker.caller_code.object_graph import Uses
from tasksprint.worker.caller_code.owners import Owner, mentions, of_global, references
from tasksprint.worker.caller_code.resolved_paths import Code
from tasksprint.worker.pickling import bytecode, effects
from tasksprint.worker.pickling.effects import ASSIGNS, Effect

_ONLY_READING = [(each.__name__,) for each in (len, print, range)]


def uses_of(script: ScriptCode, names: Collection[Any], modules: Collection[str]) -> Uses:
    """Return how the script uses some names, which are fields of the modules or of the objects in them."""
    found: list[dict[Any, set[Owner]]] = [{} for _ in Uses._fields]
    written, mentioned, in_functions, called, exposed, stored = found

    def add(target: dict[Any, set[Owner]], used: Iterable[tuple[Any, Owner]]) -> None:
        for name, owner in used:
            target.setdefault(name, set()).add(of_global(owner[0], name, modules) if len(owner) == 1 else owner)

    unknown = dict.fromkeys(bytecode.stored_repeatedly(script.own_codes))  # These may have held other objects.
    scopes = {id(scope): scope for scope, _ in script.own_codes.values()}
    scopes = {key: scope | unknown for key, scope in scopes.items()}
    for each, (scope, has_run) in script.own_codes.items():
        code = Code(each, scopes[id(scope)])
        used = list(mentions(code, set(each.co_names).intersection(names)))
        add(mentioned, used)
        add(in_functions, () if has_run else used)
        for effect in code.effects:
            action, path = effect[:2]
            add(written, _assigned(code, effect, names))
            if path[1:] and (action == effects.DROPS or (action == effects.CALLS and has_run)):
                add(called, references(code, path[:-1], names))
            if effect.is_for_effect or action == ASSIGNS:  # The function may have run, as a command of click does.
                add(exposed, _exposed(code, effect, names))
    for each, scope in script.reached.items():
        code = Code(each, scopes.get(id(scope), scope))
        for effect in code.effects:
            add(exposed, _exposed(code, effect, names))
            if not each.co_name.endswith("__") and effect.path[0] not in each.co_varnames[: each.co_argcount]:
                add(stored, (it for it in _assigned(code, effect, names) if it[1]))
    return Uses(*found)


def _assigned(code: Code, effect: Effect, names: Collection[Any]) -> list[tuple[Any, Owner]]:
    is_field = effect.action == ASSIGNS and effect.path[1:] and effects.name_of(effect.path[-1]) in names
    return list(references(code, effect.path, names))[-1:] if is_field else []


def _exposed(code: Code, effect: Effect, names: Collection[Any]) -> Iterator[tuple[Any, Owner]]:
    if effect.action not in (effects.READS, effects.IMPORTS) and effect.path not in _ONLY_READING:
        for path in (effect.path, *(each for each in effect.arguments if isinstance(each[0], str))):
            yield from references(code, path, names)
