"""The iterator that `Pool.imap` and `imap_unordered` return, and the thread that reads its input."""

import threading
import time
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Self

from tasksprint.basics.user_warnings import for_this_line
from tasksprint.executor.futures import without_stop
from tasksprint.executor.map.items import Outcome, Submitter
from tasksprint.executor.pickling.pickles import Arrays
from tasksprint.executor.pool import errors
from tasksprint.executor.pool.dispatcher import Dispatcher
from tasksprint.worker.integrations.pool_functions import Chunk, Plain

CALLS_PER_SLOT = 8  # This many calls for each slot may always be unfinished.
PERIOD_S = 0.5  # The length of the periods in which ended calls are counted.


class ReadAhead:
    """Limits the number of unfinished calls to about as many as end in a second.

    Short calls need a long queue in order to share tasks. The same queue of slow calls would only fill the memory with
    their arguments.
    """

    def __init__(self) -> None:
        self.unfinished = 0
        self._period = 0
        self._ended = self._ended_before = 0  # The calls that ended in the latest period, and in the one before it.

    def record_ended(self, count: int, now_s: float) -> None:
        period = int(now_s / PERIOD_S)
        if period != self._period:
            self._ended_before = self._ended if period == self._period + 1 else 0
            self._period, self._ended = period, 0
        self._ended += count
        self.unfinished -= count

    def allows_more(self, slots: int) -> bool:
        return self.unfinished < max(CALLS_PER_SLOT * slots, self._ended + self._ended_before)


class ResultIterator[T](Iterator[T]):
    """The iterator that `imap` and `imap_unordered` return.

    A thread reads the input and submits the calls, whether or not the results are consumed.
    """

    def __init__(self, dispatcher: Dispatcher, function: Plain, *, is_ordered: bool) -> None:
        self._dispatcher, self._function, self._is_ordered = dispatcher, function, is_ordered
        self._are_chunks = isinstance(function, Chunk)
        self._changed = threading.Condition()  # This condition guards all attributes below.
        self._read_ahead = ReadAhead()
        # The calls whose results have not been consumed, in the order of delivery. Without `is_ordered`, a call is
        # added only when it has ended.
        self._calls: deque[Outcome] = deque()
        self._ended: set[Outcome] = set()  # The calls that have ended and whose results have not been consumed.
        self._values: deque[T] = deque()  # The remaining results of the current chunk.
        self._is_reading = True
        self._input_error: BaseException | None = None  # This is raised after the results of all earlier items.
        self._has_failed_chunk = False

    def start(self, arguments: Iterable[Any]) -> None:
        """Pickle the function, and start to submit one call for each of `arguments`."""
        self._dispatcher.begin(self)
        try:
            submitter = self._dispatcher.submitter(self._function, Arrays(), self._on_done)
            threading.Thread(
                target=for_this_line(self._feed), args=(submitter, arguments), name="tasksprint-imap", daemon=True
            ).start()
        except Exception as error:
            self._end_input(error)
        except BaseException:
            self._dispatcher.finish(self)
            raise

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> T:
        return self.next()

    def next(self, timeout: float | None = None) -> T:
        """Wait for the next result.

        Parameters:
            timeout: The longest wait in seconds.

        Returns:
            The function's result for one item.

        Raises:
            StopIteration: There are no more results.
            multiprocessing.TimeoutError: No result is ready within `timeout`.
            RuntimeError: This item's call has raised StopIteration.
            CallKilled: The Pool was terminated first, and there is no `timeout`.
            Exception: The exception of this item's call, or of the input iterable. The iteration can continue with the
                next item, unless `chunksize` is greater than 1.
        """
        with self._changed:
            if not self._has_next():
                self._changed.wait_for(lambda: self._has_next() or self._dispatcher.is_terminated, timeout)
                if not self._has_next():
                    is_terminated = self._dispatcher.is_terminated
                    raise errors.not_ready(self._function.__qualname__, timeout, is_terminated=is_terminated)
            return self._take()

    def abandon(self) -> None:
        with self._changed:
            self._changed.notify_all()

    def _has_next(self) -> bool:
        """Return whether the next result, or the end of the results, is known."""
        if self._values or self._has_failed_chunk:
            return True
        return self._calls[0] in self._ended if self._calls else self._is_finished()

    def _is_finished(self) -> bool:
        return not self._is_reading and not self._read_ahead.unfinished

    def _take(self) -> T:
        if self._values:
            return self._values.popleft()
        # The other results of a failed chunk are lost. To continue with the next chunk would silently skip them.
        if self._has_failed_chunk:
            raise StopIteration
        if not self._calls:
            error, self._input_error = self._input_error, None
            if error is None:
                raise StopIteration
            self._dispatcher.on_read(error)
            raise error
        call = self._calls.popleft()
        self._ended.remove(call)
        if (error := call.exception()) is not None:
            self._has_failed_chunk = self._are_chunks
            self._dispatcher.on_read(error)
            raise without_stop(errors.converted(error, name := self._function.__qualname__), name)
        self._values.extend(call.result() if self._are_chunks else [call.result()])
        return self._values.popleft()

    def _feed(self, submitter: Submitter, arguments: Iterable[Any]) -> None:
        """Submit the calls. No lock is held while the input is read, because that may block."""
        dispatcher, read_ahead = self._dispatcher, self._read_ahead
        try:
            for each in arguments:
                call = submitter.submit((each,))
                with self._changed:
                    read_ahead.unfinished += 1
                    if self._is_ordered:
                        self._calls.append(call)
                        if call in self._ended:
                            self._changed.notify_all()
                    while not (dispatcher.is_terminated or read_ahead.allows_more(dispatcher.executor.slots)):
                        self._changed.wait()
                if dispatcher.is_terminated:
                    return
        except BaseException as error:  # This includes SystemExit, which would end only this thread.
            self._end_input(error)
        else:
            self._end_input(None)

    def _end_input(self, error: BaseException | None) -> None:
        if error is not None:
            self._dispatcher.on_unsent(error, self._function.__qualname__)
        with self._changed:
            if not self._dispatcher.is_terminated:
                self._is_reading, self._input_error = False, error
                self._announce()

    def _on_done(self, calls: Sequence[Outcome]) -> None:
        with self._changed:
            if not self._dispatcher.is_terminated:
                self._read_ahead.record_ended(len(calls), time.monotonic())
                self._ended.update(calls)
                if not self._is_ordered:
                    self._calls.extend(calls)
                self._announce()

    def _announce(self) -> None:
        self._changed.notify_all()
        if self._is_finished():
            self._dispatcher.finish(self)
