"""The caller's script in a worker process: one `__main__` module that all calls share, as in a process pool.

A node never runs the script. Instead, each call comes with a *table* of the script's globals that it can reach. Each
global is pickled separately as a *definition*, with a digest of its contents. A global is loaded only when its digest
differs from the one that was loaded before, so whatever the initializer or an earlier call has done to it stays until
the caller changes it. Arguments and results then refer to the script's functions and classes by name, as plain
`pickle` does. `executor.caller_code.script_globals` builds the tables.
"""

from __future__ import annotations

import io
import pickle
import sys
from collections.abc import Callable, Mapping
from functools import reduce
from types import CodeType, FunctionType, ModuleType
from typing import Any, NamedTuple

from tasksprint.worker.pickling import blobs, by_value, exceptions, unpickling

# The maximum size of the copy of a function or class that is attached to a result, in case the script that reads the
# result does not define it.
FALLBACK_BYTES = 1 << 20


class Definition(NamedTuple):
    """One pickled global of the caller's script."""

    digest: bytes
    # The pickle, or the number of the input that holds it. None if the caller has deleted the global.
    blob: bytes | int | None
    # True if no code refers to the global by name, so that a failure to load it is ignored.
    is_optional: bool = False


class Script:
    """The worker's replica of the caller's `__main__` module."""

    def __init__(self, open_input: Callable[[int], tuple[Any, blobs.Buffers]]) -> None:
        """Create an empty module. `open_input` returns the pickle and the buffers of an input of the current call."""
        self.module = ModuleType("__main__")
        self._open_input = open_input
        self._table: Mapping[str, Definition] = {}
        self._loaded: dict[str, tuple[bytes, Any]] = {}  # The globals loaded so far: name → (digest, value).
        # The script's classes: name → (version, class, digest of each attribute).
        self._classes: dict[str, tuple[int, type, dict[str, bytes]]] = {}
        self._fallbacks: dict[str, bytes] = {}
        self.initialized: dict[str, Any] = {}  # The globals as the initializer has left them.
        self.is_frozen = False  # Whether a global that has been loaded is never replaced, as in an actor's process.

    def update(self, table: Mapping[str, Definition]) -> None:
        """Load those globals in `table` that are new to this process, or that the caller has changed."""
        if self.is_frozen:
            kept = {
                name: each._replace(digest=self._loaded[name][0])
                for name, each in table.items()
                if name in self._loaded
            }
            table = {**table, **kept}
        self._table = table
        for name, definition in table.items():
            if self._is_loaded(name):
                continue
            if definition.blob is None:
                self._loaded[name] = (definition.digest, None)
                vars(self.module).pop(name, None)
                continue
            before = self._loaded.copy()
            try:
                self.value(name)
            except BaseException as error:
                for each in [each for each, loaded in self._loaded.items() if before.get(each) is not loaded]:
                    del self._loaded[each]  # The value may be only partly built.
                if not (definition.is_optional and isinstance(error, Exception)):
                    raise

    def value(self, name: str) -> Any:
        """Return the value of one of the globals that came with the current call, loading it first if necessary."""
        if not self._is_loaded(name):
            blob = self._table[name].blob
            assert blob is not None, "a pickle refers to a global that the caller has deleted"
            data, buffers = (blob, []) if isinstance(blob, bytes) else self._open_input(blob)
            unpickler = unpickling.Unpickler(io.BytesIO(data), buffers=buffers)
            unpickler.persistent_load = self.value  # type: ignore[method-assign]
            self.define(name, unpickler.load())
        return self._loaded[name][1]

    def define(self, name: str, value: Any) -> Any:
        """Set a global of the script and return its value.

        Globals that refer to each other in a cycle are unpickled twice. In that case, the first value is kept.
        """
        if not self._is_loaded(name):
            self._loaded[name] = (self._table[name].digest, value)
            vars(self.module)[name] = value
            self._fallbacks.clear()
        return self._loaded[name][1]

    def _is_loaded(self, name: str) -> bool:
        return name in self._loaded and self._loaded[name][0] == self._table[name].digest

    def define_class(self, name: str, version: int, make: Callable[..., type], arguments: tuple[Any, ...]) -> Any:
        """Set a global of the script to a class. The existing class object is reused, unless the caller has executed
        the `class` statement again.
        """
        if name not in self._classes or self._classes[name][0] != version:
            self._classes[name] = (version, by_value.build_class(make, arguments), {})
        return self.define(name, self._classes[name][1])

    def update_class(self, name: str, attributes: dict[str, tuple[bytes, Any]]) -> None:
        """Update the class `name`: set the attributes whose digests have changed, and remove those that the caller has
        removed.
        """
        _, kind, digests = self._classes[name]
        for gone in (digests.keys() - attributes.keys()) & vars(kind).keys():
            delattr(kind, gone)
        changed = {key: value for key, (digest, value) in attributes.items() if digests.get(key) != digest}
        by_value.fill_class(kind, changed)
        digests.clear()
        digests.update((key, digest) for key, (digest, _) in attributes.items())

    def changed(self) -> list[str]:
        """Return the names of the globals that code in this process has assigned or created."""
        return [
            name
            for name, value in vars(self.module).items()
            if not name.startswith("__") and (name not in self._loaded or self._loaded[name][1] is not value)
        ]

    def has(self, value: Any) -> bool:
        """Return whether the value is a function or class that the caller has under the same name."""
        name = name_in(self.module, value)
        top = name.partition(".")[0]
        return top in self._loaded and self._loaded[top][1] is vars(self.module).get(top)

    def fallback(self, value: Any) -> bytes:
        """Return a copy of one of the script's functions or classes, for a receiver that lacks it."""
        if value.__qualname__ not in self._fallbacks:
            self._fallbacks[value.__qualname__] = by_value.small_pickle(value, FALLBACK_BYTES)
        return self._fallbacks[value.__qualname__]


_current: Script | None = None
_replaced: list[ModuleType] = []  # Keeps the node's original __main__ alive, since it is still running.


def install(script: Script) -> None:
    """Make the script the `__main__` module of this process."""
    global _current
    _current = script
    _replaced.append(sys.modules["__main__"])
    sys.modules["__main__"] = sys.modules["__mp_main__"] = script.module


def _script() -> Script:
    if _current is None:
        raise pickle.UnpicklingError("this pickle belongs to a call, and can be loaded only in its worker process")
    return _current


def changed_globals() -> list[str]:
    """Return the script's globals that have been assigned since the worker process was set up."""
    if _current is None:
        return []
    namespace = vars(_current.module)
    return [name for name in _current.changed() if _current.initialized.get(name, _current) is not namespace[name]]


def name_in(main: ModuleType, value: Any) -> str:
    """Return the qualified name of a function or class if that name resolves to it in `main`, or else `""`."""
    if getattr(value, "__module__", None) != "__main__":
        return ""
    name: str = getattr(value, "__qualname__", "")
    top, *rest = name.split(".")
    found = reduce(lambda outer, part: getattr(outer, part, None), rest, vars(main).get(top))
    return name if found is value else ""


# --- Functions that the caller's pickles refer to ---


def namespace() -> dict[str, Any]:
    return vars(_script().module)


def lookup(name: str) -> Any:
    top, *rest = name.split(".")
    return reduce(getattr, rest, _script().value(top))


def define_function(name: str, code: CodeType, scope: dict[str, Any], _: None, __: None, closure: Any) -> Any:
    return _script().define(name, FunctionType(code, scope, None, None, closure))


def define_class(name: str, version: int, make: Callable[..., type], arguments: tuple[Any, ...]) -> Any:
    return _script().define_class(name, version, make, arguments)


def update_class(kind: type, attributes: dict[str, tuple[bytes, Any]]) -> None:
    _script().update_class(kind.__qualname__, attributes)


# --- Results ---


def named_or(name: str, fallback: bytes) -> Any:
    """Return the function or class of this name in the receiver's script, or else a copy of the sender's."""
    try:
        return reduce(getattr, name.split("."), sys.modules["__main__"])
    except AttributeError:
        if not fallback:
            raise
    return pickle.loads(fallback)


class ResultPickler(by_value.Pickler):
    """A pickler that writes the script's functions and classes by name, so the caller gets its originals back."""

    def __init__(
        self,
        stream: Any,
        buffer_callback: blobs.BufferCollector | None = None,
        *,
        outlives_caller: bool = False,
        survives: exceptions.Check | None = None,
    ) -> None:
        """Set `outlives_caller` if another script may read the result. For `survives`, see `exceptions.reduce`."""
        super().__init__(stream, buffer_callback)
        self._outlives_caller, self._survives = outlives_caller, survives

    def reducer_override(self, value: Any) -> Any:
        if isinstance(value, BaseException):
            return exceptions.reduce(value, self._survives)
        if _current is None or not isinstance(value, NAMED) or not _current.has(value):
            return super().reducer_override(value)
        # A class needs no fallback copy: a later call that takes this result as an argument also receives the classes
        # that this call used. That is not true of functions.
        if isinstance(value, type) and not self._outlives_caller:
            return NotImplemented
        return named_or, (value.__qualname__, _current.fallback(value))


NAMED: Any = (type, FunctionType, by_value.CachedFunction)  # The types that `pickle` writes by name.


def dumps_error(error: BaseException, *, outlives_caller: bool = False) -> bytes:
    """Return the pickle of an exception that a call raised, or `b""` if only its text can be sent."""

    def dump(value: Any, survives: exceptions.Check | None) -> bytes:
        with io.BytesIO() as stream:
            ResultPickler(stream, outlives_caller=outlives_caller, survives=survives).dump(value)
            return stream.getvalue()

    return exceptions.dumps(error, dump)
