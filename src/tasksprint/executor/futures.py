"""The future of a call: a `concurrent.futures.Future` that knows which call it stands for."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future, InvalidStateError
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Protocol

from tasksprint.executor.options import Options
from tasksprint.executor.pickling import Pickled


class Owner(Protocol):
    """The session that the call belongs to."""

    def cancelled(self, call: Call) -> None: ...

    def dropped(self, task: int, size: int) -> None: ...


@dataclass(slots=True)
class Request:
    """What is to be called, and how."""

    function: Pickled
    arguments: Pickled
    options: Options
    stays: bool = False  # the result does not come back
    identity: str = ""  # all that makes the call what it is, where it is not to be made again


class Call(Future[Any]):
    """`number`: which call of its Executor it is.  `name`: of the function."""

    def __init__(self, owner: Owner, number: int, name: str, request: Request | None) -> None:
        super().__init__()
        self.owner = owner
        self.number = number
        self.name = name
        self.modules = request.function.modules | request.arguments.modules if request is not None else set()
        self.identity = request.identity if request is not None else ""
        self.request = request  # until it has ended
        self.task = 0  # of the job, once it is started
        self.arguments_size = 0  # the coordinators hold them until the task is released
        self.size = 0  # of the result
        self.is_away = False  # it has ended for now, and begins again when its own calls have been made
        self.begun = False  # it was told that it runs, or that it was cancelled in time
        self.counted = False  # among those that run

    def cancel(self) -> bool:
        """A call that has not begun is never made.  `Executor.kill` ends one that runs."""
        if not super().cancel():
            return False
        self.owner.cancelled(self)
        return True

    def __del__(self) -> None:
        """Nobody can ask for the result any more, so the cluster may forget it."""
        if self.task:
            self.owner.dropped(self.task, self.arguments_size + self.size)

    def __str__(self) -> str:
        return f"call {self.number} ({self.name})" if self.name else f"call {self.number}"


def settle(set_outcome: Callable[[Any], None], outcome: Any) -> None:
    """Nothing happens to a future that was cancelled meanwhile."""
    with suppress(InvalidStateError):
        set_outcome(outcome)
