"""The worker's side of `Executor(state=...)`: the interface through which a worker gets the state of the script.

`spawn` and `tasksprint.mirror` implement it. `executor.caller_code.sender` is the other side.
The mirror is imported only by its name, and only if it exists.
"""

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from functools import cache
from importlib import import_module
from importlib.util import find_spec
from typing import Any, NamedTuple, Protocol

from tasksprint.worker.caller_code.loggers import ScriptLoggers
from tasksprint.worker.caller_code.main import Main
from tasksprint.worker.caller_code.spawn import SpawnedScript, SpawnReceiver
from tasksprint.worker.caller_code.user_code import UserCode

MIRROR = "tasksprint.mirror"


class Host(NamedTuple):
    """What a receiver may use of its worker process."""

    code: UserCode
    loggers: ScriptLoggers
    caller: str  # The id of the Executor.
    is_local: bool
    restart: Callable[[], None]  # It runs the task again in a new process.
    reseed: Callable[[], None]
    resets_globals: bool  # See `Setup`.


class StateReceiver(Protocol):
    """Gives one worker process the script's state.

    `part` is always the value of `Context.imports`. An actor keeps its process when a later script uses it, so a
    receiver may get a part of another kind, and must ignore that.
    """

    has_changes: bool  # Whether a call without a table has anything to undo.

    @property
    def main(self) -> Main: ...

    def is_outdated(self, part: object) -> bool:
        """Return whether this part needs a new process."""

    def apply(self, part: object, read: Callable[[int], bytes]) -> None:
        """Take the state from a new context. `read` returns the contents of an upload."""

    def start(self) -> None:
        """Finish setting up the process. This happens once, after the first `apply` and before the initializer."""

    def reset(self) -> bool:
        """With `resets_globals`, undo the earlier calls' changes. Return whether that needs a table to be loaded."""

    def load_table(self, needed: Mapping[str, Any], offered: Mapping[str, Any] | None) -> None:
        """Load a call's table of globals. `offered` also has those that may be needed later, unless it has no table."""

    def loading(self) -> AbstractContextManager[None]:
        """Return the context in which a function or its arguments are unpickled."""

    def initializing(self) -> AbstractContextManager[None]:
        """Return the context in which the initializer is unpickled and called."""

    def initialize(self, initializer: Callable[..., object], arguments: tuple[Any, ...]) -> None: ...

    def refusal(self) -> Exception | None:
        """Return the error for the call that has been loaded, if the state differs from the script's."""

    def check_return(self) -> None:
        """Raise an error if a call that has returned has met a difference, or has written where that is lost."""

    def advice(self, error: BaseException) -> str:
        """Return the lines to add to the traceback of a call's exception."""

    def freeze(self) -> None:
        """Never replace what has been loaded, because an actor now depends on it."""


@cache
def has_mirror() -> bool:
    spec = find_spec(MIRROR)
    return spec is not None and spec.origin is not None  # A directory that a removal has left behind is no package.


def preload(side: str = "receiver") -> None:
    """Import one side of the mirror now, so that the forks of this process need not."""
    if has_mirror():
        import_module(f"{MIRROR}.{side}")


def receiver_for(part: object, host: Host) -> StateReceiver:
    if type(part) is SpawnedScript:
        return SpawnReceiver()
    receiver: StateReceiver = import_module(f"{MIRROR}.receiver").create(host)
    return receiver
