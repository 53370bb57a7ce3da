"""What a worker knows about the call that it is running, for that call's nested calls and its calls of actors."""

import os
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

Sender = tuple[int, int]  # The seed of a call and its number of failed tries, or zeros outside a call.


class Span(NamedTuple):
    """The items that one run of a call has put into the script's queues, up to some moment."""

    run: int  # A random number.
    restored_at: int  # The number of items that it had put when it restored a checkpoint, or 0.
    end: int  # The number of its items.


class Puts:
    """Counts the items of one run. `executor.runtime.delivered_items` finds those that another run has put too."""

    def __init__(self) -> None:
        self.count = self._restored_at = 0
        self._run = int.from_bytes(os.urandom(8))
        self._earlier: tuple[Span, ...] = ()

    def spans(self) -> tuple[Span, ...]:
        """Return the spans of the runs that have led to the restored checkpoint, and then that of this run."""
        return *self._earlier, Span(self._run, self._restored_at, self.count)

    def continue_from(self, spans: Iterable[tuple[int, int, int]]) -> None:
        self._earlier, self._restored_at = tuple(Span(*each) for each in spans), self.count


class CurrentCall:
    def __init__(self) -> None:
        self.task: Any = None  # The SDK's `TaskContext`, which has the current seed.
        self.process = (
            0  # From the first call on, the id of the node's process. A child that the call has forked has another.
        )
        self.seed = 0  # The seed with which the call began. It is the same in every run, and so identifies the call.
        self.spreads = 0  # The number of nested calls that the cluster can run at once.
        self.nested: Any = None  # The call's `nested_calls.NestedCalls`, or None until it submits one.
        self.nested_count = 0  # The number of nested calls that it has submitted.
        self.sender_run: Any = None  # The call's `sending.Run`, or None until it calls an actor.
        self.recorder: Any = None  # With `resume=`, the process's `uses.recorder.Recorder`.
        # The sender of the call's items for the script's queues, what counts them, and what waits for them (`queues`).
        self.sender: Sender = (0, 0)
        self.puts: Puts | None = None
        self.flush_queues: Callable[[], None] | None = None

    def begin(self, task: Any, spreads: int = 0, *, is_setup: bool = False) -> None:
        self.task, self.spreads, self.seed = task, spreads, task.seed
        self.process = self.process or os.getpid()
        self.nested, self.nested_count, self.sender_run = None, 0, None
        if (sender := (0, 0) if is_setup else (task.seed, task.tries)) != self.sender:  # A stream begins many times.
            self.sender, self.puts = sender, None


current = CurrentCall()
