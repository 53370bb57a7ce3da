"""Finds the state that a scheduler keeps outside its attributes, which a saved state would lack.

A new instance has the user's modules as their imports and `__init__` leave them. So whatever the scheduler's code can
reach by name is digested at that time, and again before each save: globals, class attributes, default arguments,
closures and the results of cached functions. What only the node's code uses does not count, however large it is.
"""

import copyreg
import pickle
import random
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from hashlib import blake2b
from importlib.machinery import ModuleSpec
from types import CodeType, FunctionType, MappingProxyType, ModuleType, SimpleNamespace
from typing import Any

from tasksprint.sdk.cached_results import CachedFunction, CachedResults, described, home_of
from tasksprint.sdk.import_hook import ImportHook

# Code that has one of these names may use any other.
_DYNAMIC = frozenset(["globals", "vars", "getattr", "setattr", "attrgetter", "eval", "exec", "__dict__"])
_METHODS = (FunctionType, staticmethod, classmethod, property, CachedFunction)
_HINTS = ("__annotate__", "__annotate_func__")
# Locks, streams and the like cannot be pickled, but hold nothing that a new process would miss.
_STATELESS = frozenset(["lock", "RLock", "TextIOWrapper", "BufferedWriter", "FileIO", "Struct", "_abc_data"])
_PROTOCOL = 4  # The next one would hand over buffers that are not always contiguous.
_DEFAULT_DECIMALS = 28, "ROUND_HALF_EVEN"


class OutsideState:
    """What a scheduler's process has apart from the scheduler's attributes."""

    def __init__(self, kind: type, *, has_own_process: bool) -> None:
        """Without a process of its own, as in the simulator, only what the class refers to counts."""
        self._kind, self._has_own_process = kind, has_own_process
        self._results = CachedResults(lambda result: _Scan(kind).digest(result))
        self._known, self._before_import = self._scan().digests, ""
        if has_own_process:
            ImportHook(self._importing, bool, self._is_users).install()

    def loss(self) -> str:
        """Return what a new instance would lack, or ""."""
        scan = self._scan()
        now, known = scan.digests, self._known
        changed = [place for place in known | now if known.get(place) != now.get(place)]
        changed += map(described, self._results.changed())
        losses = [self._before_import, *(f"it has changed {place}" for place in changed), *scan.unseen]
        return next(filter(None, losses), "")

    def _scan(self) -> _Scan:
        scan = _Scan(self._kind)
        scan.run(list(sys.modules.values()) if self._has_own_process else [])
        if self._has_own_process:
            scan.digests |= {place: scan.digest(value) for place, value in _settings(scan.names)}
        for cached in scan.caches:
            self._results.watch(cached)
        return scan

    def _is_users(self, spec: ModuleSpec) -> bool:
        return _is_users(self._kind, {"__name__": spec.name, "__file__": spec.origin if spec.has_location else ""})

    @contextmanager
    def _importing(self, _name: str) -> Iterator[None]:
        """Accept what the import of a user's module changes, because a new instance repeats it."""
        loss = self.loss()
        try:
            yield
        finally:
            self._known, self._before_import = self._scan().digests, loss


def _is_users(kind: type, namespace: Mapping[str, Any]) -> bool:
    package, file = str(namespace.get("__name__")).partition(".")[0], str(namespace.get("__file__") or "")
    is_installed = package in sys.stdlib_module_names or not file or "-packages/" in file
    return package == kind.__module__.partition(".")[0] or not (is_installed or package in ("tasksprint", "__main__"))


def _settings(names: set[str]) -> Iterator[tuple[str, Any]]:
    """Yield the state of libraries that a deterministic scheduler commonly changes."""
    yield "the generator of the module random", random.getstate()
    if "random" in names and (of_numpy := sys.modules.get("numpy.random")):
        yield "the generator of numpy.random", of_numpy.get_state()
    context = sys.modules["decimal"].getcontext() if "decimal" in sys.modules else None
    yield "the context of decimal", _DEFAULT_DECIMALS if context is None else (context.prec, context.rounding)


def _names_in(code: CodeType) -> Iterator[str]:
    yield from code.co_names
    for each in code.co_consts:
        yield from _names_in(each) if type(each) is CodeType else ()


class _Scan:
    """Digests the places that a class can reach. Each function that it meets adds names, and so further places."""

    def __init__(self, kind: type) -> None:
        self.digests: dict[str, bytes] = {}  # By the description of the place.
        self.unseen: list[str] = []  # For each place whose changes would not show, a sentence that says so.
        self.names: set[str] = set()
        self.caches: list[Any] = []
        self._kind, self._place = kind, ""
        # The user's modules and classes by their `id`, each with the words that describe its places.
        self._namespaces: dict[int, tuple[str, Mapping[str, Any]]] = {}

    def run(self, modules: list[Any]) -> None:
        self.digest([self._kind, *(each for each in modules if type(each) is ModuleType)])
        while places := [each for each in self._places() if each[0] not in self.digests]:
            for self._place, value in places:
                self.digests[self._place] = self.digest(value)

    def _places(self) -> Iterator[tuple[str, Any]]:
        is_dynamic = not _DYNAMIC.isdisjoint(self.names)
        for words, namespace in self._namespaces.values():
            for name, value in namespace.items():
                is_method = type(namespace) is MappingProxyType and type(value) in _METHODS and name not in _HINTS
                is_special = str(name).startswith("__") and name.endswith("__")  # Python keeps its own data there.
                if is_method or (not is_special and (is_dynamic or name in self.names)):
                    yield f"{words}.{name}", value

    def digest(self, value: Any) -> bytes:
        found = blake2b(digest_size=16)
        try:
            _Pickler(SimpleNamespace(write=found.update), self).dump(value)
        except Exception as error:
            self.unseen.append(f"it uses {self._place}, whose changes cannot be seen ({error})")
            return b""
        return found.digest()

    def parts_of(self, value: Any) -> Any:
        """Return what stands for the state of a value that is not pickled as usual, or else NotImplemented."""
        kind = type(value)
        if issubclass(kind, type):
            for each in filter(self._is_users_class, value.__mro__):
                self._namespaces[id(each)] = f"the class attribute {each.__module__}.{each.__qualname__}", vars(each)
            return value.__qualname__
        if kind is ModuleType:
            self._add_module(vars(value))
            return value.__name__
        if kind is FunctionType:
            return self._parts_of_function(value)
        if kind is CachedFunction:
            if (home := home_of(value)) is None or _is_users(self._kind, vars(home)):
                self.caches.append(value)
            return value.__wrapped__
        if kind in (staticmethod, classmethod, property):
            return (value.fget, value.fset) if kind is property else value.__func__
        if kind is MappingProxyType:
            return dict(value)
        return kind.__name__ if kind.__name__ in _STATELESS and kind.__module__[0] == "_" else NotImplemented

    def _parts_of_function(self, function: FunctionType) -> Any:
        if not self._add_module(function.__globals__):
            return function.__qualname__, vars(function).get("__wrapped__")
        self.names.update(_names_in(function.__code__))
        cells = []
        for cell in function.__closure__ or ():
            with suppress(ValueError):  # The variable is not set.
                cells.append(cell.cell_contents)
        return function.__qualname__, function.__defaults__, function.__kwdefaults__, vars(function), cells

    def _add_module(self, namespace: dict[str, Any]) -> bool:
        if is_users := _is_users(self._kind, namespace):
            self._namespaces[id(namespace)] = f"the global {namespace['__name__']}", namespace
        return is_users

    def _is_users_class(self, kind: type) -> bool:
        file = getattr(sys.modules.get(kind.__module__), "__file__", "")
        return _is_users(self._kind, {"__name__": kind.__module__, "__file__": file})


class _Pickler(pickle.Pickler):
    """Writes a pickle that is only compared, and never loaded."""

    def __init__(self, file: Any, scan: _Scan) -> None:
        super().__init__(file, _PROTOCOL)
        self._scan = scan

    def reducer_override(self, value: Any) -> Any:
        if value is id:
            return NotImplemented
        if (parts := self._scan.parts_of(value)) is not NotImplemented:
            return id, (), [parts]  # As a state, the parts may refer back to the value.
        reduce = copyreg.dispatch_table.get(type(value))
        reduced = reduce(value) if reduce else value.__reduce_ex__(_PROTOCOL)
        return (id, (reduced,)) if type(reduced) is str else reduced
