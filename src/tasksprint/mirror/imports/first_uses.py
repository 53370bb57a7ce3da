"""Finds the setups that a module makes on first use, and that a worker can therefore make for itself, as with `spawn`.

Such a setup is a block under a test of what it assigns, as in `if LINK is None: LINK = connect()`, or a cached
property. If its result cannot be copied, a worker keeps those fields blank. That is right only if

1. the block uses no argument, and can run again without doubling or destroying anything,
2. the script has not changed the result, which queries and inserts into a database outside its memory do not, and
3. no function that the script passes to a call relies on the setup without running it.
"""

import re
import sys
from collections.abc import Collection, Iterable, Iterator
from functools import cached_property
from inspect import CO_OPTIMIZED
from typing import Any, NamedTuple

from tasksprint.mirror.connections import is_connection
from tasksprint.mirror.imports.module_uses import ModuleUses
from tasksprint.mirror.modules.module_snapshots import ModuleSnapshots
from tasksprint.mirror.reading import passed_code
from tasksprint.mirror.reading.connection_settings import configuration_by, statements_of
from tasksprint.mirror.reading.resolved_paths import Code, in_order
from tasksprint.mirror.reading.script_code import ScriptCode
from tasksprint.pickling import effects, transient
from tasksprint.pickling.effects import ASSIGNS, CALLS, DROPS, RESULT, RETURNS, TESTS, Effect, Path
from tasksprint.worker.settings import REGISTRIES

_DESTROYING = frozenset(["remove", "rmtree", "truncate", "unlink", "write_bytes", "write_text"])
# A statement that must not be repeated on a shared database.
_happens_once = re.compile(
    r"(?i)(?:^|;)\s*(?:alter|delete|drop|insert\s+into|truncate|update|create\s+(?!temp|[\w\s]*if\s+not))"
).search
_writes = re.compile(r"(?i)\b(?:alter|create|delete|drop|insert|replace|update)\s").search
_BLANKS: tuple[Path, ...] = ((None,),), ((False,),)


class FirstUse(NamedTuple):
    function: Code
    block: list[tuple[Code, Effect]]  # With the effects of the functions that it calls.
    fields: set[Any]  # The globals, attributes and keys that it assigns.

    @property
    def registrations(self) -> set[tuple[str, str]]:
        """The registries of Python to which it adds, each with the function."""
        uses = ModuleUses()
        for code, effect in (each for each in self.block if each[1].is_for_effect):
            uses.add(effect, code)
        return {each for each in uses.unrepeated if each[0] in REGISTRIES}

    @property
    def configured(self) -> set[Any]:
        """The names of the objects in which it assigns something, and of the connections that it configures."""
        changes = ((code, it) for code, it in self.block if it.action == ASSIGNS or configuration_by(code, it))
        return {step for code, each in changes for path in code.spellings(each.path) for step in path[-2:-1]}


def among(snapshots: ModuleSnapshots, modules: Collection[str]) -> list[FirstUse]:
    """Return the setups in these modules that the script may have run, and that workers must make for themselves."""
    script, unsendable = snapshots.script, snapshots.unsendable_by_name()
    reached = script.reached_code() if unsendable or any(map(script.is_named_by_a_function, REGISTRIES)) else []
    functions = (it for it in reached if it.scope["__name__"] in modules and it.code.co_flags & CO_OPTIMIZED)
    found = []
    for setup in (*filter(None, map(_setup_in, functions)), *_cached_properties(modules if unsendable else ())):
        results = [it for name in setup.fields for it in unsendable.get(name, ())]
        if not (results or setup.registrations or setup.configured & snapshots.unsendable_names()):
            continue
        if _can_repeat(setup, results) and not _is_changed(setup, results, reached) and _is_run(setup, script):
            found.append(setup)
    return found


def assigned_by(code: Code, effect: Effect) -> list[Any]:
    """Return the global, attribute or key that an effect assigns, or the set to which it adds."""
    action, path = effect[:2]
    if action == ASSIGNS and (path[1:] or path[0] not in code.local_variables):
        return [path[-1]]
    return [path[-2]] if action == DROPS and path[1:] and path[-1] == "add" else []


def _setup_in(function: Code) -> FirstUse | None:
    for test in (each for each in function.effects if each.action == TESTS):
        line = (it for it in function.effects if it.lines.start == test.lines.start and it.action != ASSIGNS)
        tested = {effects.name_of(step) for each in line for path in (each.path, *each.arguments) for step in path}
        has_return = any(it.action == RETURNS and it.lines.start in test.lines for it in function.effects)
        for lines in (test.lines, range(test.lines.stop, sys.maxsize))[: 1 + has_return]:
            own = [each for each in function.effects if each.lines.start in lines]
            block = list(in_order(function, own, {function.code}))
            fields = {it for each in block for it in assigned_by(*each)}
            if not tested.isdisjoint(map(effects.name_of, fields)):
                return None if _uses_arguments(function, own) else FirstUse(function, block, fields)
    return None


def _uses_arguments(function: Code, block: Iterable[Effect]) -> bool:
    code = function.code
    inputs = {name for each in block for name in each.inputs}
    return bool(effects.parameters_behind(code, inputs) - {*code.co_varnames[: code.co_qualname != code.co_name]})


def _cached_properties(modules: Iterable[str]) -> Iterator[FirstUse]:
    scopes = [vars(sys.modules[name]) for name in modules if name in sys.modules]
    classes = ((scope, it) for scope in scopes for it in scope.copy().values() if issubclass(type(it), type))
    for scope, kind in classes:
        for name, each in vars(kind).items():
            if type(each) is cached_property and getattr(each.func, "__globals__", None) is scope:
                function = Code(each.func.__code__, scope)
                yield FirstUse(function, list(in_order(function, function.effects, set())), {name})


def _can_repeat(setup: FirstUse, results: list[Any]) -> bool:
    if any(map(effects.accumulates, {code.code for code, _ in setup.block})):
        return False
    calls = [(code, each) for code, each in setup.block if each.action in (CALLS, DROPS)]
    modes = (it for code, each in calls if each.path[-1] == "open" for it in code.texts_of(each))
    if any(each.path[-1] in _DESTROYING for _, each in calls) or any(re.fullmatch(r"w[bt+]*", it) for it in modes):
        return False
    return _has_memory_database(results) or not any(_happens_once(it) for each in calls for it in statements_of(*each))


def _has_memory_database(results: list[Any]) -> bool:
    return any(transient.file_of(each) == ":memory:" for each in results)


def _is_changed(setup: FirstUse, results: list[Any], reached: list[Code]) -> bool:
    """Return whether the script's code may have changed what the setup has made."""
    databases = [each for each in results if is_connection(type(each))]
    if any(hasattr(type(each), "__next__") and not is_connection(type(each)) for each in results):
        return True  # Reading a file or a generator changes it.
    is_in_memory = _has_memory_database(databases)
    keeps_state = is_in_memory or len(databases) < len(results)
    inside, getters = {(code.code, each) for code, each in setup.block}, {setup.function.code.co_name}
    parts = {code.code.co_name for code, _ in setup.block} - getters

    def rest_of(code: Code, path: Path) -> Path | None:
        """Return the steps that a path takes inside the result, or None if it does not lead there."""
        for each in code.spellings(path):
            is_global = code.scope is setup.function.scope and each[0] not in code.local_variables
            for at, step in enumerate(each):
                if step in getters and each[at + 1 : at + 2] == (RESULT,):
                    return each[at + 2 :]
                if step in setup.fields and (at or is_global):
                    return each[at + 1 :]
        return None

    for code in reversed(reached):
        if any(it.action == RETURNS and rest_of(code, it.path) == () for it in code.effects):
            getters.add(code.code.co_name)
    others = ((code, it) for code in reached for it in code.effects if (code.code, it) not in inside)
    for code, each in others:
        is_alias = not each.path[1:] and (each.path[0] in code.local_variables or each.path[0] not in setup.fields)
        rest = None if is_alias else rest_of(code, each.path)
        if each.action == ASSIGNS and rest is not None and (rest or not {*each.arguments} & {*_BLANKS}):
            return True
        if each.action not in (CALLS, DROPS):
            continue
        is_passed = any(rest_of(code, it) == () for it in each.arguments)
        is_used = each.action == DROPS and each.path[-1] not in ("close", "print") and (rest or is_passed)
        is_query = databases and not keeps_state and not (rest and each.path[-1] in effects.CONTAINER_METHODS)
        is_written = is_in_memory and any(map(_writes, statements_of(code, each)))
        is_configured = databases and configuration_by(code, each)
        if (is_used and not is_query) or is_written or is_configured or (each.path[-1] in parts and each.arguments):
            return True
    return False


def _is_run(setup: FirstUse, script: ScriptCode) -> bool:
    """Return whether the calls that need a setup run it themselves."""
    function, registries = setup.function, {top for top, _ in setup.registrations}
    names = registries | {*map(effects.name_of, setup.fields | setup.configured - {"self", "cls"})}

    def runs_it(code: Code) -> bool:
        is_property = function.code.co_name in setup.fields  # Reading a cached property runs it.
        return code.code == function.code or (is_property and function.code.co_name in code.code.co_names)

    def needs_it(code: Code) -> bool:
        return not names.isdisjoint(code.code.co_names) or bool(registries and code.scope is function.scope)

    users = [any(map(runs_it, each)) for each in passed_code.of(script) if any(map(needs_it, each))]
    is_used = effects.returns_value(function.effects) or script.is_named_by_a_function(function.code.co_name)
    return all(users) and bool(users or (is_used and not registries))
