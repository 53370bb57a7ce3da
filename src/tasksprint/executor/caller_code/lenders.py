"""Finds the globals that should be defined before another one, so that it borrows from them and not the reverse."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator
from itertools import islice
from types import CellType, FunctionType
from typing import Any

from tasksprint.executor.caller_code.definitions import Subject
from tasksprint.executor.caller_code.imported_code import functions_of
from tasksprint.executor.caller_code.script_code import ScriptCode
from tasksprint.worker.caller_code.script_classes import name_in
from tasksprint.worker.pickling import by_value, bytecode, layout
from tasksprint.worker.pickling.layout import MISSING
from tasksprint.worker.pickling.module_locations import is_library

HELD = ".$"  # In the name of a held object, it separates the global from the steps that lead to the object.
HELD_MAX = 100  # The number of objects that one function or class can lend in this way.
_HOLDERS = (*by_value.NAMED, *layout.DESCRIPTORS, CellType, tuple)


def preferred(subject: Subject, wanted: set[int], code: ScriptCode) -> list[str]:
    """Return the names to define before a global that has the objects with these ids."""
    inner = [] if subject.is_relinked else _inside(subject, wanted, code)
    others = _held(subject, wanted - {id(value_of(name)) for name in inner}, code)
    return [*inner, *subject.used_in_loading, *(it for it in islice(others, HELD_MAX) if id(value_of(it)) in wanted)]


def _inside(subject: Subject, wanted: set[int], code: ScriptCode) -> list[str]:
    """Return the wanted globals that the script's functions use, and the wanted data attributes of a class.

    They need not be sent again when only their holder changes.
    """
    main, holder = sys.modules["__main__"], subject.value
    names = [name for name, value in vars(main).copy().items() if id(value) in wanted and value is not holder]
    functions = functions_of(main) if names else ()
    names = sorted({name for each in functions for name in bytecode.globals_used(each)}.intersection(names))
    if issubclass(type(holder), type) and "." not in subject.name:
        data = ((key, vars(holder)[key]) for key in code.data_of(holder))
        names += [f"{subject.name}.{key}" for key, each in data if id(each) in wanted and _is_data(each, holder)]
    return names


def _held(subject: Subject, wanted: set[int], code: ScriptCode) -> Iterator[str]:
    """Yield a name for each wanted object that a function or class of the script holds, as in a default or a closure.

    Their holder cannot lend them, so they need definitions of their own.
    """
    is_named = issubclass(type(subject.value), by_value.NAMED)
    if not is_named or name_in(sys.modules["__main__"], subject.value) != subject.name or subject.is_partial:
        return
    waiting, seen = [(subject.name + HELD, subject.value)], {id(subject.value)}
    for name, holder in waiting:
        for step, each in _fields(holder, code):
            if id(each) not in seen and not _is_foreign(each, subject.name):
                seen.add(id(each))
                if (issubclass(type(each), _HOLDERS) and not _is_nonlocal(holder, step)) or step == "__kwdefaults__":
                    waiting.append((f"{name}.{step}", each))
                elif id(each) in wanted and _loads_alone(each, subject):
                    yield f"{name}.{step}"


def value_of(name: str) -> Any:
    """Return a global, a class attribute such as "Model.table", an object that `_held` has named, or MISSING."""
    if "." not in name:
        return vars(sys.modules["__main__"]).get(name, MISSING)
    top, *steps = name.replace(HELD, "").split(".")
    value = value_of(top)
    for step in steps:
        if issubclass(type(value), type):
            value = vars(value).get(step, MISSING)
        else:
            value = layout.follow(value, [(step,) if type(value) is dict else int(step) if step.isdigit() else step])
    return value


def used_in_loading(kinds: Iterable[type]) -> list[str]:
    """Return the globals that the `__setstate__` of these classes uses, directly or through the script's functions."""
    namespace, names = vars(sys.modules["__main__"]), set[str]()
    waiting = [getattr(kind, "__setstate__", None) for kind in kinds]
    for each in waiting:
        if type(each) is FunctionType and each.__globals__ is namespace:
            waiting += map(namespace.get, bytecode.globals_used(each) - names)
            names |= bytecode.globals_used(each)
    return sorted(name for name in names if name in namespace and not callable(namespace[name]))


def _fields(holder: Any, code: ScriptCode) -> Iterable[tuple[Any, Any]]:
    if not issubclass(type(holder), type):
        return (holder if type(holder) is dict else layout.fields_of(holder)).items()
    if by_value.is_generated(holder):  # A worker may take it from an import of the script.
        return []
    data = code.data_of(holder)
    return [(name, each) for name, each in vars(holder).items() if name in data or type(each) is FunctionType]


def _is_foreign(value: Any, top: str) -> bool:
    """Return whether a function or class is sent apart from the global that holds it, or is a library's."""
    if not issubclass(type(value), by_value.NAMED):
        return False
    if name := name_in(sys.modules["__main__"], value):
        return name.partition(".")[0] != top
    module = value.__globals__.get("__name__") if type(value) is FunctionType else value.__module__
    return is_library(str(module)) or by_value.is_importable(value)


def _is_nonlocal(holder: Any, step: Any) -> bool:
    """Return whether a function assigns this cell of its closure, so that sharing the contents is not enough."""
    if type(holder) is not FunctionType or type(step) is not int:
        return False
    return holder.__code__.co_freevars[step] in bytecode.cells_assigned(holder.__code__)


def _loads_alone(value: Any, holder: Subject) -> bool:
    """Return whether an object can be loaded before its holder. That may not be so if it has one of the functions."""
    names = Subject("", value, holder.owner).fingerprint().names
    return holder.name not in names and all(isinstance(it, type) or not callable(it) for it in map(value_of, names))


def _is_data(attribute: Any, holder: type) -> bool:
    if type(attribute) is FunctionType:  # A closure that was made elsewhere may hold the parts of other globals.
        return bool(attribute.__closure__) and not attribute.__qualname__.startswith(f"{holder.__qualname__}.")
    return not hasattr(type(attribute), "__get__")
