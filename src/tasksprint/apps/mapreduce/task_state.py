"""What a MapReduce task shares with the library code that runs inside its map and reduce functions."""

from collections.abc import Sequence
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any

from tasksprint.apps.mapreduce.join_keys import KeyTypes
from tasksprint.data.inputs.notices import warn
from tasksprint.sdk import TaskFailed


@dataclass
class TaskState:
    input_bytes: int | None = None  # The estimated size of the job's tables. Jobs before release 0.5 lack it.
    is_exact: bool = True
    key_types: KeyTypes = field(default_factory=KeyTypes)
    inspected: set[str] = field(default_factory=set)  # The checks that a task makes only once, and has made.
    header: Sequence[str] = ()  # The columns of the latest table for the output, which may have had no rows.
    stored: Any = None  # The `Block.stored` of the block that is being mapped.
    total_rows: dict[int, str] = field(default_factory=dict)  # For the sides of a join that have one, the refusal.
    totals: dict[Any, Any] = field(default_factory=dict)  # By `Source`, each `TotalRow` whose keys must be compared.

    def refuse(self, message: str) -> None:
        """Fail the job, whose result would be wrong. Legacy: one from before release 0.7 finishes with a warning."""
        if self.is_exact:
            raise TaskFailed(message)
        warn(message)


STATE: ContextVar[TaskState] = ContextVar("task_state")


def task_state() -> TaskState:
    return STATE.get(None) or TaskState()
