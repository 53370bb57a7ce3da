"""Decides which differences between a worker's module and the script's are not changes that the worker must follow."""

from __future__ import annotations

import ast
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cache, cached_property
from pathlib import Path
from typing import Any

from tasksprint.worker.caller_code import leaves
from tasksprint.worker.caller_code import object_graph as graph
from tasksprint.worker.caller_code.object_graph import Step
from tasksprint.worker.caller_code.records import Records
from tasksprint.worker.caller_code.user_code import UserCode
from tasksprint.worker.pickling import notices
from tasksprint.worker.pickling.transient import is_cache


class Exemptions:
    """Decides which differences from the script's modules a worker keeps, and warns about them.

    A module's source is parsed only after a difference has been found.
    """

    def __init__(self, records: Records, code: UserCode, variables: Callable[[], Sequence[str] | None]) -> None:
        """`variables` returns the environment variables that differ from the script's, or None if all of them may."""
        self.records, self.is_muted = records, False
        self._code, self._variables = code, variables
        self._tree, self._setups = cache(self._parse), cache(self._find_setups)
        self._fresh: dict[int, Any] = {}  # What another import has found in each module, by the number of its record.

    def report(self, number: int, step: Step | None, reason: str) -> None:
        """Warn that an object, or one of its fields, stays different."""
        record = self.records[number]
        path = self.records.describe(number)
        if not record.is_internal and not (record.kind == graph.OBJECT and is_cache(path.rpartition(".")[2])):
            path += "" if step is None else graph.step_text(step)
            self.warn(f"{path} is not the same in the workers as in the script: {reason}. Set it in an initializer")

    def warn(self, text: str) -> None:
        if not self.is_muted:
            notices.warn(text)

    def keeps_own(self, holder: int, step: Step, own: Any, other: Any, is_original: Callable[[int], bool]) -> bool:
        """Return whether a field whose value differs from the script's, `other`, is right for this process."""
        if self._code.is_moved_path(own, other):
            return True
        records, intent = self.records, self.records.snapshot.intent
        root, steps = records.path(holder)
        if records[root].kind != graph.ROOT:
            return False
        module, top = records[root].content[0], str([*steps, step][0])
        if top not in self._own_values.derived(module) or not is_original(holder):
            return False
        name = step[0] if isinstance(step, tuple) else step
        if {top, name} & intent.written or records.part(root, top) in intent.taken:
            return False
        is_hidden = records[holder].is_internal or leaves.is_generator(own)
        is_mutable = (steps or graph.has_identity(type(own))) and (top in intent.mentioned or not is_hidden)
        is_exposed = module in intent.passed or top in self._own_values.assigned(module)
        if not is_mutable and not is_exposed:
            return True
        # A value that comes from the machine is the same in each import here, although it is not the script's.
        if top not in self._machine_values.derived(module):
            is_stable = self._is_stable(root, tuple(steps), step, own)
            if is_stable:
                return False
            is_nested_value = bool(steps) and isinstance(name, str) and not graph.has_identity(type(own))
            if is_stable is False and is_nested_value and not is_exposed and not self._may_be_assigned(top, name):
                return True
        reason = f"{module} derives {top} from its process or machine, so the script may not have changed it"
        self.report(holder, step, reason)
        return True

    def _is_stable(self, root: int, route: tuple[Step, ...], step: Step, own: Any) -> bool | None:
        """Return whether another import gives a field the same value, or None if that is unknown."""
        from tasksprint.worker.caller_code import fresh_import

        if root not in self._fresh:
            module, records = self.records[root].content[0], self.records
            names = self._own_values.derived(module)
            paths = (
                records.path(number) for number, each in records.snapshot.records.items() if each.kind != graph.LEAF
            )
            routes = [tuple(steps) for start, steps in paths if start == root and steps and steps[0] in names]
            self._fresh[root] = fresh_import.read(self._code, module, names, routes)
        fields, present = self._fresh[root].get(route), fresh_import.fingerprint(own)
        if fields is None or not present:
            return None
        return bool(fields.get(step, fresh_import.fingerprint(graph.MISSING)) == present)

    def _may_be_assigned(self, top: str, name: object) -> bool:
        """Return whether the user's code may have assigned a field inside the global `top` after its import."""
        from tasksprint.worker.caller_code.own_values import may_assign

        if not self.records.snapshot.intent.mentioned.isdisjoint([top, name]):
            return True
        return any(may_assign(self._tree(module), name) for module in self._code.names if module in sys.modules)

    def has_run(self, number: int, own: dict[Step, Any], step: Step) -> bool:
        """Return whether a field looks like the flag of a setup that the script has run, and this process has not."""
        value, part = own.get(step, graph.MISSING), self.records.part(number, step)
        if part is None:
            item = self.records[number].fields.get(step)
            return (value is None or value is False) and bool(item) and item != graph.KEEP
        record = self.records[part]
        if record.kind == graph.NAMED:
            return bool(record.content[2])
        is_filled = bool(record.fields) or record.kind == graph.LEAF
        return value is None or value is False or (type(value) in (dict, list) and not value and is_filled)

    def left_to_worker(
        self, number: int, module: str, own: dict[Step, Any], is_sendable: Callable[[str], bool]
    ) -> set[str]:
        """Return the fields that a setup has filled in the script, and that this worker's own run of it will fill."""
        left: set[str] = set()
        intent, is_of_instance = self.records.snapshot.intent, self.records[number].kind == graph.OBJECT
        for setup in self._setups(module):
            name = setup.function
            if setup.is_of_instance != is_of_instance or not self.has_run(number, own, setup.flag):
                continue
            has_other_effects = setup.has_other_effects or not all(map(is_sendable, setup.results))
            if not has_other_effects and setup.flag != name:
                continue
            is_lazy = setup.returns or name in intent.in_functions or self._code.is_used_by_a_function(name)
            named = {it for it in setup.results if is_of_instance or f"{module}.{it}" in intent.qualified}
            is_changed = named & intent.written or (not is_of_instance and named - intent.in_functions)
            if is_lazy and not is_changed and not (setup.has_parameters and name in intent.mentioned):
                left |= setup.results
            elif has_other_effects or (is_lazy and setup.results):
                self.warn(
                    f"the script has run the one-time setup in {module}.{name}, and the workers may not have all of "
                    "its effects, or may have them twice: call it in an initializer instead"
                )
        return left

    @cached_property
    def _own_values(self) -> Any:
        from tasksprint.worker.caller_code.own_values import OF_CHANCE, OF_PROCESS, OwnValues

        return OwnValues(OF_PROCESS | OF_CHANCE | self._machine_values.sources, self._tree, self._code.is_pinned)

    @cached_property
    def _machine_values(self) -> Any:
        from tasksprint.worker.caller_code.own_values import OF_MACHINE, OF_SLOT, OwnValues

        variables = self._variables()
        return OwnValues(
            OF_SLOT.union(OF_MACHINE if variables is None else variables), self._tree, self._code.is_pinned
        )

    def _find_setups(self, module: str) -> list[Any]:
        from tasksprint.worker.caller_code import one_time_setups

        return one_time_setups.find(self._tree(module))

    def _parse(self, module: str) -> ast.Module:
        with suppress(OSError, KeyError, AttributeError, SyntaxError, ValueError):
            if self._code.is_pinned(module):
                return ast.parse(Path(sys.modules[module].__file__ or "").read_bytes())
        return ast.Module([], [])
