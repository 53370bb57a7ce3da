"""The unresolved futures of an Executor, whichever part of the session is going to resolve them."""

import itertools
from collections.abc import Callable
from concurrent.futures import BrokenExecutor, InvalidStateError
from concurrent.futures.process import BrokenProcessPool
from typing import Any

from tasksprint.basics import refusals
from tasksprint.executor.call_counter import CallCounter
from tasksprint.executor.failed_calls import Items
from tasksprint.executor.futures import Call, CallOwner
from tasksprint.executor.runtime.thread import SessionThread

Failure = Callable[[str], Exception]


class OpenCalls:
    """Admits calls, and gives each exactly one outcome.

    `on_removed` is called for each admitted call that ends, including internal ones, until the session is broken.
    `explain` must get the exception of each call or item before the user does.
    """

    def __init__(
        self,
        owner: CallOwner,
        thread: SessionThread,
        on_removed: Callable[[Call[Any]], None],
        explain: Callable[[BaseException, object], None],
    ) -> None:
        self.owner, self._thread, self._on_removed, self.explain = owner, thread, on_removed, explain
        self.counter = CallCounter()
        self.on_unsent: Callable[[BaseException, Call[Any]], None] = lambda error, call: None  # For `failed`.
        # Changed under the lock:
        self.is_closing = False
        self.broken = ""  # The reason why the session cannot run calls any more, or "".
        self.failure: Failure = BrokenProcessPool  # What makes the exceptions of its calls from then on.
        self.numbers = itertools.count(1)
        self.calls: dict[Call[Any], Callable[[Any], None] | None] = {}  # Each call with its `on_end`, oldest first.

    # --- Any thread ---

    def check_open(self) -> None:
        """Raise an exception if the Executor cannot accept calls."""
        # The session's thread submits the calls that running calls make to actors, which shutdown waits for.
        if self.is_closing and not self._thread.is_current:
            raise RuntimeError("cannot schedule new futures after shutdown")
        if self.broken:
            raise self.failure(self.broken)
        if self._thread.is_forked:
            raise BrokenExecutor("an Executor belongs to the process that created it: create a new one after a fork")

    def add(self, call: Call[Any], on_end: Callable[[Any], None] | None = None) -> None:
        """Make shutdown wait for the call. `on_end` gets it once it has ended, unless the session breaks first."""
        with self._thread.lock:
            self.calls[call] = on_end
            if self.counter.waits.is_idle and not call.is_range:
                self.counter.waits.on_submitted()
            if call.weight:
                call.tally = self.counter.tally(call.name)
                call.tally.submitted += call.weight

    def failed(self, name: str, error: Exception) -> Call[Any]:
        """Return a future that has already failed with `error`, for a call that cannot be submitted."""
        call: Call[Any] = Call(self.owner, 0, name, None)
        self.on_unsent(error, call)
        if error.__cause__ is not None and refusals.is_marked(error.__cause__):
            self.explain(refusals.marked(error), f"a call of {name}")
        with self._thread.lock:
            tally = self.counter.tally(name)
            tally.submitted += 1
            self._thread.post(tally.fail, "an unsent call", name, Items(), error)
        call.set_exception(error)
        return call

    # --- The session's thread ---

    def resolve(self, call: Call[Any], value: Any) -> None:
        self._count(call, None)
        self._finish(call, call.set_result, value)

    def reject(self, call: Call[Any], error: BaseException) -> None:
        self.explain(error, call)
        self._count(call, error)
        self._finish(call, call.set_exception, error)

    def uncount(self, call: Call[Any]) -> None:
        """Take an unfinished call out of the progress, because it is counted in another way."""
        with self._thread.lock:
            if call.tally is not None:
                call.tally.submitted -= call.weight
                call.tally = None

    def _count(self, call: Call[Any], error: BaseException | None) -> None:
        """Count an outcome before the future gets it, so that the user never sees a count that lags behind."""
        if call.tally is not None and not call.withdrawn:
            if error is None:
                call.tally.done += call.weight
            else:
                items = Items(call.weight) if call.request is None else call.request.items
                call.tally.fail(call, call.name, items, error, call.task)
            call.tally = None

    def _finish(self, call: Call[Any], set_outcome: Callable[[Any], None], outcome: Any) -> None:
        with self._thread.lock:
            call.begun = not call.withdrawn
        call.request = None  # This allows the call's input data to be released.
        if call.withdrawn:
            call.set_cancelled()
        elif not call.done():
            try:  # noqa: SIM105  (this runs for each call)
                set_outcome(outcome)
            except InvalidStateError:
                pass
        self.remove(call)

    def remove(self, call: Call[Any]) -> None:
        with self._thread.lock:
            on_end = self.calls.pop(call, None)
        if call.tally is not None:
            call.tally.cancelled += call.weight
            call.tally = None
        if on_end is not None:
            on_end(call)
        if not self.broken:
            self._on_removed(call)
        self.check_idle()
        self._thread.notify()

    def check_idle(self) -> None:
        """Begin a pause of the script if its last unfinished call has ended."""
        counter = self.counter
        if not (counter.waits.is_idle or counter.is_busy):
            with self._thread.lock:
                if not counter.is_busy and all(each.is_range for each in self.calls):
                    counter.waits.on_idle()

    def fail_all(self, reason: str, failure: Failure = BrokenProcessPool) -> None:
        """Refuse further calls, and fail the unresolved ones."""
        with self._thread.lock:
            if not self.broken:
                self.failure, self.broken = failure, reason
            calls, self.calls = self.calls, {}
            for call in calls:
                call.begun = True
        for call in calls:
            self.reject(call, self.failure(f"{call} has no outcome: {reason}"))
