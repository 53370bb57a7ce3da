"""The part of a Pool that lives until its work has ended, even if the Pool itself is garbage collected earlier."""

import atexit
import logging
import os
import threading
import weakref
from collections.abc import Callable
from concurrent.futures import BrokenExecutor
from queue import SimpleQueue
from typing import TYPE_CHECKING, Any, Protocol

from tasksprint.executor.executor import Executor, submission_of

if TYPE_CHECKING:
    from tasksprint.executor.map.items import OnDone, Submitter
    from tasksprint.executor.pickling.pickles import Arrays

_logger = logging.getLogger("tasksprint.pool")


class Work(Protocol):
    """The calls of one `apply`, `map` or `imap`."""

    def abandon(self) -> None:
        """Wake the threads that wait for results, because the Pool was terminated."""


class Dispatcher:
    """Tracks a Pool's unfinished work, runs its callbacks in one thread, and shuts its Executor down at the end."""

    def __init__(self, executor: Executor) -> None:
        self.executor = executor
        submission_of(executor).session.delays_exit = False  # The standard pool stops its calls at exit too.
        self._failures = submission_of(executor).session.files.failures
        self._failures.counts_crashes = True
        self.is_terminated = False
        self._is_closed = False
        self._process = os.getpid()
        self._unfinished: set[Work] = set()
        # Finished work, with the function that completes it. None only wakes the thread. No lock is used, because a
        # finalizer or a signal handler may call `close` or `terminate` at any time.
        self._finished: SimpleQueue[tuple[Work, Callable[[], None] | None] | None] = SimpleQueue()
        self._thread = threading.Thread(target=self._run, name="tasksprint-pool", daemon=True)
        self._thread.start()
        _dispatchers.add(self)

    def begin(self, work: Work) -> None:
        """Register work. The Executor stays open until `finish` is called for it."""
        if os.getpid() != self._process:
            raise BrokenExecutor("a Pool belongs to the process that created it: create a new one after a fork")
        self._unfinished.add(work)
        if self.is_terminated or self._is_closed:  # Another thread has just stopped the Pool.
            self.finish(work)
            raise ValueError("Pool not running")

    def submitter(self, function: Callable[..., Any], arrays: Arrays, on_done: OnDone) -> Submitter:
        """Return the object that submits the calls of one `map` or `imap`, so that short calls share tasks.

        `Executor.map` and `amap` use the same object. They do not fit here, because they end at the first failed call.
        """
        return submission_of(self.executor).submitter(function, arrays, on_done)

    def finish(self, work: Work, complete: Callable[[], None] | None = None) -> None:
        """Record that all calls of `work` have ended, and run `complete` in the thread for callbacks."""
        self._finished.put((work, complete))

    def on_read(self, error: BaseException) -> None:
        """Note that the user's code gets an exception."""
        self._failures.on_read(error)

    def on_unsent(self, error: BaseException, name: str) -> None:
        """Note that an Executor would have raised an exception on submission, which only a result holds here."""
        if submission_of(self.executor).session.open_calls.broken and not self.is_terminated:
            self._failures.forget(error)  # Being raised for the Pool does not count as being read.
            self._failures.add(error, f"a call of {name}")

    def on_exit(self, error: BaseException | None) -> None:
        """Note how the Pool's `with` block has ended."""
        submission_of(self.executor).session.open_calls.counter.on_script_end(error)

    def check_failures(self) -> None:
        """Raise the exception of a call that the standard pool would have run, unless the script has seen one."""
        self._failures.check()

    def close(self) -> None:
        """Shut the Executor down once all work has finished. This does not block."""
        self._is_closed = True
        self._finished.put(None)

    def abandon(self) -> None:
        """Stop delivering results and running callbacks."""
        self.is_terminated = True
        self._finished.put(None)
        for work in list(self._unfinished):
            work.abandon()
            self._unfinished.discard(work)

    def terminate(self) -> None:
        """Kill the running calls, and wait until the Executor has shut down."""
        if os.getpid() == self._process:
            self.abandon()
            submission_of(self.executor).session.close(wait=True, at_once=True)
            self.join()

    def join(self) -> None:
        if threading.current_thread() is not self._thread:
            self._thread.join()

    def _run(self) -> None:
        while not self.is_terminated and (self._unfinished or not self._is_closed):
            self._complete_next()
        submission_of(self.executor).session.close(wait=True)

    def _complete_next(self) -> None:
        finished = self._finished.get()
        if finished is None or self.is_terminated:
            return
        work, complete = finished
        try:
            if complete is not None:
                complete()
        except BaseException:  # This includes SystemExit, which must not end the thread.
            _logger.exception("exception in a callback of a Pool")
        self._unfinished.discard(work)


_dispatchers: weakref.WeakSet[Dispatcher] = weakref.WeakSet()


# This handler is registered after the one that stops all Executors, so it runs first. Otherwise the calls that are
# stopped at exit would be reported to their error callbacks.
@atexit.register
def _abandon_all() -> None:
    for dispatcher in list(_dispatchers):
        if dispatcher._process == os.getpid():
            dispatcher.abandon()
