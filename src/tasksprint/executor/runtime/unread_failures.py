"""The failures of calls that a process pool would not have had, such as a conflict between their files.

Many scripts never read their futures, and would succeed without having done their work. So unless the script has seen
one of these exceptions, shutdown raises the first, or else the end of the script reports it.

Only what a call has done itself is left out, as in `ProcessPoolExecutor`: it has raised, crashed or run out of time, or
no pool could have pickled it. The standard `Pool` never finishes after a crash, so for a Pool that counts too.
"""

import os

from tasksprint.basics.exception_attributes import attributes_of

KEPT = 100
NOTE = "%s has failed, and the script has not read its future"

unreported: dict[UnreadFailures, None] = {}  # Those that have a failure which nobody has taken.
os.register_at_fork(after_in_child=unreported.clear)


class UnreadFailures:
    """Those of one Executor. Any thread may use it."""

    def __init__(self) -> None:
        self.is_seen = self.counts_crashes = False
        self._failures: list[tuple[BaseException, str, object]] = []  # Each with its note and its first traceback.

    def counts(self, error: BaseException) -> bool:
        """Return whether an exception that no worker has marked as a refusal is such a failure."""
        from tasksprint.executor.outcomes import CallFailed  # A script loads this module before its early start.

        return isinstance(error, CallFailed) and (self.counts_crashes or not error.is_own)

    def add(self, error: BaseException, call: object, note: str = NOTE) -> None:
        """`note` is shown below the exception, with the call in place of its `%s`."""
        if not self.is_seen and len(self._failures) < KEPT:
            self._failures.append((error, note % (call,), error.__traceback__))
            unreported[self] = None

    def on_read(self, error: BaseException | None) -> None:
        """Note that the script gets an exception. A new traceback shows that too, unless the script has cleared it."""
        is_full = len(self._failures) >= KEPT  # The exception may then be one of those that were not kept.
        if any(error is each or (is_full and type(error) is type(each)) for each, _, _ in self._failures):
            self.is_seen = True

    def forget(self, error: BaseException | None) -> None:
        """Remove the failure of a call that runs again."""
        self._failures = [each for each in self._failures if each[0] is not error]

    def take(self) -> BaseException | None:
        """Forget the failures, and return the first unless the script has seen any."""
        failures, self._failures = self._failures, []
        unreported.pop(self, None)
        if self.is_seen or not failures or any(error.__traceback__ is not first for error, _, first in failures):
            return None
        error, note, _ = failures[0]
        BaseException.add_note(error, note)
        (notes := attributes_of(error)["__notes__"]).insert(0, notes.pop())  # Any advice remains the last line.
        return error

    def check(self) -> None:
        if (error := self.take()) is not None:
            raise error
