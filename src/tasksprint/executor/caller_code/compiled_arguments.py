"""Finds the globals from which the script's functions pass one of a library's compiled objects to that library.

Compiled code rejects a placeholder without using it, so a worker must import the script as soon as a call loads such a
global (`unsendable.ResolvingName`). Nothing else counts, because any other call may work without the import.
"""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterator
from functools import partial
from types import CodeType, FunctionType, ModuleType
from typing import Any

from tasksprint.executor.caller_code.script_code import is_of_user, objects_on
from tasksprint.worker.pickling import by_value, bytecode, effects, layout
from tasksprint.worker.pickling.effects import Path
from tasksprint.worker.pickling.module_locations import is_library

STEPS_MAX = 6  # A longer path is not followed, because recursion can extend it forever.


def globals_passed(script: CodeType, names: Collection[str], reached: Collection[str]) -> list[str]:
    """Return those of the `names`. Parts of globals, and other functions, count only for the `reached` functions."""
    main = vars(sys.modules["__main__"])
    partials = {name: main[name] for name in names if type(main.get(name)) is partial}
    found = {name for name, it in partials.items() for each in it.keywords.values() if _are_of(it.func, [each])}
    codes = (each for each in bytecode.nested(script) if each is not script)
    waiting = [(code, main, dict[str, Path](), code.co_qualname.partition(".")[0] in reached) for code in codes]
    for code, scope, bound, is_reached in waiting:
        known = {name: (name,) for name in names if scope is main and name not in effects.local_variables(code)} | bound
        for each in effects.of(code) if known else ():
            called, *given = ((*known.get(it[0], [""]), *it[1:]) for it in (each.path, *each.arguments))
            if each.action == effects.ASSIGNS and len(each.path) == 1 and each.path[0] in effects.local_variables(code):
                known[each.path[0]] = given[0] if given else ("",)
            elif each.action in (effects.CALLS, effects.DROPS) and any(it[0] for it in (called, *given)):
                objects = objects_on(called, None, main) if called[0] else objects_on(each.path, code, scope)
                paths = (it for it in given if it[0] and (is_reached or len(it) == 1))
                found.update(it[0] for it in paths if _are_of(objects[1], _parts_at(it)))
                entered = _entered(objects, [called[:-1], *given], each.keywords) if is_reached else ()
                waiting += [it for it in entered if it not in waiting]
        inner = (each for each in code.co_consts if type(each) is CodeType and is_reached)
        waiting += [(it, scope, free, True) for it in inner if (free := _bindings(it.co_freevars, known))]
    return sorted(found)


def _entered(objects: list[Any], paths: list[Path], keywords: tuple[str, ...]) -> Iterator[Any]:
    """Yield the work for a call of the user's function. `paths` lead to its holder, and then to its arguments."""
    *_, holder, function = objects
    if type(function) is FunctionType and is_of_user(function):
        code = function.__code__
        paths = paths[code.co_qualname == code.co_name or issubclass(type(holder), type | ModuleType) :]
        parameters = [*code.co_varnames[: code.co_argcount], *[""] * len(paths)][: len(paths) - len(keywords)]
        if bound := _bindings(code.co_varnames, dict(zip([*parameters, *keywords], paths, strict=False))):
            yield code, function.__globals__, bound, True


def _bindings(variables: Collection[str], paths: dict[str, Path]) -> dict[str, Path]:
    return {name: it for name, it in paths.items() if name in variables and 0 < len(it) <= STEPS_MAX and it[0]}


def _parts_at(path: Path) -> Collection[Any]:
    *route, last = path
    fields = layout.fields_of(layout.follow(sys.modules["__main__"], route))
    is_any = type(last) is tuple and (last == effects.COMPUTED_KEY or 0 in fields)  # An index may be negative.
    return fields.values() if is_any else [fields.get(last)]


def _are_of(called: Any, values: Collection[Any]) -> bool:
    """Return whether there are values, and all are compiled objects of the library that is called."""
    if not is_library(library := _library_of(called)) or library in sys.stdlib_module_names:
        return False
    kinds = set(map(type, values))
    return bool(kinds) and all(not layout.is_open(it) and library in map(_library_of, it.__mro__) for it in kinds)


def _library_of(value: Any) -> str:
    named = value if issubclass(type(value), by_value.NAMED) or hasattr(type(value), "__get__") else type(value)
    return str(value.__name__ if type(value) is ModuleType else getattr(named, "__module__", "")).partition(".")[0]
