"""The results of `Pool.apply_async`, `map_async` and `starmap_async`."""

import itertools
import threading
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any

from tasksprint.executor.map.items import Outcome
from tasksprint.executor.pickling.pickles import LARGE_ARRAY_BYTES, Arrays
from tasksprint.executor.pool import errors
from tasksprint.executor.pool.dispatcher import Dispatcher
from tasksprint.worker.integrations.pool_functions import Plain

ErrorCallback = Callable[[BaseException], object]


class AsyncResult[T]:
    """The result of `apply_async`, `map_async` or `starmap_async`. It becomes ready after its callback has run."""

    def __init__(
        self,
        dispatcher: Dispatcher,
        name: str,
        callback: Callable[[T], object] | None,
        error_callback: ErrorCallback | None,
    ) -> None:
        self._dispatcher, self._name = dispatcher, name
        self._callback, self._error_callback = callback, error_callback
        self._value: Any = None
        self._error: BaseException | None = None
        self._is_completing = self._is_ready = False
        self._over = threading.Event()  # This is set when the result is ready, or can never become ready.

    def ready(self) -> bool:
        """Check whether all calls have ended.

        Returns:
            True if `get` would not have to wait. It stays False for calls that `Pool.terminate` has stopped.
        """
        return self._is_ready

    def successful(self) -> bool:
        """Check whether all calls have returned.

        Returns:
            False if `get` raises an exception.

        Raises:
            ValueError: The result is not ready.
        """
        if not self._is_ready:
            raise ValueError(f"{self!r} not ready")
        return self._error is None

    def wait(self, timeout: float | None = None) -> None:
        """Wait until the result is ready or the Pool is terminated.

        Parameters:
            timeout: The longest wait in seconds.
        """
        self._over.wait(timeout)

    def get(self, timeout: float | None = None) -> T:
        """Wait for the result.

        Parameters:
            timeout: The longest wait in seconds.

        Returns:
            The function's result, or the list of results for a map.

        Raises:
            multiprocessing.TimeoutError: The result is not ready within `timeout`.
            CallKilled: The Pool was terminated first, and there is no `timeout`.
            Exception: The exception of the first call that failed.
        """
        self.wait(timeout)
        if not self._is_ready:
            raise errors.not_ready(self._name, timeout, is_terminated=self._dispatcher.is_terminated)
        if self._error is not None:
            self._dispatcher.on_read(self._error)
            raise self._error
        value: T = self._value
        return value

    def abandon(self) -> None:
        # If the callback is running, for example because it has terminated the Pool, the result still becomes ready.
        if not self._is_completing:
            self._over.set()

    def _finish(self, value: Any, error: BaseException | None) -> None:
        self._value, self._error = value, error
        self._dispatcher.finish(self, self._complete)

    def _complete(self) -> None:
        callback, error_callback = self._callback, self._error_callback
        self._is_completing = True
        self._callback = self._error_callback = None
        try:
            if self._error is None and callback is not None:
                callback(self._value)
            elif self._error is not None and error_callback is not None:
                self._dispatcher.on_read(self._error)
                error_callback(self._error)
        finally:
            self._set_ready()

    def _set_ready(self) -> None:
        self._is_ready = True
        self._over.set()

    def __repr__(self) -> str:
        return f"<AsyncResult of {self._name}>"


class Killable[T](AsyncResult[T]):
    """A result whose calls can be stopped."""

    _is_killed = False
    _stop: Callable[[], None] | None = None  # Cancels or kills the calls that have been submitted.

    def get_or_kill(self) -> T:
        """Wait for a result that only the caller knows of. An interrupt kills the calls, as in `Executor.map`."""
        try:
            self.wait()
        except KeyboardInterrupt:
            self._kill()
            raise
        return self.get()

    def _kill(self) -> None:
        self._is_killed = True
        if (stop := self._stop) is not None:
            stop()
        self._dispatcher.finish(self)

    def _finish(self, value: Any, error: BaseException | None) -> None:
        self._stop = None  # It refers to the calls, which refer to this object.
        super()._finish(value, error)


class ApplyResult[T](Killable[T]):
    """The result of one call."""

    def start(self, function: Plain, args: Iterable[Any], kwds: Any) -> None:
        self._dispatcher.begin(self)
        try:
            future = self._dispatcher.executor.submit(function, *args, **kwds)
        except Exception as error:
            self._dispatcher.on_unsent(error, self._name)
            self._finish(None, error)
        except BaseException:
            self._dispatcher.finish(self)
            raise
        else:
            self._stop = partial(self._dispatcher.executor.kill, future)
            future.add_done_callback(self._on_done)

    def _on_done(self, call: Outcome) -> None:
        if self._is_killed:
            return
        if (error := call.exception()) is None:
            self._finish(call.result(), None)
        else:
            self._finish(None, errors.converted(error, self._name))


class MapResult[T](Killable[list[T]]):
    """The result of a map. Even if a call fails, it becomes ready only when all calls have ended."""

    def start(self, function: Plain, arguments: Iterable[Any], *, are_chunks: bool) -> None:
        """Submit one call for each of `arguments`. If `are_chunks` is set, each call returns a list of results."""
        self._are_chunks = are_chunks
        self._calls: list[Outcome] = []
        self._lock = threading.Lock()
        # The number of submitted calls minus the number of ended calls. Submitted calls are added only at the end of
        # this method, so the count cannot return to zero earlier.
        self._left = 0
        self._dispatcher.begin(self)
        try:
            submitter = self._dispatcher.submitter(function, Arrays(LARGE_ARRAY_BYTES), self._on_done)
            self._stop = partial(submitter.cancel, self._calls, kills=True)
            for each in arguments:
                self._calls.append(submitter.submit((each,)))
        except Exception as error:
            self._dispatcher.on_unsent(error, self._name)
            self._count(len(self._calls), error)
        except BaseException:
            self._kill()
            raise
        else:
            self._count(len(self._calls), None)

    def set_empty(self) -> None:
        """Make this the result of a map without items. As in the standard pool, no callback runs."""
        self._value = []
        self._set_ready()

    def _on_done(self, calls: Sequence[Outcome]) -> None:
        if self._is_killed:
            return
        error = next((each for call in calls if (each := call.exception()) is not None), None)
        self._count(-len(calls), None if error is None else errors.converted(error, self._name))

    def _count(self, change: int, error: BaseException | None) -> None:
        with self._lock:
            self._left += change
            if self._error is None:
                self._error = error
            if self._left:
                return
        calls, self._calls = self._calls, []
        if self._error is not None:
            self._finish(None, self._error)
        else:
            values = [call.result() for call in calls]
            self._finish(list(itertools.chain.from_iterable(values)) if self._are_chunks else values, None)
