"""Finds the installed module that owns an object, such as `mpmath.mp`."""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from itertools import repeat
from typing import Any, NamedTuple

from tasksprint.worker.pickling.layout import once_per_class
from tasksprint.worker.pickling.module_locations import NOT_LIBRARIES, is_library


class Place(NamedTuple):
    """An attribute of an installed module, or of one of its classes."""

    module: str
    holder: str  # The qualified name of the class, or "".
    name: str
    is_internal: bool = False  # Whether the script reaches it only through a function of the library.

    @property
    def belongs_to_process(self) -> bool:
        """Whether a worker's own object is right as it is. `worker.settings` covers matplotlib."""
        return self.module == "sys" or (self.module, self.name) in (("os", "environ"), ("matplotlib", "rcParams"))


@once_per_class
def _is_of_library(kind: type) -> bool:
    return is_library(str(kind.__module__))


class _LibraryObjects:
    """An index of the globals of all modules, by `id`. It is built on demand, and each entry is verified on use."""

    def __init__(self) -> None:
        self._modules: dict[int, str] = {}
        self._indexed: set[str] = set()
        self._module_count = 0

    def place_of(self, value: Any) -> Place | None:
        """Return the public global of a library whose value is this object."""
        # An instance of a user's class belongs to the user, even if a library holds it.
        if not _is_of_library(type(value)):
            return None
        if len(sys.modules) != self._module_count:
            self._extend()
        module = self._modules.get(id(value))
        if module is None or not is_library(module):
            return None
        name = next((key for key, each in _globals(module).items() if each is value and not key.startswith("_")), None)
        if name is None or value is os.environb:
            return None
        # The path of a private module may be different in another version of the library.
        while _globals(module.rpartition(".")[0]).get(name) is value:
            module = module.rpartition(".")[0]
        return Place(module, "", name)

    def _extend(self) -> None:
        # A module moves to the end of `sys.modules` when its import is complete, so it comes before its importers.
        names = [name for name in list(sys.modules) if name not in self._indexed]
        self._module_count = len(sys.modules)
        found: dict[int, str] = {}
        for name in reversed(names):
            if name.partition(".")[0] not in NOT_LIBRARIES and name != "builtins":
                found.update(zip(map(id, _globals(name).values()), repeat(name)))
        self._modules = found | self._modules
        self._indexed.update(names)


def _globals(name: str) -> dict[str, Any]:
    with suppress(KeyError, AttributeError):  # `sys.modules` may hold any object.
        return dict(object.__getattribute__(sys.modules[name], "__dict__"))
    return {}


library_objects = _LibraryObjects()
