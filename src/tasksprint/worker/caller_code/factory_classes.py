"""Compares a module's value that has classes without an importable name, such as those that a function makes.

Loading the script's pickle would create each of them again, and a metaclass or `__init_subclass__` would register the
copy. For the comparison, the worker's own classes therefore stand in for the script's.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import cached_property
from types import FunctionType
from typing import Any

from tasksprint.worker.pickling import by_value, layout, trial_copies


class StandIns:
    """The classes in the worker's value `own`. An unpickler gets `replacements` for the functions that build one."""

    def __init__(self, own: Any, number_of: trial_copies.NumberOf) -> None:
        self._own, self._number_of = own, number_of
        self._state: dict[str, Any] = {}  # The attributes of the script's outermost class, which is filled last.
        self.are_used = False

    def replacements(self) -> dict[int, Any]:
        return {id(by_value.tracked_class): self._find, id(by_value.fill_new_class): self._note_state}

    def differences(self) -> Iterator[tuple[str, Any, Any]]:
        """If the value is a class, yield each attribute that differs, with the worker's value and the script's."""
        for name, other in self._state.items() if issubclass(type(self._own), type) else ():
            own = vars(self._own).get(name, layout.MISSING)
            if not trial_copies.are_equal(_data_in(own), _data_in(other)):
                yield name, own, other

    def _find(self, identifier: str, make: object, arguments: tuple[Any, ...]) -> type:
        self.are_used = True
        return self._by_name[arguments[1]]  # All forms of `by_value.skeleton_of` have the name there.

    def _note_state(self, kind: type, state: dict[str, Any]) -> None:
        self._state = state

    @cached_property
    def _by_name(self) -> dict[str, type]:
        found: dict[str, type] = {}

        def visit(part: Any) -> int | None:
            if issubclass(type(part), type) and part.__name__ not in found and not by_value.is_importable(part):
                found[part.__name__] = part
            return self._number_of(part)

        visit(self._own)
        trial_copies.digest(self._own, visit)
        return found


def _data_in(attribute: Any) -> Any:
    """Return what can be compared of a class's attribute. For a method, that is its code and its captured constants."""
    if type(attribute) is FunctionType:
        captured = (layout.follow(each, ["cell_contents"]) for each in attribute.__closure__ or ())
        return attribute.__code__.co_code, *filter(layout.is_atom, captured)
    return attribute if layout.is_atom(attribute) or type(attribute) in (list, dict, set) else None
