"""The future of a call of an actor's method."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from tasksprint.executor.actors.definition import Definition
from tasksprint.executor.actors.held_outcome import HeldOutcome
from tasksprint.executor.futures import CallOwner, CallRequest

# The numbers of method calls start above this, so that they do not affect the numbers and seeds of ordinary calls.
FIRST_NUMBER = 1 << 48
RESTART = "restart"  # The operation of `Executor.restart`. The others are those of steps.


class CallTarget(Protocol):
    """An actor or a pool, as its calls see it."""

    definition: Definition

    def enqueue(self, call: MethodCall) -> None: ...

    def kill(self, call: MethodCall) -> bool: ...

    def send_soon(self) -> None: ...


class MethodCall(HeldOutcome):
    """The future of a call of an actor's method, or of `Executor.save`."""

    is_alone = False  # Whether the call needs a step of its own.
    is_killed = False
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
        self.target, self.op, self.method = target, op, method
        self.lineage = ()
        self.modules, self.names = self.modules | target.definition.modules, self.names | target.definition.names

    @property
    def overlaps(self) -> bool:
        """Whether the call may run at the same time as the calls next to it that do too."""
        return self.method in self.target.definition.overlapping and not self.is_alone

    def __str__(self) -> str:
        if self.number >= 2 * FIRST_NUMBER:  # Another call has made it.
            return f"an actor call ({self.name})"
        return f"actor call {self.number - FIRST_NUMBER} ({self.name})"


class Restart(MethodCall):
    """The future of `Executor.restart`. Its request, if it has one, has the new class in place of a function."""

    definition: Definition  # The actor's new definition.
    has_saved = False  # Whether the actor has been asked to save its state for the restart.
    undo: Callable[[], None] | None = None  # Gives the actor its old code back, once the new code has been sent.
