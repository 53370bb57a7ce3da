"""Notices which modules and variables a process asks for. Python's own search for modules is no use of a file."""

import os
import sys
from collections.abc import Callable, Iterator
from importlib.machinery import ModuleSpec

from tasksprint.observer import machinery
from tasksprint.pickling.module_locations import SCRIPT_NAMES, is_user_spec, may_be_user_module
from tasksprint.worker.asked_variables import EVERY, asked
from tasksprint.worker.uses import facts
from tasksprint.worker.uses.facts import Fact


class Lookups:
    """`pending` is true if `take` may have something."""

    def __init__(self, is_seen: Callable[[bytes], bool]) -> None:
        """`is_seen` says whether the uses of a path are reported."""
        self.pending, self._is_seen = bool(asked.names), is_seen
        self._modules = set(sys.modules)
        self._module_count = len(sys.modules)
        self._missing: set[str] = set()
        self._searched: set[str] = set()
        self._sources: dict[str, bytes] = {}  # The digests of the files that were found for the user's modules.
        self._new_variables = list(asked.names)
        machinery.mute()
        machinery.on_search.append(self._on_search)
        asked.on_new = self._on_variable

    def has_news(self) -> bool:
        return self.pending or len(sys.modules) != self._module_count

    def take(self, sources: set[bytes], *, is_call: bool) -> Iterator[Fact]:
        """Yield what has been asked for since the last call. Add the files of the user's new modules to `sources`."""
        self.pending, self._module_count = False, len(sys.modules)
        while self._new_variables:
            yield facts.VARIABLE, (variable := self._new_variables.pop()), asked.names[variable]
        names = sorted((sys.modules.copy().keys() | self._missing) - self._modules)
        self._modules.update(names)
        for name in (each for each in names if type(each) is str and each not in SCRIPT_NAMES):
            package = name.partition(".")[0]
            if package in sys.stdlib_module_names or package == "tasksprint" or name.startswith("_sysconfig"):
                continue
            # Compiled modules enter further names for themselves and for Cython's runtime, which no search would find.
            if name in sys.modules and name not in self._searched and _is_alias(name):
                continue
            if name in sys.modules and may_be_user_module(name):
                if isinstance(file := _attribute(name, "__file__"), str) and file.endswith(".py"):
                    sources.add(os.fsencode(file))
                    yield (
                        facts.MODULE,
                        name.encode(),
                        (is_call, self._sources.get(file), self._is_seen(os.fsencode(file))),
                    )
            else:
                yield facts.PACKAGE, (name if may_be_user_module(package) else package).encode(), None

    def on_program(self) -> None:
        """Another program gets all variables."""
        asked.add(EVERY, is_users=False)

    def _on_search(self, name: str, spec: ModuleSpec | None) -> None:
        self._searched.add(name)
        if spec is None:
            self._missing.add(name)
            self.pending = True
        elif spec.origin and spec.origin.endswith(".py") and is_user_spec(spec) and os.path.isfile(spec.origin):
            path = os.fsencode(spec.origin)
            self._sources[spec.origin] = facts.digest_of(path, 0, os.path.getsize(path))

    def _on_variable(self, name: bytes) -> None:
        self._new_variables.append(name)
        self.pending = True


def _is_alias(module: str) -> bool:
    return getattr(_attribute(module, "__spec__"), "name", None) != module


def _attribute(module: str, name: str) -> object:
    """Bypass the module's attribute hooks, which may import something."""
    try:
        return object.__getattribute__(sys.modules[module], "__dict__").get(name)
    except AttributeError, KeyError:
        return None
