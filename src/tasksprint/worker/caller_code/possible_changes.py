"""Tells from the code of the script and its modules whether it may have changed a field that differs in a worker."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from inspect import CO_VARKEYWORDS
from types import CodeType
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
    def top(self) -> Step:
        """The global in which the field lies."""
        return (*self.route, self.step)[1]

    @property
    def name(self) -> Any:
        return effects.name_of(self.step)


class PossibleChanges:
    def __init__(self, records: graph.Records, code: UserCode) -> None:
        self.records, self.code = records, code

    def may_be_changed(self, field: Difference) -> bool:
        return field.route[0] in self.records.snapshot.intent.passed or self.may_assign(field.top, field.name)

    def is_named(self, field: Difference) -> bool:
        return field.name in self.records.hints.strings or self.may_assign(field.top, field.name, by_name=True)

    def is_within_reach(self, field: Difference) -> bool:
        """Return whether the script names an object through which a method could change the field."""
        is_constant = len(field.route) == 1 and not layout.has_identity(type(field.own))
        return not (is_constant or self.records.snapshot.intent.mentioned.isdisjoint([field.top, field.name]))

    def has_setattr(self, field: Difference) -> bool:
        """Return whether the script names a method of the field's object that uses `setattr`."""
        kind, mentioned = self.records[field.holder].signature, self.records.snapshot.intent.mentioned
        users = self.code.functions_with("setattr")
        return any(
            it.co_name in mentioned and f"{home}.{it.co_qualname}" == f"{kind}.{it.co_name}" for home, it in users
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
        code, mentioned = self.code, self.records.snapshot.intent.mentioned
        users = (each for word in (top, name, "globals") for each in code.functions_with(word))
        return (
            (each, effect)
            for module, each in users
            if module in sys.modules
            if not (each.co_name.endswith("__") and each.co_qualname != each.co_name)
            if each.co_name in mentioned or code.is_used_by_a_function(each.co_name)
            for effect in effects.of(each)
            if _assigns(effect, top, name, by_name) and effect.path[0] not in (effects.local_variables(each) & {top})
        )


def _assigns(effect: effects.Effect, top: Step, name: object, by_name: bool) -> bool:
    *holder, last = effect.path
    if effect.action == effects.ASSIGNS and last != effects.COMPUTED_KEY:
        return bool(effects.name_of(last) == name if holder else last == top)
    if effect.action == effects.DROPS and len(effect.keywords) == len(effect.arguments):
        return name in effect.keywords
    # The key is computed, so it may be any in the object. A method of a generator only draws or seeds.
    is_inside = "globals" in holder or (top in holder and top != name)
    return effect.action in (effects.ASSIGNS, effects.DROPS) and is_inside and not by_name
