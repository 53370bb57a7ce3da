"""Spares a worker's object that the script has replaced, if something else still uses it.

A worker usually gives the script's state to the object that it finds in the same place. After `config.ACTIVE =
load("b")`, that would also change the cached result of `load("a")`, so the state goes into a copy instead.

An assignment is no proof of a new object: it may not have run, or may have stored the same one again. The evidence is
that only the worker's object has a second holder, or that a cache has the two objects under different keys.

A cache, a default argument or a library may still see the new contents if the object is a closure or has a weak
reference, or if the new one has a second holder in the script, such as a variable. A `functools.cache` with plain
positional arguments does not count as one.
"""

import sys
import weakref
from collections import defaultdict
from typing import Any

from tasksprint.mirror.modules import object_graph as graph
from tasksprint.mirror.modules.array_memory import ArrayMemory, is_private_array, root_or_self
from tasksprint.pickling import layout, trial_copies
from tasksprint.pickling.layout import MISSING, Step
from tasksprint.sdk.cached_results import entries


class ReboundObjects:
    def __init__(self, records: graph.Records) -> None:
        self._records, self.arrays = records, ArrayMemory()
        self.spared: set[int] = set()  # The records whose state must not go into the object that was found.
        self._different: set[int] = set()  # Those of them whose objects differ, or have a part that does.
        self.misplaced: set[int] = set()  # The spared arrays, until they have a successor in the right memory.

    def stand_in(self, number: int, fields: dict[Step, Any]) -> Any:
        """Return the object that gets a record's state. `fields` are those of its holder."""
        record = self._records[number]
        if number in self._records.hints.rebound and number not in self.spared and self._is_other(number, fields):
            self._compare(number, fields[record.step])
        own, placement = fields[record.step], self._records.placement(number)
        if placement and is_private_array(own) and (number in self._different or not self.arrays.claim(own, placement)):
            self.spared.add(number)
            self.misplaced.add(number)
        return layout.shallow_copy(own) if number in self._different and _is_plain(record, own) else own

    def _is_other(self, number: int, fields: dict[Step, Any]) -> bool:
        step = self._records[number].step
        if weakref.getweakrefcount(fields[step]):  # A part's weak reference to it would not lead to the copy.
            return False
        if entry := self._records.hints.rebound[number]:
            keys = cached_keys(layout.value_at(entry[0]))[id(root_or_self(fields[step]))]
            return bool(keys) and entry[1] not in keys
        owns_memory = (placement := self._records.placement(number)) is not None and not placement.is_view
        return is_shared(fields, step) or (owns_memory and getattr(fields[step], "base", None) is not None)

    def _compare(self, start: int, value: Any) -> None:
        """Spare an object and the parts that only it holds in the script, and find those of them that differ."""
        records, waiting, different = self._records, [(start, value)], list[int]()
        for number, own in waiting:
            record, fields = records[number], layout.fields_of(own)
            if record.kind == graph.LEAF:
                self.spared.add(number)
                different += [number] * (trial_copies.digest(own) != record.content[0])
            elif record.kind == graph.TUPLE or _is_plain(record, own):
                self.spared.add(number)
                different += [number] * (list(fields) != list(record.fields))
                for step, item in record.fields.items():
                    part, found = records.part(number, step), fields.get(step, MISSING)
                    if part is None:
                        different += [number] * (item != graph.KEEP and not layout.is_same_atom(item, found))
                    elif records[part].signature != layout.signature(found):
                        different.append(number)
                    elif records[part].parent == number and part in records.hints.unshared:
                        waiting.append((part, found))
        for number in different:
            if number in self.spared and number not in self._different:
                self._different.add(number)
                different.append(records[number].parent)


def _is_plain(record: graph.Record, own: Any) -> bool:
    """Return whether a shallow copy can take the place of an object."""
    is_open = record.kind == graph.OBJECT and record.content is not None and layout.is_open(type(own))
    return is_open and not hasattr(type(own), "__del__") and layout.own_dict(own) is not own


def is_shared(fields: dict[Step, Any], step: Step) -> bool:
    """Return whether anything refers to a field's value besides its holder and this result of `fields_of`."""
    probe = dict.fromkeys([0, 1], object())  # An object with two holders. The raw count depends on Python's version.
    return sys.getrefcount(fields[step]) > sys.getrefcount(probe[0])


def cached_keys(function: Any) -> dict[int, list[Any]]:
    """Return the keys of a `functools` cache that are atoms, by the `id` of their result, or of an array's root."""
    found = defaultdict(list)
    for key, result in entries(function):
        if layout.is_atom(key):
            found[id(root_or_self(result))].append(key)
    return found
