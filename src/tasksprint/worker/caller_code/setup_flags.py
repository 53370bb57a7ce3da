"""Finds a one-time setup whose flag is neither a plain global nor an attribute of `self` (see `one_time_setups`).

Examples are `if not state.done:`, `if not cls._ready:` and `if name not in SEEN:`. Release 0.4 copies such a flag, and
programs rely on that where the setup writes a file or loads data. So a worker runs it again only if all that it does is
to change a registry of the standard library or a database in memory, which a worker would certainly lack. A call of
another library does not count. Its effect may have been copied, and repeating it may undo the script's later changes.
"""

from __future__ import annotations

import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from inspect import getattr_static
from types import BuiltinFunctionType, CodeType, FunctionType, ModuleType
from typing import Any, NamedTuple

from tasksprint.worker.caller_code import owners
from tasksprint.worker.caller_code.field_users import FieldUsers
from tasksprint.worker.caller_code.object_graph import Records
from tasksprint.worker.caller_code.resolved_paths import Code, Instance, is_user_scope
from tasksprint.worker.pickling import effects, layout, transient
from tasksprint.worker.pickling.effects import ASSIGNS, CALLS, DROPS, TESTS, Effect, Path
from tasksprint.worker.pickling.layout import Step
from tasksprint.worker.settings import REGISTRIES

# What a step of a setup changes. _DATA is in the flag's place, and a _DATABASE is in memory.
_NOTHING, _FLAG, _DATA, _REGISTRY, _DATABASE, _OTHER = range(6)
_REGISTRIES = REGISTRIES - {"builtins"}


class _Setup(NamedTuple):
    function: Code
    block: list[Effect]  # It starts with the test of the flag, and sets it.
    changes: set[int]


class Flag(NamedTuple):
    """A field that is blank in this process, and set in the script."""

    number: int  # That of the holder's record.
    holder: Any
    step: Step
    blank: Any  # A container is filled in place, and other modules may have imported it.

    @property
    def name(self) -> Any:
        return effects.name_of(self.step)

    @property
    def is_container(self) -> bool:
        return type(self.blank) in (dict, list, set)

    @property
    def is_blank(self) -> bool:
        return layout.follow(self.holder, [self.step]) is self.blank and not (self.is_container and self.blank)

    @property
    def is_in_data(self) -> bool:
        """Whether the holder is a dict or an instance, which code may read as a whole."""
        return not callable(self.holder) and type(self.holder) is not ModuleType

    def is_on(self, code: Code, path: Path) -> bool:
        """Return whether a path in some code leads to the field, or through it."""
        if self.step not in path:
            return False
        kinds = self.holder.__mro__ if issubclass(type(self.holder), type) else ()
        name = f"{code.scope['__name__']}:{code.code.co_qualname}"
        is_method = any(name.startswith(f"{each.__module__}:{each.__qualname__}.") for each in kinds)
        if is_method and path[0] in ("type", *code.code.co_varnames[:1]):
            return True
        found, at = code.objects_on(path), path.index(self.step)
        return found[at] is self.holder or (self.is_container and found[at + 1] is self.blank)

    def is_read_by(self, code: Code, effect: Effect) -> bool:
        """Return whether an effect reads the field, also as `getattr(holder, "flag")` or `"flag" in holder`."""
        if effect.action == ASSIGNS:
            return False
        paths = (effect.path[:-1] or ("",), *effect.arguments) if effect.action == CALLS else [effect.path]
        has_key = any(type(each[0]) is tuple for each in effect.arguments[:1])
        is_whole = type(self.step) is tuple and not has_key if effect.action == CALLS else self.is_in_data
        may_mean = is_whole or ((self.name,),) in effect.arguments
        return self.is_on(code, effect.path) or (may_mean and any(self.is_on(code, (*it, self.step)) for it in paths))

    def is_read_through_self(self, code: Code, effect: Effect) -> bool:
        """Return whether a method of the holder's class, or of a related one, reads the field."""
        path, own = effect.path[:2], owners.of_object(self.holder)
        if effect.action == ASSIGNS or path[1:] != (self.step,) or path[0] not in code.code.co_varnames[:1]:
            return False
        return any(own and it and owners.are_related(own, it) for _, it in owners.at_end(code, path, [self.name]))


class SetupFlags:
    def __init__(self, users: FieldUsers) -> None:
        self.users = users
        self._copied = defaultdict[object, list[Flag]](list)  # By name. A later module may have a setup for one.
        self._blank: list[Flag] = []  # A later module may read one.
        self._modules = set[str]()  # Those for which they have been checked again.
        self._databases: list[tuple[Flag, Any, object]] = []  # Those of the flags that are left, with their contents.

    def stays_blank(self, flag: Flag) -> bool:
        """Decide whether this worker keeps its blank flag, and so runs the setup."""
        is_repeated = self._is_repeated(flag)
        (self._blank if is_repeated else self._copied[flag.name]).append(flag)
        return is_repeated

    def revise_for(self, module: str) -> list[Flag]:
        """Decide again after an import. Reset the flags of the module's setups, and return those that it reads."""
        if module in self._modules:
            return []
        self._modules.add(module)
        blank, self._blank = [each for each in self._blank if each.is_blank], []
        needed = [each for each in blank if not self.stays_blank(each)]
        names = [it for it in self._copied if any(home == module for home, _ in self.users.code.functions_with(it))]
        for flag in filter(self.stays_blank, [each for name in names for each in self._copied.pop(name)]):
            if flag.is_container:
                flag.blank.clear()
            layout.set_field(flag.holder, flag.step, flag.blank)
        return needed

    def done_by_initializer(self) -> list[Flag]:
        """Return the flags that are still blank, although the database of their setup has been filled."""
        return [it for it, link, state in self._databases if it.is_blank and transient.state_of_handle(link) != state]

    def _is_repeated(self, flag: Flag) -> bool:
        """Return whether a flag's setups can run again. Warn if they cannot, and the worker lacks their effects."""
        users, setups = self.users, list(self._setups(flag))
        if not (lacking := [each for each in setups if each.changes & {_REGISTRY, _DATABASE}]):
            return False
        route = (*users.route_of(flag.number), flag.step)
        if users.is_among(route, users.records.uses.written):
            return False
        has_self, has_registry = issubclass(type(flag.holder), type), not _REGISTRIES.isdisjoint(users.records.roots)
        if (
            len(lacking) < len(setups)
            or any(each.changes & {_DATA, _OTHER} for each in setups)
            or any(has_registry and _REGISTRY in each.changes for each in setups)  # The script has entries of its own.
            or any(users.may_have_input(each.function, each.block, has_self=has_self) for each in setups)
            or self._may_be_seen_blank(flag, route, setups)
        ):
            warn(users.records, lacking[0].function)
            return False
        databases = {_database_of(*step) for each in setups for step in _steps(each.function, each.block)} - {None}
        self._databases += ((flag, each, transient.state_of_handle(each)) for each in databases)
        return True

    def _may_be_seen_blank(self, flag: Flag, route: layout.Route, setups: list[_Setup]) -> bool:
        """Return whether the script uses a flag, or a function of a module may read it before a setup has run."""
        users, uses, whole = self.users, self.users.records.uses, route[:-1] if flag.is_in_data else route
        # The script's running code may have added to a container.
        names = uses.mentioned if flag.is_container else uses.in_functions
        if users.is_among(whole, names) or (type(flag.step) is str and users.is_among(route, names)):
            return True
        return any(
            _reads_early(it, flag, setups) for step in {whole[-1], flag.step} for it in self._functions_with(step)
        )

    def _setups(self, flag: Flag) -> Iterator[_Setup]:
        for code in self._functions_with(flag.step):
            lines = {each.lines.start for each in code.effects if flag.is_read_by(code, each)}
            for line in lines.intersection(each.lines.start for each in code.effects if each.action == TESTS):
                block = effects.guarded_at(code.code, line)
                if (changes := {_changed_by(*each, flag) for each in _steps(code, block)}) & {_FLAG, _DATA}:
                    yield _Setup(code, block, changes)

    def _functions_with(self, step: Step) -> Iterator[Code]:
        return (it for it in self.users.functions_with(effects.name_of(step)) if it.scope["__name__"] in sys.modules)


def _reads_early(code: Code, flag: Flag, setups: list[_Setup]) -> bool:
    """Return whether a function reads a flag before it has run or called one of its setups."""
    starts = {each.block[0].lines.start for each in setups if each.function.code == code.code}
    for each in code.effects:
        callee = code.callee(each) if each.action in (CALLS, DROPS) else None
        if each.lines.start in starts or (callee and any(it.function.code == callee.code for it in setups)):
            return False
        if flag.is_read_by(code, each) or flag.is_read_through_self(code, each):
            return True
    return False


def warn(records: Records, function: Code) -> None:
    records.warn(
        f"the script has run the one-time setup in {function.scope['__name__']}.{function.code.co_name}, and the "
        "workers may not have all of its effects, or may have them twice: call it in an initializer instead"
    )


def is_output(holder: Any, called: Any) -> bool:
    """Return whether a call only prints, logs or waits."""
    is_logging = "logging" in (type(holder).__module__, getattr_static(holder, "__name__", None))
    return is_logging or called is print or called is time.sleep


def _steps(code: Code, block: list[Effect], entered: set[CodeType] | None = None) -> Iterator[tuple[Code, Effect]]:
    """Yield some effects, with those of the user's functions in place of their calls."""
    entered = entered or {code.code}
    for each in block:
        callee = code.callee(each) if each.action in (CALLS, DROPS) else None
        if callee is None or not is_user_scope(callee.scope):
            yield code, each
        elif callee.code not in entered:
            entered.add(callee.code)
            yield from _steps(callee, callee.effects, entered)


def _changed_by(code: Code, effect: Effect, flag: Flag) -> int:
    action, path = effect[:2]
    if action not in (ASSIGNS, DROPS):
        return _NOTHING
    if flag.is_on(code, path):
        is_constant = bool(effect.arguments) and type(effect.arguments[0][0]) is tuple
        return _FLAG if is_constant or type(flag.blank) is set else _DATA
    is_local, first = path[0] in code.local_variables, code.definitions.get(path[0])
    found = code.objects_on(path)
    is_new = is_local and (type(found[1]) is Instance or _source_of(code, path) == ("",))
    if action == ASSIGNS:
        return _NOTHING if is_new or (is_local and not path[1:]) else _OTHER
    if (is_new and path[-1] in effects.CONTAINER_METHODS) or path == ("print",) or is_output(*found[-2:]):
        return _NOTHING
    if _database_of(code, effect) is not None:
        return _DATABASE
    module = first.path[0] if is_local and first and first.action == effects.IMPORTS else _module_of(found[1])
    is_registry = module.partition(".")[0].lstrip("_") in _REGISTRIES and effects.RESULT not in path
    return _REGISTRY if is_registry else _OTHER


def _source_of(code: Code, path: Path) -> Path:
    """Return what a path's variable is first assigned if that is local, and otherwise the path."""
    first = code.definitions.get(path[0]) if path[0] in code.local_variables else None
    return first.arguments[0] if first and first.arguments else path


def _database_of(code: Code, effect: Effect) -> Any:
    """Return the database in memory that a statement uses, directly or through a cursor."""
    found = code.objects_on(effect.path) + code.objects_on(_source_of(code, effect.path))
    return next((it for it in found if effect.action == DROPS and set(transient.database_files(it)) == {""}), None)


def _module_of(value: Any) -> str:
    is_function = type(value) in (FunctionType, BuiltinFunctionType)
    return str(value.__module__) if is_function else value.__name__ if type(value) is ModuleType else ""
