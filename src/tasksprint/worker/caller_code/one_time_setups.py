"""Finds the state that a module sets up on first use, as in `if not _loaded: ...` or in a cached function.

If the script has run such a setup, its flag and its results differ in a worker. Copying them is right only if they are
all that the setup does. Otherwise the worker would skip the rest, for example a query that fills a database. So a setup
with other effects, or one whose flag cannot be copied, is left for the worker to run when it needs it.
"""

from __future__ import annotations

import builtins
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator
from functools import reduce
from inspect import getattr_static
from types import CodeType, ModuleType
from typing import Any

from tasksprint.worker.caller_code import object_graph as graph
from tasksprint.worker.caller_code.field_users import FieldUsers
from tasksprint.worker.pickling import bytecode, effects, layout, transient
from tasksprint.worker.pickling.effects import ASSIGNS, CALLS, DROPS, IMPORTS, RETURNS, TESTS, Effect

CONTAINER_METHODS = vars(list).keys() | vars(dict).keys() | vars(set).keys()  # They change nothing else.


class _Setup:
    """What some statements do to `holder`, a module or an instance, and apart from it."""

    def __init__(self, holder: Any, namespace: dict[str, Any], function: CodeType, body: list[Effect]) -> None:
        self.results: set[str] = set()  # The fields that they assign or fill.
        self.inputs: set[Any] = set()  # The names and attributes that they use.
        self.has_others = self.asks_library = False
        self._holder, self._namespace, self.entered = holder, namespace, {function}
        self._read(function, body)

    def _read(self, function: CodeType, body: list[Effect]) -> None:
        is_module, namespace = type(self._holder) is ModuleType, self._namespace
        instance = dict.fromkeys(() if is_module else function.co_varnames[: function.co_argcount][:1], self._holder)
        local = effects.local_variables(function) - instance.keys()
        scope = vars(builtins) | namespace | dict.fromkeys(local) | instance
        for action, path, *_ in body:
            owner, value = (reduce(_part, steps, scope.get(path[0])) for steps in (path[1:-1], path[1:]))
            is_own = callable(value) and getattr(value, "__module__", None) == namespace["__name__"]
            self.inputs.update(path[: -1 if action == ASSIGNS else None])
            self.asks_library |= action == CALLS and not is_own and path[0] in namespace.keys() - local
            is_output = "logging" in (type(owner).__module__, _part(owner, "__name__")) or id(value) in _HARMLESS
            if is_own and action in (CALLS, DROPS):
                if (code := getattr(getattr(value, "__wrapped__", value), "__code__", function)) not in self.entered:
                    self.entered.add(code)
                    self._read(code, effects.of(code))
            elif action == IMPORTS or path[0] in local:  # A new object becomes a result only by an assignment.
                self.has_others |= action == IMPORTS or (action == DROPS and path[-1] not in CONTAINER_METHODS)
            elif action == ASSIGNS or (action == DROPS and not is_output):
                is_global = is_module and (path[0] in namespace or action == ASSIGNS)
                is_rebound = action == ASSIGNS and len(path) == 1
                is_field = len(path) > 1 and (path[0] in instance or (is_global and not _is_module(scope.get(path[0]))))
                self.results.update([path[path[0] in instance]] if is_field or is_rebound else ())
                depth = len(path) - isinstance(path[-1], tuple)
                is_plain = depth < 3 if action == ASSIGNS else isinstance(owner, dict | list | set | deque | None)
                self.has_others |= not (is_rebound or (is_field and is_plain))


_HARMLESS = (id(print), id(time.sleep))


def _is_module(value: Any) -> bool:
    return type(value) is ModuleType


def _part(value: Any, step: Any) -> Any:
    return getattr_static(value, step, None) if isinstance(step, str) else None


def left_to_worker(users: FieldUsers, number: int, holder: Any, is_sendable: Callable[[int], bool]) -> set[str]:
    """Return the fields of a module or instance that a setup has filled in the script, and will fill in this worker."""
    records, code, is_module = users.records, users.code, _is_module(holder)
    if (module := holder.__name__ if is_module else type(holder).__module__) not in code.modules:
        return set()
    own, intent, left = layout.fields_of(holder), records.snapshot.intent, set[str]()
    flags = {step for step in records[number].fields if isinstance(step, str) and _has_run(records, number, own, step)}
    functions = (
        [it for it in code.functions(module) if not flags.isdisjoint([it.co_name, *it.co_names])] if flags else []
    )
    for function, flag, body in ((each, *it) for each in functions for it in _guarded(each, is_module=is_module)):
        name = function.co_name
        if flag not in flags or (flag == name and not callable(own.get(name))):
            continue
        setup = _Setup(holder, vars(sys.modules[module]), function, body)
        results = setup.results
        parts = [part for it in results if (part := records.part(number, it)) is not None]
        # A plain value, a generator or a handle from a library alone may describe the process or the machine.
        data = {it for it in setup.inputs - results if not callable(own.get(it, id))}
        is_local = setup.asks_library and all(_is_module(own[it]) for it in data)
        is_local = is_local and all(_is_of_process(records[it].signature) for it in parts)
        # The hash of a string differs in each process.
        is_local |= name == "__hash__" or any(map(bytecode.uses_hash, setup.entered))
        has_others = setup.has_others or not all(map(is_sendable, parts))
        if flag != name and not (flag in results and (has_others or is_local)):
            continue
        parameters = function.co_varnames[not is_module : function.co_argcount + function.co_kwonlyargcount]
        returns = any(each.action == RETURNS and each.path != ((None,),) for each in effects.of(function))
        route = module, *function.co_qualname.split(".")
        is_lazy = returns or users.is_used(route)
        named = {it for it in results if not is_module or f"{module}.{it}" in intent.qualified}
        is_changed = any(users.is_among((*users.route_of(number), it), records.uses.written) for it in named)
        is_changed |= bool(is_module and named - intent.in_functions)
        has_input = users.is_among(route, records.uses.mentioned) and any(each.path[0] in parameters for each in body)
        if is_lazy and not is_changed and not has_input:
            left |= results
        elif has_others or (flag == name and is_lazy and results):
            records.warn(
                f"the script has run the one-time setup in {module}.{name}, and the workers may not have all of "
                "its effects, or may have them twice: call it in an initializer instead"
            )
    return left


def _is_of_process(signature: str) -> bool:
    module, _, name = signature.rpartition(".")
    is_generator = signature.startswith(("random.", "numpy.")) and name in layout.GENERATORS
    return is_generator or module in transient.HANDLE_MODULES


def _has_run(records: graph.Records, number: int, own: dict[layout.Step, Any], step: str) -> bool:
    """Return whether a field is blank in this process, and set in the script."""
    value, part = own.get(step, layout.MISSING), records.part(number, step)
    if part is None:
        item = records[number].fields[step]
        return (value is None or value is False) and bool(item) and item != graph.KEEP
    if records[part].kind == graph.NAMED:
        return bool(records[part].content[2])
    is_filled = bool(records[part].fields) or records[part].kind == graph.LEAF
    return value is None or value is False or (type(value) in (dict, list) and not value and is_filled)


def _guarded(function: CodeType, *, is_module: bool) -> Iterator[tuple[str, list[Effect]]]:
    """Yield each flag that the function tests, and the effects that depend on it. A cache is its own flag."""
    found = effects.of(function)
    if is_module:
        yield function.co_name, found
    for at, test in enumerate(found):
        if test.action == TESTS and test.path[:-1] == (() if is_module else function.co_varnames[:1]):
            # In `if link is None or pid != os.getpid():`, the block belongs to the last test.
            end = max(it.lines.stop for it in found[at:] if it.action == TESTS and it.lines.start == test.lines.start)
            block = [each for each in found[at:] if test.lines.start <= each.lines.start < end]
            yield test.path[-1], found[at:] if block[-1].action == RETURNS else block
