"""Finds the globals for which a user's module asks about its machine, as in `CORES = os.cpu_count()`.

On a remote worker, only these may keep another value than the script's, as release 0.4 has promised. Any other
difference is due to something that the worker lacks, such as a configuration file, and a process pool would give the
script's value. Finding too many is of little harm, since `own_values` needs further evidence to keep one.

Names are resolved through the module's imports, so the spelling of the user's own names does not matter.
"""

from __future__ import annotations

import ast
import sys
from collections.abc import Iterator
from contextlib import suppress
from importlib.util import resolve_name
from pathlib import Path

from tasksprint.worker.caller_code.user_code import UserCode
from tasksprint.worker.pickling import layout

# A library's function that is given only numbers and flags can have its answer from nowhere else, and so is a query.
# These are the other ways in which Python tells about the machine.
_QUERIES = frozenset([
    "os.environ", "os.environb", "os.getenv", "shutil.which", "socket.gethostbyname", "importlib.util.find_spec",
    "sys.executable", "sys.platform", "sys.prefix", "builtins.ImportError", "builtins.ModuleNotFoundError",
    *(f"os.path.{name}" for name in ("abspath", "exists", "expanduser", "expandvars", "isdir", "isfile", "realpath")),
])  # fmt: skip
_OF_PATHS = ("absolute", "exists", "expanduser", "is_dir", "is_file")  # The methods of `pathlib.Path` that do.
_DEFINITIONS = (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)


class MachineQueries:
    """Reads each of the user's modules once, when it is first asked about."""

    def __init__(self, code: UserCode) -> None:
        self._code = code
        self._found: dict[str, set[str]] = {}

    def globals_of(self, module: str) -> set[str]:
        """Return the globals whose statements contain a query, or use another such global. Functions count too."""
        if module not in self._found:
            found = self._found[module] = set()
            namespace = layout.own_dict(sys.modules.get(module))
            try:
                tree = ast.parse(Path(file).read_bytes() if (file := namespace.get("__file__")) else "")
            except (OSError, SyntaxError, ValueError):
                found.update(namespace)
                return found
            origins = list(_origins(tree, namespace.get("__package__")))
            for variable, origin in origins:
                inherited = self._exported(origin.removesuffix(".*")) if variable == "*" else ()
                found.update([variable] if self._is_query(origin) else inherited)
            for statement in tree.body * 2:  # A function may use one that is defined after it.
                if any(self._asks(node, module, dict(origins)) for node in _executed(statement)):
                    found.update(_bound(statement))
        return self._found[module]

    def _exported(self, module: str) -> set[str]:
        of_library = {name.removeprefix(f"{module}.") for name in _QUERIES}
        return self.globals_of(module) if module in self._code.modules else of_library

    def _is_query(self, name: str) -> bool:
        module, _, last = name.rpartition(".")
        return name in _QUERIES or (module in self._code.modules and last in self.globals_of(module))

    def _asks(self, node: ast.AST, module: str, origins: dict[str, str]) -> bool:
        if not isinstance(node, ast.Call):
            is_global = isinstance(node, ast.Name) and node.id in self._found[module]
            return is_global or self._is_query(_full_name(node, origins))
        arguments = [*node.args, *(each.value for each in node.keywords)]
        if not all(isinstance(each, ast.Constant) and isinstance(each.value, int) for each in arguments):
            return False
        top, *steps = _full_name(node.func, origins).split(".")
        if top in ("", "builtins") or top in self._code.modules:
            return isinstance(node.func, ast.Attribute) and node.func.attr in _OF_PATHS
        return not issubclass(type(layout.follow(sys.modules.get(top), steps)), type)


def _origins(tree: ast.Module, package: str | None) -> Iterator[tuple[str, str]]:
    """Yield each variable that an import sets, and the full name of its value."""
    for node in ast.walk(tree):
        for each in node.names if isinstance(node, ast.Import) else ():
            yield each.asname or (top := each.name.partition(".")[0]), each.name if each.asname else top
        if isinstance(node, ast.ImportFrom):
            with suppress(ImportError):
                module = resolve_name("." * node.level + (node.module or ""), package)
                yield from ((each.asname or each.name, f"{module}.{each.name}") for each in node.names)


def _full_name(node: ast.AST, origins: dict[str, str]) -> str:
    """Return a name such as "os.path.exists". It starts with a dot if the expression does not start with a variable."""
    if isinstance(node, ast.Attribute):
        return f"{_full_name(node.value, origins)}.{node.attr}"
    return origins.get(node.id, f"builtins.{node.id}") if isinstance(node, ast.Name) else ""


def _executed(statement: ast.stmt) -> Iterator[ast.AST]:
    """Yield the nodes of a statement, without the methods that neither a class nor its constructor runs."""
    for part in statement.body if isinstance(statement, ast.ClassDef) else [statement]:
        if part is statement or not isinstance(part, ast.FunctionDef) or part.name.endswith("__"):
            yield from ast.walk(part)


def _bound(node: ast.AST) -> Iterator[str]:
    """Yield the globals that a statement assigns, or whose attributes or items it assigns."""
    if isinstance(node, _DEFINITIONS):
        yield node.name
    elif isinstance(node, ast.alias):
        yield (node.asname or node.name).partition(".")[0]
    elif isinstance(getattr(node, "ctx", None), ast.Store) and not isinstance(node, ast.Tuple | ast.List | ast.Starred):
        while isinstance(node, ast.Attribute | ast.Subscript):
            node = node.value
        yield from [node.id] if isinstance(node, ast.Name) else ()
    else:
        for child in ast.iter_child_nodes(node):
            yield from _bound(child)
