"""A digest of the code of a function or class, which changes when someone edits what that code does.

It covers the syntax tree (`syntax_digest`) and the default arguments, and whatever the callable wraps: the function
inside a decorator, a `partial` or a callable object, and the class of a method. A class counts with its members, and
with those of its bases that belong to no library. Comments, docstrings, layout, line numbers and file names do not
count. Neither do globals, and so the other functions that the code calls by name. `caching.reached_code` adds those for
a cached call.

Digests are stored, so these rules must stay as they are.
"""

import hashlib
from collections.abc import Iterable
from contextlib import suppress
from enum import Enum
from functools import cached_property, partial, partialmethod
from types import BuiltinFunctionType, CodeType, FunctionType, MemberDescriptorType, MethodType
from typing import Any

from tasksprint.executor.caller_code import syntax_digest
from tasksprint.pickling import generated
from tasksprint.pickling.builtin_sentinels import Sentinel
from tasksprint.pickling.layout import FrozenDict
from tasksprint.pickling.module_locations import is_library

_CONSTANTS = (type(None), type(...), bool, int, float, complex, str, bytes, range, slice)
_CONSTANT_MODULES = ("datetime", "decimal", "fractions", "pathlib")  # The `repr` of their objects is their value.


def of_callable(value: object) -> str:
    """Return the digest of a function, a class or any other callable."""
    return Description().of_callable(value)


def combined(digests: Iterable[str]) -> str:
    """Return one digest that stands for several, in their order."""
    return hashlib.sha256(" ".join(digests).encode(errors="backslashreplace")).hexdigest()[:32]


class Description:
    """Turns values into text that is the same in every process. Of other data than constants, only the type counts."""

    def __init__(self) -> None:
        self._known: dict[int, tuple[str, Any]] = {}  # By `id`. The value is kept so that its `id` is not reused.

    def of_callable(self, value: object) -> str:
        return combined([self.of_class(value) if isinstance(value, type) else self.of(value)])

    def of_code(self, code: CodeType) -> str:
        return syntax_digest.of_code(code)

    def members_of(self, kind: type) -> list[Any]:
        return [*generated.written_members(generated.own_members(kind)), *generated.recipe(kind)]

    def of(self, value: Any) -> str:
        if type(value) in _CONSTANTS or type(value).__module__.partition(".")[0] in _CONSTANT_MODULES:
            return hex(value) if type(value) is int else repr(value)  # `repr` refuses a very long integer.
        if id(value) not in self._known:
            self._known[id(value)] = "<itself>", value
            self._known[id(value)] = combined([self._of_compound(value)]), value
        return self._known[id(value)][0]

    def _all(self, *values: Any) -> str:
        return f"({','.join(map(self.of, values))})"

    def _of_compound(self, value: Any) -> str:
        match value:
            case CodeType():
                return self.of_code(value)
            case FunctionType():
                return self._of_function(value)
            case type():
                return value.__qualname__ if is_library(value.__module__) else self.of_class(value)
            case MethodType():
                owner = value.__self__
                return self._all(value.__func__, owner if isinstance(owner, type) else type(owner))
            case BuiltinFunctionType():
                return value.__qualname__
            case staticmethod() | classmethod():
                return type(value).__name__ + self.of(value.__func__)
            case property():
                return self._all(value.fget, value.fset, value.fdel)
            case partial() | partialmethod():
                return self._all(value.func, value.args, value.keywords)
            case cached_property():
                return self.of(value.func)
            case Enum():
                return self._all(type(value).__qualname__, value.name, value.value)
            case tuple() | list():
                return self._all(*value)
            case dict():
                return self._all(*value.items())
            case set() | frozenset():
                return f"{{{','.join(sorted(map(self.of, value)))}}}"
        if isinstance(value, FrozenDict):
            return self._all(*value.items())
        if type(value) is Sentinel:
            return f"sentinel {value.__name__}"
        return self._of_object(value) if callable(value) else type(value).__qualname__

    def _of_function(self, function: FunctionType) -> str:
        held = []
        for cell in function.__closure__ or ():
            with suppress(ValueError):  # The variable has no value yet.
                if not isinstance(cell.cell_contents, list | dict | set):  # A decorator keeps its state in these.
                    held.append(cell.cell_contents)
        marks = {name: each for name, each in vars(function).items() if name.startswith(("__wrapped", "__tasksprint"))}
        return self._all(function.__code__, function.__defaults__, function.__kwdefaults__, held, marks)

    def _of_object(self, value: Any) -> str:
        """Describe a callable object by its class, and by the callables among its attributes."""
        kind, attributes = type(value), dict(getattr(value, "__dict__", ()))
        for name, slot in (each for base in kind.__mro__ for each in vars(base).items()):
            if type(slot) is MemberDescriptorType and not name.startswith("__"):
                attributes[name] = getattr(value, name, None)
        wrapped = [each for _, each in sorted(attributes.items()) if callable(each)]
        return self._all(None if _is_ours(kind) else kind, wrapped)

    def of_class(self, kind: type) -> str:
        parts = []
        for base in kind.__mro__:
            is_foreign = base is not kind and (is_library(base.__module__) or _is_ours(base))
            parts.append(self._all(base.__name__, [] if is_foreign else self.members_of(base)))
        return "".join(parts)


def _is_ours(kind: type) -> bool:
    """Return whether a class may change with a release of TaskSprint, which must not count as an edit."""
    return kind.__module__.partition(".")[0] == "tasksprint"
