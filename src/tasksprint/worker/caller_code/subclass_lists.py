"""Gives `__subclasses__()` the script's answer, although nothing in a call names the subclasses.

Importing their modules in advance would repeat effects that most calls do not need. So a class that lacks a subclass
gets an attribute `__subclasses__`, which hides the method of `type`, and imports them when a call asks.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Container, Mapping, Sequence
from contextlib import suppress
from importlib import import_module
from typing import Any

from tasksprint.worker.pickling import layout, notices
from tasksprint.worker.pickling.module_locations import SPAWNED

METHOD = "__subclasses__"
Name = tuple[str, str]  # A module and a qualified name.


def name_of(kind: type) -> Name:
    return str(kind.__module__).replace(SPAWNED, "__main__"), kind.__qualname__


def complete(
    of_script: Mapping[Name, Sequence[Name]], modules: Container[str], is_importing: Callable[[], bool]
) -> None:
    """Prepare the imported classes that have more subclasses in the script. Only the `modules` can be imported."""

    def listed(kind: type) -> list[type]:
        expected = list(of_script.get(name_of(kind), ()))
        # An import has seen only the earlier subclasses in the script too. `isinstance` also calls this for an ABC.
        if is_importing() or METHOD not in sys._getframe(1).f_code.co_names:
            return type.__subclasses__(kind)
        for module in (module for module, _ in _lacking(kind, expected) if module in modules):
            with suppress(Exception, SystemExit):
                import_module(module)
        for module, name in _lacking(kind, expected)[:1]:
            notices.warn(
                f"{kind.__qualname__}.__subclasses__() lacks {module}.{name} in the workers: name that class in the "
                "call's function, or create it in an initializer"
            )
        return sorted(type.__subclasses__(kind), key=lambda each: [*expected, name_of(each)].index(name_of(each)))

    for name, expected in of_script.items():
        kind: Any = layout.global_at(*name)
        # In a metaclass or a protocol, the attribute would have another meaning.
        is_plain = issubclass(type(kind), type) and not (issubclass(kind, type) or vars(kind).get("_is_protocol"))
        if is_plain and (METHOD in vars(kind) or _lacking(kind, expected)):
            layout.set_field(kind, METHOD, classmethod(listed))


def _lacking(kind: type, expected: Sequence[Name]) -> list[Name]:
    present = set(map(name_of, type.__subclasses__(kind)))
    return [each for each in expected if each not in present]
