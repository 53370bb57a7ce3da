"""The future of a call of an actor's method."""

import logging
import weakref
from collections.abc import Callable, Sequence
from typing import Any, Protocol

from msgspec import Struct

from tasksprint.basics.user_warnings import user_line
from tasksprint.executor.actors.definition import Definition
from tasksprint.executor.actors.held_outcome import HeldOutcome
from tasksprint.executor.actors.methods import AwaitableFuture
from tasksprint.executor.futures import FIRST_METHOD, CallOwner, CallRequest
from tasksprint.view.vocabulary import calls_label
from tasksprint.worker.actors import steps

RESTART = "restart"  # The operation of `Executor.restart`. The others are those of steps.
_logger = logging.getLogger("tasksprint")


class CallTarget(Protocol):
    """An actor or a pool, as its calls see it."""

    error: BaseException | None

    @property
    def definition(self) -> Definition: ...

    def enqueue(self, call: MethodCall) -> None: ...

    def kill(self, call: MethodCall) -> bool: ...

    def send_soon(self) -> None: ...


class _Unread(Struct):
    """What is needed to log an exception that nobody has read."""

    line: tuple[str, int] | None  # Where the user made the call.
    finalizer: weakref.finalize[Any, Any] | None = None

    def cancel(self) -> None:
        if self.finalizer is not None:
            self.finalizer.detach()


class MethodCall(HeldOutcome, AwaitableFuture):
    """The future of a call of an actor's method, or of `Executor.save`."""

    is_method = True
    is_alone = False  # Whether the call needs a step of its own.
    is_killed = False
    is_earlier = False  # Whether an earlier script has made the call (see `earlier_calls`).
    was_direct = False  # Whether the call has been sent straight to the actor's node (see `direct_calls`).
    polls = 0  # For a call that overlaps with others: in how many steps it has not ended.

    def __init__(
        self,
        owner: CallOwner,
        number: int,
        target: CallTarget,
        op: str,
        method: str,
        request: CallRequest | None,
    ) -> None:
        super().__init__(owner, number, f"{target.definition.kind}.{method}", request)
        self.target, self.op, self.method, self._unread = target, op, method, _Unread(user_line())
        self.lineage, self.weight = (), int(request is not None and op != RESTART)
        self.modules, self.names = self.modules | target.definition.modules, self.names | target.definition.names

    @property
    def overlaps(self) -> bool:
        """Whether the call may run at the same time as the calls next to it that do too."""
        return self.op == steps.READ and self.method in self.target.definition.overlapping and not self.is_alone

    def log_unless_read(self, error: BaseException) -> None:
        """Log the exception that the future is about to get, if it is dropped or the script exits before it is read."""
        if self.number < 2 * FIRST_METHOD:  # Otherwise the future that counts is the sender's (see `letters`).
            self._unread.finalizer = weakref.finalize(self, log_unread, str(self), error, self._unread.line)

    def result(self, timeout: float | None = None) -> Any:
        try:
            return super().result(timeout)
        finally:
            self._unread.cancel()
            del self  # The traceback of the call's exception would otherwise form a reference cycle with the future.

    def exception(self, timeout: float | None = None) -> BaseException | None:
        error = super().exception(timeout)
        self._unread.cancel()
        return error

    def as_text(self) -> str:
        self._unread.cancel()  # The call that gets this future as an argument raises its exception.
        return super().as_text()

    def __str__(self) -> str:
        if not FIRST_METHOD < self.number < 2 * FIRST_METHOD:  # It could not be pickled, or another call has made it.
            return f"an actor call ({self.name})"
        return f"actor call {self.number - FIRST_METHOD} ({self.name})"


def label_of(calls: Sequence[MethodCall]) -> str:
    """Return the label of a step with these calls. Those that other calls have made have no number."""
    numbers = [call.number - FIRST_METHOD for call in calls if FIRST_METHOD < call.number < 2 * FIRST_METHOD]
    return calls_label("actor call", numbers) if numbers else ""


def log_unread(call: str, error: BaseException, line: tuple[str, int] | None = None) -> None:
    text = "%s raised an exception, and its future was never read"
    _logger.error(text, call, exc_info=error, extra={"user_line": line})


class Restart(MethodCall):
    """The future of `Executor.restart`. Its request, if it has one, has the new class in place of a function."""

    definition: Definition  # The actor's new definition.
    has_saved = False  # Whether the actor has been asked to save its state for the restart.
    undo: Callable[[], None] | None = None  # Gives the actor its old code back, once the new code has been sent.
