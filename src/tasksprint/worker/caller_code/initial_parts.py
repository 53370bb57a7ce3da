"""Recognizes the parts that the initializer has seen in a later version of their global, even if they have moved.

A part is known by its route in the first version. Only the script can tell which object that is now, so it lists them
with each later definition.
"""

from __future__ import annotations

import weakref
from collections import deque
from collections.abc import Container, Iterator, Mapping
from typing import Any

from tasksprint.worker.pickling import layout
from tasksprint.worker.pickling.layout import MISSING, Route, Step

FIELDS_MAX = 10_000  # The number of attributes and items of a global that are searched.
LISTED = -3  # Among the parts of a definition, the key of its initial ones. A worker of release 0.4 ignores it.
Entered = tuple[Route, Any, dict[Step, Any]]


def walk(value: Any) -> Iterator[Entered]:
    """Yield the containers and the user's objects in a global, with their routes and fields.

    The items of lists come last, so that a long list does not use up the limit.
    """
    named, items = deque[tuple[Route, Any]]([((), value)]), deque[tuple[Route, Any]]()
    seen, left = set(), FIELDS_MAX
    while named or items:
        route, part = (named or items).popleft()
        if id(part) not in seen and _is_entered(type(part)) and max(layout.length(part), 1) <= left:
            seen.add(id(part))
            yield route, part, (fields := layout.fields_of(part))
            left -= len(fields)
            for step, each in fields.items():
                if not layout.is_atom(each):
                    (items if _may_move(part, step) else named).append(((*route, step), each))


class InitialParts:
    """The parts of a global in the script, at the time when the initializer is pickled."""

    def __init__(self, value: Any) -> None:
        found = {}
        for route, part, fields in walk(value):
            found[route] = part
            found.update(((*route, step), each) for step, each in fields.items() if type(step) is int)
        self._each = {
            repr(route): weakref.ref(each) if type(each).__weakrefoffset__ else each
            for route, each in found.items()
            if route and layout.has_identity(type(each))
        }

    def listed(self) -> dict[str, Any]:
        """Return the parts by the text of their routes. One that no longer exists is None."""
        return {route: each() if type(each) is weakref.ref else each for route, each in self._each.items()}


def locate(value: Any, listed: Mapping[str, Any], route: Route, known: Container[int] = ()) -> Any:
    """Return the part that was at a route, or MISSING.

    An object that has taken over its key or attribute stands for it, unless its `id` is `known` as another part's.
    """
    if not route or repr(route) in listed:
        return listed.get(repr(route), value)
    holder = locate(value, listed, route[:-1], known)
    found = MISSING if _may_move(holder, route[-1]) else layout.follow(holder, route[-1:])
    return MISSING if id(found) in known else found


def _may_move(holder: Any, step: Step) -> bool:
    return type(step) is int and not issubclass(type(holder), tuple)


@layout.once_per_class
def _is_entered(kind: type) -> bool:
    # A library's class without a public attribute, such as `argparse.Namespace`, only holds the user's data.
    is_plain = issubclass(kind, dict | list) or not layout.library_name(kind) or all(it[0] == "_" for it in dir(kind))
    return issubclass(kind, tuple) or (is_plain and layout.is_open(kind))
