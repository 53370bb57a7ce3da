"""The script's side of `Executor(state=...)`: the interface through which calls get the state of the script.

`spawn` and `tasksprint.mirror` implement it. `worker.caller_code.receiver` is the other side.
"""

import base64
import pickle
import zlib
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple, Protocol

from msgspec import Struct

from tasksprint.executor.caller_code import archives
from tasksprint.executor.caller_code.user_modules import UserModules
from tasksprint.executor.pickling.pickles import Pickled, Pickler, Shared
from tasksprint.pickling.forms import Form

# The globals that a sender has already examined. The calls of a `map` or of an actor share one such dict, and so get
# the values that the globals had for the first of them. Only the sender reads it.
Checked = dict[str, Any]


class GlobalsTable(Struct):
    """The definitions of the globals that a call may use."""

    pickled: Pickled | None = None
    digest: str = ""
    classes: set[str] = set()
    blob: str | int = ""
    # For a cache key, it returns the digest of the globals in a form, and the futures and data that they refer to.
    for_key: Callable[[Form], tuple[str, list[Any]]] | None = None
    versions: dict[str, bytes] = {}  # For each global that is sent whole, what changes whenever its pickle does.


class ContextPart(NamedTuple):
    """The part of the script's state that a worker applies once for each context."""

    state: object  # For `Context.imports`.
    chunks: Sequence[bytes | int] = ()  # What `store` has returned for it.
    given: dict[int, Shared] = {}  # The other uploads that it needs.


class StateSender(Protocol):
    """Decides what the calls of one Executor get of the script's state. It shares the lock of `Contexts`."""

    sends_settings: bool  # Whether the workers get the script's warning filters and the settings of its libraries.
    sends_loggers: bool
    method_pickler: type[Pickler]  # The pickler for the arguments of an actor's method.

    def look_for_changes(self) -> None:
        """Begin a `submit` or a `map`. The caller holds the lock."""

    def for_initializer(self, initializer: object, made: Pickled) -> GlobalsTable: ...

    def for_call[Context](
        self, pickles: list[Pickled], checked: Checked, context_for: Callable[[set[str]], Context]
    ) -> tuple[GlobalsTable, set[str], Context]:
        """Return the globals, the user modules and the context that these pickles need. The caller holds the lock."""

    def for_key(self, made: Pickled, checked: Checked) -> GlobalsTable:
        """Return the globals that are part of a cache key."""

    def update(self, modules: set[str]) -> bool:
        """Add the user modules that a call needs, and return whether the workers need a new context."""

    def for_context(self, store: archives.Store, *, has_loggers: bool) -> ContextPart: ...

    def configured_libraries(self) -> dict[str, Sequence[str] | None]:
        """Return the attributes that workers get of each library, or None if they import the script to set it up."""

    def for_job(self, value: object, what: str) -> tuple[str, Pickled]:
        """Pickle a value for a MapReduce job. Also return the Python source that must run before it is loaded."""

    def redefined(self, names: Iterable[str], checked: Checked) -> list[str]:
        """Return those of the script's classes that have been defined again since they were checked."""


def installing_source(install: Callable[..., None], modules: UserModules, *others: object) -> str:
    """Return Python source that calls a worker's function with the modules' code, their archives and other values."""
    arguments = modules.pinned, modules.packed(archives.embed, archives.STANDALONE_PACKAGE_BYTES), *others
    text = base64.b64encode(zlib.compress(pickle.dumps(arguments), 1))
    return (
        "import base64, pickle, zlib\n"
        f"import {install.__module__} as imported_modules\n"  # This is the module's stored name.
        f"imported_modules.install(*pickle.loads(zlib.decompress(base64.b64decode({text!r}))))\n"
    )
