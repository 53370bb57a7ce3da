"""Keeps the process ids of a job's nodes apart on machines without a sandbox, where `own_pid` cannot choose them.

Machines that have started alike, such as containers, would give their nodes the same ids. Linux hands out the ids of
processes and threads in turn, so a client can use up some of them until the next has its machine's remainder.
"""

import _thread
import contextlib
import subprocess
import sys
from collections.abc import Callable

CLASSES = 64  # So many machines of a job have different remainders. Using up an id takes about 0.05 ms.
TRIES = 8  # Another process may take the id first.


def start_in_class(start: Callable[[], subprocess.Popen[bytes]], machine: int) -> subprocess.Popen[bytes]:
    """Start a process whose id has the remainder of `machine`, unless that is 0."""
    for _ in range(TRIES if machine and sys.platform == "linux" else 0):
        with contextlib.suppress(RuntimeError):  # No further thread is allowed.
            _skip_to(machine)
        if (process := start()).pid % CLASSES == machine % CLASSES:
            return process
        with process:  # It has not got its first line, so it has done nothing yet.
            process.kill()
    return start()


def _skip_to(machine: int) -> None:
    latest = list[int]()
    _thread.start_joinable_thread(lambda: latest.append(_thread.get_native_id())).join()
    for thread in [_thread.start_joinable_thread(int) for _ in range((machine - 1 - latest[0]) % CLASSES)]:
        thread.join()
