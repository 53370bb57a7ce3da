"""Decides which differences between a worker's module and the script's are not changes that the worker must follow."""

from __future__ import annotations

import ast
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cache, cached_property
from pathlib import Path
from typing import Any, NamedTuple

from tasksprint.worker.caller_code.user_code import UserCode


class Intent(NamedTuple):
    """What the script's own code does. This is part of stored calls."""

    written: frozenset[str] = frozenset()  # The attributes and keys that it assigns.
    mentioned: frozenset[str] = frozenset()
    qualified: frozenset[str] = frozenset()  # The globals of modules that it names, as "module.name".
    in_functions: frozenset[str] = frozenset()  # The names in those of its functions that may run in a worker.
    passed: frozenset[str] = frozenset()  # The modules that it hands to a function, such as `setattr`.


class Exemptions:
    """The source of a module is read, and the code that reads it is imported, only once there is a difference."""

    def __init__(self, code: UserCode, variables: Callable[[], Sequence[str] | None]) -> None:
        """`variables` returns the environment variables that differ from the script's, or None if all of them may."""
        self.intent = Intent()
        self.is_moved_path = code.is_moved_path
        self._code, self._variables = code, variables
        self._tree, self._setups = cache(self._parse), cache(self._find_setups)

    def is_own(self, module: str, name: str) -> bool:
        """Return whether a module derives this global from its process or machine."""
        return name in self._own_values.derived(module)

    def may_be_changed(self, module: str, name: str) -> bool:
        """Return whether a global may have been assigned although the script's code does not name it."""
        return module in self.intent.passed or name in self._own_values.assigned(module)

    def left_to_worker(
        self, module: str, *, is_of_instance: bool, has_run: Callable[[str], bool], is_sendable: Callable[[str], bool]
    ) -> tuple[set[str], list[str]]:
        """Return the names that this worker's own setups will fill, and the setups that it will miss."""
        left: set[str] = set()
        missed = []
        for setup in self._setups(module):
            if setup.is_of_instance != is_of_instance or not has_run(setup.flag):
                continue
            has_other_effects = setup.has_other_effects or not all(map(is_sendable, setup.results))
            if not has_other_effects and setup.flag != setup.function:
                continue
            intent, name = self.intent, setup.function
            is_lazy = setup.returns or name in intent.in_functions or self._code.is_used_by_a_function(name)
            named = {it for it in setup.results if is_of_instance or f"{module}.{it}" in intent.qualified}
            is_changed = named & intent.written or (not is_of_instance and named - intent.in_functions)
            is_steered = is_changed or (setup.has_parameters and name in intent.mentioned)
            if is_lazy and not is_steered:
                left |= setup.results
            elif has_other_effects or (is_lazy and setup.results):
                missed.append(name)
        return left, missed

    @cached_property
    def _own_values(self) -> Any:
        from tasksprint.worker.caller_code.own_values import OF_MACHINE, OF_PROCESS, OwnValues

        variables = self._variables()
        return OwnValues(OF_PROCESS.union(OF_MACHINE if variables is None else variables), self._tree)

    def _find_setups(self, module: str) -> list[Any]:
        from tasksprint.worker.caller_code import one_time_setups

        return one_time_setups.find(self._tree(module))

    def _parse(self, module: str) -> ast.Module:
        with suppress(OSError, KeyError, AttributeError, SyntaxError, ValueError):
            if self._code.is_pinned(module):
                return ast.parse(Path(sys.modules[module].__file__ or "").read_bytes())
        return ast.Module([], [])
