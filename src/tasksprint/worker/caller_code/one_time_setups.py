"""Finds the state that a module sets up on first use, as in `if not _loaded: ...` or in a cached function.

If the script has run such a setup, its flag and its results differ in a worker. Copying them is right only if they are
all that the setup does. Otherwise the worker would skip the rest, for example a query that fills a database. So a setup
with other effects, or one whose flag cannot be copied, is left for the worker to run when it needs it.
"""

from __future__ import annotations

import builtins
import sys
from collections import deque
from collections.abc import Callable, Iterator
from functools import reduce
from inspect import getattr_static
from types import CodeType, ModuleType
from typing import Any

from tasksprint.worker.caller_code import object_graph as graph
from tasksprint.worker.caller_code import owners
from tasksprint.worker.caller_code.field_users import FieldUsers
from tasksprint.worker.caller_code.resolved_paths import Code
from tasksprint.worker.caller_code.setup_flags import Flag, SetupFlags, is_output, warn
from tasksprint.worker.pickling import bytecode, effects, layout, transient, trial_copies
from tasksprint.worker.pickling.effects import ASSIGNS, CALLS, CONTAINER_METHODS, DROPS, IMPORTS, RETURNS, TESTS, Effect
from tasksprint.worker.pickling.layout import MISSING, Step

NEW_KEYS_MAX = 100  # If the script has set more keys of a dict, they are data, and none is taken for a flag.


class _Setup:
    """What some statements do to `holder`, a module or an instance, and apart from it."""

    def __init__(self, holder: Any, namespace: dict[str, Any], function: CodeType, body: list[Effect]) -> None:
        self.results: set[str] = set()  # The fields that they assign or fill.
        self.inputs: set[Any] = set()  # The names and attributes that they use.
        self.library_calls: list[tuple[Code, Effect]] = []  # Those whose results they use.
        self.has_others = False
        self.holder, self.function, self.body, self.entered = holder, Code(function, namespace), body, {function}
        self._read(function, body)

    def has_query(self) -> bool:
        from tasksprint.worker.caller_code.machine_queries import is_query_on_first_use

        return any(is_query_on_first_use(*each) for each in self.library_calls)

    def _read(self, function: CodeType, body: list[Effect]) -> None:
        is_module, namespace = type(self.holder) is ModuleType, self.function.scope
        instance = dict.fromkeys(() if is_module else function.co_varnames[: function.co_argcount][:1], self.holder)
        local = effects.local_variables(function) - instance.keys()
        scope = vars(builtins) | namespace | dict.fromkeys(local) | instance
        for effect in body:
            action, path = effect[:2]
            owner, value = (reduce(_part, steps, scope.get(path[0])) for steps in (path[1:-1], path[1:]))
            is_own = callable(value) and getattr(value, "__module__", None) == namespace["__name__"]
            self.inputs.update(path[: -1 if action == ASSIGNS else None])
            if action == CALLS and not is_own and path[0] in namespace and path[0] not in local:
                self.library_calls.append((Code(function, namespace), effect))
            if is_own and action in (CALLS, DROPS):
                if (code := getattr(getattr(value, "__wrapped__", value), "__code__", function)) not in self.entered:
                    self.entered.add(code)
                    self._read(code, effects.of(code))
            elif action == IMPORTS or path[0] in local:  # A new object becomes a result only by an assignment.
                self.has_others |= action == IMPORTS or (action == DROPS and path[-1] not in CONTAINER_METHODS)
            elif action == ASSIGNS or (action == DROPS and not is_output(owner, value)):
                is_global = is_module and (path[0] in namespace or action == ASSIGNS)
                is_rebound = action == ASSIGNS and len(path) == 1
                is_field = len(path) > 1 and (path[0] in instance or (is_global and not _is_module(scope.get(path[0]))))
                self.results.update([path[path[0] in instance]] if is_field or is_rebound else ())
                depth = len(path) - isinstance(path[-1], tuple)
                is_plain = depth < 3 if action == ASSIGNS else isinstance(owner, dict | list | set | deque | None)
                self.has_others |= not (is_rebound or (is_field and is_plain))


def _is_module(value: Any) -> bool:
    return type(value) is ModuleType


def _part(value: Any, step: Any) -> Any:
    return getattr_static(value, step, None) if isinstance(step, str) else None


def left_to_worker(
    setup_flags: SetupFlags, number: int, holder: Any, own: dict[Step, Any], is_sendable: Callable[[int], bool]
) -> set[Step]:
    """Return those of an object's `own` fields that a setup has filled in the script, and will fill in this worker."""
    users, left, is_module = setup_flags.users, set[Step](), _is_module(holder)
    record = users.records[number]
    flags = {step for step in record.fields if _has_run(users.records, number, own, step)}
    if len(keys := {step for step in flags if type(step) is not str}) > NEW_KEYS_MAX:
        flags -= keys
    module = holder.__name__ if is_module else type(holder).__module__
    if flags and record.kind in (graph.ROOT, graph.OBJECT) and module in users.code.modules:
        plain = {step for step in flags if step in own and type(own[step]) is not set}
        for function in users.code.functions(module):
            for flag, body in _guarded(function, plain, is_module=is_module):
                if flag != function.co_name or callable(own[flag]):
                    setup = _Setup(holder, vars(sys.modules[module]), function, body)
                    flags -= {flag} & {function.co_name, *setup.results}
                    left |= _results_left(users, number, own, setup, flag, is_sendable)
    others = (Flag(number, holder, step, own.get(step, MISSING)) for step in flags - left)
    return left.union(each.step for each in others if setup_flags.stays_blank(each))


def _results_left(
    users: FieldUsers, number: int, own: dict[Step, Any], setup: _Setup, flag: str, is_sendable: Callable[[int], bool]
) -> set[str]:
    """Return the results of a setup with a plain flag if this worker should run it, and otherwise nothing."""
    records, results, function, is_module = users.records, setup.results, setup.function, _is_module(setup.holder)
    intent, name = records.snapshot.intent, function.code.co_name
    parts = [part for it in results if (part := records.part(number, it)) is not None]
    # A generator or a handle from a library alone describes the process or the machine, and so does a query's answer.
    data = [own[it] for it in setup.inputs - results if not (callable(own.get(it, id)) or _is_module(own[it]))]
    if not setup.library_calls:
        is_local = False
    elif parts:
        is_local = not data and all(_is_of_process(records[it].signature) for it in parts)
    else:
        is_local = all(map(layout.is_atom, data)) and setup.has_query()
    # Release 0.4 sends the script's value after `key = key or uuid4()`, and programs may rely on that.
    is_local &= not any(it.action == ASSIGNS and it.arguments == (it.path,) for it in setup.body)
    # The hash of a string differs in each process.
    is_local |= name == "__hash__" or any(map(bytecode.uses_hash, setup.entered))
    has_others = setup.has_others or not all(map(is_sendable, parts))
    if flag != name and not (flag in results and (has_others or is_local)):
        return set()
    returns = any(each.action == RETURNS and each.path != ((None,),) for each in function.effects)
    is_lazy = returns or users.is_used(owners.route_to(function))
    named = {it for it in results if not is_module or f"{setup.holder.__name__}.{it}" in intent.qualified}
    is_changed = any(users.is_among((*users.route_of(number), it), records.uses.written) for it in named)
    is_changed |= bool(is_module and named - intent.in_functions)
    if is_lazy and not is_changed and not users.may_have_input(function, setup.body, has_self=not is_module):
        return results
    if has_others or (flag == name and is_lazy and results):
        warn(records, function)
    return set()


def _is_of_process(signature: str) -> bool:
    module, _, name = signature.rpartition(".")
    is_generator = signature.startswith(("random.", "numpy.")) and name in layout.GENERATORS
    return is_generator or module in transient.HANDLE_MODULES


def _has_run(records: graph.Records, number: int, own: dict[Step, Any], step: Step) -> bool:
    """Return whether a field is blank in this process, and set in the script."""
    value, part = own.get(step, MISSING), records.part(number, step)
    is_unset = value is None or value is False or value is MISSING
    if part is None:
        item = records[number].fields[step]
        return is_unset and bool(item) and item != graph.KEEP
    if (record := records[part]).kind == graph.NAMED:
        return bool(record.content[2])
    if type(value) is set and not value and record.kind == graph.LEAF:
        return bool(record.content[0] != trial_copies.digest(value))
    is_filled = bool(record.fields) or record.kind == graph.LEAF
    return is_unset or (type(value) in (dict, list) and not value and is_filled)


def _guarded(function: CodeType, flags: set[Step], *, is_module: bool) -> Iterator[tuple[str, list[Effect]]]:
    """Yield each of the flags that a function tests, and the effects that depend on it. A cache is its own flag."""
    if is_module and function.co_name in flags:
        yield function.co_name, effects.of(function)
    holder = () if is_module else function.co_varnames[:1]
    for each in () if flags.isdisjoint(function.co_names) else effects.of(function):
        if each.action == TESTS and each.path[:-1] == holder and each.path[-1] in flags:
            yield each.path[-1], effects.guarded_at(function, each.lines.start)
