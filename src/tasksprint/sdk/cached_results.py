"""Notices when a result of `functools.cache` or `lru_cache` has changed since its function returned it.

A new process fills its caches again, so an entry is no state. But a result that is changed afterwards is, as in the
common way to write a singleton. A cache has no hook, so `sys.monitoring` reports the returns of the function behind it.
"""

import gc
import sys
from collections.abc import Callable, Container, Iterable, Iterator
from functools import cache
from types import CodeType, FrameType, FunctionType, ModuleType
from typing import Any
from weakref import WeakSet

CachedFunction = type(cache(id))
WRAPPERS_MAX = 10
_ATOMS = frozenset([int, float, complex, bool, str, bytes, type(None)])
_watches: WeakSet[CachedResults] = WeakSet()


def entries(cached: Any) -> list[tuple[Any, Any]]:
    """Return the keys and the results in a cache, or [] for any other object."""
    if type(cached) is not CachedFunction:
        return []
    # See `lru_cache_tp_traverse` in CPython's Modules/_functoolsmodule.c. After the cache's type, it lists a key, a
    # result and a link's type for each entry if there is a size limit, and then the dict.
    parts, info = gc.get_referents(cached)[1:], cached.cache_info()
    if info.maxsize is None:
        return list(parts[0].copy().items())
    return list(zip(parts[: 3 * info.currsize : 3], parts[1::3], strict=False))


def cache_behind(value: Any) -> Any:
    """Return the cached function that a value is, or that its decorators wrap, or else None."""
    for _ in range(WRAPPERS_MAX):
        if (kind := type(value)) is CachedFunction:
            return value
        if kind is FunctionType:
            value = vars(value).get("__wrapped__")
        elif kind in (staticmethod, classmethod, property):
            value = value.fget if kind is property else value.__func__
        else:
            break
    return None


def home_of(cached: Any) -> ModuleType | None:
    """Return the module that defines a cached function at its top level. One such as `cache(json.loads)` has none."""
    module = sys.modules.get(cached.__module__)
    return module if getattr(module, "__dict__", {}).get(getattr(cached, "__name__", "")) is cached else None


def described(cached: Any) -> str:
    return f"a result of the cached function {getattr(cached, '__qualname__', cached.__wrapped__)}"


class CachedResults:
    """Watches the results of some cached functions. It keeps no result alive."""

    def __init__(self, digest: Callable[[Any], object]) -> None:
        self._digest = digest
        self._functions: dict[Any, None] = {}
        self._returns_self: dict[CodeType, bool] = {}  # For each watched code, whether it is a class's `__init__`.
        self._known: dict[int, object] = {}  # The digests of the results, by their `id`.
        _watches.add(self)

    def watch(self, cached: Any) -> None:
        """Watch a function, unless it is watched already. Its present results count as unchanged."""
        if cached in self._functions:
            return
        self._functions[cached] = None
        is_class = isinstance(inner := cached.__wrapped__, type)
        if type(function := inner.__init__ if is_class else inner) is FunctionType and (tool := _tool()) is not None:
            self._returns_self[function.__code__] = is_class
            sys.monitoring.set_local_events(tool, function.__code__, sys.monitoring.events.PY_RETURN)
        self.accept([cached])

    def accept(self, functions: Iterable[Any]) -> None:
        """Let the present results of these functions count as unchanged."""
        self._known |= {id(each): self._digest(each) for cached in functions for each in _mutable_results(cached)}

    def unchanged(self) -> list[Any]:
        changed = self.changed()
        return [cached for cached in self._functions if cached not in changed]

    def changed(self, exempt: Container[int] = ()) -> list[Any]:
        """Return the functions with a result that has changed, or whose return was not seen. `exempt` has `id`s."""
        results = [(cached, each) for cached in self._functions for each in _mutable_results(cached)]
        known = self._known = {id(each): self._known.get(id(each)) for _, each in results}
        watched = ((cached, each) for cached, each in results if id(each) not in exempt)
        return list(dict.fromkeys(cached for cached, each in watched if known[id(each)] != self._digest(each)))

    def on_return(self, frame: FrameType, result: Any) -> None:
        if (returns_self := self._returns_self.get(code := frame.f_code)) and code.co_argcount:
            result = frame.f_locals.get(code.co_varnames[0])
        if returns_self is not None and _is_mutable(result):
            self._known[id(result)] = self._digest(result)


def _mutable_results(cached: Any) -> Iterator[Any]:
    return (result for _, result in entries(cached) if _is_mutable(result))


def _is_mutable(value: Any) -> bool:
    return any(map(_is_mutable, value)) if type(value) in (tuple, frozenset) else type(value) not in _ATOMS


def _on_return(_code: CodeType, _offset: int, result: Any) -> None:
    for watch in _watches:
        watch.on_return(sys._getframe(1), result)


@cache
def _tool() -> int | None:
    """Return our number in `sys.monitoring`. Python reserves the others for debuggers, profilers and the like."""
    tool = next((each for each in (4, 3) if sys.monitoring.get_tool(each) is None), None)
    if tool is not None:
        sys.monitoring.use_tool_id(tool, "tasksprint")
        sys.monitoring.register_callback(tool, sys.monitoring.events.PY_RETURN, _on_return)
    return tool
