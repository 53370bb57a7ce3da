"""What a MapReduce task shares with the library code that runs inside its map and reduce functions."""

from __future__ import annotations

from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any

from tasksprint.apps.mapreduce.join_keys import KeyTypes


@dataclass
class TaskState:
    input_bytes: int | None = None  # The estimated size of the job's tables. Jobs before release 0.5 lack it.
    key_types: KeyTypes = field(default_factory=KeyTypes)
    inspected: set[str] = field(default_factory=set)  # The kinds of table that `collection_batches` has looked at.
    stored: Any = None  # The `Block.stored` of the block that is being mapped.


STATE: ContextVar[TaskState] = ContextVar("task_state")


def task_state() -> TaskState:
    return STATE.get(None) or TaskState()
