"""Keeps what the initializer has stored in the script's globals when the script sends new versions of them.

A global is sent whole, even if the script has changed only one of its fields. The initializer's fields are therefore
moved into the new version. If the script has changed the same field, its value wins, which a process pool would not
allow, so the user gets a warning.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from itertools import chain, islice
from types import FunctionType
from typing import Any

from tasksprint.worker.caller_code.initial_parts import FIELDS_MAX, Entered, locate, walk
from tasksprint.worker.pickling import effects, layout, notices, shared_memory, transient, trial_copies
from tasksprint.worker.pickling.layout import MISSING, Route, Step
from tasksprint.worker.pickling.module_locations import is_library

DIGESTS_MAX, PICKLE_BYTES = 20, 256 << 10  # The limits for the objects that are compared by their pickles.


class _Digest(bytes):
    """Stands for the earlier state of an object that the initializer may change in place."""

    @classmethod
    def of(cls, value: Any) -> _Digest:
        return cls(trial_copies.digest(value, limit_bytes=PICKLE_BYTES))


class InitializerStores:
    def __init__(self, namespace: dict[str, Any], is_from_script: Callable[[str, Any], bool]) -> None:
        """`is_from_script` tells whether the value of a global has come from the script or from its import."""
        self._namespace, self._is_from_script = namespace, is_from_script
        # For each global, the routes at which the initializer has stored something, and what was there before.
        self._stores: dict[str, dict[Route, Any]] = {}
        # The same for long dicts. Comparing those is slow, so it waits until the script sends their global again.
        self._unread: dict[str, list[Iterator[tuple[Route, Any]]]] = {}
        # For each global, the worker's copies of those parts with stores that their routes may no longer lead to.
        self._moving = defaultdict[str, dict[str, Any]](dict)
        self._initializer: Any = None

    @contextmanager
    def recording(self, initializer: Any) -> Iterator[None]:
        """Note what the block, which runs the initializer, stores in the globals."""
        before, self._initializer = dict(self._namespace), initializer
        classes = [name for name, each in before.items() if issubclass(type(each), type)]
        members = {f"{name}.{key}": each for name in classes for key, each in vars(before[name]).items()}
        before |= {name: each for name, each in members.items() if self._is_from_script(name, each)}
        parts = {name: list(walk(value)) for name, value in before.items()}
        digests = {name: _digests(each) for name, each in parts.items()}
        yield
        # An assignment of the object that a global already has, such as a small number, leaves no other trace.
        assigned = effects.globals_replaced(before.values(), self._namespace)
        for name in before | self._namespace:
            if (value := self._value(name)) is MISSING:
                continue
            if name in assigned or not (value is before.get(name, MISSING) or self._is_from_script(name, value)):
                self._stores[name] = {(): before.get(name, MISSING)}
            elif name in parts:
                self._record(name, parts[name], digests[name])

    def _value(self, name: str) -> Any:
        """Return a global, or a class attribute such as "Model.table"."""
        top, *rest = name.split(".")
        return layout.follow(self._namespace.get(top, MISSING), rest)

    def _record(self, name: str, parts: list[Entered], digests: dict[Route, tuple[Any, _Digest]]) -> None:
        changed: dict[Route, Any] = {at: old for at, (part, old) in digests.items() if not are_alike(old, part)}
        objects = {route: part for route, (part, _) in digests.items()} | {route: part for route, part, _ in parts}
        self._stores[name], self._unread[name], holders = changed, [], []
        for route, part, fields in parts:
            if type(part) in (dict, defaultdict) and len(part) > FIELDS_MAX:
                # The copy keeps what calls store later from being taken for the initializer's.
                self._unread[name].append(_changes(route, part.copy(), fields))
                holders.append(route)
            else:
                changed.update(_changes(route, part, fields))
        holders += (_split(route)[0] for route in changed)
        self._moving[name] = {repr(route): objects[route] for route in holders if _has_position(route)}

    def merged(self, name: str, new: Any, listed: Mapping[str, Any], *, is_rebound: bool) -> Any:
        """Return the value that a global should have, given the script's new version, which this may change.

        `listed` has the copies of the initial parts that are still in that version.
        """
        if name not in self._stores:
            return new
        own, stores, moving = self._value(name), self._lasting(name), self._moving[name]
        starts = {_split(route)[0] for route in stores}
        known, result = set(map(id, [MISSING, *listed.values()])), new
        holders = {at: (locate(own, moving, at), locate(new, listed, at, known)) for at in starts}
        for route, old in list(stores.items()):
            start, last = _split(route)
            source, holder = holders[start]
            if holder is MISSING and repr(start) in moving and id(layout.follow(new, start)) in known:
                continue  # The script has removed the item, and may put it back.
            ours, theirs = layout.follow(source, last), layout.follow(holder, last)
            if holder is MISSING or (route and is_rebound and id(holder) not in known) or not are_alike(old, theirs):
                is_kept = are_alike(ours, layout.follow(new, route) if holder is MISSING else theirs)
            elif route and not last:
                is_kept = theirs is ours or trial_copies.overwrite(theirs, ours)
            else:
                is_kept, result = True, result if route or own is MISSING else own
                if last and type(holder) is type(source):
                    layout.set_field(holder, last[0], ours)
            if not is_kept:
                del stores[route]
                report(name + "".join("[...]" if type(step) is int else layout.step_text(step) for step in route))
            if holder is not MISSING and (repr(start) in moving or holder is not layout.follow(new, start)):
                moving[repr(start)] = holder
        return result

    def _lasting(self, name: str) -> dict[Route, Any]:
        """Return the stores in a global, except caches. Those may depend on what the script has changed."""
        stores = self._stores[name]
        stores.update(chain(*self._unread.pop(name, ())))
        if any(stores):
            holders = [*self._namespace.values(), *{type(part) for _, part, _ in walk(self._value(name))}]
            caches, start = _caches(holders, self._initializer), name.split(".")
            self._stores[name] = {at: it for at, it in stores.items() if not _is_in(caches, (*start, *at))}
        return self._stores[name]


def report(path: str) -> None:
    notices.warn(
        f"the script has changed {path}, which the initializer had set. Calls now get the script's value, whereas a "
        "process pool would keep the initializer's: use a separate name for each"
    )


def _split(route: Route) -> tuple[Route, Route]:
    """Split a store's route into that of its holder and the rest. An item with a position is changed in place."""
    return (route, ()) if _has_position(route[-1:]) else (route[:-1], route[-1:])


def _has_position(route: Route) -> bool:
    return int in map(type, route)


def _digests(parts: list[Entered]) -> dict[Route, tuple[Any, _Digest]]:
    """Return the arrays and libraries' objects in these parts, whose fields are not compared, with their digests."""
    entered = {id(part) for _, part, _ in parts}
    data = (
        ((*route, step), each)
        for is_item in (False, True)
        for route, part, fields in parts
        for step, each in fields.items()
        if id(each) not in entered and isinstance(step, int) == is_item and _is_data(each)
        if not (isinstance(step, str) and transient.is_internal(type(part), step))
    )
    return {route: (each, found) for route, each in islice(data, DIGESTS_MAX) if (found := _Digest.of(each))}


def _is_data(value: Any) -> bool:
    return layout.has_identity(type(value)) and type(value) is not FunctionType and not shared_memory.is_mapped(value)


def _caches(values: Iterable[Any], initializer: Any) -> set[effects.Path]:
    """Return the ends of the paths that the user's functions and classes among the values fill on first use."""
    functions: list[FunctionType] = []
    for value in values:
        is_class = issubclass(type(value), type) and not is_library(str(value.__module__))
        members = [it for base in value.__mro__ for it in vars(base).copy().values()] if is_class else [value]
        unwrapped = (next(iter(layout.functions_in(it).values()), it) for it in members)
        functions += (it for it in unwrapped if type(it) is FunctionType and not is_library(str(it.__module__)))
    assigned = defaultdict[str, set[effects.Path]](set)  # By the name of the function.
    for code in (each.__code__ for each in functions):
        assigned[code.co_name].update(_end(it.path) for it in effects.of(code) if it.action == effects.ASSIGNS)
    found: set[effects.Path] = set()
    for code in (each.__code__ for each in functions if each is not initializer):
        used = {_end(it.path) for it in effects.of(code) if it.action == effects.TESTS}
        used |= {
            _end(it.path) for it in effects.of(code) if it.action == effects.RETURNS and type(it.path[-1]) is tuple
        }
        found.update(*(used & assigned[name] for name in (code.co_name, *code.co_names)))
    return found


def _end(path: effects.Path) -> effects.Path:
    return path[-2:] if path[-1] == effects.COMPUTED_KEY else path[-1:]


def _is_in(caches: set[effects.Path], path: effects.Path) -> bool:
    return path[-1:] in caches or (*path[-2:-1], effects.COMPUTED_KEY) in caches


def _changes(route: Route, part: Any, before: dict[Step, Any]) -> Iterator[tuple[Route, Any]]:
    """Yield the route to each field that has changed, and its old value. Items with positions count as a whole."""
    kind: type = type(part)
    changed = layout.changed_steps(before, layout.fields_of(part))
    if any(isinstance(step, int) for step in changed):
        layout.set_fields(old := layout.new_empty(kind), before)
        yield route, old
    else:  # Cached properties are left out, because they may depend on fields that the script changes.
        stored = (step for step in changed if step not in transient.derived(kind))
        yield from (((*route, step), before.get(step, MISSING)) for step in stored)


def are_alike(one: Any, other: Any) -> bool:
    """Return whether two values may be equal. The contents of shared memory do not count, since calls change them."""
    if type(one) is _Digest:
        return one == _Digest.of(other)
    if one is other or one is MISSING or layout.is_atom(one):
        return one is other or layout.is_same_atom(one, other)
    if type(one) is not type(other):
        return False
    return shared_memory.is_mapped(one) or trial_copies.digest(one) == trial_copies.digest(other)
