"""Decides whether a field that differs between a worker's module and the script's is the worker's own.

The script's value wins, as after a `fork`, unless there is evidence that the script has not caused the difference. The
evidence is two fresh imports (`fresh_import`), one under the script's conditions and one under the worker's:

1. If they agree, the field does not depend on where the import runs. The script has changed it.
2. If the second gives the worker's value again, the field depends on the machine or the environment. It is the worker's
   own if the first gives the script's value.
3. Otherwise it differs in each process, as `time.time()` does. It is the worker's own unless some code may assign it.

A local worker makes both imports itself, and only after it has found a difference. A script sends the first one to a
remote cluster, unless it is of release 0.4.
"""

from __future__ import annotations

import ast
import os
import sys
from collections.abc import Callable, Mapping
from typing import Any

from tasksprint.worker.caller_code import object_graph as graph
from tasksprint.worker.caller_code.object_graph import Fingerprints, Records
from tasksprint.worker.caller_code.user_code import UserCode
from tasksprint.worker.pickling import layout, trial_copies
from tasksprint.worker.pickling.layout import Route, Step

Environment = Callable[[], Mapping[str, str] | None]  # It returns the script's variables, or None on another machine.


class OwnValues:
    def __init__(self, records: Records, code: UserCode, environment: Environment) -> None:
        self.records, self.code, self._environment = records, code, environment
        self._imports: dict[tuple[int, bool], Fingerprints] = {}  # By the snapshot's size, and whether as a worker.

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
        if is_assigned or not self.code.is_pinned(module):
            return False
        # An import is not worth its time for what has plainly been filled in since.
        is_blank = own is layout.MISSING or (own is None and self._may_assign(top, name))
        if is_blank and self._environment() is not None:
            return False
        route, present = (module, *steps), fingerprint(own)
        there = self._imported(route, step, is_worker=False)
        if there == present or (here := self._imported(route, step, is_worker=True)) in (None, there):
            return False
        is_constant = not steps and not layout.has_identity(type(own))
        may_be_changed = module in intent.passed or self._may_assign(top, name)
        if here == present:
            if there is None and is_constant and not may_be_changed:
                records.report(holder, step, "it may depend on the machine, so each worker keeps its own value")
                return True
            return there == fingerprint(other)
        if trial_copies.is_generator(own):  # With copies, all workers would draw the same numbers.
            if may_be_changed or top in intent.mentioned - intent.in_functions:
                records.report(holder, step, "it is created without a seed, so each worker keeps its own")
            return True
        is_alike = type(own) is type(other) and not layout.has_identity(type(own))
        return is_alike and not may_be_changed and (is_constant or intent.mentioned.isdisjoint([top, name]))

    def _imported(self, route: Route, step: Step, *, is_worker: bool) -> int | None:
        """Return the fingerprint of a field after a fresh import, or None if it is unknown."""
        from tasksprint.worker.caller_code import fresh_import

        key = len(self.records.snapshot.records), is_worker
        if (environment := os.environ if is_worker else self._environment()) is None:
            self._imports[key] = self.records.imported_by_script
        elif key not in self._imports:
            self._imports[key] = fresh_import.read(self.records.routes(), self.code, environment, is_worker=is_worker)
        return self._imports[key][route].get(step, 0) if route in self._imports[key] else None

    def _may_assign(self, top: Step, name: object) -> bool:
        """Return whether a function that is in use, other than a constructor, may assign a field inside a global."""
        mentioned = self.records.snapshot.intent.mentioned
        return any(
            _assigns(node, top, name)
            for module in self.code.names & sys.modules.keys()
            for function in self.code.functions(module)
            if function.name in mentioned or self.code.is_used_by_a_function(function.name)
            for node in ast.walk(function)
            if not function.name.startswith("__")
        )


def _assigns(node: ast.AST, top: Step, name: object) -> bool:
    match node:
        case ast.Global(names):
            return top in names
        case ast.Attribute(_, key, ast.Store()) | ast.Subscript(_, ast.Constant(key), ast.Store()):
            return bool(key == name)
        case ast.Expr(ast.Call(_, [], keywords)) if all(each.arg for each in keywords):
            return any(each.arg == name for each in keywords)
        case (
            ast.Subscript(target, _, ast.Store())
            | ast.AugAssign(target)
            | ast.Expr(ast.Call(ast.Name("setattr"), [target, *_]) | ast.Call(ast.Attribute(target)))
        ):  # The key is computed, so it may be any in the object. A method of a generator only draws or seeds.
            inside = {getattr(each, "id", None) or getattr(each, "attr", None) for each in ast.walk(target)}
            return "globals" in inside or (top in inside and top != name)
    return False
