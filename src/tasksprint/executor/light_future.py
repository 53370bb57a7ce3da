"""A `Future` that creates its condition only if something waits for it, or looks at it before it has a result.

The condition is most of a future's memory, and of the time to create one.
"""

import os
import threading
from concurrent.futures import Future
from concurrent.futures._base import CANCELLED, CANCELLED_AND_NOTIFIED, FINISHED, PENDING
from functools import cached_property
from typing import Any

_DONE = frozenset([FINISHED, CANCELLED, CANCELLED_AND_NOTIFIED])
_lock = threading.RLock()  # Whoever holds it may create a condition, or finish a future that has none.
os.register_at_fork(after_in_child=lambda: globals().update(_lock=threading.RLock()))


class FutureWithReaders[T](Future[T]):
    """A future whose `result` or `exception` does more than read an attribute, so that nothing may bypass them."""

    def _get_snapshot(self) -> tuple[bool, bool, T | None, BaseException | None]:
        """Return whether the future is done and cancelled, its result and its exception. From 3.15, asyncio asks."""
        if not (is_done := self.done()) or self.cancelled():
            return is_done, is_done, None, None
        value, error = outcome_of(self)
        return True, False, value, error


def outcome_of[T](future: Future[T]) -> tuple[T | None, BaseException | None]:
    """Return the result and the exception of a finished future. The latter may be that of fetching the result."""
    if (error := future.exception()) is not None:
        return None, error
    try:
        return future.result(), None
    except Exception as fault:
        return None, fault


class LightFuture[T](FutureWithReaders[T]):
    """The methods of `Future`, `wait` and `as_completed` all read `_condition` before the lists that it guards."""

    def __init__(self) -> None:
        self._state, self._result, self._exception = PENDING, None, None
        self._made: threading.Condition | None = None
        self._waiters: Any = ()
        self._done_callbacks: Any = ()

    def _only_condition(self) -> threading.Condition:
        if self._made is None:
            made = threading.Condition(), list[Any](), list[Any]()
            with _lock:
                if self._made is None:
                    self._waiters, self._done_callbacks = made[1:]
                    self._made = made[0]
        return self._made

    _condition: Any = cached_property(_only_condition)

    def done(self) -> bool:
        return self._state in _DONE

    @property
    def has_value(self) -> bool:
        return self._state is FINISHED and self._exception is None

    def set_result(self, result: T) -> None:
        with _lock:
            if self._made is None and self._state is PENDING:
                self._result, self._state = result, FINISHED
                return
        super().set_result(result)
