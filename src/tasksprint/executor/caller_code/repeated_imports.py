"""Chooses the script's imports that a worker repeats although no call names them.

Such an import matters if it extends another module, its *host*: it registers a reader, an accessor or a codec there. A
worker repeats it when it imports one of the hosts, so an import that extends nothing that a call uses costs nothing.
"""

from __future__ import annotations

import ast
import os
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import lru_cache
from importlib.util import resolve_name
from types import FunctionType, ModuleType
from typing import Any

from tasksprint.executor.caller_code.imported_code import read_source
from tasksprint.executor.caller_code.script_code import REGISTRIES, Import, ScriptCode
from tasksprint.executor.caller_code.script_source import is_guard
from tasksprint.executor.pickling import bytecode
from tasksprint.worker.pickling.module_locations import is_library, may_be_user_module

USER_MODULES_READ = 50  # The user modules are read breadth first, starting with those that the script imports.
PLUGIN_MODULES = 40  # A library with more modules is repeated only if the script imports it and never uses its name.
# Nearly every library imports these, so that says nothing about it.
_COMMON = frozenset(["numpy", "packaging", "six", "typing_extensions", "attr", "attrs", "_cython", "cython_runtime"])

Repeated = dict[str, set[str]]  # The hosts of each import, in the script's order.


def repeated_imports(script: ScriptCode, is_mentioned: Callable[[str], bool]) -> Repeated:
    """Return the imports to repeat. `is_mentioned` returns whether the code of the calls' modules uses a name."""
    found: Repeated = {}
    waiting = [(each, each.bound not in script.read) for each in script.imports]
    read: set[str] = set()
    for each, is_unused in waiting:
        name = each.module
        top = name.partition(".")[0]
        # An import that renames something, or takes a function, is there to be used.
        is_for_effect = is_unused and name == each.name and each.bound in name.split(".")
        if name not in sys.modules or not (is_library(name) or may_be_user_module(name)):
            continue
        hosts = set()
        if name != top and (is_for_effect or (not each.is_renamed and is_mentioned(name.rpartition(".")[2]))):
            hosts.add(top)
        if is_library(name):
            hosts |= _hosts_of_library(top, is_for_effect=is_for_effect)
        elif name not in read and len(read) < USER_MODULES_READ:
            read.add(name)
            acted_on, imports = _read_module(name, id(sys.modules[name]))
            hosts |= acted_on
            waiting += imports
            if name != top:  # Importing a module runs its package too.
                waiting.append((Import(name.rpartition(".")[0], "", is_renamed=True), False))
        if hosts := hosts - {name, "tasksprint", "__main__"}:
            found.setdefault(name, set()).update(hosts)
    order = {name: place for place, name in enumerate(list(sys.modules))}
    return dict(sorted(found.items(), key=lambda item: order.get(item[0], 0)))


def _hosts_of_library(top: str, *, is_for_effect: bool) -> set[str]:
    if top in sys.stdlib_module_names:
        return set()
    prefix = f"{top}."
    modules = [module for name, module in list(sys.modules.items()) if name == top or name.startswith(prefix)]
    is_small = len(modules) <= PLUGIN_MODULES
    if not is_small and not is_for_effect:
        return set()
    names = {name for module in modules for name in _modules_of_values(module)}
    if is_for_effect:
        with suppress(Exception):  # A loader need not have code.
            names |= bytecode.imports(sys.modules[top].__loader__.get_code(top), top)  # type: ignore[union-attr]
    tops = {name.partition(".")[0] for name in names} - {top}
    libraries = {name for name in tops - sys.stdlib_module_names if name in sys.modules}
    if not (is_small and is_for_effect):
        return libraries - _COMMON
    return libraries | {name for name in tops & REGISTRIES if name != "builtins" or name in vars(sys.modules[top])}


def _modules_of_values(module: Any) -> Iterator[str]:
    for value in list(vars(module).values()) if type(module) is ModuleType else ():
        if type(value) is ModuleType:
            yield vars(value).get("__name__", "")
        elif type(value) is FunctionType or issubclass(type(value), type):
            yield str(getattr(value, "__module__", ""))


@lru_cache(1_024)
def _read_module(name: str, identity: int) -> tuple[set[str], list[tuple[Import, bool]]]:
    """Return the modules on which a user module's import acts, and its imports with whether each is unused.

    `identity` is only part of the cache key, so that a new module of the same name is read again.
    """
    module = sys.modules[name]
    source = read_source(getattr(module, "__file__", None) or "")
    try:
        tree = ast.parse(source.text if source else b"")
    except (SyntaxError, ValueError):
        return set(), []
    statements = list(_top_level(tree.body))
    imports = [each for statement in statements for each in _imports(statement, module.__package__ or "")]
    origins = {each.bound: each.module for each in imports}
    functions = {each.name: each for each in statements if isinstance(each, ast.FunctionDef)}
    hosts = set()
    for target, is_assigned in _targets(statements, functions, vars(module)):
        if host := _host(origins.get(target, ""), is_assigned=is_assigned):
            hosts.add(host)
    bases = (base for each in statements if isinstance(each, ast.ClassDef) for base in each.bases)
    hosts |= {host for base in bases if not is_library(host := _host(origins.get(_root(base), ""))) and host}
    used = {node.id for node in ast.walk(tree) if isinstance(node, ast.Name)} if imports else set()
    return hosts, [(each, each.bound not in used) for each in imports]


def _host(module: str, *, is_assigned: bool = False) -> str:
    top = module.partition(".")[0]
    if top in sys.stdlib_module_names:
        return top if top in REGISTRIES or (is_assigned and top != "sys") else ""
    return top if is_library(module) else module


def _top_level(body: Iterable[ast.AST]) -> Iterator[ast.stmt]:
    """Yield the statements that an import executes."""
    for node in body:
        if is_guard(node):
            continue
        if isinstance(node, ast.stmt):
            yield node
        if not isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef | ast.expr):
            yield from _top_level(ast.iter_child_nodes(node))


def _imports(statement: ast.stmt, package: str) -> Iterator[Import]:
    if isinstance(statement, ast.Import):
        yield from (Import(it.name, it.asname or it.name.partition(".")[0], bool(it.asname)) for it in statement.names)
    elif isinstance(statement, ast.ImportFrom):
        with suppress(ImportError):
            module = resolve_name("." * statement.level + (statement.module or ""), package)
            yield from (Import(f"{module}.{it.name}", it.asname or it.name, is_renamed=True) for it in statement.names)


def _targets(
    statements: Iterable[ast.stmt], functions: dict[str, ast.FunctionDef], namespace: dict[str, Any]
) -> Iterator[tuple[str, bool]]:
    """Yield the variables whose values the statements call for an effect or assign to, and which of the two."""
    for statement in statements:
        called = list(getattr(statement, "decorator_list", ()))
        if isinstance(statement, ast.Expr) and isinstance(statement.value, ast.Call):
            called.append(statement.value)
            if _root(statement.value) == "setattr" and statement.value.args:
                yield _root(statement.value.args[0]), True
        elif isinstance(statement, ast.Assign | ast.AugAssign):
            targets = statement.targets if isinstance(statement, ast.Assign) else [statement.target]
            yield from ((_root(each), True) for each in targets if isinstance(each, ast.Attribute | ast.Subscript))
            # A call that is handed the module's own code may keep it.
            given = statement.value.args if isinstance(statement.value, ast.Call) else []
            homes = {getattr(namespace.get(getattr(each, "id", "")), "__module__", None) for each in given}
            if namespace["__name__"] in homes or any(isinstance(each, ast.Lambda) for each in given):
                called.append(statement.value)
        for each in called:
            first, holder = namespace.get(_root(each)), getattr(getattr(each, "func", None), "value", None)
            yield _root(each), first is os.environ or (first is os and getattr(holder, "attr", "") == "environ")
            if function := functions.pop(_root(each), None):
                inside = (node for node in ast.walk(function) if isinstance(node, ast.stmt) and node is not function)
                yield from _targets(inside, functions, namespace)


def _root(node: ast.expr) -> str:
    while isinstance(node, ast.Attribute | ast.Subscript | ast.Call):
        node = node.func if isinstance(node, ast.Call) else node.value
    return node.id if isinstance(node, ast.Name) else ""
