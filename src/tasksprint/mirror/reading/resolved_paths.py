"""Finds the objects that the paths in a piece of code stand for (see `pickling.effects`), without running it."""

import sys
import threading
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from inspect import CO_OPTIMIZED, getattr_static
from types import CodeType, FunctionType, ModuleType
from typing import Any, NamedTuple

from tasksprint.pickling import bytecode, effects
from tasksprint.pickling.effects import Effect, Path
from tasksprint.pickling.layout import MISSING, FrozenDict, global_at
from tasksprint.pickling.module_locations import SCRIPT_NAMES, may_be_user_module


@dataclass
class Code:
    """A code object with its globals, and with the values of some of its local variables."""

    code: CodeType
    scope: dict[str, Any]
    bound: Mapping[str, Any] = field(default_factory=dict)
    _values: dict[str, Any] = field(default_factory=dict, init=False)  # Those that `definitions` have led to.

    # The hash of a code object covers all functions in it, so a lookup in a shared cache is slow for a long script.
    @cached_property
    def effects(self) -> list[Effect]:
        return effects.of(self.code, self.scope.get("__package__") or "")

    @cached_property
    def stores(self) -> dict[Path, set[tuple[Path, ...]]]:
        """The distinct `arguments` of the assignments to each path."""
        found: dict[Path, set[tuple[Path, ...]]] = {}
        for each in (it for it in self.effects if it.action == effects.ASSIGNS):
            found.setdefault(each.path, set()).add(each.arguments)
        return found

    @cached_property
    def local_variables(self) -> frozenset[str]:
        return effects.local_variables(self.code)

    @cached_property
    def definitions(self) -> dict[str, Effect]:
        return effects.definitions(self.code, self.scope.get("__package__") or "")

    @cached_property
    def _texts(self) -> dict[int, list[str]]:
        found: dict[int, list[str]] = {}
        for step in (it for it in bytecode.steps_of(self.code) if it.opname == "LOAD_CONST"):
            if type(step.argval) is str and step.positions:
                found.setdefault(step.positions.lineno or 0, []).append(step.argval)
        return found

    def texts_of(self, call: Effect) -> list[str]:
        """Return the strings in the lines of a call, such as the parts of an f-string, and those that it is given."""
        given = (self.value_of(each) for each in call.arguments if isinstance(each[0], str))
        return [
            *(it for line in call.lines for it in self._texts.get(line, ())),
            *(it for it in given if type(it) is str),
        ]

    @property
    def key(self) -> tuple[Any, ...]:
        """Identifies a function with its arguments. It includes the globals, since two modules may have equal code."""
        return self.code, id(self.scope), *(id(_class_or(each)) for each in self.bound.values())

    def objects_on(self, path: Path) -> list[Any]:
        """Return the module of a path's variable, and the object after each step. Unknown ones are None."""
        if path[0] not in self.local_variables:
            return objects_on(path, self.scope)
        value = self._values.get(path[0], self.bound.get(path[0]))
        if value is None and path[0] not in self._values and (first := self.definitions.get(path[0])):
            value = _imported(*first.path) if first.action == effects.IMPORTS else self.value_of(first.arguments[0])
            self._values[path[0]] = value
        return _along(path, [None, value])

    def value_of(self, path: Path) -> Any:
        return self.objects_on(path)[-1]

    def without_aliases(self, path: Path) -> Path:
        """Return a path with what its variable is first assigned in place of that variable."""
        return self.spellings(path)[-1]

    def spellings(self, path: Path) -> list[Path]:
        """Return a path, and each one on the way to `without_aliases`."""
        found = [path]
        while (first := self.definitions.get(found[-1][0])) and first.action == effects.ASSIGNS:
            found.append(first.arguments[0] + found[-1][1:])
        return found

    def callee(self, call: Effect) -> Code | None:
        """Return the function that a call runs, with its arguments."""
        function, receivers = target(*self.objects_on(call.path)[-2:])
        if function is None:
            return None
        given, code = receivers + list(map(self.value_of, call.arguments)), function.__code__
        defaults = zip(code.co_varnames[: code.co_argcount][::-1], (function.__defaults__ or ())[::-1], strict=False)
        return Code(code, function.__globals__, dict(defaults) | by_parameter(code, given, call.keywords))


class Instance(NamedTuple):
    """The result of calling a class."""

    kind: type


def target(holder: Any, called: Any) -> tuple[FunctionType | None, list[Any]]:
    """Return the function that runs if an attribute is called, and its `self` if it has one. A class has `__init__`."""
    if issubclass(type(called), type):
        holder, called = Instance(called), getattr_static(called, "__init__")
    function = called.__func__ if type(called) in (classmethod, staticmethod) else called
    has_self = type(called) is classmethod or (function is called and is_instance(holder))
    return function if type(function) is FunctionType else None, [holder] * has_self


def objects_on(path: Path, scope: dict[str, Any]) -> list[Any]:
    """Like `Code.objects_on`, for a path that starts at a global."""
    return _along(path, [sys.modules.get(scope.get("__name__", "")), scope.get(path[0])])


def _along(path: Path, found: list[Any]) -> list[Any]:
    for step in path[1:]:
        last = found[-1]
        if step == effects.RESULT and issubclass(type(last), type):
            found.append(Instance(last))
        elif type(step) is tuple and type(last) in (dict, FrozenDict):
            found.append(last.get(step[0]))
        elif type(last) is threading.local:
            found.append(vars(last).get(step))
        else:
            found.append(None if last is None else getattr_static(_class_or(last), str(step), None))
    return found


def _class_or(value: Any) -> Any:
    return value.kind if type(value) is Instance else value


def _imported(name: str, variable: str) -> Any:
    module, _, last = name.rpartition(".")
    if name.startswith(f"{variable}.") and last != variable and name in sys.modules:  # As in `import os.path`.
        return sys.modules.get(variable)
    return sys.modules.get(name) if (value := global_at(module, last)) is MISSING else value


def called_from(starts: Iterable[Code]) -> Iterator[Code]:
    """Yield some code, and then the user's functions that it may call, the nearest ones first."""
    waiting, seen = list(starts), set[tuple[Any, ...]]()
    for code in waiting:
        yield code
        calls = (each for each in code.effects if each.action == effects.CALLS or each.is_for_effect)
        found = [each for each in map(code.callee, calls) if each and is_user_scope(each.scope)]
        inner = [each for each in code.code.co_consts if type(each) is CodeType]
        if not code.code.co_flags & CO_OPTIMIZED:  # A module or a class runs only its comprehensions.
            inner = [each for each in inner if ".0" in each.co_varnames]
        found += (Code(it, code.scope, {name: code.value_of((name,)) for name in it.co_freevars}) for it in inner)
        for each in found:
            if (key := each.key) not in seen:
                seen.add(key)
                waiting.append(each)


def in_order(
    start: Code, block: list[Effect], entered: set[CodeType], followed: Container[CodeType] | None = None
) -> Iterator[tuple[Code, Effect]]:
    """Yield some effects, with those of the user's functions in place of their first calls."""
    waiting = [(start, each) for each in reversed(block)]
    skipped, seen = set(entered), set[tuple[CodeType, int]]()  # Two modules may have equal code.
    while waiting:
        code, each = waiting.pop()
        callee = code.callee(each) if each.action in (effects.CALLS, effects.DROPS) else None
        if callee is None or not is_user_scope(callee.scope):
            yield code, each
        elif callee.code not in skipped and (followed is None or callee.code in followed):
            if (key := (callee.code, id(callee.scope))) in seen:
                continue
            seen.add(key)
            entered.add(callee.code)
            waiting += ((callee, it) for it in reversed(callee.effects))


def by_parameter[T](code: CodeType, arguments: Sequence[T], keywords: Sequence[str]) -> dict[str, T]:
    """Return the arguments of a call by the names of their parameters. The last ones have the keywords."""
    count = len(arguments) - len(keywords)
    positional = zip(code.co_varnames[: code.co_argcount], arguments[:count], strict=False)
    return {**dict(positional), **dict(zip(keywords, arguments[count:], strict=False))}


def is_instance(holder: Any) -> bool:
    """Return whether a function that is found on this object gets it as `self`."""
    return not issubclass(type(holder), type | ModuleType | dict | None)


def is_user_scope(scope: dict[str, Any]) -> bool:
    home = str(scope.get("__name__"))
    return home in SCRIPT_NAMES or (home in sys.modules and may_be_user_module(home))
