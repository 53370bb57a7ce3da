"""Finds the globals of a module that legitimately differ between processes, such as `START = time.time()`.

When a worker's module differs from the script's, the script has usually changed it, and the worker follows. But nothing
records what the module looked like when the script imported it. So for a value that the module derives from its process
or its machine, a difference proves nothing. The module's source is read only to recognize these values, and only after
a difference has been found. `fresh_import` then tells which fields of such a value really depend on the process.
"""

from __future__ import annotations

import ast
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from importlib.util import resolve_name
from inspect import getattr_static
from types import FunctionType, ModuleType, SimpleNamespace
from typing import Any, NamedTuple

# The names through which code learns something that is different in each process.
OF_PROCESS = frozenset(
    """getpid getppid get_ident id hash time time_ns monotonic monotonic_ns perf_counter
    perf_counter_ns process_time now utcnow today strftime localtime gmtime ctime urandom uuid1 uuid4 token_hex
    token_bytes token_urlsafe mkdtemp mkstemp TemporaryDirectory NamedTemporaryFile""".split()  # noqa: SIM905
)
# These tell what a worker is, or what it has been given, so that each of its imports learns the same.
OF_SLOT = frozenset(
    ["cuda", "CUDA_VISIBLE_DEVICES", "sched_getaffinity", "isatty", "current_process", "parent_process"]
)
# These give another result in each process unless they get a seed.
OF_CHANCE = frozenset(["default_rng", "Random", "RandomState", "SeedSequence", "SystemRandom"])
OF_MACHINE = frozenset(
    """environ getenv home expanduser expandvars cwd getcwd abspath realpath absolute gethostname getfqdn gethostbyname
    uname platform cpu_count virtual_memory exists isdir is_dir isfile is_file which getuser getlogin getuid gettempdir
    executable prefix find_spec ImportError ModuleNotFoundError""".split()  # noqa: SIM905
)
_DEFINITIONS = (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)


class _Names(NamedTuple):
    sources: set[str]  # The globals and functions that pass on what a source tells.
    values: set[str]
    assigned: set[str]


class OwnValues:
    """Analyses each user module once. `sources` are the names through which code learns about this process."""

    def __init__(
        self, sources: frozenset[str], parse: Callable[[str], ast.Module], is_users: Callable[[str], bool]
    ) -> None:
        self.sources, self._parse, self._is_users = sources, parse, is_users
        self._modules: dict[str, _Names] = {}

    def derived(self, module: str) -> set[str]:
        """Return the globals of a module whose values depend on a source."""
        return self._names(module).values

    def assigned(self, module: str) -> set[str]:
        """Return the globals that the functions of a module assign."""
        return self._names(module).assigned

    def _names(self, module: str) -> _Names:
        if module not in self._modules:
            tree = self._parse(module)
            assigned = {name for node in ast.walk(tree) if isinstance(node, ast.Global) for name in node.names}
            names = self._modules[module] = _Names(set(), set(), assigned)
            for _ in range(2):  # A function may use one that is defined after it.
                self._read(tree.body, getattr(sys.modules.get(module), "__dict__", {}), names)
        return self._modules[module]

    def _read(self, body: list[ast.stmt], namespace: dict[str, Any], names: _Names) -> None:
        def has_source(parts: Iterable[ast.AST]) -> bool:
            return any(self._is_source(node, names.sources, namespace) for part in parts for node in ast.walk(part))

        for statement in body:
            executed: list[ast.AST] = [statement]  # The parts that run on import.
            if isinstance(statement, ast.Import | ast.ImportFrom):
                imported = self._imported(statement, namespace.get("__package__", ""))
                names.sources.update(imported)
                names.values.update(imported.intersection(_bound(statement)))
                continue
            if isinstance(statement, ast.ClassDef):
                executed = [each for each in statement.body if not isinstance(each, _DEFINITIONS)]
                # Creating an instance runs only the special methods.
                if has_source(it for it in statement.body if isinstance(it, _DEFINITIONS) and it.name.startswith("__")):
                    names.sources.add(statement.name)
            elif isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef):
                executed = [statement.args]
                if has_source(statement.body):
                    names.sources.add(statement.name)
            if has_source(executed):
                bound = [statement.name] if isinstance(statement, _DEFINITIONS) else list(_bound(statement))
                names.sources.update(bound)
                names.values.update(bound)

    def _imported(self, statement: ast.Import | ast.ImportFrom, package: str) -> set[str]:
        names = [each.name for each in statement.names]
        if isinstance(statement, ast.ImportFrom):
            with suppress(ImportError):
                module = resolve_name("." * statement.level + (statement.module or ""), package)
                names = [module, *(f"{module}.{name}" for name in names)]
        found: set[str] = set().union(*(self._names(name).sources for name in names))
        return found | {it.asname or it.name for it in statement.names if it.name in found}

    def _is_source(self, node: ast.AST, found: set[str], namespace: dict[str, Any]) -> bool:
        match node:
            case ast.Call(ast.Name(word) | ast.Attribute(_, word) as named) | (ast.Attribute(_, word) as named) if (
                word in self.sources and self._is_named_by_user(named, namespace)
            ):
                return word in found
            case ast.Call(ast.Name(word) | ast.Attribute(_, word), arguments, keywords) if word in OF_CHANCE:
                return not arguments and not keywords and word in self.sources
            case ast.Call(ast.Attribute(ast.Name("random") | ast.Attribute(_, "random"))):
                return self.sources >= OF_CHANCE
            case ast.Call(ast.Name(word)) | ast.Attribute(_, word, ast.Load()):
                return word in self.sources or word in found
            case ast.Name(word, ast.Load()):
                return word in found or (word in self.sources and word.endswith(("Error", "environ")))
            case ast.Constant(str() as word):  # The name of an environment variable.
                return word.isupper() and word in self.sources
        return False

    def _is_named_by_user(self, node: ast.expr, namespace: dict[str, Any]) -> bool:
        """Return whether a name or an attribute is one that the user has chosen, so that its spelling means nothing."""
        value = _resolved(node, namespace)
        if issubclass(type(value), FunctionType | type):
            return self._is_users(value.__module__)
        if not isinstance(node, ast.Attribute) or callable(value):
            return False
        holder = _resolved(node.value, namespace)
        if type(holder) is ModuleType:
            return self._is_users(holder.__name__)
        return type(holder) is SimpleNamespace or self._is_users(type(holder).__module__)


def _resolved(node: ast.expr, namespace: dict[str, Any]) -> Any:
    """Return the value of an expression such as `a.b.c` without running any code, or None."""
    if isinstance(node, ast.Attribute):
        return getattr_static(_resolved(node.value, namespace), node.attr, None)
    return namespace.get(node.id) if isinstance(node, ast.Name) else None


def may_assign(tree: ast.Module, field: object) -> bool:
    """Return whether a function, other than a constructor, may assign an attribute or a key with this name."""
    functions = (each for each in ast.walk(tree) if isinstance(each, ast.FunctionDef | ast.AsyncFunctionDef))
    for node in (it for each in functions if each.name not in ("__init__", "__post_init__") for it in ast.walk(each)):
        match node:
            case ast.Attribute(_, name, ast.Store()) | ast.keyword(str() as name) if name == field:
                return True
            case ast.Subscript(_, key, ast.Store()) if not isinstance(key, ast.Constant) or key.value == field:
                return True
            case ast.Call(ast.Name("setattr")) | ast.AugAssign(op=ast.BitOr()) | ast.keyword(None):
                return True
            case ast.Call(ast.Attribute(_, "update"), [_, *_]):
                return True
    return False


def _bound(statement: ast.stmt) -> Iterator[str]:
    """Yield the globals that a statement assigns, or whose attributes or items it assigns."""
    for each in ast.walk(statement):
        if isinstance(each, ast.alias):
            yield (each.asname or each.name).partition(".")[0]
        elif isinstance(each, _DEFINITIONS):
            yield each.name
        elif isinstance(getattr(each, "ctx", None), ast.Store):
            while isinstance(each, ast.Attribute | ast.Subscript):
                each = each.value
            if isinstance(each, ast.Name):
                yield each.id
