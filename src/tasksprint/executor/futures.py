"""The futures that an Executor returns."""

import asyncio
import sys
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Protocol, cast

from msgspec import Struct

from tasksprint.executor.call_counter import Tally
from tasksprint.executor.caller_code.context import SentContext
from tasksprint.executor.caller_code.sender import GlobalsTable
from tasksprint.executor.failed_calls import ONE_CALL, Items
from tasksprint.executor.light_future import LightFuture, outcome_of
from tasksprint.executor.options import Options
from tasksprint.executor.pickling.pickles import Pickled, Shared
from tasksprint.executor.pickling.spool import Spooled
from tasksprint.pickling import blobs
from tasksprint.view.vocabulary import RANGED_TASKS
from tasksprint.wire.messages import CallEnd

if TYPE_CHECKING:
    from tasksprint.executor.files.task_files import TaskFiles

# The maximum size of an argument's temporary file that a future keeps, so that a lost result can be recomputed. The
# limit is the size of a small pickle plus the file's header.
KEPT_BYTES = blobs.SMALL_BYTES + blobs.ALIGNMENT_BYTES
# The numbers of actors' calls start above this, so that they do not affect the numbers and seeds of ordinary calls.
FIRST_METHOD = 1 << 48
# The modules that look at an exception without showing it to the user, as `wait` does for FIRST_EXCEPTION.
_OWN_READERS = (
    *(f"tasksprint.executor.{part}" for part in ("map", "pool", "ranges", "resume", "runtime")),
    "concurrent.futures",
)


class CallOwner(Protocol):
    """The methods of the Executor's session that a future calls, in any thread."""

    def cancel(self, call: Call[Any]) -> bool: ...

    def has_started(self, call: Call[Any]) -> bool: ...

    def run_callbacks(self, invoke: Callable[[], None]) -> None: ...

    def dropped(self, task: int, size: int) -> None: ...

    def reports_of(self, call: Call[Any], *, only_last: bool) -> list[dict[str, Any]]: ...

    def kept_result(self, call: Call[Any], timeout_s: float | None) -> Any: ...

    def on_read(self, error: BaseException) -> None: ...


class Ticket(Protocol):
    """Enters a call's result in the record of `resume=`. Each method raises RecordFailed."""

    number: int  # The call's number, which was reserved when it was looked up.
    seed_number: int  # The same, without the calls of a named Executor's earlier scripts.

    def on_sent(self, job: str, task: int) -> None:
        """Note the task of a named Executor's call, so that a later script can take it over."""

    def add(self, pickled: bytes | memoryview, buffers: Sequence[Any]) -> None: ...

    def commit(self) -> None:
        """Make all results count that have been added, with any ticket."""

    def begin_change(self, value: tuple[Any, Sequence[Any]], pack: Any, scope: Any, offsets: Any) -> None:
        """Commit the result of a call whose change is about to be applied, and all that is needed to finish that."""

    def end_change(self, *, is_applied: bool) -> None: ...


class CallRequest(Struct):
    """A pickled call with its context and options, ready to be sent to the cluster."""

    function: Pickled
    arguments: Pickled
    table: GlobalsTable
    context: SentContext
    modules: set[str]  # The user modules that the call needs.
    options: Options
    label: str | None = None  # How the dashboard refers to the task, unless that is by the call's number.
    items: Items = ONE_CALL
    is_mapped: bool = False  # Whether the call belongs to a `map`, whose results are read in order.
    crash_retries: int = 0  # How often the call is retried if its process dies, even if `options` allow no retries.
    stays: bool = False  # Whether the result stays on the cluster instead of returning to the caller.
    is_kept: bool = False  # Whether a result that stays is fetched when the user asks for it.
    # Whether the call may add pieces to its result (see `executor.pieces`).
    has_pieces: bool = False
    identity: str = ""  # The cache key, or "" if the call is not cached.
    cache_keys: Mapping[Any, Any] = MappingProxyType({})  # See `call_keys.Keys`.
    setup: tuple[Any, ...] | None = None  # If the call may share a range, what the others must have too.
    checkpoint: Pickled | None = None  # The last one that the call has saved in a range.
    files: TaskFiles | None = None  # The call's version of the script's directory, unless it works in place.
    awaited: Sequence[Call[Any]] = ()  # The calls among the arguments whose files that version may lack.

    @property
    def noun(self) -> str:
        """What the dashboard puts before the call's number. The number of a chunk is not that of an item."""
        return "chunk" if self.items.is_chunk else "call"

    def pending_arguments(self) -> list[Call[Any]]:
        """Return the calls among the inputs that have not ended."""
        sources = {getattr(each, "source", each): None for each in self.inputs.values() if isinstance(each, Call)}
        return [each for each in sources if not each.done()]

    @property
    def needs_end(self) -> bool:
        """Whether the future keeps the end of its task, to fetch its result later."""
        return self.is_kept or self.has_pieces

    @property
    def inputs(self) -> dict[int, Any]:
        """Return the futures and uploaded data that the call needs, by number."""
        of_table = self.table.pickled.given if self.table.pickled is not None else {}
        inputs = {**self.function.given, **self.arguments.given, **of_table, **self.context.given}
        if self.checkpoint is not None:
            inputs |= self.checkpoint.given
        if self.files is not None:
            inputs |= self.files.given
        return inputs and {number: getattr(each, "stand_in", None) or each for number, each in inputs.items()}

    @property
    def has_future_in_code(self) -> bool:
        """Whether the function, its globals or the initializer holds a future."""
        of_table = self.table.pickled.given if self.table.pickled is not None else {}
        return any(isinstance(each, Call) for each in (self.function.given | of_table | self.context.given).values())

    @property
    def lineage(self) -> tuple[object, ...]:
        """Return the arguments in temporary files that a future must keep, so that a lost result can be recomputed.

        These are the arguments of this call and of all calls that it depends on, if they are small enough for the log.
        The only copy of a kept result or a piece is on the cluster, so its call keeps large arguments and uploads too.
        """
        keeps_all = self.is_kept or self.has_pieces
        if self.setup is not None and not (self.arguments.spooled or self.files):  # It has no future among its inputs.
            return ()
        own: list[object] = [each for each in self.arguments.spooled if each.size <= KEPT_BYTES or keeps_all]
        own += self.files.lineage if self.files is not None else ()
        if keeps_all:
            own += [each for each in self.inputs.values() if isinstance(each, Shared) or each.is_data]
        return (*own, *[it.lineage for it in self.inputs.values() if isinstance(it, Call) and it.lineage])


class Call[T](LightFuture[T]):
    """The future that `Executor.submit` returns. It has all methods of `concurrent.futures.Future`.

    `result()` raises the function's exception, `CallFailed` if the call crashed or could not start, `CallTimeout` if it
    exceeded its `timeout_s`, and `CallKilled` after `Executor.kill`.

    Attributes:
        number: The position of the call among those of its Executor, counted from 1. It is 0 if the call could not
            be pickled.
        name: The name of the function.
        task: The task number for commands such as `tasksprint replay`. It is 0 until the call is sent to the cluster,
            and may change until the call has ended.
    """

    # The session's thread changes a future, with these exceptions: any thread may cancel it, may set `begun` and
    # `withdrawn`, and may change `fetch` under the lock.
    is_data = False  # Whether the caller, and not a node, supplies the result to the calls that need it.
    key = "value"  # The piece of the task's result that the future stands for.
    history: Any = None  # The `ReportHistory`, once the call is known to have reported.
    end: CallEnd | None = None  # The outcome of the task, if it is needed later, as it is to fetch a kept result.
    fetch: Call[Any] | None = None  # The latest transfer of a kept result.
    arrival: Any = None  # The task's staged change, while the future is being resolved.
    is_passed = False  # Whether the future has been an argument of another call.
    is_copied = False  # Whether the call has been sent, and runs in a copy of the script's directory on every machine.
    has_files = False  # Whether a change has arrived that the call has made or seen,
    files_error: Exception | None = None  # and why it could not be applied.
    weight = 0  # How many of the user's calls or items this call counts as in the Executor's progress.
    ticket: Ticket | None = None  # With `resume=`, where its result belongs.
    tally: Tally | None = None  # Where its outcome is yet to be counted.
    is_internal = is_range = False  # Whether the user never sees this future, and whether it stands for a range.
    is_method = False  # Whether it is the call of an actor.
    is_suspended = False  # Whether such a call has outlasted its step, to wait for a later call.
    on_task_end: Callable[[CallEnd], None] | None = None  # For a range, what gets the end of its task.
    range: Any = None  # The range that has the call now. It changes under the lock.
    is_ranged = False  # Whether it has been in a range, so that other calls cannot depend on a task for its outcome.
    answer: bytes | Spooled | None = None  # That outcome as it has arrived, unless its value is immutable.
    stand_in: Call[Any] | None = None  # What those calls get in place of this future.
    tries = 0  # How often it has failed in a range.

    def __init__(self, owner: CallOwner, number: int, name: str, request: CallRequest | None) -> None:
        super().__init__()
        self.owner = owner
        self.number = number
        self.name = name
        self.task = 0
        self.request = request  # Set to None when the call ends.
        # The user modules and the script's classes that another call needs in order to unpickle this call's result.
        self.modules, self.names = (set(), set()) if request is None else (request.modules, request.table.classes)
        self.identity, self.cache_keys = ("", {}) if request is None else (request.identity, request.cache_keys)
        self.is_kept = request is not None and request.is_kept  # Whether the result is fetched only on demand.
        self.lineage = request.lineage if request is not None else ()
        if request is not None and request.arguments.given:
            for each in request.arguments.given.values():
                if isinstance(each, Call):
                    each.is_passed = True
        self.size = 0  # The bytes that the cluster stores for the task's arguments and result until it is released.
        self.begun = False  # Whether it is too late to cancel the call.
        self.withdrawn = False  # Whether the call was cancelled before it started.

    def result(self, timeout: float | None = None) -> T:
        """Wait for the call and return its result. After `options(fetch=False)`, the first use fetches the result.

        Parameters:
            timeout: The time limit in seconds, which includes the transfer.

        Returns:
            The function's return value.

        Raises:
            TimeoutError: The result has not arrived in time.
            CallFailed: The call crashed, or its result stayed on the cluster and is no longer available.
            Exception: The exception that the function raised.
        """
        try:
            if self.is_kept:
                return self.owner.kept_result(self, timeout)  # type: ignore[no-any-return]
            return self._result if self.has_value else super().result(timeout)  # type: ignore[return-value]
        except BaseException as error:
            self.owner.on_read(error)
            raise
        finally:
            del self  # The traceback of the call's exception would otherwise form a reference cycle with the future.

    def exception(self, timeout: float | None = None) -> BaseException | None:
        """Wait for the call, and return its exception or None.

        Parameters:
            timeout: The time limit in seconds.

        Returns:
            What `result` would raise.

        Raises:
            TimeoutError: The call has not ended in time.
        """
        error = super().exception(timeout)
        if error is None and not self.is_kept:
            return None
        reader = sys._getframe(1).f_globals.get("__name__", "")
        if error is None and reader == "asyncio.futures":  # On 3.14, it waits for ever if `result` then raises.
            return outcome_of(self)[1]
        if error is not None and not reader.startswith(_OWN_READERS):
            self.owner.on_read(error)
        return error

    def cancel(self) -> bool:
        """Cancel the call unless it has started. To stop a running call, use `Executor.kill`.

        Returns:
            True if the call is cancelled, and False if it is running or has finished.
        """
        return self.cancelled() if self.done() else self.owner.cancel(self)

    def running(self) -> bool:
        """Check whether the call is running.

        Returns:
            True if the call has started and not yet ended. On a remote cluster, a call counts as started once it is
            assigned to a client and its arguments are ready. After True, the call cannot be cancelled.
        """
        is_running = self._seems_running()
        self.begun |= is_running
        return is_running

    def _seems_running(self) -> bool:
        return not self.done() and self.owner.has_started(self) and not self.done()

    @property
    def reports(self) -> list[dict[str, Any]]:
        """The values of each `tasksprint.report` in the call so far, oldest first. The last 1,000 are kept.

        A report arrives after about 0.1 s. Once the call has ended, the list includes its last report. After a retry,
        it continues from the call's checkpoint, or starts again if there is none.
        """
        return self.owner.reports_of(self, only_last=False)

    @property
    def reported(self) -> dict[str, Any]:
        """The values of the call's latest `tasksprint.report`, or an empty dictionary."""
        return next(iter(self.owner.reports_of(self, only_last=True)), {})

    def set_cancelled(self) -> None:
        """Mark the future as cancelled and wake its waiters. This is for the Executor's internal use."""
        if super().cancel():
            with self._condition:
                if self._state == "CANCELLED":
                    self.set_running_or_notify_cancel()

    def _invoke_callbacks(self) -> None:
        if self._done_callbacks:
            self.owner.run_callbacks(super()._invoke_callbacks)  # type: ignore[misc]

    def __del__(self) -> None:
        """Allow the cluster to release the result, which can no longer be requested."""
        if self.task and sys is not None and not sys.is_finalizing() and self.task < RANGED_TASKS:
            self.owner.dropped(self.task, self.size)

    def __str__(self) -> str:
        return f"call {self.number} ({self.name})" if self.name else f"call {self.number}"

    def __repr__(self) -> str:
        if self.cancelled():
            state = "cancelled"
        elif not self.done():
            state = "running" if self._seems_running() else "pending"
        elif (error := self._exception) is not None:  # Its type does not tell the cause, so it stays unread.
            state = f"raised {type(error).__name__}"
        elif self.is_kept and self.end is not None:
            state = f"returned {self.end.size:,} bytes, kept on the cluster"
        else:
            state = f"returned {type(self.result()).__name__}"
        return f"<Future of {self}: {state}>"


def without_stop(error: BaseException, name: str) -> BaseException:
    """Return the exception of a call, or a replacement if an iteration would take it for its own end. See PEP 479."""
    if not isinstance(error, StopIteration):
        return error
    replacement = RuntimeError(f"{name} raised StopIteration")
    replacement.__cause__ = error
    return replacement


def for_asyncio[T](call: Future[T]) -> asyncio.Future[T]:
    """Like `asyncio.wrap_future`, whose future would never be done if the call raised StopIteration."""
    relay = Future[T]()

    def pass_on(_: object) -> None:
        if call.cancelled():
            relay.cancel()
        elif relay.set_running_or_notify_cancel():
            value, error = outcome_of(call)
            if error is None:
                relay.set_result(cast("T", value))
            else:
                relay.set_exception(without_stop(error, str(call)))

    relay.add_done_callback(lambda _: relay.cancelled() and call.cancel())
    call.add_done_callback(pass_on)
    return asyncio.wrap_future(relay)
