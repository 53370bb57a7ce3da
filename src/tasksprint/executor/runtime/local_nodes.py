"""The script's end of the files and sockets that it shares with the nodes of a local cluster.

`worker.local_caller` is the nodes' end.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import copy
import fcntl
import functools
import logging
import os
import pickle
import secrets
import socket
import sys
import tempfile
from collections.abc import Callable, Iterable, Iterator
from typing import Any, TypeVar

from tasksprint.basics.standard_streams import reserve_descriptors
from tasksprint.worker import local_caller
from tasksprint.worker.lifecycle import EXIT_MS
from tasksprint.worker.local_caller import CANCELLED, NAME_BYTES, RECORD_BYTES, STARTED, Descriptors
from tasksprint.worker.pickling.layout import own_dict

_Part = TypeVar("_Part")
POLL_S = 0.002
FILTER_FAILED = (
    "a filter or handler has failed on a call's log record with %s, so such records are lost or not filtered: it runs "
    "in the script, and gets objects only as text; a filter that needs more belongs in an initializer"
)


class LocalNodes:
    """Owns the file descriptors that the nodes of a local cluster inherit from the script.

    They are stdout, stderr, a socket for log records, and the start gate, a file that records which calls have started
    or were cancelled.
    """

    def __init__(self) -> None:
        reserve_descriptors()
        self._has_reported = False
        self._on_close: Callable[[], None] = lambda: None
        self.gate_name = secrets.token_hex(NAME_BYTES // 2)
        self.records, sender = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.records.setblocking(False)
        self.records.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2 * RECORD_BYTES)
        sender.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 2 * RECORD_BYTES)
        with sender, tempfile.TemporaryFile(buffering=0) as gate, open(os.devnull, "wb") as null:
            gate.write(self.gate_name.encode())
            # If the script has started without a stream, one of its files may have that descriptor.
            streams = 1 if sys.__stdout__ else null.fileno(), 2 if sys.__stderr__ else null.fileno()
            self.descriptors = Descriptors(*map(os.dup, (*streams, sender.fileno(), gate.fileno())))

    def renewed(self, on_close: Callable[[], None]) -> LocalNodes:
        """Return copies of the descriptors for another job of the same daemons, with an empty gate."""
        new = copy.copy(self)
        new._on_close, new.gate_name = on_close, secrets.token_hex(NAME_BYTES // 2)
        new.records, new.descriptors = self.records.dup(), Descriptors(*map(os.dup, self.descriptors))
        os.ftruncate(new.descriptors.gate, 0)
        os.pwrite(new.descriptors.gate, new.gate_name.encode(), 0)
        return new

    def cancel(self, task: int) -> bool:
        """Prevent the task from starting. Return False if a node has already started it. This is not thread-safe."""
        return local_caller.decide(self.descriptors.gate, task, CANCELLED)

    def has_started(self, task: int) -> bool:
        return local_caller.decided(self.descriptors.gate, task) == STARTED

    def handle_records(self) -> None:
        """Pass the received log records to the script's logging handlers."""
        with contextlib.suppress(BlockingIOError):
            while True:
                contextvars.copy_context().run(self._handle, *pickle.loads(self.records.recv(RECORD_BYTES)))

    def _handle(self, logger: str, applied: list[str], fields: dict[str, Any], variables: dict[str, Any]) -> None:
        for name, value in variables.items():  # A filter may read the call's context variables.
            for each in _variables_named(name):
                each.set(value)
        record, rest = logging.makeLogRecord(fields | {"args": fields["args"] or ()}), logging.Filterer()
        rest.filters = list(_without(applied, logging.getLogger(record.name).filters))
        with self._reporting_failure():
            if not (kept := rest.filter(record)):
                return
            record = kept if isinstance(kept, logging.LogRecord) else record
        for handler in _without(applied, logging.getLogger(logger).handlers):
            if record.levelno >= handler.level:
                with self._reporting_failure():
                    handler.handle(record)

    @contextlib.contextmanager
    def _reporting_failure(self) -> Iterator[None]:
        """Keep an exception in one of the script's filters or handlers from breaking the Executor."""
        try:
            yield
        except Exception as error:
            if not self._has_reported:
                self._has_reported = True
                # The filter might fail on a log record about this too.
                print(f"tasksprint: warning: {FILTER_FAILED % repr(error)}", file=sys.stderr)

    async def exited(self) -> bool:
        """Wait for the nodes that ran calls, so as not to interrupt their exit handlers. Return whether they exited."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(EXIT_MS / 1000):
                while not self._try_lock():  # noqa: ASYNC110  (a file lock has no event)
                    await asyncio.sleep(POLL_S)
        self.handle_records()
        return self._try_lock()

    def _try_lock(self) -> bool:
        try:
            fcntl.lockf(self.descriptors.gate, fcntl.LOCK_EX | fcntl.LOCK_NB, NAME_BYTES)
        except (BlockingIOError, PermissionError):
            return False
        return True

    def close(self) -> None:
        self.records.close()
        for descriptor in self.descriptors:
            os.close(descriptor)
        self._on_close()


@functools.lru_cache(1_024)
def _variables_named(name: str) -> list[contextvars.ContextVar[Any]]:
    """Return the context variables with this name that are globals of a module."""
    values = (each for module in list(sys.modules.values()) for each in list(own_dict(module).values()))
    return [each for each in values if type(each) is contextvars.ContextVar and each.name == name]


def _without(applied: list[str], parts: Iterable[_Part]) -> Iterator[_Part]:
    """Yield the filters or handlers that a worker has not applied, and remove the others' descriptions."""
    for each in parts:
        if (description := local_caller.description(each)) in applied:
            applied.remove(description)
        else:
            yield each
