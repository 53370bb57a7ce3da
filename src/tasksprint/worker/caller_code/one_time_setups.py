"""Finds the code of a module that runs once in each process, such as `if not _loaded: ...` or a cached function.

If the script has run such a setup, its flag and its results differ in a worker. Copying them is right only if they are
all that the setup does. Otherwise the worker would skip the rest, for example a query that fills a database. So a setup
with other effects, or one whose flag cannot be copied, is left for the worker to run when it needs it.
"""

from __future__ import annotations

import ast
from collections.abc import Iterator
from dataclasses import dataclass, field

from tasksprint.worker.caller_code.own_values import OF_CHANCE, OF_MACHINE, OF_PROCESS, OF_SLOT

# A setup may read the clock or look for a file, and still have a result that is right for another process.
_HARMLESS_READS = frozenset(["time", "perf_counter", "exists", "isfile", "is_file"])
# A result of these functions is not right for another process.
_OF_WORKER = (OF_PROCESS | OF_SLOT | OF_CHANCE | OF_MACHINE | {"is_available"}) - _HARMLESS_READS
_FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)
_OF_CONTAINERS = frozenset(["append", "extend", "insert", "update", "add", "setdefault", "sort", "reverse", "clear"])
_HARMLESS = frozenset(["print", "sleep", "debug", "info", "warning", "warn", "error", "close"])


@dataclass(slots=True)
class OneTimeSetup:
    function: str
    flag: str  # The global or attribute that says whether it has run. For a cached function, that function.
    is_of_instance: bool  # Whether the flag and the results are attributes of `self`.
    has_parameters: bool  # Whether its effects depend on the function's arguments.
    returns: bool  # Whether the function has a result, so that calls may use it directly.
    results: set[str] = field(default_factory=set)  # The globals or attributes that it assigns or fills.
    has_other_effects: bool = False


def find(tree: ast.Module) -> list[OneTimeSetup]:
    functions = [node for node in ast.walk(tree) if isinstance(node, _FUNCTIONS)]
    by_name = {each.name: each for each in functions}
    module_globals = {
        it.id for each in tree.body if not isinstance(each, (*_FUNCTIONS, ast.ClassDef)) for it in _stored(each)
    }
    found = []
    for function in functions:
        returns = any(isinstance(node, ast.Return) and node.value for node in ast.walk(function))
        for flag, is_of_instance, body in _guarded(function):
            parameters = {each.arg for each in [*function.args.args, *function.args.kwonlyargs][is_of_instance:]}
            has_parameters = any(_is_used(parameters, statement) for statement in body)
            setup = OneTimeSetup(function.name, flag, is_of_instance, has_parameters, returns)
            _read(setup, function, body, {**by_name}, module_globals)
            if flag in setup.results or flag == function.name:
                found.append(setup)
    return found


def _self_of(function: ast.FunctionDef | ast.AsyncFunctionDef) -> str:
    return function.args.args[0].arg if function.args.args else "self"


def _is_used(names: set[str], statement: ast.stmt) -> bool:
    return any(isinstance(node, ast.Name) and node.id in names for node in ast.walk(statement))


def _stored(node: ast.AST) -> Iterator[ast.Name]:
    return (each for each in ast.walk(node) if isinstance(each, ast.Name) and isinstance(each.ctx, ast.Store))


def _guarded(function: ast.FunctionDef | ast.AsyncFunctionDef) -> Iterator[tuple[str, bool, list[ast.stmt]]]:
    """Yield each flag that the function tests, whether it is an attribute, and the statements that depend on it."""
    if any("cache" in ast.unparse(each) for each in function.decorator_list):
        yield function.name, False, function.body
    for node in ast.walk(function):
        if not isinstance(node, ast.If):
            continue
        match node.test:
            case ast.UnaryOp(ast.Not(), tested) | ast.Compare(tested, [ast.Is() | ast.IsNot()]) | tested:
                body: list[ast.stmt] = function.body if isinstance(node.body[-1], ast.Return) else [node]
        body = [each for each in body if not isinstance(each, ast.Return)]
        if isinstance(tested, ast.Name):
            yield tested.id, False, body
        elif isinstance(tested, ast.Attribute) and _root(tested) == (_self_of(function), tested.attr):
            yield tested.attr, True, body


def _root(node: ast.expr) -> tuple[str, str]:
    """Return the variable at the start of an expression such as `a.b[0].c`, or "", and its first attribute."""
    attribute = ""
    while isinstance(node, ast.Attribute | ast.Subscript):
        attribute, node = node.attr if isinstance(node, ast.Attribute) else "", node.value
    return node.id if isinstance(node, ast.Name) else "", attribute


def _read(
    setup: OneTimeSetup,
    function: ast.FunctionDef | ast.AsyncFunctionDef,
    body: list[ast.stmt],
    unread: dict[str, ast.FunctionDef | ast.AsyncFunctionDef],
    module_globals: set[str],
) -> None:
    """Add the effects of some statements of a function, and of the module's functions that they call."""
    declared = {name for node in ast.walk(function) if isinstance(node, ast.Global) for name in node.names}
    local = {each.id for each in _stored(function)} - declared

    def change(target: ast.expr, *, is_plain: bool) -> None:
        variable, attribute = _root(target)
        if variable == _self_of(function) and setup.is_of_instance and attribute:
            setup.results.add(attribute)
        elif variable in (module_globals | declared) - local and not setup.is_of_instance:
            setup.results.add(variable)
        elif variable not in local:
            setup.has_other_effects = True
        setup.has_other_effects |= not is_plain

    for node in (each for statement in body for each in ast.walk(statement)):
        if isinstance(node, ast.Call) and getattr(node.func, "attr", getattr(node.func, "id", "")) in _OF_WORKER:
            setup.has_other_effects = True
        match node:
            case ast.Name(name, ast.Store()) if name in declared:
                setup.results.add(name)
            case ast.Subscript(ctx=ast.Store()):
                change(node, is_plain=True)
            case ast.Attribute(holder, ctx=ast.Store()):
                change(node, is_plain=isinstance(holder, ast.Name))
            case ast.Import(names) | ast.ImportFrom(_, names):
                setup.results.update(declared.intersection((it.asname or it.name).partition(".")[0] for it in names))
                setup.has_other_effects = True
            case ast.Call(ast.Name(name) | ast.Attribute(ast.Name(), name)) if name in unread:
                called = unread.pop(name)
                _read(setup, called, called.body, unread, module_globals)
            case ast.Expr(ast.Call(ast.Attribute(holder, name))) if name not in _HARMLESS and name not in unread:
                change(holder, is_plain=name in _OF_CONTAINERS)
            case ast.Expr(ast.Call(ast.Name(name))) if name not in _HARMLESS and name not in unread:
                setup.has_other_effects = True
