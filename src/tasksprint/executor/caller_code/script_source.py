"""Describes the script for a worker that may have to import it (see `worker.caller_code.script_import`)."""

from __future__ import annotations

import marshal
import sys
from collections import defaultdict
from collections.abc import Collection
from contextlib import suppress
from functools import lru_cache, reduce
from inspect import CO_OPTIMIZED
from itertools import takewhile
from types import FrameType, ModuleType
from typing import Any, NamedTuple

from tasksprint.executor.caller_code.imported_code import code_on_disk, imported_code, read_source
from tasksprint.executor.caller_code.script_code import module_of, running_frames
from tasksprint.limits import MIB
from tasksprint.worker.caller_code.script_import import follow
from tasksprint.worker.pickling import by_value, bytecode, effects
from tasksprint.worker.pickling.layout import Step
from tasksprint.worker.pickling.module_locations import is_library, may_be_user_module


class _Script(NamedTuple):
    code: bytes
    imports: frozenset[str]
    guarded_lines: set[int]
    assigned: dict[
        str, list[list[Step]]
    ]  # For each global, the routes to which the guarded code or a function assigns.


def describe(names: Collection[str]) -> tuple[bytes, dict[str, Any]] | None:
    """Return the script's code and the later assignments to the globals that an import would create, or None.

    Assignments are listed only for `names`. A worker never takes a global that has None instead of a list, because it
    would get an outdated object.
    """
    main = sys.modules["__main__"]
    script = _read(main)
    if script is None or ((frame := _top_level(main)) and frame.f_lineno not in script.guarded_lines):
        return None
    found: dict[str, Any] = dict.fromkeys(script.assigned)
    for name in sorted(name for name in names if [] not in script.assigned.get(name, [[]])):
        found[name] = []
        for route in script.assigned[name]:
            with suppress(Exception):  # The assignment has not been executed.
                found[name].append((route, by_value.small_pickle(reduce(follow, route, vars(main)[name]), MIB)))
        found[name] = found[name] if all(data for _, data in found[name]) else None
    return script.code, found


def can_import(name: str) -> bool:
    """Return whether a worker may take this global from an import of the script."""
    return (described := describe([name])) is not None and described[1].get(name, []) is not None


def modules() -> set[str]:
    """Return the user modules that the script imports."""
    script = _read(sys.modules["__main__"])
    return {name for name in script.imports if name in sys.modules and may_be_user_module(name)} if script else set()


def needs_its_body(kind: type) -> bool:
    """Return whether a library has made a class from the body of this one, which a copy would refer to by name."""
    for each in vars(kind).values():
        if issubclass(type(each), type) and is_library(each.__module__) and by_value.is_importable(each):
            code = code_on_disk(each.__module__)
            if code and each.__qualname__.partition(".")[0] not in bytecode.names_in(code):
                return True
    return False


def _top_level(main: ModuleType) -> FrameType | None:
    frames = [each for each in running_frames() if each.f_globals is vars(main) and each.f_code.co_name == "<module>"]
    return frames[-1] if frames else None


@lru_cache(1)
def _read(main: ModuleType) -> _Script | None:
    if not (file := vars(main).get("__file__")) or "get_ipython" in vars(main):
        return None
    code = frame.f_code if (frame := _top_level(main)) else imported_code(main, file, read_source(file), None)
    guarded, assigned, imports = effects.guarded_lines(code), defaultdict(list), set()
    for each in bytecode.nested(code) if guarded else ():
        is_function = each.co_flags & CO_OPTIMIZED
        for action, (name, *route), lines, *_ in effects.of(each, vars(main).get("__package__") or ""):
            is_later = (is_function and name not in effects.local_variables(each)) or (
                each is code and lines.start in guarded
            )
            if action == effects.ASSIGNS and is_later:  # A computed key stands for its container.
                assigned[name].append(
                    list(takewhile(lambda step: step not in (effects.COMPUTED_KEY, effects.RESULT), route))
                )
            elif action == effects.IMPORTS and lines.start not in guarded:
                imports.add(module_of(name))
    return _Script(marshal.dumps(code), frozenset(imports), guarded, dict(assigned)) if guarded else None
