"""Pickles an object that is a key in one of its own parts, such as a node with a set of neighbours.

`pickle` loads an object's attributes before it sets any, so the key is hashed while it is still empty. Such an object
is therefore created with the attributes that cannot lead back to it, which are usually those of its hash.
"""

from __future__ import annotations

import copyreg
from collections.abc import Mapping
from contextlib import suppress
from datetime import date
from enum import Enum
from numbers import Number
from operator import getitem, is_
from pathlib import PurePath
from types import FunctionType
from typing import Any
from uuid import UUID

from tasksprint.worker.pickling import blobs, layout
from tasksprint.worker.pickling.by_value import Call

_HASH_MIN = 1 << 44  # Nearly all hashes of texts are larger, and most numeric ids are smaller.


def early_keys(memo: Mapping[int, tuple[int, Any]]) -> set[int]:
    """Return the `id` of each hashed instance that a pickler has met before a container in which it is a key."""
    types, found = {type(each) for _, each in memo.values()}, set[int]()
    kinds = set(filter(_is_hashed, types))
    bases: dict[type, Any] = {it: base for it in types for base in (dict, set, frozenset) if issubclass(it, base)}
    for place, container in (each for each in memo.values() if type(each[1]) in bases) if kinds else ():
        for key in (it for it in list(bases[type(container)].__iter__(container)) if type(it) is not str):
            items = (id(each) for each in (key if type(key) is tuple else [key]) if type(each) in kinds)
            found.update(each for each in items if each in memo and memo[each][0] < place)
    return found


def is_mutable_key(value: Any) -> bool:
    """Return whether a hashed instance has mutable parts, so that it is more than a value."""
    return _is_hashed(type(value)) and any(layout.has_identity(type(it)) for it in layout.fields_of(value).values())


def reduce_key(value: Any) -> Any:
    """Reduce one of the `early_keys`. Return NotImplemented if that is needless, or would give it a wrong hash."""
    fields, attributes = layout.fields_of(value), layout.own_dict(value)
    early = {name: each for name, each in fields.items() if _is_constant(each)}
    if len(early) == len(fields) or not _suffice_for_hash(early, value):
        return NotImplemented
    made, state = Call(object.__new__, type(value)), object.__getstate__(value)
    if first := {name: early.pop(name) for name in list(attributes) if name in early}:
        early["__dict__"] = first  # This bypasses properties. The other entries are slots.
    steps = [made, *(Call(object.__setattr__, made, *each) for each in early.items())]
    if type(state) is not dict or list(first) == list(state)[: len(first)]:
        return getitem, (steps, 0), state
    # A new `__dict__` restores the order of the attributes. `is_` is a state setter that does nothing.
    return getitem, (steps, 0), Call(object.__setattr__, value, "__dict__", state), None, None, is_


def _suffice_for_hash(fields: dict[layout.Step, Any], value: Any) -> bool:
    with suppress(Exception):
        layout.set_fields(trial := object.__new__(type(value)), fields)
        # A stored hash of a text is wrong in another process.
        stored = [each for each in fields.values() if type(each) is int and abs(each) >= _HASH_MIN]
        return hash(trial) == hash(value) and hash(value) not in [*stored, *map(hash, stored)]
    return False


@layout.once_per_class
def _is_hashed(kind: Any) -> bool:
    """Return whether a user's class has a hash of its own, and no code runs when an instance is copied or dropped."""
    if type(kind.__hash__) is not FunctionType or layout.library_name(kind) or kind in copyreg.dispatch_table:
        return False
    return kind.__new__ is object.__new__ and not (layout.has_own_pickling(kind) or hasattr(kind, "__del__"))


def _is_constant(value: Any) -> bool:
    if (kind := type(value)) in (tuple, frozenset):
        return all(map(_is_constant, value))
    if kind in blobs.SIMPLE or issubclass(kind, Enum):
        return True
    return bool(layout.library_name(kind)) and issubclass(kind, Number | PurePath | UUID | date)
