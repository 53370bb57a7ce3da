"""Keeps the random data of a module consistent, by taking all related parts of it from the script.

`own_values` decides for each field. That alone would mix two imports: a worker would keep its own `uuid4()` but get the
script's dict with that as a key, or would get those of a list of dice on which two fresh imports happen to agree. If a
global gets something from the script that no change by the script explains, then so do all varying fields in it, and in
the globals that share a statement with it. The result is what a `fork` gives.

Programs rely on each worker having its own process id, scratch directory or unique name, however. Such a *name* gives
way only if the script's has arrived as a key or as a member of a set. Text that comes from a random generator or from
other data is not a name.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Collection, Iterable
from pathlib import PurePath
from typing import Any, NamedTuple

from tasksprint.worker.caller_code.user_code import UserCode
from tasksprint.worker.pickling.layout import Route, Step, library_name

NAME_CHARS = 6  # A shorter string has too few values to be unique.


class Kept(NamedTuple):
    """A field that differs in each import, the worker's value, which it still has, and the script's."""

    holder: int
    step: Step
    value: Any
    other: Any = None


class RelatedValues:
    def __init__(self, code: UserCode) -> None:
        self._code, self._kept, self._overruled = code, dict[Route, Kept](), set[Route]()
        # The fields that have the script's value, perhaps by chance, and whether that has replaced a name as a key.
        self._taken: dict[Route, bool] = {}
        self._names: dict[Route, Kept] = {}  # The kept globals that may be names.

    def keep(self, route: Route, field: Kept) -> None:
        self._taken.pop(route, None)
        self._kept[route] = field
        if len(route) == 2 and type(field.value) is type(field.other) and may_be_name(field.value):
            self._names[route] = field

    def take(self, route: Route, *, is_key: bool = False) -> None:
        self._taken[route] = is_key

    def is_overruled(self, route: Route) -> bool:
        return route in self._overruled

    def is_renamed(self, own: Any, other: Any) -> bool:
        """Return whether two texts or paths differ only in a kept name, which shows that nothing has assigned them."""
        is_text = type(own) is type(other) and issubclass(type(own), str | PurePath)
        return is_text and any(
            str(own).replace(str(it.value), str(it.other)) == str(other) for it in self._names.values()
        )

    def follows_from_kept(self, route: Route) -> bool:
        """Return whether a global is computed from one that differs in each import."""
        if not self._kept:
            return False
        from tasksprint.worker.caller_code.statements import links

        return any(route in it.results and not self._kept.keys().isdisjoint(it.inputs) for it in links(str(route[0])))

    def overrule(self, *, is_local: bool) -> list[Kept]:
        """Return the kept fields that must get the script's value after all."""
        starts, self._taken = self._taken, {}
        if not (starts and self._kept):
            return []
        from tasksprint.worker.caller_code.statements import links

        groups = [each.used for module in self._code.modules.keys() & sys.modules.keys() for each in links(module)]
        linked = _reached(starts, self._kept, groups)
        data = self._data(linked, starts)
        routes = _reached(filter(starts.get, starts), linked, groups) | _reached(
            starts.keys() - (linked - data), data, groups
        )
        if not is_local and any(_is_path(self._kept[each].value) for each in routes):  # The script's would not exist.
            return []
        self._overruled.update(routes)
        self._names = {route: each for route, each in self._names.items() if route not in routes}
        return list(map(self._kept.pop, routes))

    def _data(self, routes: set[Route], taken: Iterable[Route]) -> set[Route]:
        """Return those of the kept fields that are not names."""
        from tasksprint.worker.caller_code.machine_queries import MachineQueries

        names = {route for route, each in self._kept.items() if may_be_name(each.value)}
        queries = MachineQueries(self._code, {it[:2] for it in [*self._kept, *taken]} - {it[:2] for it in names})
        texts = (route for route in routes & names if _is_mere_text(self._kept[route].value))
        return (routes - names) | {route for route in texts if route[1] not in queries.globals_of(str(route[0]))}


def _reached(starts: Iterable[Route], fields: Collection[Route], groups: list[set[Route]]) -> set[Route]:
    """Return those of the fields whose globals are linked to one of the starts, directly or through each other."""
    waiting, left = list({each[:2] for each in starts}), {each[:2] for each in fields}
    left.difference_update(waiting)
    for top in waiting:
        found = left.intersection(it for each in groups if top in each for it in each)
        left -= found
        waiting += found
    return {each for each in fields if each[:2] not in left}


def may_be_name(value: Any) -> bool:
    """Return whether a value that differs in each import may identify this process, or something that it owns."""
    if type(value) is tuple:
        return any(map(may_be_name, value))
    if type(value) is int:
        return value == os.getpid()
    is_text = type(value) is str and (len(value) >= NAME_CHARS or str(os.getpid()) in value)
    return is_text or issubclass(type(value), PurePath) or library_name(type(value)) == "UUID"


def _is_mere_text(value: Any) -> bool:
    """Return whether only its origin can tell a value that may be a name from data."""
    if type(value) is tuple:
        return all(map(_is_mere_text, filter(may_be_name, value)))
    return type(value) is str and not os.path.isabs(value)


def _is_path(value: Any) -> bool:
    return issubclass(type(value), str | PurePath) and os.path.isabs(value)
