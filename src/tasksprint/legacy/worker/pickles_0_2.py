"""The functions that the pickles and the cache keys of release 0.2 name."""

from typing import Any

from tasksprint.basics.exception_attributes import attributes_of
from tasksprint.pickling import by_value

loaded_globals: dict[str, dict[str, Any]] = {}  # Module name → the globals of the functions that were loaded last.


def module_globals(name: str, values: dict[str, Any]) -> dict[str, Any]:
    """Return the globals for functions of the module `name` that were pickled by value."""
    loaded_globals[name] = values
    return values


def rebuilt(kind: type[BaseException], arguments: tuple[Any, ...], state: dict[str, Any]) -> BaseException:
    """Create an exception without calling its `__init__`."""
    error = kind.__new__(kind, *arguments)
    error.args = arguments
    attributes_of(error).update(state)
    return error


def cached(function: Any, parameters: dict[str, Any]) -> Any:
    """Wrap a function in a new `functools.lru_cache`."""
    return by_value.cached(function, parameters)


class Rebuilt:
    """Takes the place of an exception in a pickle, which then calls `rebuilt`."""

    def __init__(self, error: BaseException) -> None:
        self._error = error

    def __reduce__(self) -> Any:
        return rebuilt, (type(self._error), self._error.args, vars(self._error))
