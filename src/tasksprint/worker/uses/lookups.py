"""Notices which modules and variables a process asks for. Python's own search for modules is no use of a file."""

import os
import sys
from collections.abc import Callable, Iterator
from importlib.machinery import ModuleSpec
from types import FrameType
from typing import Any

from tasksprint.observer import machinery
from tasksprint.pickling.module_locations import SCRIPT_NAMES, is_user_spec, may_be_user_module
from tasksprint.worker.uses import facts
from tasksprint.worker.uses.facts import Fact
from tasksprint.worker.variables import CALLERS, GO_BETWEENS

# These modules go through all variables, but use only those with a prefix.
PREFIXES = {"numba.core.config": b"NUMBA_", "dask.config": b"DASK_", "fsspec.config": b"FSSPEC_"}


class Lookups:
    """`pending` is true if `take` may have something."""

    def __init__(self, is_seen: Callable[[bytes], bool]) -> None:
        """`is_seen` says whether the uses of a path are reported."""
        self.pending, self._is_seen = False, is_seen
        self._modules = set(sys.modules)
        self._module_count = len(sys.modules)
        self._missing: set[str] = set()
        self._searched: set[str] = set()
        self._sources: dict[str, bytes] = {}  # The digests of the files that were found for the user's modules.
        self._variables: dict[bytes, bool] = {}  # Whether the user's own code has asked for each.
        self._new_variables: list[bytes] = []
        self._listed: set[tuple[str, Any]] = set()  # The next such request of a module is a part of its copy.
        machinery.mute()
        machinery.on_search.append(self._on_search)
        self._watch_variables()

    def has_news(self) -> bool:
        return self.pending or len(sys.modules) != self._module_count

    def take(self, sources: set[bytes], *, is_call: bool) -> Iterator[Fact]:
        """Yield what has been asked for since the last call. Add the files of the user's new modules to `sources`."""
        self.pending, self._module_count = False, len(sys.modules)
        while self._new_variables:
            yield facts.VARIABLE, (variable := self._new_variables.pop()), self._variables[variable]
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
        self._on_variable(facts.EVERY, is_users=False)

    # --- Modules ---

    def _on_search(self, name: str, spec: ModuleSpec | None) -> None:
        self._searched.add(name)
        if spec is None:
            self._missing.add(name)
            self.pending = True
        elif spec.origin and spec.origin.endswith(".py") and is_user_spec(spec) and os.path.isfile(spec.origin):
            path = os.fsencode(spec.origin)
            self._sources[spec.origin] = facts.digest_of(path, 0, os.path.getsize(path))

    # --- Variables ---

    def _watch_variables(self) -> None:
        """Patch the class of `os.environ`. All of its other methods that read use these two."""
        kind: Any = type(os.environ)
        get, iterate = kind.__getitem__, kind.__iter__

        def noting_get(environment: Any, name: Any) -> Any:
            key = environment.encodekey(name)
            if not self._variables.get(key) and (asker := _asker(sys._getframe(1))) is not None:
                if (asker, name) in self._listed:
                    self._listed.discard((asker, name))
                else:
                    self._on_variable(key, is_users=asker in (*SCRIPT_NAMES, *CALLERS) or may_be_user_module(asker))
            return get(environment, name)

        def noting_iterate(environment: Any) -> Any:
            names = list(iterate(environment))
            if (asker := _asker(sys._getframe(1))) is not None:
                self._on_variable(PREFIXES.get(asker, b"") + facts.EVERY, is_users=False)
                self._listed = {(asker, each) for each in names}
            return iter(names)

        kind.__getitem__, kind.__iter__ = noting_get, noting_iterate

    def _on_variable(self, name: bytes, *, is_users: bool) -> None:
        if name not in self._variables or is_users > self._variables[name]:
            self._variables[name] = is_users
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


def _asker(frame: FrameType | None) -> str | None:
    """Return the module that asks for a variable, or None if TaskSprint does so for its own purposes."""
    while frame is not None:
        name = str(frame.f_globals.get("__name__"))
        if name.partition(".")[0] not in GO_BETWEENS and name != "tasksprint.worker.variables":
            return None if name.startswith("tasksprint.") and name not in CALLERS else name
        frame = frame.f_back
    return "os"
