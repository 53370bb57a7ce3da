"""A job's progress per stage, where a stage is all tasks with the same name.

The counts are shown in the job's status, and used to decide when to start speculative attempts.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:  # Submitters import the indexes below.
    from tasksprint.view.state.records import JobState

# The maximum number of task names that are counted separately per job. Tasks with further names are counted under
# OTHERS.
STAGES_MAX = 32
OTHERS = "others"
STARTED, DONE, FAILED, KILLED = range(4)  # Indexes into a stage's list of counts.


def count(job: JobState, name: str, what: int) -> None:
    counts = job.stages.get(name)
    if counts is None:
        name = name if len(job.stages) < STAGES_MAX else OTHERS
        counts = job.stages.setdefault(name, [0, 0, 0, 0])
    counts[what] += 1
