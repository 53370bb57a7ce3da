"""The iterator behind `Executor.map`, which submits calls ahead of the results that the script has consumed."""

from __future__ import annotations

import asyncio
import itertools
import time
import weakref
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence, Sized
from concurrent.futures import CancelledError
from contextlib import suppress
from typing import Any

from tasksprint.executor.map.items import OnDone, Outcome, Submitter
from tasksprint.executor.requests import name_of
from tasksprint.worker import running

# The maximum number of calls that are submitted ahead of the consumed results, if the number of inputs is unknown.
AHEAD = 1_000


def inputs(iterables: tuple[Iterable[Any], ...]) -> tuple[Iterator[tuple[Any, ...]], int | None]:
    """Return an iterator over the arguments of each call, and the number of calls, or None if that is unknown."""
    lengths = [len(each) for each in iterables if isinstance(each, Sized)]
    is_known = len(lengths) == len(iterables)
    return zip(*iterables, strict=False), min(lengths, default=0) if is_known else None


def in_chunks(arguments: Iterator[tuple[Any, ...]], size: int) -> Iterator[tuple[list[tuple[Any, ...]]]]:
    while chunk := list(itertools.islice(arguments, size)):
        yield (chunk,)


class Chunk:
    """Wraps a function so that one call processes several items of a `map`."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self._function = function
        self.__qualname__ = name_of(function)

    def __call__(self, chunk: list[tuple[Any, ...]]) -> list[Any]:
        results = []
        for position, arguments in enumerate(chunk):
            running.start_item(position)
            results.append(self._function(*arguments))
        return results


def _until_error(arguments: Iterator[tuple[Any, ...]], errors: list[Exception]) -> Iterator[tuple[Any, ...]]:
    """Yield the arguments of each call. If their iterator raises an exception, append it to `errors` and stop.

    The caller raises that exception after it has yielded the results of the earlier calls.
    """
    try:
        yield from arguments
    except Exception as error:
        errors.append(error)


class Map:
    """The calls of one `map`. The constructor submits the first `ahead` calls, or all if `ahead` is None."""

    def __init__(
        self,
        submitter: Submitter,
        arguments: Iterator[tuple[Any, ...]],
        ahead: int | None,
        timeout: float | None,
    ) -> None:
        self._limit_s = None if timeout is None else time.monotonic() + timeout
        self._submit, self._cancel, self._arguments = submitter.submit, submitter.cancel, arguments
        self._waiting: deque[Outcome] = deque()
        try:
            self._waiting.extend(map(self._submit, itertools.islice(arguments, ahead)))
        except KeyboardInterrupt:
            self._cancel(list(self._waiting), kills=True)
            raise
        self._input_errors: list[Exception] = []
        self.has_more = len(self._waiting) == ahead  # Whether there may be inputs left to submit.
        self.is_read = False

    def results(self) -> Iterator[Any]:
        """Yield the results in order. Cancel the remaining calls when the script stops iterating.

        An interrupt kills the running calls too, as it does in a process pool, whose workers receive the signal.
        """
        self.is_read, is_interrupted = True, False
        self._arguments = _until_error(self._arguments, self._input_errors)
        try:
            while self._waiting:
                yield self._take()
                if self.has_more:
                    self._submit_next()
            if self._input_errors:
                raise self._input_errors.pop()
        except KeyboardInterrupt as error:
            is_interrupted = not self._is_of_call(error)
            raise
        finally:
            self._cancel(list(self._waiting), kills=is_interrupted)
            self._waiting.clear()
            self._arguments = iter(())  # The unread items no longer count in the Executor's progress.

    def _is_of_call(self, error: BaseException) -> bool:
        with suppress(IndexError, TimeoutError, CancelledError):
            return self._waiting[0].exception(0) is error
        return False

    def _take(self) -> Any:
        """Return the next result and drop its future, so that only the script keeps the result alive."""
        result = self._waiting[0].result(None if self._limit_s is None else self._limit_s - time.monotonic())
        self._waiting.popleft()
        return result

    def _submit_next(self) -> None:
        for each in itertools.islice(self._arguments, 1):
            try:
                self._waiting.append(self._submit(each))
            except RuntimeError as error:
                error.add_note(
                    "map() reads an iterator lazily as its results are consumed: consume them all before the "
                    "Executor is shut down, or pass a list"
                )
                raise

    def submit_rest(self, *, keep_results: bool) -> None:
        for each in self._arguments:
            self._waiting.append(self._submit(each))
            if not keep_results and len(self._waiting) > AHEAD:
                with suppress(CancelledError):
                    self._waiting.popleft().exception()


async def as_completed(
    submitter_for: Callable[[OnDone], Submitter], arguments: Iterator[tuple[Any, ...]]
) -> AsyncIterator[Any]:
    """Yield the results of the calls in the order in which they end, with at most AHEAD calls unfinished."""
    loop = asyncio.get_running_loop()
    ended: asyncio.Queue[Sequence[Outcome]] = asyncio.Queue()

    def on_done(calls: Sequence[Outcome]) -> None:
        with suppress(RuntimeError):  # The event loop has been closed.
            loop.call_soon_threadsafe(ended.put_nowait, calls)

    submit = submitter_for(on_done).submit
    unfinished = len([submit(each) for each in itertools.islice(arguments, AHEAD)])
    errors: list[Exception] = []
    arguments = _until_error(arguments, errors)
    while unfinished:
        calls = await ended.get()
        unfinished += len([submit(each) for each in itertools.islice(arguments, len(calls))]) - len(calls)
        for call in calls:
            if call.cancelled():
                raise asyncio.CancelledError
            yield call.result()
    if errors:
        raise errors.pop()


class UnreadMaps:
    """The `map` calls with lazy inputs whose results the script has not started to consume.

    The script may have called such a `map` only for its side effects, so all of its calls must run. In contrast, a
    `map` whose results are being consumed may be infinite, so it submits further calls only as results are consumed.
    """

    def __init__(self) -> None:
        self._maps: list[tuple[Map, weakref.ref[Iterator[Any]]]] = []

    def add(self, calls: Map, results: Iterator[Any]) -> None:
        self._maps.append((calls, weakref.ref(results)))

    def submit_rest(self, *, only_dropped: bool) -> None:
        """Submit the remaining calls of each `map` whose results the script has not started to consume.

        If `only_dropped` is true, skip the maps whose result iterator the script still holds.
        """
        for entry in list(self._maps):
            calls, results = entry
            if calls.is_read or not only_dropped or results() is None:
                try:
                    self._maps.remove(entry)
                # The map has already been removed, either by another thread or by an input generator that itself
                # submits calls and so re-entered this method.
                except ValueError:
                    continue
                if not calls.is_read:
                    calls.submit_rest(keep_results=results() is not None)

    def clear(self) -> None:
        self._maps.clear()
