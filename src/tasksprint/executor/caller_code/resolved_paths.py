"""Finds the objects that the paths in a piece of code stand for (see `worker.pickling.effects`), without running it."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from inspect import getattr_static
from types import CodeType, FunctionType
from typing import Any, TypeVar

from tasksprint.worker.pickling import effects
from tasksprint.worker.pickling.module_locations import may_be_user_module

_T = TypeVar("_T")


def objects_on(
    path: effects.Path, scope: dict[str, Any], code: CodeType | None = None, bound: Mapping[str, Any] = {}
) -> list[Any]:
    """Return the module of a path's variable, and the object after each step. Unknown ones are None.

    `scope` has the globals, and `bound` has the values of some local variables of `code`.
    """
    found: list[Any]
    if code and path[0] in effects.local_variables(code):  # It may hold a module that the function has imported.
        found = [None, bound.get(path[0], sys.modules.get(path[0]))]
    else:
        found = [sys.modules.get(scope.get("__name__", "")), scope.get(path[0])]
    for step in path[1:]:
        is_item = type(step) is tuple and type(found[-1]) is dict
        found.append(found[-1].get(step[0]) if is_item else getattr_static(found[-1], str(step), None))
    return found


def by_parameter(code: CodeType, arguments: Sequence[_T], keywords: Sequence[str]) -> dict[str, _T]:
    """Return the arguments of a call by the names of their parameters. The last ones have the keywords."""
    count = len(arguments) - len(keywords)
    positional = zip(code.co_varnames[: code.co_argcount], arguments[:count], strict=False)
    return {**dict(positional), **dict(zip(keywords, arguments[count:], strict=False))}


def is_user_function(value: Any) -> bool:
    home = str(value.__globals__.get("__name__")) if type(value) is FunctionType else ""
    return home == "__main__" or (bool(home) and may_be_user_module(home))
