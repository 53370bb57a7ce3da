"""What makes a worker process look, and end, like one that `multiprocessing` has started."""

from __future__ import annotations

import atexit
import gc
import io
import os
import sys
import threading
import time
from contextlib import suppress
from typing import Any

EXIT_MS = 10_000  # the client kills a worker that takes longer to exit
THREADS_S = 5.0  # of that time, for the threads that calls have left running
_FILE: Any = io.IOBase.__base__  # not the abstract class, which is slow to compare a million objects with


def become_child(number: int, *, is_local: bool) -> None:
    """Give the process its own name and a parent, by which code tells a worker from the script and from the others."""
    from multiprocessing import process

    internals: Any = process
    current: Any = process.current_process()
    current.name = f"TaskSprintProcess-{number}" if is_local else f"TaskSprintProcess-{os.uname().nodename}-{number}"
    current._identity = (number,)
    never_ready, _ = os.pipe()  # the parent counts as alive as long as this process is
    internals._parent_process = internals._ParentProcess("MainProcess", os.getppid(), never_ready)


def finish() -> None:
    """Do what the end of an interpreter does: wait for threads, run the exit handlers, and close open files."""
    for stop in reversed(getattr(threading, "_threading_atexits", ())):  # they end the idle threads of thread pools
        with suppress(Exception):
            stop()
    deadline_s = time.monotonic() + THREADS_S
    for thread in threading.enumerate():
        if not thread.daemon and thread is not threading.current_thread():
            thread.join(max(deadline_s - time.monotonic(), 0))
    atexit._run_exitfuncs()  # the finalizers of multiprocessing are among them
    standard = [sys.stdout, sys.stderr]
    # A file is newer than the one that it wraps, and has to be closed first.
    for each in reversed(gc.get_objects()):
        if issubclass(type(each), _FILE) and not any(each is stream for stream in standard):
            with suppress(Exception):
                if each.writable():
                    each.close()
