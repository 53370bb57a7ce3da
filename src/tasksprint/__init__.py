"""TaskSprint: a general-purpose, fault-tolerant distributed computation system.

``from tasksprint import Scheduler, Node, task, File`` is all that a user's program needs.  The names come from
`tasksprint.sdk` when they are first asked for, so that importing any package of ours stays quick.
"""

from __future__ import annotations

TYPE_CHECKING = False  # typing itself takes longer to import than all of this package
if TYPE_CHECKING:
    from tasksprint.executor.executor import Executor
    from tasksprint.executor.futures import Call
    from tasksprint.executor.mapreduce import MapReduceFailed
    from tasksprint.executor.outcomes import CallFailed, CallKilled, CallTimeout
    from tasksprint.native.pieces import count_words
    from tasksprint.sdk import File, Node, Scheduler, Task, TaskFailed, task

__all__ = [
    "Call", "CallFailed", "CallKilled", "CallTimeout", "Executor", "File", "MapReduceFailed", "Node", "Scheduler",
    "Task", "TaskFailed", "count_words", "task",
]  # fmt: skip
__version__ = "0.3.0"

_HOMES = {  # the other names are in the SDK
    "Call": "executor.futures",
    "CallFailed": "executor.outcomes",
    "CallKilled": "executor.outcomes",
    "CallTimeout": "executor.outcomes",
    "Executor": "executor.executor",
    "MapReduceFailed": "executor.mapreduce",
    "count_words": "native.pieces",
}


def __getattr__(name: str) -> object:
    if name not in __all__:
        raise AttributeError(f"module 'tasksprint' has no attribute {name!r}")
    from importlib import import_module

    return getattr(import_module(f"tasksprint.{_HOMES.get(name, 'sdk')}"), name)
