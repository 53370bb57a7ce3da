"""The calls of one actor that are in no step yet, and how many of them can be sent together."""

from collections import deque
from collections.abc import Sequence
from concurrent.futures import CancelledError
from functools import partial
from itertools import takewhile
from typing import Any, Protocol

from tasksprint.executor.actors.batching import Batcher
from tasksprint.executor.actors.method_call import MethodCall, Restart
from tasksprint.executor.actors.resident import Resident


class Pool(Protocol):
    """The pool that an actor belongs to, as the actor sees it."""

    @property
    def is_stuck(self) -> bool: ...

    def send_soon(self) -> None: ...

    def put_back(self, calls: Sequence[MethodCall]) -> None: ...

    def on_member_stopped(self, member: Any, calls: list[MethodCall], *, has_changes: bool) -> None: ...


class WaitingCalls:
    """An actor's queue. A direct call and a restart stay first in it until they have ended."""

    def __init__(self, actor: Resident, batcher: Batcher) -> None:
        self._actor, self._residents = actor, actor.residents
        self.calls: deque[MethodCall] = deque()
        self.batcher = batcher
        self.pool: Pool | None = None  # Where the calls come from, if other actors could take them too.

    @property
    def is_restarting(self) -> bool:
        """Whether the only step on the cluster tries the actor's new code."""
        return bool(self.calls) and isinstance(self.calls[0], Restart) and self.calls[0].undo is not None

    def is_next_ready(self) -> bool:
        """Return whether the first call can be sent. Calls that have been cancelled are removed."""
        actor, arguments = self._actor, self._residents.arguments
        while self.calls:
            call = self.calls[0]
            if call.withdrawn or call.done():
                self.calls.popleft()
            elif call.request is None:
                return True
            elif arguments.awaits(call.request, actor.send_soon) or actor.tasks.files.unsent:
                return False
            elif reason := arguments.missing(call.request):
                self._residents.reject(self.calls.popleft(), CancelledError(reason))
            else:
                return True
        return False

    def next_batch(self) -> tuple[int, bool]:
        """Return how many calls can share the next step, and whether no further call could join them."""
        return self.batcher.size(takewhile(partial(self._may_join, self.calls[0]), self.calls))

    def _may_join(self, first: MethodCall, call: MethodCall) -> bool:
        """Return whether the call can be sent with the first, without looking at its arguments again."""
        request = call.request
        if request is None or first.request is None or self._residents.arguments.awaits(request, self._actor.send_soon):
            return False
        if call is first or request.files is None:
            return True
        has_arrived = any(each.has_files for each in request.awaited)
        return not has_arrived and self._actor.tasks.files.serves(first.request.files, request.files)

    def take(self, count: int) -> list[MethodCall]:
        return [self.calls.popleft() for _ in range(count)]

    def take_from_restart(self) -> list[MethodCall]:
        """Remove and return the first restart and the calls behind it."""
        count = next((at for at, call in enumerate(self.calls) if isinstance(call, Restart)), len(self.calls))
        return [self.calls.pop() for _ in range(len(self.calls) - count)][::-1]

    def put_back(self, calls: Sequence[MethodCall]) -> None:
        self.calls.extendleft(reversed(self._residents.without_killed(calls)))
