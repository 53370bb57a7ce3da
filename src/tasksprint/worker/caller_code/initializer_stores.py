"""Keeps what the initializer has stored in the script's globals when the script sends new versions of them.

A global is sent whole, even if the script has changed only one of its fields. The initializer's fields are therefore
moved into the new version. If the script has changed the same field, its value wins, which a process pool would not
allow, so the user gets a warning.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from itertools import chain, islice
from types import FunctionType
from typing import Any

from tasksprint.worker.pickling import effects, layout, notices, shared_memory, transient, trial_copies
from tasksprint.worker.pickling.layout import MISSING, Route, Step
from tasksprint.worker.pickling.module_locations import is_library

FIELDS_MAX = 10_000  # The number of attributes and items of a global that are compared, once in each worker.
DIGESTS_MAX, PICKLE_BYTES = 20, 256 << 10  # The limits for those that are compared by their pickles.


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
        self._initializer: Any = None

    @contextmanager
    def recording(self, initializer: Any) -> Iterator[None]:
        """Note what the block, which runs the initializer, stores in the globals."""
        before, self._initializer = dict(self._namespace), initializer
        parts = {name: list(_parts(value)) for name, value in before.items()}
        digests = {name: _digests(each) for name, each in parts.items()}
        yield
        # An assignment of the object that a global already has, such as a small number, leaves no other trace.
        assigned = effects.globals_replaced(before.values(), self._namespace)
        for name, value in self._namespace.copy().items():
            if name in assigned or not (value is before.get(name, MISSING) or self._is_from_script(name, value)):
                self._stores[name] = {(): before.get(name, MISSING)}
            elif name in parts:
                changed = {at: it for at, it in digests[name].items() if not are_alike(it, layout.follow(value, at))}
                self._stores[name], self._unread[name] = changed, []
                for route, part, fields in parts[name]:
                    if type(part) in (dict, defaultdict) and len(part) > FIELDS_MAX:
                        # The copy keeps what calls store later from being taken for the initializer's.
                        self._unread[name].append(_changes(route, part.copy(), fields))
                    else:
                        changed.update(_changes(route, part, fields))

    def merged(self, name: str, new: Any, *, is_rebound: bool) -> Any:
        """Return the value that a global should have, given the script's new version, which this may change."""
        own, stores = self._namespace.get(name, MISSING), self._stores.get(name, {})
        stores.update(chain(*self._unread.pop(name, ())))
        if any(stores):  # A cache may depend on what the script changes, and the calls can fill it again.
            holders = [*self._namespace.values(), *{type(part) for _, part, _ in _parts(own)}]
            caches = _caches(holders, self._initializer)
            stores = self._stores[name] = {at: it for at, it in stores.items() if not _is_in(caches, (name, *at))}
        for route, old in list(stores.items()):
            ours, theirs, holder = layout.follow(own, route), layout.follow(new, route), layout.follow(new, route[:-1])
            if holder is MISSING or (route and is_rebound) or not are_alike(old, theirs):
                if not are_alike(ours, theirs):
                    del stores[route]
                    report(name + "".join(map(layout.step_text, route)))
            elif not route:
                return new if own is MISSING else own
            elif type(holder) is type(layout.follow(own, route[:-1])):
                layout.set_field(holder, route[-1], ours)
        return new


def report(path: str) -> None:
    notices.warn(
        f"the script has changed {path}, which the initializer had set. Calls now get the script's value, whereas a "
        "process pool would keep the initializer's: use a separate name for each"
    )


def _parts(value: Any) -> Iterator[tuple[Route, Any, dict[Step, Any]]]:
    """Yield the containers and the user's objects in a global, with their routes and fields."""
    waiting: list[tuple[Route, Any]] = [((), value)]
    seen, left = set(), FIELDS_MAX
    for route, part in waiting:
        kind = type(part)
        is_container, is_tuple = issubclass(kind, dict | list | tuple), issubclass(kind, tuple)
        # A library's class without a public attribute, such as `argparse.Namespace`, only holds the user's data.
        is_plain = is_container or not layout.library_name(kind) or all(name[0] == "_" for name in dir(kind))
        is_entered = is_plain and (is_tuple or layout.is_open(kind))
        if id(part) not in seen and is_entered and (len(part) if is_container else 1) <= left:
            seen.add(id(part))
            yield route, part, (fields := layout.fields_of(part))
            left -= len(fields)
            steps = (step for step in fields if is_tuple or not isinstance(step, int))  # A list's items may move.
            waiting += [((*route, step), fields[step]) for step in steps if not layout.is_atom(fields[step])]


def _digests(parts: list[tuple[Route, Any, dict[Step, Any]]]) -> dict[Route, _Digest]:
    """Return the digests of the arrays and libraries' objects in these parts, whose fields are not compared."""
    entered = {id(part) for _, part, _ in parts}
    data = (
        ((*route, step), each)
        for route, part, fields in parts
        for step, each in fields.items()
        if id(each) not in entered and not isinstance(step, int) and _is_data(each)
        if not (isinstance(step, str) and transient.is_internal(type(part), step))
    )
    return {route: found for route, each in islice(data, DIGESTS_MAX) if (found := _Digest.of(each))}


def _is_data(value: Any) -> bool:
    return layout.has_identity(type(value)) and type(value) is not FunctionType and not shared_memory.is_mapped(value)


def _caches(values: Iterable[Any], initializer: Any) -> set[effects.Path]:
    """Return the ends of the paths that the user's functions and classes among the values fill on first use."""
    functions: list[FunctionType] = []
    for value in values:
        is_class = issubclass(type(value), type) and not is_library(str(value.__module__))
        members = [it for base in value.__mro__ for it in vars(base).copy().values()] if is_class else [value]
        unwrapped = (it.fget if type(it) is property else it for it in members)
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
