"""Decides whether a field that differs between a worker's module and the script's is the worker's own.

The script's value wins, as after a `fork`, unless there is evidence that the script has not caused the difference. The
evidence is two fresh imports (`fresh_import`), one under the script's conditions and one under the worker's:

1. If they agree, the field does not depend on where the import runs. The script has changed it.
2. If the second gives the worker's value again, the field depends on the machine or the environment. It is the worker's
   own if the first gives the script's value, unless that comes from a data file or from another module's import.
3. Otherwise it differs in each process, as `time.time()` does. It is the worker's own unless some code may assign it.

A local worker makes both imports itself, and only after it has found a difference. A script sends the first one to a
remote cluster, unless it is of release 0.4, or the import starts a program or opens a connection.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Mapping
from typing import Any

from tasksprint.worker.caller_code import object_graph as graph
from tasksprint.worker.caller_code.object_graph import Fingerprints, Records
from tasksprint.worker.caller_code.user_code import UserCode
from tasksprint.worker.pickling import effects, layout, trial_copies
from tasksprint.worker.pickling.layout import Route, Step

Environment = Callable[[], Mapping[str, str] | None]  # It returns the script's variables, or None on another machine.


class OwnValues:
    def __init__(self, records: Records, code: UserCode, environment: Environment) -> None:
        self.records, self.code, self._environment = records, code, environment
        self._imports: dict[tuple[int, bool], Fingerprints] = {}  # By the snapshot's size, and whether as a worker.
        self._first_folder: str | None = None
        self._first_variables: dict[str, str] = {}

    def note_start(self) -> None:
        """Note the directory and the variables of this process, before any user code can change them."""
        if self._first_folder is None:
            self._first_folder, self._first_variables = os.getcwd(), dict(os.environ)

    def is_own(self, holder: int, step: Step, own: Any, other: Any) -> bool:
        """Return whether the worker keeps `own` in a field of an object that its import has made."""
        from tasksprint.worker.caller_code.fresh_import import fingerprint

        if self.code.is_moved_path(own, other):
            return True
        records, intent = self.records, self.records.snapshot.intent
        root, steps = records.path(holder)
        if records[root].kind != graph.ROOT:
            return False
        module, top, name = records[root].content[0], [*steps, step][0], step[0] if isinstance(step, tuple) else step
        is_assigned = name in intent.written or top in intent.written or records.part(root, top) in intent.taken
        if is_assigned or module not in self.code.modules:
            return False
        # An import is not worth its time for what has plainly been filled in since.
        is_blank = own is layout.MISSING or (own is None and self._may_assign(top, name))
        if is_blank and self._environment() == self._first_variables:
            return False
        route, present = (module, *steps), fingerprint(own)
        there = self._imported(route, step, is_worker=False)
        if there == present or (here := self._imported(route, step, is_worker=True)) in (None, there):
            return False
        is_constant = not steps and not layout.has_identity(type(own))
        may_be_changed = module in intent.passed or self._may_assign(top, name)
        if here == present:
            if there is None and is_constant and not may_be_changed and not self.code.has_literal(module, top):
                records.report(holder, step, "it may depend on the machine, so each worker keeps its own value")
                return True
            # A script of release 0.4 does not say which globals it deletes.
            is_added = other is layout.MISSING and not steps and graph.LISTS_ALL in records[root].fields
            if there is None or there != fingerprint(other):
                return there is None and is_added and not may_be_changed
            return self._is_of_machine(holder, route, step, present)
        if trial_copies.is_generator(own):  # With copies, all workers would draw the same numbers.
            if may_be_changed or top in intent.mentioned - intent.in_functions:
                records.report(holder, step, "it is created without a seed, so each worker keeps its own")
            return True
        is_alike = type(own) is type(other) and not layout.has_identity(type(own))
        return is_alike and not may_be_changed and (is_constant or intent.mentioned.isdisjoint([top, name]))

    def _is_of_machine(self, holder: int, route: Route, step: Step, present: int) -> bool:
        """Return False if the worker's value is due to a missing data file. Warn if it is due to a missing variable."""
        evidence = self.records.imported_by_script
        if evidence.get((graph.WITHOUT_FILES, *route), {}).get(step) == present:
            return False
        if evidence.get((graph.WITHOUT_VARIABLES, *route), {}).get(step) == present:
            names = ", ".join(map(str, [*evidence[(graph.WITHOUT_VARIABLES,)]][:5]))
            reason = f"they lack a variable that your modules read ({names})"
            self.records.report(holder, step, reason, "Pass it with Executor(environment=...)")
        return True

    def _imported(self, route: Route, step: Step, *, is_worker: bool) -> int | None:
        """Return the fingerprint of a field after a fresh import, or None if it is unknown."""
        from tasksprint.worker.caller_code import fresh_import

        key, folder = (len(self.records.snapshot.records), is_worker), self._first_folder
        if (environment := {**self._first_variables, **os.environ} if is_worker else self._environment()) is None:
            self._imports[key] = self.records.imported_by_script
        elif key not in self._imports:
            routes = graph.routes(self.records.snapshot.records)
            imported = fresh_import.read(routes, self.code, environment, folder=folder, is_worker=is_worker)
            self._imports[key] = imported.fields
        return self._imports[key][route].get(step, 0) if route in self._imports[key] else None

    def _may_assign(self, top: Step, name: object) -> bool:
        """Return whether a function that is in use, other than a special method, may assign a field in a global."""
        code, mentioned = self.code, self.records.snapshot.intent.mentioned
        functions = (each for module in code.modules.keys() & sys.modules.keys() for each in code.functions(module))
        return any(
            _assigns(effect, top, name) and effect.path[0] not in (effects.local_variables(each) & {top})
            for each in functions
            if {top, name, "globals"} & {*each.co_names, *each.co_consts}
            if not (each.co_name.endswith("__") and each.co_qualname != each.co_name)
            if each.co_name in mentioned or code.is_used_by_a_function(each.co_name)
            for effect in effects.of(each)
        )


def _assigns(effect: effects.Effect, top: Step, name: object) -> bool:
    *holder, last = effect.path
    if effect.action == effects.ASSIGNS and last != effects.COMPUTED_KEY:
        return bool(effects.name_of(last) == name if holder else last == top)
    if effect.action == effects.DROPS and len(effect.keywords) == len(effect.arguments):
        return name in effect.keywords
    # The key is computed, so it may be any in the object. A method of a generator only draws or seeds.
    is_inside = "globals" in holder or (top in holder and top != name)
    return effect.action in (effects.ASSIGNS, effects.DROPS) and is_inside
