"""Finds the state that a module sets up on first use, as in `if not _loaded: ...` or in a cached function.

If the script has run such a setup, its flag and its results differ in a worker. Copying them is right only if they are
all that the setup does. Otherwise the worker would skip the rest, for example a query that fills a database. So a setup
with other effects, or one whose flag cannot be copied, is left for the worker to run when it needs it.
"""

from __future__ import annotations

import ast
import builtins
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from inspect import getattr_static
from types import ModuleType
from typing import Any

from tasksprint.worker.caller_code import object_graph as graph
from tasksprint.worker.caller_code.object_graph import Records
from tasksprint.worker.caller_code.user_code import Function, UserCode
from tasksprint.worker.pickling import layout


@dataclass(slots=True)
class _Effects:
    """What some statements do. `holder` is the module or instance whose fields they set up."""

    namespace: dict[str, Any]
    holder: Any
    unread: dict[str, Function]
    results: set[str] = field(default_factory=set)  # The fields that they assign or fill.
    has_others: bool = False
    asks_library: bool = False
    inputs: set[str] = field(default_factory=set)  # The names and attributes that they read.

    def read(self, function: Function, body: list[ast.stmt]) -> None:
        declared = {name for node in ast.walk(function) if isinstance(node, ast.Global) for name in node.names}
        stored = (it for it in ast.walk(function) if isinstance(it, ast.Name) and isinstance(it.ctx, ast.Store))
        local = {each.id for each in stored} - declared
        scope = vars(builtins) | self.namespace
        if type(self.holder) is not ModuleType and function.args.args:
            scope[function.args.args[0].arg] = self.holder
        for node in (each for statement in body for each in ast.walk(statement)):
            match node:
                case ast.Name(name, ast.Load()) | ast.Attribute(_, name, ast.Load()):
                    self.inputs.add(name)
                case ast.Name(name, ast.Store()) if name in declared:
                    self.results.add(name)
                case ast.Subscript(target, _, ast.Store()) | (ast.Attribute(_, _, ast.Store()) as target):
                    self._change(_path(target), scope, local, is_call=False)
                case ast.Import(names) | ast.ImportFrom(_, names):
                    self.results |= declared.intersection((it.asname or it.name).partition(".")[0] for it in names)
                    self.has_others = True
                case ast.Call(ast.Name(name) | ast.Attribute(ast.Name(), name)) if self._is_unread(node, name, scope):
                    called = self.unread.pop(name)
                    self.read(called, called.body)
                case ast.Expr(ast.Call(target)) if not self._is_own(_resolve(_path(target), scope)):
                    self._change(_path(target), scope, local, is_call=True)
                case ast.Call(target):
                    first = scope.get(_path(target)[0])
                    self.asks_library |= _path(target)[0] in self.namespace and not self._is_own(first)

    def _is_own(self, value: Any) -> bool:
        return callable(value) and getattr(value, "__module__", None) == self.namespace["__name__"]

    def _is_unread(self, call: Any, name: str, scope: dict[str, Any]) -> bool:
        return name in self.unread and self._is_own(_resolve(_path(call.func), scope))

    def _change(self, path: list[str], scope: dict[str, Any], local: set[str], *, is_call: bool) -> None:
        owner = _resolve(path[:-1], scope)
        is_logging = "logging" in (type(owner).__module__, getattr_static(owner, "__name__", ""))
        if is_call and (is_logging or any(_resolve(path, scope) is each for each in (print, time.sleep))):
            return
        if path[0] in local:  # The object is new, and becomes a result only by an assignment.
            self.has_others |= is_call and _resolve(path[-1:], vars(list) | vars(dict) | vars(set)) is None
            return
        is_on_instance = scope.get(path[0]) is self.holder and len(path) > 1
        is_on_module = type(self.holder) is ModuleType and type(scope.get(path[0], sys)) is not ModuleType
        if is_on_instance or is_on_module:
            self.results.add(path[is_on_instance])
        is_plain = isinstance(owner, dict | list | set | deque | None) and len(path) > 1 if is_call else len(path) < 3
        self.has_others |= not (is_plain and (is_on_instance or is_on_module))


def left_to_worker(
    records: Records, code: UserCode, number: int, holder: Any, is_sendable: Callable[[str], bool]
) -> set[str]:
    """Return the fields of a module or instance that a setup has filled in the script, and will fill in this worker."""
    is_module = type(holder) is ModuleType
    if not code.is_pinned(module := holder.__name__ if is_module else type(holder).__module__):
        return set()
    own, intent, left = layout.fields_of(holder), records.snapshot.intent, set[str]()
    flags = {step for step in records[number].fields if isinstance(step, str) and _has_run(records, number, own, step)}
    functions = code.functions(module) if flags else []
    for function, flag, body in ((each, *it) for each in functions for it in _guarded(each, is_module=is_module)):
        name, effects = function.name, _Effects(vars(sys.modules[module]), holder, {it.name: it for it in functions})
        if flag not in flags or (flag == name and not callable(own.get(name))):
            continue
        effects.read(function, body)
        results = effects.results
        # A plain value or a generator that comes from a library alone may describe the process or the machine.
        data = {it for it in effects.inputs - results if not callable(own.get(it, id))}
        is_local = effects.asks_library and all(type(own[it]) is ModuleType for it in data)
        is_local = is_local and all(records.is_plain_value(number, it) for it in results)
        has_others = effects.has_others or not all(map(is_sendable, results))
        if flag != name and not (flag in results and (has_others or is_local)):
            continue
        parameters = {each.arg for each in [*function.args.args, *function.args.kwonlyargs][not is_module :]}
        has_input = any(getattr(node, "id", "") in parameters for each in body for node in ast.walk(each))
        returns = any(isinstance(node, ast.Return) and node.value for node in ast.walk(function))
        is_lazy = returns or name in intent.in_functions or code.is_used_by_a_function(name)
        named = {it for it in results if not is_module or f"{module}.{it}" in intent.qualified}
        is_changed = named & intent.written or (is_module and named - intent.in_functions)
        if is_lazy and not is_changed and not (has_input and name in intent.mentioned):
            left |= results
        elif has_others or (flag == name and is_lazy and results):
            records.warn(
                f"the script has run the one-time setup in {module}.{name}, and the workers may not have all of "
                "its effects, or may have them twice: call it in an initializer instead"
            )
    return left


def _has_run(records: Records, number: int, own: dict[layout.Step, Any], step: str) -> bool:
    """Return whether a field is blank in this process, and set in the script."""
    value, part = own.get(step, layout.MISSING), records.part(number, step)
    if part is None:
        item = records[number].fields[step]
        return (value is None or value is False) and bool(item) and item != graph.KEEP
    if records[part].kind == graph.NAMED:
        return bool(records[part].content[2])
    is_filled = bool(records[part].fields) or records[part].kind == graph.LEAF
    return value is None or value is False or (type(value) in (dict, list) and not value and is_filled)


def _guarded(function: Function, *, is_module: bool) -> Iterator[tuple[str, list[ast.stmt]]]:
    """Yield each flag that the function tests, and the statements that depend on it. A cache is its own flag."""
    if function.decorator_list and is_module:
        yield function.name, function.body
    instance = [each.arg for each in function.args.args[:1]]
    for node in (each for each in ast.walk(function) if isinstance(each, ast.If)):
        match node.test:
            case ast.UnaryOp(ast.Not(), tested) | ast.Compare(tested, [ast.Is() | ast.IsNot()]) | tested:
                *start, flag = _path(tested)
        if start == ([] if is_module else instance):
            body = function.body if isinstance(node.body[-1], ast.Return) else [node]
            yield flag, [each for each in body if not isinstance(each, ast.Return)]


def _path(node: ast.expr) -> list[str]:
    """Return the names in an expression such as `a.b[0].c`. Anything else is an empty name."""
    if isinstance(node, ast.Attribute | ast.Subscript):
        return [*_path(node.value), getattr(node, "attr", "")]
    return [getattr(node, "id", "")]


def _resolve(path: list[str], scope: Any) -> Any:
    """Return the value of a path without running any code, or None."""
    value = scope.get(path[0]) if path else None
    for name in path[1:]:
        value = getattr_static(value, name, None)
    return value
