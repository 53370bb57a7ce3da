"""Deadlines for child processes that are enforced even while this process is suspended.

A process that is suspended (by `kill -STOP` or a debugger) cannot kill its children, which keep running. Each deadline
is therefore also sent to a separate helper process (`watchdog.py`). The helper uses the same clock, and kills each
process group whose deadline has passed.
"""

import contextlib
import sys
from collections.abc import Iterator
from pathlib import Path

from tasksprint.programs.sidecar import Sidecar


class Deadlines:
    """The deadlines of process groups, in seconds of the monotonic clock, which all processes on a machine share."""

    def __init__(self) -> None:
        self._ends: dict[int, float] = {}  # The deadline of each process group.
        watchdog = Path(__file__).with_name("watchdog.py")
        self._watchdog = Sidecar([sys.executable, "-I", "-S", str(watchdog)], self._initial_lines)

    def set(self, pid: int, at_s: float | None) -> None:
        """Set the deadline of the process group `pid`, or remove it if `at_s` is None."""
        if at_s is not None:
            self._ends[pid] = at_s
        elif self._ends.pop(pid, None) is None:
            return
        # Ignore a failure to start the helper process, which is only needed while this process is suspended.
        with contextlib.suppress(OSError):
            self._watchdog.send(_line(pid, at_s))

    def close(self) -> None:
        self._ends.clear()
        self._watchdog.close()

    def _initial_lines(self) -> Iterator[str]:
        return (_line(pid, at_s) for pid, at_s in self._ends.items())


def _line(pid: int, at_s: float | None) -> str:
    return f"{pid} {at_s or 0}"  # A rounded time could let the watchdog kill a node that is not overdue yet.
