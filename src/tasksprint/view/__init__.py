"""The replicated state machine: it turns the log into the state of the cluster.

`Machine.apply(index, data)` applies one log entry; all other methods only read. Client sessions, jobs, tasks,
placement, liveness and scheduler events are derived from the entries alone. Every replica therefore has the same state
at the same index, which the replicas verify by comparing `Machine.digest`.

The package is deterministic and does no I/O. The cost of an entry depends on what it changes, not on the size of the
state. Strings that are produced while an entry is applied can enter the digest or the state, so they must not be
reworded without a new version of the rules (see `rules`).

`Machine` and `RULES` are imported when they are first used, because clients need only a few small modules.
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from tasksprint.view.machine import Machine
    from tasksprint.view.rules import RULES
else:

    def __getattr__(name: str) -> object:
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(import_module(f"{__name__}.{name.lower()}"), name)


__all__ = ["RULES", "Machine"]
