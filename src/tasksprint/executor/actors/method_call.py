"""The future of a call of an actor's method."""

from __future__ import annotations

from typing import Protocol

from tasksprint.executor.actors.definition import Definition
from tasksprint.executor.actors.held_outcome import HeldOutcome
from tasksprint.executor.futures import CallOwner, CallRequest

# The numbers of method calls start above this, so that they do not affect the numbers and seeds of ordinary calls.
FIRST_NUMBER = 1 << 48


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

    def __str__(self) -> str:
        return f"actor call {self.number - FIRST_NUMBER} ({self.name})"
