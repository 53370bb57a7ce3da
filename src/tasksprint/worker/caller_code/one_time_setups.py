"""Finds the state that a module sets up on first use, as in `if not _loaded: ...` or in a cached function.

If the script has run such a setup, its flag and its results differ in a worker. Copying them is right only if they are
all that the setup does. Otherwise the worker would skip the rest, for example a query that fills a database. So a setup
with other effects, or one whose flag cannot be copied, is left for the worker to run when it needs it.
"""

from __future__ import annotations

import builtins
import sys
from collections import deque
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from functools import reduce
from importlib import import_module
from inspect import getattr_static
from itertools import accumulate
from types import CodeType, ModuleType
from typing import Any, NamedTuple

from tasksprint.worker.caller_code import object_graph as graph
from tasksprint.worker.caller_code import owners
from tasksprint.worker.caller_code.field_users import FieldUsers
from tasksprint.worker.caller_code.resolved_paths import Code
from tasksprint.worker.caller_code.setup_flags import Flag, SetupFlags, is_output, warn
from tasksprint.worker.pickling import bytecode, effects, layout, transient, trial_copies
from tasksprint.worker.pickling.effects import ASSIGNS, CALLS, CONTAINER_METHODS, DROPS, IMPORTS, TESTS, Effect
from tasksprint.worker.pickling.layout import MISSING, Step

NEW_KEYS_MAX = 100  # If the script has set more keys of a dict, they are data, and none is taken for a flag.


class _Setup:
    """What some statements do to `holder`, a module or an instance, and apart from it."""

    def __init__(self, holder: Any, namespace: dict[str, Any], function: CodeType, body: list[Effect]) -> None:
        self.results: set[str] = set()  # The fields that they assign or fill.
        self.inputs: set[Any] = set()  # The names and attributes that they use.
        self.library_calls: list[tuple[Code, Effect]] = []  # Those whose results they use.
        self.imports: set[str] = set()  # The packages that they import.
        self.has_local_calls = False  # Whether they call a method of a local variable for its effect.
        self.has_effects = False  # Whether they do anything else.
        self.holder, self.function, self.body, self.entered = holder, Code(function, namespace), body, {function}
        self._read(self.function, body)

    @property
    def is_hashed(self) -> bool:
        """Whether they use the hash of an object, which differs in each process for a string."""
        return self.function.code.co_name == "__hash__" or any(map(bytecode.uses_hash, self.entered))

    def is_local(self, records: graph.Records, own: dict[Step, Any], parts: dict[str, int]) -> bool:
        """Return whether the results describe the process or the machine, as a library's generator or handle does."""
        # Release 0.4 sends the script's value after `key = key or uuid4()`, and programs may rely on that.
        if not self.library_calls or any(it.action == ASSIGNS and it.arguments == (it.path,) for it in self.body):
            return False
        data = [own[it] for it in self.inputs - self.results if not (callable(own.get(it, id)) or _is_module(own[it]))]
        if parts:
            return not data and all(_is_of_process(records[it].signature) for it in parts.values())
        return all(map(layout.is_atom, data)) and self.has_query(of_machine=True)

    def has_query(self, *, of_machine: bool) -> bool:
        from tasksprint.worker.caller_code.machine_queries import is_query_on_first_use

        for name in self.imports.intersection(sys.stdlib_module_names):  # Calls are resolved to their functions.
            with suppress(ImportError):
                import_module(name)
        return any(is_query_on_first_use(*each, of_machine=of_machine) for each in self.library_calls)

    def _read(self, reading: Code, body: list[Effect]) -> None:
        function, namespace, is_module = reading.code, reading.scope, _is_module(self.holder)
        instance = dict.fromkeys(() if is_module else function.co_varnames[: function.co_argcount][:1], self.holder)
        local = effects.local_variables(function) - instance.keys()
        scope = vars(builtins) | namespace | dict.fromkeys(local) | instance
        for effect in body:
            action, path = effect[:2]
            owner, value = (reduce(_part, steps, scope.get(path[0])) for steps in (path[1:-1], path[1:]))
            is_own = callable(value) and getattr(value, "__module__", None) == namespace["__name__"]
            self.inputs.update(path[: -1 if action == ASSIGNS else None])
            is_imported = (first := reading.definitions.get(path[0])) and first.action == IMPORTS
            if action == CALLS and not is_own and (is_imported or (path[0] in namespace and path[0] not in local)):
                self.library_calls.append((reading, effect))
            if is_own and action in (CALLS, DROPS):
                if (code := getattr(getattr(value, "__wrapped__", value), "__code__", function)) not in self.entered:
                    self.entered.add(code)
                    self._read(Code(code, namespace), effects.of(code))
            elif action == IMPORTS:
                self.imports.add(path[0].partition(".")[0])
                self.has_effects |= all(it.path[0] != path[1] or it.action in (ASSIGNS, IMPORTS) for it in body)
            elif path[0] in local:  # A new object becomes a result only by an assignment.
                if action == DROPS and path[-1] not in CONTAINER_METHODS:
                    self.has_local_calls, (start, *steps) = True, reading.without_aliases(path)
                    # A cursor, for example, belongs to a connection that was there before.
                    kinds: set[type] = set(map(type, accumulate(steps, _part, initial=scope.get(start))))
                    self.has_effects |= any(map(transient.is_handle, kinds - {ModuleType}))
            elif action == ASSIGNS or (action == DROPS and not is_output(owner, value)):
                is_global = is_module and (path[0] in namespace or action == ASSIGNS)
                is_rebound = action == ASSIGNS and len(path) == 1
                is_field = len(path) > 1 and (path[0] in instance or (is_global and not _is_module(scope.get(path[0]))))
                self.results.update([path[path[0] in instance]] if is_field or is_rebound else ())
                depth = len(path) - isinstance(path[-1], tuple)
                is_plain = depth < 3 if action == ASSIGNS else isinstance(owner, dict | list | set | deque | None)
                self.has_effects |= not (is_rebound or (is_field and is_plain))


def _is_module(value: Any) -> bool:
    return type(value) is ModuleType


def _part(value: Any, step: Any) -> Any:
    return getattr_static(value, step, None) if isinstance(step, str) else None


class Fields(NamedTuple):
    """An object of this worker that is being compared with its record."""

    number: int
    holder: Any
    own: dict[Step, Any]
    changed: Collection[Step]  # The fields to be set. At the first comparison, these are all.
    is_late: bool  # Whether the script has changed them after that.
    is_sendable: Callable[[int], bool]


def left_to_worker(setup_flags: SetupFlags, fields: Fields) -> set[Step]:
    """Return the fields that a setup has filled in the script, and will fill in this worker."""
    users, left, (number, holder, own, *_) = setup_flags.users, set[Step](), fields
    flags = {step for step in fields.changed if _has_run(users.records, number, own, step)}
    if len(keys := {step for step in flags if type(step) is not str}) > NEW_KEYS_MAX:
        flags -= keys
    module = holder.__name__ if _is_module(holder) else type(holder).__module__
    # Release 0.4 copies whatever changes after the first call, so only `setup_flags` may repeat a late setup.
    is_plain = not fields.is_late and users.records[number].kind in (graph.ROOT, graph.OBJECT)
    if flags and is_plain and module in users.code.modules:
        plain = {step for step in flags if step in own and type(own[step]) is not set}
        for function in users.code.functions(module):
            for flag, body in _guarded(function, plain, is_module=_is_module(holder)):
                if flag != function.co_name or callable(own[flag]):
                    setup = _Setup(holder, vars(sys.modules[module]), function, body)
                    if flag == function.co_name or flag in setup.results:
                        flags.discard(flag)
                        left |= _results_left(users, fields, setup, flag)
    others = (Flag(number, holder, step, own.get(step, MISSING)) for step in flags - left)
    return left.union(each.step for each in others if setup_flags.stays_blank(each))


def _results_left(users: FieldUsers, fields: Fields, setup: _Setup, flag: str) -> set[str]:
    """Return the results of a setup with a plain flag if this worker should run it, and otherwise nothing."""
    records, function, is_cache = users.records, setup.function, flag == setup.function.code.co_name
    parts = {it: part for it in setup.results if (part := records.part(fields.number, it)) is not None}
    sendable = {it: part for it, part in parts.items() if fields.is_sendable(part)}
    data = {it: part for it, part in sendable.items() if not _is_of_process(records[part].signature)}
    has_effects = setup.has_effects or sendable != parts
    # Calls on a new object usually just build the data, which the script may have changed since.
    has_others = has_effects or bool(setup.imports) or (setup.has_local_calls and not data)
    is_repeated_anyway = is_cache or setup.is_hashed
    if not (is_repeated_anyway or has_others or setup.is_local(records, fields.own, parts)):
        return set()
    changers = {} if is_repeated_anyway else _changers(users, fields.number, setup, data)
    setter = changers.get(flag)
    is_set = setter is not None and sendable == parts and all(it.action != DROPS for it in setter.effects)
    if is_set and not users.is_reached(function):
        return set()
    if changers and not has_effects:
        # The change may be under a condition, so workers must not share a temporary directory or the like for it.
        is_spelled_out = is_set and _is_spelled_out(records, records[fields.number].fields[flag])
        if is_spelled_out or (data == parts and not setup.has_query(of_machine=False)):
            return set()
    is_lazy = effects.returns_value(function.effects) or users.is_used(owners.route_to(function))
    if not is_lazy or _depends_on_script(users, fields.number, setup):
        if has_others or (is_cache and is_lazy and setup.results):
            warn(records, function)
        return set()
    for step, each in changers.items():
        if each is None or each.code.co_name != "__init__":  # That one is probably for another instance.
            reason = f"the script may have changed it, but each worker sets it up again in {function.code.co_name}"
            records.report(fields.number, step, reason)
    return setup.results


def _changers(users: FieldUsers, number: int, setup: _Setup, data: dict[str, int]) -> dict[str, Code | None]:
    """Return the results that the script may have changed, each with its setter, or None if that was in place."""
    found: dict[str, Code | None] = {it: None for it in data if data[it] in users.records.hints.changed_results}
    for step in setup.results:
        kind = users.records[data[step]].signature if step in data else ""
        route = (*users.route_of(number), step)
        setters = users.setters_of(route, is_container=kind.startswith(("builtins.", "collections.")))
        found.update((step, each) for each in setters if each.code not in setup.entered)
    return found


def _depends_on_script(users: FieldUsers, number: int, setup: _Setup) -> bool:
    """Return whether the script may have assigned a setup's results or chosen its arguments."""
    records, route, is_module = users.records, users.route_of(number), _is_module(setup.holder)
    intent = records.snapshot.intent
    named = {it for it in setup.results if not is_module or f"{setup.holder.__name__}.{it}" in intent.qualified}
    return (
        any(users.is_among((*route, it), records.uses.written) for it in named)
        or bool(is_module and named - intent.in_functions)
        or users.may_have_input(setup.function, setup.body, has_self=not is_module)
    )


def _is_spelled_out(records: graph.Records, item: Any) -> bool:
    """Return whether the value of a field is a text in the script's code, or is on its command line."""
    arguments = (word.rpartition("=")[2] for word in sys.argv[1:])
    return type(item) is not list and (item in records.hints.strings or str(item) in arguments)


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
