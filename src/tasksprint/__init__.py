"""TaskSprint: a general-purpose, fault-tolerant distributed computation system.

``from tasksprint import Scheduler, Node, task, File`` is all that a user's program needs.  The names come from
`tasksprint.sdk` when they are first asked for, so that importing any package of ours stays quick.
"""

from __future__ import annotations

TYPE_CHECKING = False  # typing itself takes longer to import than all of this package
if TYPE_CHECKING:
    from tasksprint.executor.executor import Executor
    from tasksprint.native.pieces import count_words
    from tasksprint.sdk import File, Node, Scheduler, Task, TaskFailed, task

__all__ = ["Executor", "File", "Node", "Scheduler", "Task", "TaskFailed", "count_words", "task"]
__version__ = "0.3.0"


def __getattr__(name: str) -> object:
    if name not in __all__:
        raise AttributeError(f"module 'tasksprint' has no attribute {name!r}")
    if name == "Executor":
        from tasksprint.executor.executor import Executor

        return Executor
    if name == "count_words":
        from tasksprint.native.pieces import count_words

        return count_words
    import tasksprint.sdk

    return getattr(tasksprint.sdk, name)
