"""Routes what a worker prints and logs towards its script.

On a local cluster, a worker has the script's own streams. Elsewhere, and for a call with the option `prints`, output
goes through the client, which also keeps it for `tasksprint logs`:

    standard output, standard error --- a pipe each ---> client --- `wire.channel` ---> script
    log records ------------------- the node protocol -->

The pipes are descriptors 1 and 2, so they also carry the output of C libraries and child processes. The client assigns
output to the task that is running when it reads it, so a task does not end until the pipes are empty.

A client keeps up to 1 GiB for a script that is behind or away, and then calls that print wait. A replica, a cached call
and the recomputation of a lost result print nothing in the script. What a worker prints while it exits, after the job
has ended, stays in the job's log.
"""

import fcntl
import json
import os
import sys
import termios
import time
from binascii import b2a_base64
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any

from tasksprint.limits import FRAME_BYTES
from tasksprint.sdk import inheritance
from tasksprint.sdk.task_context import LOG_CHARS, escape_surrogates
from tasksprint.worker import log_records
from tasksprint.worker.current_call import current
from tasksprint.worker.local_caller import LocalCaller

if TYPE_CHECKING:
    from tasksprint.sdk.task_context import TaskContext

PAUSE_S = 0.00005
PAUSES_MAX = 10_000  # A thread or a child process may keep a pipe filled for ever.
_EMPTY = bytes(4)  # The result of FIONREAD for an empty pipe.


class Output:
    def __init__(self, work: TaskContext) -> None:
        """Redirect the process's standard streams. `local` is the connection to the script of a local cluster."""
        self._work, printed = work, os.environ.get(inheritance.PRINTED)
        self._pipes = [os.dup(2)] if printed or inheritance.DESCRIPTORS in os.environ else []
        self.local = LocalCaller.inherited()
        self._flush_c: Callable[[], object] = int
        self._is_read = False  # Whether the output is kept for the script. Legacy: not in calls of release 0.6.
        self._is_quiet = False
        self._is_diverted = False  # Whether the running call of a local cluster prints to the client.
        self._announced: bool | None = None
        if printed and self.local is None:
            self._pipes.append(int(printed))
            os.dup2(int(printed), 1)
            stdout: Any = sys.__stdout__
            stdout.reconfigure(encoding="utf-8", errors="surrogateescape")
            sys.stdout, self._flush_c = stdout, _c_flusher()

    def begin(self, *, has_option: bool, is_quiet: bool) -> None:
        """Start a task. `has_option` says whether it has the option `prints`, and `is_quiet` whether that is false."""
        self._is_quiet = is_quiet
        if has_option and self.local is not None:
            self._is_diverted = True
            self.local.print_to_client()
        self._announce()

    def relay(self) -> None:
        """Have the client keep the output for the script from now on."""
        self._is_read = True
        self._announce()

    def _announce(self) -> None:
        if self._is_read and self._announced != (relays := not self._is_quiet):
            self._announced = relays
            self._work.send(json.dumps({"type": "relays", "wanted": relays}) + "\n")

    def write_error(self) -> OSError | None:
        """Return the error with which the script's own stream refuses what calls have printed, if it does."""
        try:
            if self.local is not None:
                sys.stdout.flush()
        except BlockingIOError, ValueError, AttributeError:  # The text stays in the buffer, or the stream is gone.
            pass
        except OSError as error:
            return error
        return None

    def flush(self) -> None:
        for stream in (sys.stdout, sys.stderr):
            try:  # noqa: SIM105  (this runs for each call of a range)
                stream.flush()
            except OSError, ValueError, AttributeError:  # A call may have closed or replaced the stream.
                pass
        self._flush_c()
        if current.flush_queues is not None:
            current.flush_queues()

    def end(self) -> None:
        """End a task, once the client has read its output."""
        self.flush()
        if self.local is not None and not self._is_diverted:
            return
        for pipe in self._pipes:
            _wait_until_empty(pipe)
        if self.local is not None:
            self._is_diverted = False
            self.local.print_to_terminal()

    def handler_maker(self) -> Callable[[Any], Any] | None:
        """Return a function that creates the forwarding handler of a logger, or None if the script takes no records."""
        return partial(log_records.forwarder, send=self._send_record) if self.local or self._is_read else None

    def _send_record(self, logger: Any, record: Any) -> None:
        if self.local is not None and not self._is_quiet:
            self.local.send_record(logger, record)
            return
        data = b2a_base64(log_records.encode(logger, record, FRAME_BYTES // 2), newline=False).decode()
        text = escape_surrogates(record.getMessage()[:LOG_CHARS])
        self._work.send(json.dumps({"type": "record", "text": text, "data": data}) + "\n")


def _wait_until_empty(pipe: int) -> None:
    for _ in range(PAUSES_MAX):
        try:
            if fcntl.ioctl(pipe, termios.FIONREAD, _EMPTY) == _EMPTY:
                return
        except OSError:  # A call may have closed the descriptor.
            return
        time.sleep(PAUSE_S)


def _c_flusher() -> Callable[[], object]:
    """Return a function that flushes the C library's `stdout`, which would otherwise keep its text until the exit."""
    with suppress(ImportError, OSError, ValueError):
        import ctypes

        library = ctypes.CDLL(None)
        stream = ctypes.c_void_p.in_dll(library, "__stdoutp" if sys.platform == "darwin" else "stdout")
        return partial(library.fflush, stream)
    return int
