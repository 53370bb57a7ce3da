"""Finds a one-time setup whose flag is neither a plain global nor an attribute of `self` (see `one_time_setups`).

Examples are `if not state.done:`, `if not cls._ready:` and `if name not in SEEN:`. Release 0.4 copies such a flag, and
programs rely on that where the setup writes a file or loads data. So a worker runs it again only if all that it does is
to change something in the process that no copy would have, such as a registry or a database in memory.
"""

from __future__ import annotations

import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from inspect import getattr_static
from types import BuiltinFunctionType, CodeType, FunctionType, ModuleType
from typing import Any, NamedTuple

from tasksprint.worker import settings
from tasksprint.worker.caller_code import owners
from tasksprint.worker.caller_code.field_users import FieldUsers
from tasksprint.worker.caller_code.object_graph import Records
from tasksprint.worker.caller_code.resolved_paths import Code, Instance, is_user_scope
from tasksprint.worker.pickling import effects, layout, transient
from tasksprint.worker.pickling.effects import ASSIGNS, CALLS, DROPS, Effect, Path
from tasksprint.worker.pickling.layout import Step
from tasksprint.worker.pickling.module_locations import is_user_module, location_of

# What a step of a setup does: it sets the flag, has an effect that a worker certainly lacks, has one in a library that
# a worker may lack, or does anything else that lasts.
_SETS_FLAG, _IS_LOST, _MAY_BE_LOST, _OTHER = range(4)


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

    def is_on(self, code: Code, path: Path) -> bool:
        """Return whether a path in some code leads to the field, or through it."""
        if self.step not in path:
            return False
        kinds = self.holder.__mro__ if issubclass(type(self.holder), type) else ()
        is_method = any(code.code.co_qualname.startswith(f"{each.__qualname__}.") for each in kinds)
        if is_method and path[0] in ("type", *code.code.co_varnames[:1]):
            return True
        found, at = code.objects_on(path), path.index(self.step)
        return found[at] is self.holder or (self.is_container and found[at + 1] is self.blank)

    def is_read_by(self, code: Code, effect: Effect) -> bool:
        """Return whether an effect reads the field, also as `getattr(holder, "flag")` or `"flag" in holder`."""
        if effect.action == ASSIGNS:
            return False
        paths = (effect.path[:-1] or ("",), *effect.arguments) if effect.action == CALLS else [effect.path]
        is_named = ((self.name,),) in effect.arguments or type(self.step) is tuple
        return self.is_on(code, effect.path) or (is_named and any(self.is_on(code, (*it, self.step)) for it in paths))


class SetupFlags:
    def __init__(self, users: FieldUsers) -> None:
        self.users = users
        self._copied = defaultdict[object, list[Flag]](list)  # By name. A later module may have a setup for one.
        self._modules = set[str]()  # Those for which they have been checked again.

    def leaves(self, flag: Flag) -> bool:
        """Return whether this worker keeps its blank flag. Warn if it will lack the effects of a setup."""
        if not (is_left := self._is_left(flag)):
            self._copied[flag.name].append(flag)
        return is_left

    def reset_for(self, module: str) -> None:
        """Reset the flags that were copied before a module was imported, and must be blank for its setups."""
        if module in self._modules:
            return
        self._modules.add(module)
        names = [it for it in self._copied if any(home == module for home, _ in self.users.code.functions_with(it))]
        for flag in filter(self.leaves, [each for name in names for each in self._copied.pop(name)]):
            if flag.is_container:
                flag.blank.clear()
            layout.set_field(flag.holder, flag.step, flag.blank)

    def _is_left(self, flag: Flag) -> bool:
        users, found, is_repeatable = self.users, [], True
        for code in (it for it in users.functions_with(flag.name) if it.scope["__name__"] in sys.modules):
            if lines := {each.lines.start for each in code.effects if flag.is_read_by(code, each)}:
                blocks = (block for test, block in effects.conditional(code.code) if test.lines.start in lines)
                kinds = ((it, {_kind(*each, flag) for each in _steps(code, it, {code.code})}) for it in blocks)
                own = [(code, block, its) for block, its in kinds if _SETS_FLAG in its]
                found += own
                is_repeatable &= bool(own)  # Otherwise this function relies on a setup that may not run before it.
        if not any(its & {_IS_LOST, _MAY_BE_LOST} for *_, its in found):
            return False
        route, uses = (*users.route_of(flag.number), flag.step), users.records.uses
        if users.is_among(route, uses.written):
            return False
        has_self = issubclass(type(flag.holder), type)
        for code, block, its in found:
            is_repeatable &= _OTHER not in its and not has_input(users, code, block, has_self=has_self)
        if is_repeatable and not users.is_among(route, uses.in_functions):
            return True
        for code in (code for code, _, its in found if _IS_LOST in its):
            warn(users.records, code)
        return False


def has_input(users: FieldUsers, function: Code, body: list[Effect], *, has_self: bool) -> bool:
    """Return whether the script may have given a setup the arguments that it uses."""
    code, route = function.code, owners.route_to(function)
    parameters = code.co_varnames[has_self : code.co_argcount + code.co_kwonlyargcount]
    return users.is_among(route, users.records.uses.mentioned) and any(each.path[0] in parameters for each in body)


def warn(records: Records, function: Code) -> None:
    records.warn(
        f"the script has run the one-time setup in {function.scope['__name__']}.{function.code.co_name}, and the "
        "workers may not have all of its effects, or may have them twice: call it in an initializer instead"
    )


def is_output(holder: Any, called: Any) -> bool:
    """Return whether a call only prints, logs or waits."""
    is_logging = "logging" in (type(holder).__module__, getattr_static(holder, "__name__", None))
    return is_logging or called is print or called is time.sleep


def _steps(code: Code, block: list[Effect], entered: set[CodeType]) -> Iterator[tuple[Code, Effect]]:
    """Yield some effects, with those of the user's functions in place of their calls."""
    for each in block:
        callee = code.callee(each) if each.action in (CALLS, DROPS) else None
        if callee is None or not is_user_scope(callee.scope):
            yield code, each
        elif callee.code not in entered:
            entered.add(callee.code)
            yield from _steps(callee, callee.effects, entered)


def _kind(code: Code, effect: Effect, flag: Flag) -> int | None:
    action, path = effect[:2]
    if action not in (ASSIGNS, DROPS):
        return None
    if flag.is_on(code, path):
        return _SETS_FLAG
    is_local, first = path[0] in effects.local_variables(code.code), code.definitions.get(path[0])
    found, source = code.objects_on(path), first.arguments[0] if is_local and first and first.arguments else ()
    is_new = is_local and (type(found[1]) is Instance or source == ("",))
    if action == ASSIGNS:
        return None if is_new or (is_local and not path[1:]) else _OTHER
    if (is_new and path[-1] in effects.CONTAINER_METHODS) or path == ("print",) or is_output(*found[-2:]):
        return None
    if any(map(transient.is_in_memory, found + code.objects_on(source or path))):  # A cursor comes from its database.
        return _IS_LOST
    is_imported = is_local and first and first.action == effects.IMPORTS
    return _kind_of_call(code, effect, first.path[0] if first and is_imported else _module_of(found[1]))


def _kind_of_call(code: Code, call: Effect, module: str) -> int:
    top = module.partition(".")[0].lstrip("_")
    if not top or effects.RESULT in call.path or top in settings.COVERED or top in sys.stdlib_module_names:
        is_registry = top in settings.REGISTRIES - {"builtins"} and effects.RESULT not in call.path
        return _IS_LOST if is_registry else _OTHER
    # A function that gets data, or only constants such as the name of a command, may act outside the process.
    given = [callable(code.value_of(each)) for each in call.arguments if type(each[0]) is not tuple]
    is_registration = all(given) and (bool(given) or not call.arguments)
    return _MAY_BE_LOST if is_registration and not is_user_module(top, location_of(top)) else _OTHER


def _module_of(value: Any) -> str:
    is_function = type(value) in (FunctionType, BuiltinFunctionType)
    return str(value.__module__) if is_function else value.__name__ if type(value) is ModuleType else ""
