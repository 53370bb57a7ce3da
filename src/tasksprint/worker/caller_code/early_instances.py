"""Repairs the instances that are loaded before their class has its methods, because the class holds them.

After `Unit.KNOWN = {Unit("m")}`, that instance is hashed by its address, and does not get its `__setstate__` called.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from tasksprint.worker.pickling import layout, notices, trial_copies


class EarlyInstances:
    def __init__(self) -> None:
        self._loaded: dict[type, list[Any]] = {}  # The objects that were unpickled while each class was empty.

    def note(self, kind: type, loaded: Iterable[Any]) -> None:
        """Take the objects of a class that has just been filled. In a cycle, only the first time counts."""
        if vars(kind).get("__hash__") or _restores_state(kind):
            self._loaded.setdefault(kind, list(loaded))

    def repair(self, script: object) -> None:
        """Call this when all globals are loaded, because the methods may use them."""
        loaded, self._loaded, holders = self._loaded, {}, list[Any]()
        for kind, objects in loaded.items():
            instances = {id(each): each for each in objects if kind in type(each).__mro__}
            holders += objects if instances and vars(kind).get("__hash__") else ()
            for each in instances.values() if _restores_state(kind) else ():
                if layout.pickling_owners(type(each)) == [kind]:
                    _set_state(each)
        holders = [each for each in holders if each is not vars(script) and not issubclass(type(each), tuple)]
        frozen = {id(each): new for each in holders if (new := _rehashed(each)) is not each}
        for each in [*holders, script] if frozen else ():
            layout.replace_in(each, frozen)


def _restores_state(kind: type) -> bool:
    """Return whether an instance needs `__setstate__`, and that does not repeat a change which the class has."""
    return {"__getstate__", "__setstate__"} <= vars(kind).keys() and not trial_copies.records_instances(kind)


def _set_state(instance: Any) -> None:
    """Pass the attributes to `__setstate__`, because `pickle` has made them from the state."""
    if state := layout.own_dict(instance).copy():
        layout.own_dict(instance).clear()
        try:
            instance.__setstate__(state.copy())
        except Exception as error:  # The call may not use this instance.
            layout.own_dict(instance).update(state)
            name = type(instance).__name__
            notices.warn(f"{name}.__setstate__ fails with {error!r} for an instance that the class holds")


def _rehashed(value: Any) -> Any:
    """Hash the keys of a container again, and return it. A frozenset is copied."""
    base: Any = dict if issubclass(type(value), dict) else set if issubclass(type(value), set) else type(value)
    if base not in (dict, set, frozenset) or all(map(layout.is_atom, keys := [*base.__iter__(value)])):
        return value
    with suppress(Exception):  # A hash may need a part that cannot be sent. It then fails before any change.
        new = frozenset(keys)
        if base is frozenset:
            return new
        if base is set:
            set.__init__(value, new)
        else:
            layout.set_items(value, layout.fields_of(value))
    return value
