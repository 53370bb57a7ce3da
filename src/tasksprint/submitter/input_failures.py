"""Adds the cause to the error of a task whose data or code has not reached a client.

The cluster names only the task that has failed (`view.tasks.tasks.blame`), which the user has never heard of.
"""

import re

from msgspec.structs import replace

from tasksprint.basics.names import INTERNAL_TASKS
from tasksprint.view.operations import GIVEN
from tasksprint.view.vocabulary import split_failure
from tasksprint.wire.messages import CallEnd

_DATA = "the data or the copy of the working directory"
_TRIES = re.compile(r" \(the last of \d+ tries\)$")
_BLAMED = re.compile(r"prerequisite_failed: task (\d+) \(.*?\) failed(?:: (.*))?", re.DOTALL)


class InputFailures:
    def __init__(self) -> None:
        self._causes: dict[int, str] = {}  # For each such task, and for each that has failed because of one.

    def explained(self, end: CallEnd) -> CallEnd:
        """Return a failed task's end with the cause. The ends must come in their order."""
        if blamed := _BLAMED.fullmatch(end.error):
            if cause := self._causes.get(int(blamed[1])):
                self._causes[end.task] = cause
                return replace(end, error=f"{end.error}: {cause}")
        elif end.name in INTERNAL_TASKS:
            kind, description = split_failure(_TRIES.sub("", end.error))
            what = _DATA if end.name == GIVEN else INTERNAL_TASKS[end.name]
            self._causes[end.task] = f"{kind}: no client could take {what}: {description}"
        return end


def cause_in(error: str) -> str:
    """Return the cause that `explained` has added to an error, or else the error."""
    return (blamed[2] if (blamed := _BLAMED.fullmatch(error)) else None) or error
