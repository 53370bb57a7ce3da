"""What the handles of actors have in common in a script and in a worker: their methods, and awaitable futures."""

from collections.abc import Callable, Generator
from concurrent.futures import Future
from typing import Any, NoReturn

from tasksprint.executor.light_future import FutureWithReaders


class Method:
    """A method of a handle. Like the handle, it can be passed to other calls."""

    def __init__(self, handle: object, kind: str, name: str, call: Callable[..., Future[Any]]) -> None:
        self._handle, self._call = handle, call
        self.__name__, self.__qualname__ = name, f"{kind}.{name}"

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        return self._call(*args, **kwargs)

    def __getattr__(self, name: str) -> NoReturn:
        advice = f": call it directly, as in actor.{self.__name__}(...)" if name == "remote" else ""
        raise AttributeError(f"the method of an actor has no attribute {name!r}{advice}")

    def __reduce__(self) -> Any:
        return getattr, (self._handle, self.__name__)

    def __repr__(self) -> str:
        return f"<method {self.__name__} of {self._handle!r}>"


class AwaitableFuture(FutureWithReaders[Any]):
    """The future of a method's call, which a coroutine can await."""

    def __await__(self) -> Generator[Any, None, Any]:
        import asyncio

        return asyncio.wrap_future(self).__await__()

    def add_done_callback(self, fn: Callable[[Future[Any]], object]) -> None:
        if getattr(fn, "__module__", "") == "asyncio.tasks":  # The callback would run in another thread.
            raise TypeError("asyncio.wait needs futures of asyncio: pass it asyncio.wrap_future(actor.method(...))")
        super().add_done_callback(fn)
