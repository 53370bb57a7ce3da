"""Merges a module's list to which both the script and this worker have added items, as plugins do in a registry.

The two may have imported different plugins, or the same ones in another order. Positions then mean nothing.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable
from types import FunctionType
from typing import Any

from tasksprint.worker.caller_code.object_graph import Record
from tasksprint.worker.pickling import by_value, layout, trial_copies


def merge(own: list[Any], old: Record, new: Record, fields: dict[layout.Step, Any]) -> bool:
    """Append those of the script's `fields` that the worker's list lacks. Return False if that is not safe."""
    start, items = len(old.fields), [fields.get(at, layout.MISSING) for at in new.fields]
    has_grown = start < min(len(own), len(items)) and not any(each is layout.MISSING for each in items)
    if not has_grown or not layout.is_same_atom([*old.fields.values()], [*new.fields.values()][:start]):
        return False
    present, lacking = Counter(map(_likeness, own)), []
    for each in items:
        present[key := _likeness(each)] -= 1
        lacking += [each] * (present[key] < 0)
    # Other data may be what calls have left behind. Two closures of one function may or may not be the same entry.
    are_definitions = all(issubclass(type(each), by_value.NAMED) for each in own[start:])
    if lacking and not (are_definitions and {*map(layout.signature, own)}.isdisjoint(map(layout.signature, lacking))):
        return False
    own += lacking
    return True


def _likeness(value: Any) -> Hashable:
    if type(value) is FunctionType and not (value.__closure__ or value.__defaults__ or value.__kwdefaults__):
        return value.__code__, id(value.__globals__)
    return trial_copies.digest(value) or id(value)
