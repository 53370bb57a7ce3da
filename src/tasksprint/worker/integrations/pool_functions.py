"""The wrappers in which a `Pool` or a `map` sends the user's function to the workers. They are in stored pickles."""

from collections.abc import Callable, Iterable
from pickle import PicklingError
from typing import Any

from tasksprint.basics.exception_attributes import attributes_of
from tasksprint.pickling import failed_items

# The attribute that marks a `PicklingError` as raised by the user's function. A `PicklingError` that comes from a
# worker without this mark means that the function's result could not be pickled.
FROM_FUNCTION = "raised_by_pool_function"


class Plain:
    """Calls the function once. `name` is the name under which the calls appear in messages and in `status`."""

    def __init__(self, function: Callable[..., Any], name: str) -> None:
        self.function = function
        self.__qualname__ = name

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        try:
            return self.run(*args, **kwargs)
        except PicklingError as error:
            attributes_of(error)[FROM_FUNCTION] = True
            raise

    def run(self, /, *args: Any, **kwargs: Any) -> Any:
        return self.function(*args, **kwargs)


class Chunk(Plain):
    """Calls the function on each item of a chunk, and returns the list of results."""

    def run(self, items: Iterable[Any]) -> list[Any]:
        return _run_each(self.function, zip(items))


class StarChunk(Plain):
    """Like `Chunk`, but each item is unpacked into the function's arguments."""

    def run(self, items: Iterable[Iterable[Any]]) -> list[Any]:
        return _run_each(self.function, items)


class MapChunk:
    """Like `StarChunk`, for `Executor.map`."""

    def __init__(self, function: Callable[..., Any], name: str) -> None:
        self._function = function
        self.__qualname__ = name

    def __call__(self, chunk: list[tuple[Any, ...]]) -> list[Any]:
        return _run_each(self._function, chunk)


def _run_each(function: Callable[..., Any], items: Iterable[Iterable[Any]]) -> list[Any]:
    """Call the function with the arguments of each item of a chunk, and give each its own checkpoints."""
    from tasksprint.worker import running

    results: list[Any] = []
    try:
        for position, arguments in enumerate(items):
            running.start_item(position)
            results.append(function(*arguments))
    except BaseException as error:
        failed_items.mark(error, len(results))
        raise
    return results
