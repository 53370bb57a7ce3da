"""Finds the parts of modules that the script's code names, and those of libraries that it may change."""

from collections.abc import Container, Sequence
from contextlib import suppress
from functools import cache
from itertools import islice
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any

from tasksprint.executor.pickling.library_objects import Place, name_of, place_of
from tasksprint.mirror.imports import library_stores
from tasksprint.mirror.reading.resolved_paths import Code, called_from
from tasksprint.pickling import bytecode, effects
from tasksprint.pickling.effects import ASSIGNS, Effect
from tasksprint.pickling.layout import has_identity, is_descriptor, is_proxy, own_dict
from tasksprint.pickling.module_locations import is_library

_FUNCTIONS = ("function", "builtin_function_or_method", "cython_function_or_method")


class ModuleUses:
    """What some code does with the attributes of modules and classes."""

    def __init__(self) -> None:
        # The `id` of each object inside which it assigns something, and of each lazy wrapper, such as Django's
        # `default_storage`, whose method it calls for an effect.
        self.written_into: set[int] = set()
        self.assigned: set[Place] = set()  # The attributes of modules and classes that it assigns.
        self.unrepeated: set[tuple[str, str]] = set()  # The libraries that it changes invisibly, with the function.
        self.places: dict[Place, None] = {}  # The parts of libraries that the code may change.
        self.intercepted: dict[str, list[str]] = {}  # By module. See `library_stores.intercepted`.

    def add_changes_by(self, functions: Sequence[Code], running: Container[CodeType] = ()) -> None:
        """Record the parts of modules that functions may change. What they only read is not their concern.

        A patch under a test such as `if id(Model) not in DONE:` is left out, because a worker may repeat it.
        """
        lazy_setups = (it for it in functions if it.code not in running and _tests_globals(it) and _uses_a_result(it))
        set_up_lazily = cache(lambda: {each.code for each in islice(called_from(lazy_setups), len(functions))})
        for code in functions:
            found, declared = ModuleUses(), bytecode.globals_assigned(code.code)
            for each in code.effects:
                if each.is_for_effect or (each.action == ASSIGNS and each.path[1:]):
                    found.add(each, code)
                elif each.action == ASSIGNS and each.path[0] in declared:
                    found.assigned.add(Place(code.scope["__name__"], "", each.path[0]))
                if assigned := library_stores.intercepted(each, code):
                    self.intercepted.setdefault(assigned[0], []).append(assigned[1])
            self.places |= found.places
            if found.assigned and not _tests_globals(code):
                # If the test is in a caller, only a patch that wraps the old value does harm when it is repeated.
                read = set(code.code.co_consts).union(*(it.path for it in code.effects if it.action != ASSIGNS))
                self.assigned |= {
                    it for it in found.assigned if it.name not in read or code.code not in set_up_lazily()
                }

    def add(self, effect: Effect, code: Code) -> None:
        """Record the parts of libraries, and the modules, that an effect may change."""
        if effect.action == effects.DECORATES and effect.path[-1] == effects.RESULT:  # As in `@register("name")`.
            effect = effect._replace(path=effect.path[:-1])
        with suppress(Exception):  # A proxy may raise anything when it is inspected.
            value = code.value_of(effect.path[:1])
            self._follow(effect, code.scope.get(effect.path[0]) if value is None else value)
            stored = library_stores.arguments_stored(effect, code) if effect.is_for_effect else ()
            self.places.update(dict.fromkeys(stored))

    def _follow(self, effect: Effect, value: Any) -> None:
        """Follow the path of an effect, whose variable has this value."""
        is_only_called = is_descriptor(type(value)) and effect.path[1:2] in ((), (effects.RESULT,))
        is_function = is_only_called or type(value) is FunctionType
        if _may_change(effect, value) and not is_function and (owner := place_of(value)):
            self.places[owner] = None
        place = Place("", "", "")
        for position, name in enumerate(effect.path[1:], 2):
            is_module = issubclass(type(value), ModuleType)
            if name == "__dict__" and is_module:
                break
            if not (is_module or issubclass(type(value), type)) or not name.isidentifier():
                is_wrapper = hasattr(type(value), "__getattr__") and not has_identity(type(value))
                if effect.action == ASSIGNS or (effect.is_for_effect and is_wrapper):
                    self.written_into.add(id(value))
                return
            if not is_module and position < len(effect.path):
                value = library_stores.owner_of(value, name)
            module, holder = (own_dict(value)["__name__"], "") if is_module else name_of(value)
            place = Place(module, holder, name)
            value = own_dict(value).get(name)  # This does not load a lazily imported module.
            is_data = _may_change(effect, value) and not is_descriptor(type(value)) and not name.startswith("__")
            if (effect.action, position) == (ASSIGNS, len(effect.path)):
                self.assigned.add(place)
            if is_library(place.module) and (is_data or place in self.assigned):
                self.places[place] = None
        if type(value) is MethodType and effect.is_for_effect and (owner := place_of(value.__self__)):
            self.places[owner] = None
        elif type(value).__name__ in _FUNCTIONS and is_library(module := value.__module__ or place.module):
            top = module.partition(".")[0].lstrip("_")
            if effect.is_for_effect and (registries := library_stores.registries_of(top)):
                self.places.update(dict.fromkeys(registries))
            elif library_stores.is_unseen(effect, value, top):
                self.unrepeated.add((top, value.__name__))
            elif type(value) is FunctionType:
                self.places.update(dict.fromkeys(library_stores.globals_changed(effect, value, top)))


def _tests_globals(function: Code) -> bool:
    lines = {each.lines.start for each in function.effects if each.action == effects.TESTS}
    names = {each.path[0] for each in function.effects if each.lines.start in lines} - function.local_variables
    return any(not callable(function.scope[name]) for name in names & function.scope.keys())


def _uses_a_result(function: Code) -> bool:
    """Return whether a test may depend on a call such as `id(Model)`, and so have another outcome in a worker."""
    return any(each.action == effects.CALLS for each in function.effects)


def _may_change(effect: Effect, value: Any) -> bool:
    return has_identity(type(value)) or (is_proxy(type(value)) and (effect.is_for_effect or effect.action == ASSIGNS))
