"""Imports a guarded script as `spawn` does, for the globals and classes of which no faithful copy can be made.

This happens only when a copy has failed to load, or when a call uses a placeholder. All other globals stay copies.
`executor.caller_code.script_source` decides what may be taken from the import.
"""

from __future__ import annotations

import marshal
import pickle
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import reduce
from types import FunctionType, ModuleType
from typing import Any

from tasksprint.worker.pickling import layout
from tasksprint.worker.pickling.layout import Step
from tasksprint.worker.pickling.unsendable import Unsendable

# The entry of a table that holds the script. Its dot keeps it out of cache keys, and out of a worker of release 0.4.
SOURCE = "$script.source"


class _Namespace(dict[str, Any]):
    """Passes the script's assignments on to its globals, but keeps the classes that already have instances here."""

    def __init__(self, namespace: dict[str, Any], kept: Mapping[str, type]) -> None:
        self._namespace, self._kept = namespace, kept

    def __getitem__(self, name: str) -> Any:
        return self._namespace[name]

    def __setitem__(self, name: str, value: Any) -> None:
        self._namespace[name] = self._kept.get(name, value) if issubclass(type(value), type) else value

    def __delitem__(self, name: str) -> None:
        del self._namespace[name]


def run(code: bytes, namespace: dict[str, Any], kept: Mapping[str, type]) -> dict[str, Any]:
    """Execute the script and return its globals. Those that `namespace` already has keep their values there."""
    before = dict(namespace)
    namespace["__name__"] = "__mp_main__"
    try:
        exec(marshal.loads(code), namespace, _Namespace(namespace, kept))
        imported = dict(namespace)
    finally:
        namespace.update(before)
    for value in imported.values():
        if issubclass(type(value), type | FunctionType) and value.__module__ == "__mp_main__":
            value.__module__ = "__main__"
    return imported


def repeat(assignments: list[tuple[list[Step], bytes]], value: Any) -> None:
    """Repeat the script's later assignments to the attributes and items of an imported object."""
    for (*route, last), data in assignments:
        with suppress(AttributeError, LookupError):  # The script has replaced an object on the route.
            holder, new = reduce(follow, route, value), pickle.loads(data)
            if isinstance(last, tuple):
                holder[last[0]] = new
            elif not layout.is_atom(new) or not layout.is_same_atom(new, getattr(holder, str(last), layout.MISSING)):
                setattr(holder, str(last), new)


def follow(value: Any, step: Step) -> Any:
    return value[step[0]] if isinstance(step, tuple) else getattr(value, str(step))


def holds(copy: Any, placeholder: Unsendable) -> bool:
    """Return whether a placeholder is the copy itself, or is reached through its fields."""
    waiting, seen = [copy], {id(copy)}
    for holder in waiting:
        parts = {id(it): it for it in layout.fields_of(holder).values() if not issubclass(type(it), ModuleType)}
        waiting += (each for key, each in parts.items() if key not in seen and not layout.is_atom(each))
        seen.update(parts)
    return id(placeholder) in seen


def graft(copy: Any, original: Any) -> Iterator[tuple[Unsendable, Any]]:
    """Replace the placeholders in a copy by the same parts of the imported object, and yield each pair."""
    waiting, seen = [(copy, original)], {id(copy)}
    for holder, other in waiting:
        if type(holder) is Unsendable:
            yield holder, other
            continue
        others = layout.fields_of(other)
        for step, part in layout.fields_of(holder).items():
            real = others.get(step)
            if layout.is_atom(real) or part is real or issubclass(type(real), ModuleType):
                continue
            if type(part) is Unsendable and not isinstance(step, int):
                layout.set_field(holder, step, real)
            if id(part) not in seen and (type(part) is Unsendable or type(part).__name__ == type(real).__name__):
                seen.add(id(part))
                waiting.append((part, real))
