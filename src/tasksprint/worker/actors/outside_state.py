"""Finds the state that an actor keeps outside its object, which a saved state would lack.

A new process gets the user's modules and the script's globals as they were before the actor first ran. So the globals,
class attributes and default arguments are recorded at that time, and compared before each save. Whatever an import or a
new table of globals changes is accepted, because a new process repeats it.

If the new values can be copied, a save includes assignments and changes inside a container or a plain object. It lacks
changes inside an iterator, an array, a random number generator or a SQLite database in memory, and values for which the
user has written `__reduce__` or `__setstate__`. It also lacks changes to the results of the user's cached functions.
"""

import sys
import threading
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from enum import Enum
from importlib import import_module
from itertools import islice
from types import FunctionType, ModuleType
from typing import Any, NamedTuple

from tasksprint.pickling import blobs, lazy_imports, transient
from tasksprint.pickling.layout import FROZEN, MISSING, SET_BY_PYTHON, has_identity, is_descriptor
from tasksprint.pickling.module_locations import SCRIPT_NAMES, is_user_spec, may_be_user_module
from tasksprint.sdk.cached_results import CachedResults, cache_behind, described, home_of
from tasksprint.sdk.import_hook import ImportHook
from tasksprint.worker.actors.fingerprints import ExactTraversal
from tasksprint.worker.actors.globals_watch import GlobalsWatch
from tasksprint.worker.changed_settings import ChangedSettings

# The threads of these packages serve whoever uses them, and are started again on demand.
_SERVICE_THREADS = ("tasksprint.", "concurrent.futures.", "multiprocessing.", "tqdm.", "joblib.", "loky.", "fsspec.")
_POOL_MODULES = ("concurrent.futures.", "threading", "queue", "asyncio.", "tasksprint.")
_NOT_STATE = SET_BY_PYTHON | {"_abc_impl"}
ROUTES_MAX = 20_000

# The way to an object: a module's name, and then the names of attributes, or keys in tuples of their own.
Route = tuple[Any, ...]


class Place(NamedTuple):
    """A global of a module, or an attribute of a class."""

    owner: Any
    name: str

    def __str__(self) -> str:
        if isinstance(self.owner, type):
            return f"the class attribute {self.owner.__qualname__}.{self.name}"
        return f"the global {self.owner.__name__}.{self.name}".replace(" __main__.", " ")

    @property
    def route(self) -> Route:
        if isinstance(self.owner, type):
            return self.owner.__module__, *self.owner.__qualname__.split("."), self.name
        return self.owner.__name__, self.name

    def get(self) -> Any:
        return vars(self.owner).get(self.name, MISSING)

    def set(self, value: Any) -> None:
        if value is not MISSING:
            setattr(self.owner, self.name, value)
        elif self.name in vars(self.owner):
            delattr(self.owner, self.name)


class Content(NamedTuple):
    """The value of a place, and the digest of what may change inside that value."""

    value: Any
    digest: bytes


_NOTHING = Content(MISSING, b"")


class _Comparison(NamedTuple):
    """The latest scan of `OutsideState.changed`."""

    known: object = None  # What it was compared with.
    module_count: int = 0
    outline: Mapping[Place, tuple[int, bytes]] = {}  # The changes, without references to their values.
    changed: Mapping[Place, Content] = {}  # They hold for as long as `watch` is intact.
    watch: GlobalsWatch | None = None


def _is_users(module: object) -> bool:
    name = vars(module).get("__name__", "") if type(module) is ModuleType else ""
    return name in sys.modules and may_be_user_module(name)


def _is_librarys(cached: Any) -> bool:
    return (home := home_of(cached)) is not None and is_library(home)


def _is_in_main_thread(_: str) -> bool:
    return threading.current_thread() is threading.main_thread()


def _function_of(value: Any) -> Any:
    return value.__func__ if type(value) in (staticmethod, classmethod) else value


def content_of(value: Any, traversal: ExactTraversal) -> Content:
    inner = _function_of(value)
    if type(inner) is FunctionType:
        parts = (inner.__defaults__, inner.__kwdefaults__, inner.__closure__, vars(inner))
        return Content(value, traversal.digest(parts, 0) if any(parts) else b"")
    is_fixed = type(value) in blobs.SIMPLE or issubclass(type(value), type) or value is MISSING
    return Content(value, b"" if is_fixed else traversal.digest(value, 0))


def _digest_of(value: Any, traversal: ExactTraversal) -> bytes:
    return content_of(value, traversal).digest


class OutsideState:
    """What this process has apart from the actor's object."""

    def __init__(self) -> None:
        self.imported: list[str] = []  # The user's modules that the actor has imported, in order.
        self.settings = ChangedSettings()
        self._known: dict[Place, Content] = {}
        self._threads: set[threading.Thread] = set()
        self._modules: tuple[int, list[ModuleType]] = (0, [])  # The size of `sys.modules`, and the user's modules.
        self._routes: tuple[object, dict[int, Route]] = (None, {})  # A value of `_known`, and its routes.
        self._results = CachedResults(lambda result: ExactTraversal().digest(result, 0))
        self._is_accepting = False
        self._latest = _Comparison()
        self._hook = ImportHook(self._importing, _is_in_main_thread, is_user_spec)

    def begin(self) -> None:
        """Record the state of a process that has been set up, and in which the actor has not run yet."""
        if self._hook not in sys.meta_path:
            self._known = self._scan({})
            self.accept_threads()
            self.settings.begin()
            self._hook.install()

    @contextmanager
    def accepting(self) -> Iterator[None]:
        """Do not count what the block changes as the actor's state."""
        if self._is_accepting:
            yield
            return
        changed = {place: self._known.get(place, _NOTHING) for place in self.changed()}
        threads, caches, self._is_accepting = self.threads(), self._results.unchanged(), True
        try:
            yield
        finally:
            self._known, self._is_accepting = self._scan({}) | changed, False
            self._results.accept(caches)
            self.accept_threads(but=threads)
            # What other hooks do around an import must count as part of it, so this one has to come first.
            self._hook.install()

    def changed(self) -> dict[Place, Content]:
        """Return the places that the actor has changed, with their current contents."""
        known, last = self._known, self._latest
        is_comparable = last.known is known and last.module_count == len(sys.modules)
        if is_comparable and last.watch is not None and last.watch.is_intact():
            return dict(last.changed)
        handles: dict[Any, list[str]] = {}
        now = self._scan(handles)
        places = now | dict.fromkeys(known.keys() - now.keys(), _NOTHING)
        changed = {place: each for place, each in places.items() if not _is_same(each, known.get(place, _NOTHING))}
        if resolved := [it for it in changed if lazy_imports.has_become(self.original(it), it.get())]:
            # The first use of a lazy import is no change, because a new process repeats it.
            self._known = known = known | {place: changed.pop(place) for place in resolved}
        # A watch costs as much as a scan, so an actor gets none while each call changes its globals.
        outline = {place: (id(each.value), each.digest) for place, each in changed.items()}
        is_quiet = is_comparable and outline == last.outline
        watch = GlobalsWatch(handles, now.values(), _digest_of) if is_quiet else None
        self._latest = _Comparison(known, len(sys.modules), outline, dict(changed) if is_quiet else {}, watch)
        return changed

    def changed_caches(self) -> list[str]:
        """Describe the results of cached functions that the actor has changed, apart from those in globals."""
        return [described(each) for each in self._results.changed(self.mutable_globals())]

    def original(self, place: Place) -> Any:
        return self._known.get(place, _NOTHING).value

    def mutable_globals(self) -> dict[int, Route]:
        """Return the routes to the objects in the globals that can change, by the `id` of the object."""
        if self._routes[0] is not self._known:
            self._routes = (
                self._known,
                _routes({place: each.value for place, each in self._known.items() if each.digest}),
            )
        return self._routes[1]

    def threads(self) -> list[threading.Thread]:
        """Return the running threads that the actor has started."""
        return [each for each in threading.enumerate() if each not in self._threads and not is_service(each)]

    def accept_threads(self, but: Iterable[threading.Thread] = ()) -> None:
        self._threads = set(threading.enumerate()).difference(but)

    def _scan(self, handles: dict[Any, list[str]]) -> dict[Place, Content]:
        """Return the contents of all places. Enter their owners in `handles`, with the names that hold no state."""
        while self._modules[0] != len(sys.modules):  # `_is_users` may import a module, and so may the hooks of that.
            self._modules = len(sys.modules), [*filter(_is_users, list(sys.modules.values()))]
        found: dict[Place, Content] = {}
        special: dict[Place, Any] = {}
        traversal, owners = ExactTraversal(), list[Any](dict.fromkeys([sys.modules["__main__"], *self._modules[1]]))
        for owner in owners:
            module = owner.__module__ if isinstance(owner, type) else owner.__name__
            handles[owner] = []
            for name, value in vars(owner).copy().items():
                kind: Any = type(value)
                if type(name) is not str or name in _NOT_STATE or issubclass(kind, ModuleType):
                    continue
                if (cached := cache_behind(value)) is not None and not _is_librarys(cached):
                    self._results.watch(cached)
                if name[:2] == name[-2:] == "__":
                    special[Place(owner, name)] = value
                    continue
                is_stateless = transient.is_handle(kind) and not issubclass(kind, threading.local)
                if is_stateless and not transient.version_in_memory(value):
                    handles[owner].append(name)
                    continue
                found[Place(owner, name)] = content_of(value, traversal)
                is_own_class = issubclass(kind, type) and value.__module__ == module and not issubclass(value, Enum)
                if is_own_class and value not in owners:
                    owners.append(value)
        # Libraries keep their own data under special names, so such data counts only if a function uses it.
        if data := {place: value for place, value in special.items() if not is_descriptor(type(value))}:
            functions = map(_function_of, [*special.values(), *(each.value for each in found.values())])
            used = {name for each in functions if type(each) is FunctionType for name in each.__code__.co_names}
            found |= {place: content_of(value, traversal) for place, value in data.items() if place.name in used}
        return found

    @contextmanager
    def _importing(self, name: str) -> Iterator[None]:
        """Record the state of a user's module once it has been executed."""
        with self.accepting():
            yield
        self.imported.append(name)


def _routes(values: Mapping[Place, Any]) -> dict[int, Route]:
    """Return the shortest route to each object in the values that a copy could not stand for."""
    found: dict[int, Route] = {}
    parts = [(place.route, value) for place, value in values.items()]
    for route, value in parts:
        kind: Any = type(value)
        is_instance = kind.__dictoffset__ and not issubclass(kind, (type, FunctionType, ModuleType, Enum))
        is_unique = has_identity(kind) and not is_descriptor(kind)  # `follow` would not return a descriptor.
        is_closure = kind is FunctionType and len(route) == 2 and "<locals>" in value.__qualname__
        if id(value) in found or not (is_instance or is_unique or is_closure or kind in FROZEN):
            continue
        if kind not in FROZEN:  # Equal constants may be one object.
            found[id(value)] = route
        inner: Iterable[tuple[Any, Any]] = ()
        if kind in (dict, list, *FROZEN):
            items = enumerate(value) if kind in (list, tuple) else value.items()
            inner = (((key,), each) for key, each in items if type(key) in (str, int))
        elif is_instance and is_users_class(kind):  # A library's object may be laid out differently once it is loaded.
            inner = ((name, each) for name, each in getattr(value, "__dict__", {}).items() if type(name) is str)
        parts += [((*route, key), each) for key, each in islice(inner, max(ROUTES_MAX - len(parts), 0))]
    return found


def is_library(module: ModuleType) -> bool:
    """Return whether a module is not the user's, and can be imported by its name."""
    fields = vars(module)
    is_importable = fields.get("__spec__") is not None and sys.modules.get(module.__name__) is module
    return is_importable and module.__name__ != "__main__" and not _is_users(module)


def is_users_class(kind: type) -> bool:
    return kind.__module__ in SCRIPT_NAMES or _is_users(sys.modules.get(kind.__module__))


def follow(route: Route) -> Any:
    value: Any = import_module(route[0])
    for key in route[1:]:
        value = value[key[0]] if type(key) is tuple else getattr(value, key)
    return value


def _is_same(one: Content, other: Content) -> bool:
    if one.value is other.value:
        return one.digest == other.digest
    return type(one.value) is type(other.value) and type(one.value) in blobs.SIMPLE and one.value == other.value


def is_service(thread: threading.Thread) -> bool:
    fields: Mapping[str, Any] = vars(thread)
    module = getattr(fields.get("_target") or type(thread), "__module__", None) or ""
    if module == "concurrent.futures.thread":  # The thread of a pool has no state while it waits for work.
        frame = sys._current_frames().get(thread.ident or 0)
        while frame is not None and frame.f_globals.get("__name__", "").startswith(_POOL_MODULES):
            frame = frame.f_back
        return frame is None
    return module.startswith(_SERVICE_THREADS) or type(thread).__name__ == "_DummyThread"
