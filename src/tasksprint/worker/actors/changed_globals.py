"""Pickles an actor's object together with the globals that it has changed, where those are plain data.

The pickle uses only functions of the standard library, so that a node of an earlier release can load it.
"""

from __future__ import annotations

import sys
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Mapping
from contextlib import suppress
from operator import getitem, methodcaller
from typing import Any

from tasksprint.worker.actors import actor_state
from tasksprint.worker.actors.outside_state import OutsideState, Place
from tasksprint.worker.pickling import transient
from tasksprint.worker.pickling.by_value import Call
from tasksprint.worker.pickling.layout import MISSING

_MAPPINGS = (dict, OrderedDict, defaultdict, Counter)


def repeating(place: Place, outside: OutsideState) -> list[Call]:
    """Return the calls that repeat the change of a global in a new process, or [] if there are none."""
    value = place.get()
    if value is MISSING:
        return [Call(delattr, *place)]
    if value is not outside.original(place):
        return [Call(setattr, *place, value)] if _is_plain(value) else []
    if type(value) not in (*_MAPPINGS, list, deque, set):
        return []
    items = dict(value) if type(value) in _MAPPINGS else list(value)
    methods = methodcaller("clear"), methodcaller("extend" if type(value) in (list, deque) else "update", items)
    return [Call(method, Call(getattr, *place)) for method in methods] if _is_plain(items) else []


def may_start_empty(place: Place) -> bool:
    """Return whether a global that cannot be saved is left out, as release 0.4 has promised for these names."""
    return transient.is_named_like_cache(place.name)


def dumps(
    value: Any, changes: Mapping[Place, list[Call]], outside: OutsideState, limit_bytes: int
) -> actor_state.State:
    """Pickle the calls and then the object. A new process lacks the parts of a changed global, so they are copied."""
    refilled = {place.route for place, calls in changes.items() if calls and place.get() is outside.original(place)}
    starts = [place.route for place in changes]
    references = {
        key: route
        for key, route in outside.mutable_globals().items()
        if route in refilled or not any(route[: len(start)] == start for start in starts)
    }
    return actor_state.dumps(Call(getitem, [*changes.values(), value], -1), references, limit_bytes)


def _is_plain(value: Any) -> bool:
    with suppress(Exception):
        return actor_state.dumps(value, {}, sys.maxsize).is_plain
    return False
