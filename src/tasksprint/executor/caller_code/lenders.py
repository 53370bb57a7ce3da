"""Finds the globals that should be defined before another one, so that it borrows from them and not the reverse."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from types import FunctionType
from typing import Any

from tasksprint.executor.caller_code.definitions import Subject
from tasksprint.executor.caller_code.imported_code import functions_of
from tasksprint.executor.caller_code.script_code import ScriptCode
from tasksprint.worker.pickling import bytecode


def inside(subject: Subject, wanted: set[int], code: ScriptCode) -> list[str]:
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


def used_in_loading(kinds: Iterable[type]) -> list[str]:
    """Return the globals that the `__setstate__` of these classes uses, directly or through the script's functions."""
    namespace, names = vars(sys.modules["__main__"]), set[str]()
    waiting = [getattr(kind, "__setstate__", None) for kind in kinds]
    for each in waiting:
        if type(each) is FunctionType and each.__globals__ is namespace:
            waiting += map(namespace.get, bytecode.globals_used(each) - names)
            names |= bytecode.globals_used(each)
    return sorted(name for name in names if name in namespace and not callable(namespace[name]))


def _is_data(attribute: Any, holder: type) -> bool:
    if type(attribute) is FunctionType:  # A closure that was made elsewhere may hold the parts of other globals.
        return bool(attribute.__closure__) and not attribute.__qualname__.startswith(f"{holder.__qualname__}.")
    return not hasattr(type(attribute), "__get__")
