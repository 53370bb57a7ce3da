"""Describes the script for a worker that may have to import it (see `worker.caller_code.script_import`)."""

from __future__ import annotations

import ast
import marshal
import sys
import threading
from collections import defaultdict
from collections.abc import Collection
from contextlib import suppress
from functools import lru_cache, reduce
from types import ModuleType
from typing import Any, NamedTuple

from tasksprint.executor.caller_code.imported_code import imported_code, read_source
from tasksprint.executor.pickling import bytecode
from tasksprint.limits import MIB
from tasksprint.worker.caller_code.script_import import follow
from tasksprint.worker.pickling import by_value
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
    if script is None or _running_line(main) not in {None, *script.guarded_lines}:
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
            with suppress(Exception):  # A loader need not have code.
                loader: Any = sys.modules[each.__module__].__loader__
                if each.__qualname__.partition(".")[0] not in bytecode.names_in(loader.get_code(each.__module__)):
                    return True
    return False


def is_guard(node: ast.AST) -> bool:
    tests = ("__name__ == '__main__'", "'__main__' == __name__")
    return isinstance(node, ast.If) and ast.unparse(node.test).partition(" and ")[0] in tests


def _running_line(main: ModuleType) -> int | None:
    """Return the line of the script's top level that is being executed, or None if that has ended."""
    line, frame = None, sys._current_frames().get(threading.main_thread().ident or 0)
    while frame is not None:
        line = frame.f_lineno if frame.f_globals is vars(main) and frame.f_code.co_name == "<module>" else line
        frame = frame.f_back
    return line


@lru_cache(1)
def _read(main: ModuleType) -> _Script | None:
    file = vars(main).get("__file__") or ""
    source = read_source(file) if "get_ipython" not in vars(main) else None
    try:
        tree = ast.parse(source.text if source else b"")
    except (SyntaxError, ValueError):
        return None
    guarded: list[Any] = [
        each for node in tree.body if isinstance(node, ast.If) and is_guard(node) for each in node.body
    ]
    if not guarded:
        return None
    functions = [node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]
    assigned: dict[str, list[list[Step]]] = defaultdict(list)
    for part in [*guarded, *functions]:
        declared = {name for node in ast.walk(part) if isinstance(node, ast.Global) for name in node.names}
        for node in (each for each in ast.walk(part) if isinstance(getattr(each, "ctx", None), ast.Store)):
            name, route = _route(node)
            if route or part in guarded or name in declared:
                assigned[name].append(route)
    lines = {line for each in guarded for line in range(each.lineno, each.end_lineno + 1)}
    code = imported_code(main, file, source, None)
    tree.body = [node for node in tree.body if not is_guard(node)]
    imports = bytecode.imports(compile(tree, file, "exec"), vars(main).get("__package__") or "")
    return _Script(marshal.dumps(code), imports, lines, dict(assigned))


def _route(node: ast.AST) -> tuple[str, list[Step]]:
    """Return the variable and the steps of a target such as `a.b["c"]`. A computed key stands for its container."""
    if not isinstance(node, ast.Attribute | ast.Subscript):
        return getattr(node, "id", ""), []
    name, route = _route(node.value)
    if isinstance(node, ast.Attribute):
        return name, [*route, node.attr]
    return name, [*route, (node.slice.value,)] if isinstance(node.slice, ast.Constant) else route
