"""Lends the locks, values, pipes and queues of `multiprocessing` in `initargs` to the workers of a local cluster.

All of these consist of file descriptors and semaphores, which a child process would inherit. A worker is not the
script's child, so it fetches each descriptor from a socket. A semaphore of the `fork` context has no name under which
it could be opened, so a thread of the script operates it for the worker. `worker.pickling.borrowed` is the other side.
"""

from __future__ import annotations

import io
import os
import shutil
import socket
import tempfile
import threading
from contextlib import suppress
from multiprocessing import context, reduction
from multiprocessing.connection import Connection
from typing import Any

from tasksprint.executor.pickling import pickles
from tasksprint.worker.pickling import blobs, borrowed

# The modules whose objects can be pickled only while a child process is being started.
_MODULES = {f"multiprocessing.{name}" for name in ("connection", "heap", "queues", "sharedctypes", "synchronize")}


class Lender:
    """Serves the objects that it has pickled, until it is closed.

    To `multiprocessing`, it looks like the `Popen` object of a child that is being started.
    """

    def __init__(self) -> None:
        self._lent: list[Any] = []  # Semaphores, and duplicates of descriptors.
        self._kept: list[Any] = []  # A value's memory would be reused if the script dropped the value.
        self._path, self._is_closed = "", False
        self._reducers: Any = reduction.ForkingPickler(io.BytesIO()).dispatch_table

    def reduce(self, value: Any) -> Any:
        """Reduce an object of `multiprocessing`. Return NotImplemented for any other."""
        kind = type(value)
        reducer = self._reducers.get(kind)
        if _MODULES.isdisjoint(getattr(each, "__module__", "") for each in (reducer, *kind.__mro__)):
            return NotImplemented
        if reducer and reducer.__module__ == "multiprocessing.sharedctypes" and not hasattr(value, "_wrapper"):
            return NotImplemented  # This is an ordinary ctypes object, of the same type as a shared one.
        self._kept.append(value)
        if (semaphore := getattr(value, "__dict__", {}).get("_semlock")) is not None and semaphore.name is None:
            return borrowed.lock, (kind, *self._lend(semaphore), semaphore.kind, semaphore.maxvalue)
        context.set_spawning_popen(self)  # type: ignore[arg-type]
        try:
            return reducer(value) if reducer else value.__reduce_ex__(blobs.PROTOCOL)
        finally:
            context.set_spawning_popen(None)

    def duplicate_for_child(self, descriptor: int) -> int:
        return os.dup(descriptor)

    def DupFd(self, descriptor: int) -> borrowed.Descriptor:  # noqa: N802
        return borrowed.Descriptor(*self._lend(descriptor))

    def close(self) -> None:
        self._is_closed = True
        if self._path:
            with suppress(OSError), socket.socket(socket.AF_UNIX) as waking:
                waking.connect(self._path)
            shutil.rmtree(os.path.dirname(self._path), ignore_errors=True)
        for each in self._lent:
            if isinstance(each, int):
                os.close(each)
        self._lent, self._kept = [], []

    def _lend(self, value: Any) -> tuple[str, int]:
        if not self._path:
            self._path = os.path.join(tempfile.mkdtemp(prefix="tasksprint-"), "socket")  # Only the user can enter it.
            listener = socket.create_server(self._path, family=socket.AF_UNIX, backlog=socket.SOMAXCONN)
            listener.settimeout(None)
            threading.Thread(target=self._accept, args=(listener,), name="tasksprint-lender", daemon=True).start()
        self._lent.append(value)
        return self._path, len(self._lent) - 1

    def _accept(self, listener: socket.socket) -> None:
        with listener:
            while not self._is_closed:
                accepted = listener.accept()[0]
                accepted.settimeout(None)
                threading.Thread(target=self._serve, args=(Connection(accepted.detach()),), daemon=True).start()

    def _serve(self, connection: Connection[Any, Any]) -> None:
        """Answer one thread of a worker. A recursive lock therefore has the right owner."""
        with connection, suppress(EOFError, OSError, IndexError):
            while True:
                number, method, arguments = connection.recv()
                lent = self._lent[number]
                if isinstance(lent, int):
                    reduction.send_handle(connection, lent, 0)
                    continue
                try:
                    outcome = getattr(lent, method)(*arguments)
                except Exception as error:
                    outcome = error
                try:
                    connection.send(outcome)
                except OSError:
                    if method == "acquire" and outcome is True:  # The worker has died while it waited.
                        lent.release()
                    raise


class LendingPickler(pickles.Pickler):
    def __init__(self, *arguments: Any, lender: Lender) -> None:
        self._lender = lender
        super().__init__(*arguments)

    def reducer_override(self, value: Any) -> Any:
        reduced = self._lender.reduce(value)
        return super().reducer_override(value) if reduced is NotImplemented else reduced
