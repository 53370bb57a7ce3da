"""Support for calls in the format of release 0.2.

They come from the stored jobs of named Executors, and from scripts that still use that release. Such a call carries a
copy of the script's globals with each function, and its caller can load only the pickles that cloudpickle and release
0.2 write. The module `legacy_modules` has the import hook for these calls.
"""

from __future__ import annotations

import pickle
from contextlib import suppress
from typing import Any

import cloudpickle

from tasksprint.worker.pickling import blobs, by_value
from tasksprint.worker.pickling.exceptions import attributes_of

_set_by_initializer: dict[str, dict[str, Any]] = {}  # Module name → the globals that the initializer has changed.
_globals: dict[str, dict[str, Any]] = {}  # Module name → the globals of the functions that were loaded last.


def module_globals(name: str, values: dict[str, Any]) -> dict[str, Any]:
    """Return the globals for functions of the module `name` that were pickled by value."""
    _globals[name] = values
    return values


def complete_globals() -> None:
    """Add the globals that the initializer has set to the functions that were just loaded."""
    for name, values in _globals.items():
        values.update(_set_by_initializer.get(name, {}))
    _globals.clear()


def initialize(initializer: Any, arguments: tuple[Any, ...]) -> None:
    """Call the initializer, and record which globals it sets."""
    before = [(name, values, dict(values)) for name, values in _globals.items()]
    _globals.clear()
    initializer(*arguments)
    for name, values, old in before:
        changed = {key: value for key, value in values.items() if key not in old or old[key] is not value}
        _set_by_initializer[name] = changed


def dumps(value: Any) -> tuple[bytes, blobs.Buffers]:
    collector = blobs.BufferCollector()
    return cloudpickle.dumps(value, protocol=blobs.PROTOCOL, buffer_callback=collector), collector.buffers


def dumps_error(error: BaseException) -> bytes:
    """Return the pickle of an exception, or `b""` if only its text can be sent."""
    for value in (error, _Rebuilt(error)):
        with suppress(Exception):
            pickled: bytes = cloudpickle.dumps(value, protocol=blobs.PROTOCOL)
            pickle.loads(pickled)  # Loading fails if the class cannot be called with the exception's `args`.
            return pickled
    return b""


def rebuilt(kind: type[BaseException], arguments: tuple[Any, ...], state: dict[str, Any]) -> BaseException:
    """Create an exception without calling its `__init__`."""
    error = kind.__new__(kind, *arguments)
    error.args = arguments
    attributes_of(error).update(state)
    return error


def cached(function: Any, parameters: dict[str, Any]) -> Any:
    """Wrap a function in a new `functools.lru_cache`. The cache keys of release 0.2 contain this function's name."""
    return by_value.cached(function, parameters)


class _Rebuilt:
    def __init__(self, error: BaseException) -> None:
        self._error = error

    def __reduce__(self) -> Any:
        return rebuilt, (type(self._error), self._error.args, vars(self._error))
