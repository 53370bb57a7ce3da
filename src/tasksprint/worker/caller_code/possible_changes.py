"""Tells from the code of the script and its modules whether it may have changed a field that differs in a worker."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from functools import lru_cache
from inspect import CO_VARKEYWORDS
from types import CodeType, FunctionType
from typing import Any, NamedTuple

from tasksprint.worker.caller_code import object_graph as graph
from tasksprint.worker.caller_code.user_code import UserCode
from tasksprint.worker.pickling import effects, layout
from tasksprint.worker.pickling.layout import Route, Step


class Difference(NamedTuple):
    """A field of the object `holder`, which `route` leads to, with the worker's value and the script's."""

    holder: int
    route: Route
    step: Step
    own: Any
    other: Any

    @property
    def full_route(self) -> Route:
        return (*self.route, self.step)

    @property
    def top(self) -> Step:
        """The global in which the field lies."""
        return self.full_route[1]

    @property
    def name(self) -> Any:
        return effects.name_of(self.step)


class PossibleChanges:
    def __init__(self, records: graph.Records, code: UserCode) -> None:
        self.records, self.code = records, code

    def may_be_changed(self, field: Difference) -> bool:
        is_passed = field.route[0] in self.records.snapshot.intent.passed
        return is_passed or self.may_assign(field.top, field.name) or self._is_nonlocal(field)

    def is_named(self, field: Difference) -> bool:
        is_string = field.name in self.records.hints.strings
        return is_string or self.may_assign(field.top, field.name, by_name=True) or self._is_nonlocal(field)

    def _is_nonlocal(self, field: Difference) -> bool:
        """Return whether the field is a variable that a closure assigns, and that closure is a global in use."""
        if field.step != "cell_contents":
            return False
        cell = layout.follow(module := sys.modules[str(field.route[0])], field.route[1:])
        return any(
            (effect.action, effect.path) == (effects.ASSIGNS, (variable,))
            for name, function in layout.fields_of(module).items()
            if type(function) is FunctionType
            for variable, each in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True)
            if each is cell and self._is_in_use(str(name))
            for effect in effects.of(function.__code__)
        )

    def _is_in_use(self, function: str) -> bool:
        return function in self.records.snapshot.intent.mentioned or self.code.is_used_by_a_function(function)

    def is_within_reach(self, field: Difference) -> bool:
        """Return whether the script names an object through which a method could change the field."""
        is_constant = len(field.route) == 1 and not layout.has_identity(type(field.own))
        return not (is_constant or self.records.snapshot.intent.mentioned.isdisjoint([field.top, field.name]))

    def has_setattr(self, field: Difference) -> bool:
        """Return whether the script names a method of the field's object that assigns computed attributes."""
        kind, mentioned = self.records[field.holder].signature, self.records.snapshot.intent.mentioned
        return any(
            word == "setattr" or any(each.may_compute_name and word in each.path for each in effects.of(it))
            for word in graph.DYNAMIC_ACCESS
            for home, it in self.code.functions_with(word)
            if it.co_name in mentioned and f"{home}.{it.co_qualname}" == f"{kind}.{it.co_name}"
        )

    def may_compute_name(self, field: Difference) -> bool:
        computed = self.records.hints.computed
        if "setattr" in self.records.snapshot.intent.mentioned or computed & graph.DYNAMIC_ACCESS:
            return True
        # A function that takes keywords gets the names that its callers spell out, unless they unpack a dict.
        return any(
            not code.co_flags & CO_VARKEYWORDS or code.co_name in computed
            for code, effect in self._assigning(field.top, field.name)
            if effect.may_compute_name
        ) or self.code.is_used_by_a_function("setattr")

    def may_assign(self, top: Step, name: object, *, by_name: bool = False) -> bool:
        return any(self._assigning(top, name, by_name=by_name))

    def _assigning(
        self, top: Step, name: object, *, by_name: bool = False
    ) -> Iterator[tuple[CodeType, effects.Effect]]:
        """Yield the functions in use, other than special methods, that may assign a field in a global, and how."""
        users = (each for word in (top, name, "globals") for each in self.code.functions_with(word))
        return (
            (each, effect)
            for module, each in users
            if module in sys.modules
            if not (each.co_name.endswith("__") and each.co_qualname != each.co_name)
            if self._is_in_use(each.co_name)
            for effect in _without_aliases(each)
            if _assigns(effect, top, name, by_name) and effect.path[0] not in (effects.local_variables(each) & {top})
        )


@lru_cache(4_096)
def _without_aliases(function: CodeType) -> list[effects.Effect]:
    """Return a function's effects, with `ROWS[...][at] = 0` in place of `for row in ROWS: row[at] = 0`."""
    found, aliases, local = [], dict[Any, effects.Path](), effects.local_variables(function)
    for each in effects.of(function):
        if each.action == effects.ASSIGNS and each.path[1:]:
            each = each._replace(path=aliases.get(each.path[0], each.path[:1]) + each.path[1:])
        elif each.action == effects.ASSIGNS and each.path[0] in local and each.arguments:
            value = aliases.get(each.arguments[0][0], each.arguments[0][:1]) + each.arguments[0][1:]
            aliases[each.path[0]] = each.path if value[-1] == effects.RESULT or type(value[0]) is tuple else value
        found.append(each)
    return found


def _assigns(effect: effects.Effect, top: Step, name: object, by_name: bool) -> bool:
    *holder, last = effect.path
    if effect.action == effects.ASSIGNS and last != effects.COMPUTED_KEY:
        return bool(effects.name_of(last) == name if holder else last == top)
    if effect.action == effects.DROPS and len(effect.keywords) == len(effect.arguments):
        return name in effect.keywords
    # The key is computed, so it may be any in the object. A method of a generator only draws or seeds.
    is_inside = "globals" in holder or (top in holder and top != name)
    return effect.action in (effects.ASSIGNS, effects.DROPS) and is_inside and not by_name
