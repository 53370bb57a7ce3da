"""An `Item` is a call that may share a range. It either has a future, or stands in for one at a much lower cost."""

import threading
from collections.abc import Callable, Sequence
from concurrent.futures import CancelledError
from typing import Any

from msgspec.structs import replace

from tasksprint.executor.call_counter import Tally
from tasksprint.executor.failed_calls import Items
from tasksprint.executor.futures import Call, CallOwner, CallRequest, Ticket
from tasksprint.executor.options import DEFAULTS, Options
from tasksprint.executor.pickling.pickles import Pickled, plain
from tasksprint.executor.ranges.pace import Pace

PENDING: Any = object()
_FIXED_OPTIONS = {name: value for name, value in DEFAULTS.items() if name != "retries"}


def allow_ranges(options: Options) -> bool:
    """Return whether calls with these options may share a task. The cluster applies an option to a whole task."""
    return all(options[name] == value or not (options[name] or value) for name, value in _FIXED_OPTIONS.items())


def setup_of(request: CallRequest) -> tuple[Any, ...] | None:
    """Return what a call must have in common with the others of a range, or None if it needs a task of its own."""
    inputs = request.inputs
    if request.arguments.shared is not None or (inputs and any(isinstance(each, Call) for each in inputs.values())):
        return None
    options = request.options
    return request.context, request.files, options["retries"], options["prints"], inputs.keys() if inputs else None


class ItemGroup:
    """What the items of one `map` share, or else the futures of one function."""

    def __init__(
        self, owner: CallOwner, name: str, pace: Pace, tally: Tally, on_done: Callable[[Sequence[Any]], None] | None
    ) -> None:
        self.owner, self.name, self.pace, self.tally, self.on_done = owner, name, pace, tally, on_done
        self.changed = threading.Condition()  # It is notified whenever some of the items have ended.
        self.is_cancelled = False  # Any thread may set this.


class Item:
    """Once it has been submitted, only the session's thread modifies it."""

    __slots__ = (
        "arguments", "call", "error", "first", "group", "has_run", "is_alone", "number", "request", "size", "ticket",
        "value", "weight",
    )  # fmt: skip

    def __init__(self, group: ItemGroup, request: CallRequest, arguments: tuple[Any, ...] | Pickled, size: int) -> None:
        self.group = group
        self.request = request  # The items of a `map` share one, which lacks their arguments.
        self.arguments = arguments  # Immutable ones are not pickled until the item is sent.
        self.size = size  # The approximate size of the arguments in bytes.
        self.weight = 1  # The number of the user's items, if this is a chunk.
        self.first = 0  # See `Items`.
        self.number = 0  # The call's sequence number in the Executor, from which its random seed is derived.
        self.is_alone = False  # Whether the item needs a task of its own.
        self.has_run = False  # Whether the item has been attempted. Such an item can no longer be cancelled.
        self.call: Call[Any] | None = None  # Its future, or else its `ItemCall` once it needs one.
        self.ticket: Ticket | None = None
        self.value = PENDING
        self.error: BaseException | None = None

    def end(self, value: Any, error: BaseException | None = None, task: int = 0) -> None:
        """Set the outcome of an item without a future, and drop its input. The caller must notify `group.changed`."""
        is_chunk = self.request.items.is_chunk
        del self.request, self.arguments, self.ticket
        self.error, self.call = error, None
        if error is None:
            self.group.tally.done += self.weight
        elif self.cancelled():
            self.group.tally.cancelled += self.weight
        else:
            self.group.tally.fail(self, self.group.name, Items(self.weight, self.first, is_chunk), error, task)
        self.value = value

    def result(self, timeout: float | None = None) -> Any:
        if self.value is PENDING:
            self._wait(timeout)
        if self.error is not None:
            self.group.owner.on_read(self.error)
            raise self.error
        return self.value

    def exception(self, timeout: float | None = None) -> BaseException | None:
        self._wait(timeout)
        return self.error

    def cancelled(self) -> bool:
        return type(self.error) is CancelledError and not self.has_run

    def _wait(self, timeout: float | None) -> None:
        with self.group.changed:
            if not self.group.changed.wait_for(lambda: self.value is not PENDING, timeout):
                raise TimeoutError

    def __str__(self) -> str:
        return f"call {self.number} ({self.group.name})"


class ItemCall(Call[Any]):
    """The ordinary call for an item without a future, if that has a task of its own or is the last of a range."""

    is_internal = True

    def __init__(self, owner: CallOwner, item: Item) -> None:
        arguments = item.arguments if isinstance(item.arguments, Pickled) else plain((item.arguments, {}))
        super().__init__(owner, item.number, item.group.name, replace(item.request, arguments=arguments))
        self.group, self.begun, self.ticket = item.group, item.has_run, item.ticket
