"""Make a worker process identify itself and exit like a child process of `multiprocessing`.

The number in `current_process()` is unique in the job, but it is no index (`client.core.node_numbers`). `shutdown`
waits for the exit, so coverage.py in parallel mode measures the calls.
"""

import atexit
import gc
import io
import os
import sys
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

from tasksprint.sdk.import_hook import ImportHook

EXIT_MS = 10_000  # Once its job has ended, a worker is killed if it takes longer than this to exit.
# The C base class of all file objects. It is used because subclass checks against the abstract class IOBase are too
# slow for millions of objects.
_FILE: Any = io.IOBase.__base__


def become_child(number: int) -> None:
    """Give the process a unique name and a parent, which libraries use to tell workers from the main process."""
    from multiprocessing import process

    internals: Any = process
    current: Any = process.current_process()
    current.name = f"TaskSprintProcess-{number}"
    current._identity = (number,)
    never_ready, _ = os.pipe()  # This pipe is never closed, so the parent always appears alive.
    internals._parent_process = internals._ParentProcess("MainProcess", os.getppid(), never_ready)
    ImportHook(_not_tracking_shared_memory, {"multiprocessing.shared_memory"}.__contains__).install()


@contextmanager
def _not_tracking_shared_memory(_: str) -> Iterator[None]:
    """Keep this process's resource tracker from removing each `SharedMemory` that it has opened, when it ends.

    The workers of a process pool share their script's tracker instead. See https://github.com/python/cpython/issues/82300.
    """
    yield
    tracker = vars(sys.modules["multiprocessing.resource_tracker"])
    for name in ("register", "unregister"):
        tracker[name] = partial(_unless_memory, tracker[name])


def _unless_memory(track: Callable[[str, str], None], name: str, rtype: str) -> None:
    if rtype != "shared_memory":
        track(name, rtype)


def finish() -> None:
    """Do what the interpreter does at exit: wait for threads, run the exit handlers, and close open files."""
    # These hooks stop the idle threads of thread pools.
    for stop in reversed(getattr(threading, "_threading_atexits", ())):
        with suppress(Exception):
            stop()
    while threads := [it for it in threading.enumerate() if not it.daemon and it is not threading.current_thread()]:
        threads[0].join()
    atexit._run_exitfuncs()  # This includes the finalizers of multiprocessing.
    for stream in (sys.stdout, sys.stderr):
        with suppress(Exception):
            stream.flush()
    # A call may have replaced these by files, which are closed below.
    standard = sys.stdout, sys.stderr = sys.__stdout__, sys.__stderr__
    for each in sorted(_files(gc.get_objects()), key=_layers, reverse=True):
        if not any(each is stream for stream in standard):
            with suppress(Exception):
                if each.writable():
                    each.close()


def _files(objects: Iterable[Any]) -> list[Any]:
    return [each for each in objects if issubclass(type(each), _FILE)]


def _layers(file: Any) -> tuple[int, bool]:
    """Return a key that is larger for a wrapper, which must be closed first, than for each file below it."""
    found, waiting = {id(file)}, [file]
    while waiting:
        parts = gc.get_referents(waiting.pop())
        for inner in _files([*parts, *gc.get_referents(*(part for part in parts if type(part) is dict))]):
            if id(inner) not in found:
                found.add(id(inner))
                waiting.append(inner)
    # A buffer can refer back to its owner, as that of `GzipFile` does.
    return len(found), not issubclass(type(file), (io.BufferedWriter, io.RawIOBase))
