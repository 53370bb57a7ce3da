"""What the nodes of a local cluster share with their caller: its terminal, its log handlers, and the start gate.

The start gate is a file that decides the race between starting a call and cancelling it. The caller opens four file
descriptors, which the nodes inherit through the cluster's daemons.
"""

from __future__ import annotations

import fcntl
import os
import pickle
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, NamedTuple

from tasksprint.sdk.inheritance import DESCRIPTORS
from tasksprint.worker.pickling.layout import is_atom, signature

STARTED, CANCELLED = b"s", b"c"
# The length of the identifying name at the start of the gate file, which records whether each call was started or
# cancelled. Each task carries this name, so that a node can recognise tasks that an earlier script left in a reused
# cluster.
NAME_BYTES = 8
RECORD_BYTES = 128 << 10  # The maximum size of a log record, which is sent as one datagram.
# If a log record exceeds RECORD_BYTES, each of its strings is truncated to this many characters.
_TEXT_CHARS = 12_000


class Descriptors(NamedTuple):
    stdout: int
    stderr: int
    log: int  # A datagram socket for log records.
    gate: int  # The file that records whether each call was started or cancelled (see `decide`).


def decide(gate: int, task: int, outcome: bytes) -> bool:
    """Mark a call as STARTED or CANCELLED (`outcome`) in the gate file, unless the call is already marked.

    Return whether the call's mark now equals `outcome`. The file has one byte for each task. The lock on that byte
    excludes other processes, but not other threads.
    """
    fcntl.lockf(gate, fcntl.LOCK_EX, 1, NAME_BYTES + task)
    try:
        found = decided(gate, task)
        if not found:
            os.pwrite(gate, outcome, NAME_BYTES + task)
        return found in (b"", outcome)
    finally:
        fcntl.lockf(gate, fcntl.LOCK_UN, 1, NAME_BYTES + task)


def decided(gate: int, task: int) -> bytes:
    """Return STARTED, CANCELLED, or `b""` for a call that is still pending."""
    return os.pread(gate, 1, NAME_BYTES + task).strip(b"\0")


class LocalCaller:
    """A node's connection to the script that started the local cluster.

    Creating this object redirects the node's stdout and stderr to those of the script.
    """

    def __init__(self, descriptors: Descriptors) -> None:
        self._descriptors = descriptors
        self._gate = os.pread(descriptors.gate, NAME_BYTES, 0).decode()
        self._is_counted = False
        self._job_log, self._job_stdout = os.dup(2), sys.stdout
        self._to_terminal()

    @classmethod
    def inherited(cls) -> LocalCaller | None:
        """Return a connection to the script that started this local cluster, or None on any other cluster."""
        numbers = os.environ.get(DESCRIPTORS)
        return cls(Descriptors(*map(int, numbers.split(",")))) if numbers else None

    def may_start(self, gate: str, task: int) -> bool:
        """Return False if the task was cancelled. Otherwise mark it as started, which prevents cancellation."""
        if gate != self._gate:
            return True
        # The caller waits until all nodes have released this shared lock before it stops the cluster.
        if not self._is_counted:
            fcntl.lockf(self._descriptors.gate, fcntl.LOCK_SH, NAME_BYTES)
            self._is_counted = True
        return decide(self._descriptors.gate, task, STARTED)

    def flush(self) -> None:
        for stream in (sys.stdout, sys.stderr):
            with suppress(OSError, ValueError, AttributeError):  # A call may have closed or replaced the stream.
                stream.flush()

    @contextmanager
    def printing_to_job_log(self) -> Iterator[None]:
        """Temporarily redirect the output to the job's log, as on a remote cluster."""
        os.dup2(self._job_log, 1)
        os.dup2(self._job_log, 2)
        sys.stdout = self._job_stdout
        try:
            yield
        finally:
            self.flush()
            self._to_terminal()

    def _to_terminal(self) -> None:
        os.dup2(self._descriptors.stdout, 1)
        os.dup2(self._descriptors.stderr, 2)
        sys.stdout = sys.__stdout__

    def log_handler(self, logger: Any) -> Any:
        """Return a handler that forwards records to the caller's logger of the same name."""
        import logging

        socket = self._descriptors.log

        class Forwarder(logging.Handler):
            def __init__(self, logger: logging.Logger) -> None:
                super().__init__()
                self._logger = logger

            def emit(self, record: logging.LogRecord) -> None:
                try:
                    os.write(socket, _datagram(self._logger, record))
                except Exception:
                    self.handleError(record)

        return Forwarder(logger)


def description(part: Any) -> str:
    """Describe a filter or a handler, so that the script can tell which of its own a worker has too."""
    stream = getattr(part, "stream", part)
    is_standard = [stream is getattr(sys, it) or stream is getattr(sys, f"__{it}__") for it in ("stdout", "stderr")]
    has_address = type(part).__module__ == "logging.handlers"
    address = [getattr(part, name, None) for name in ("address", "host", "mailhost")] if has_address else None
    return f"{signature(part)} {getattr(part, 'baseFilename', is_standard)} {address}"


def _datagram(logger: Any, record: Any) -> bytes:
    from contextvars import copy_context
    from logging import Formatter, getLogger

    trace = record.exc_text or (Formatter().formatException(record.exc_info) if record.exc_info else None)
    fields = {**vars(record), "msg": record.getMessage(), "args": None, "exc_info": None, "exc_text": trace}
    plain = {key: it if isinstance(it, str | int | float | None) else str(it) for key, it in fields.items()}
    # A module adds its filters and handlers in each process, and the script must not apply them again.
    applied = list(map(description, [*getLogger(record.name).filters, *logger.handlers]))
    # A filter may look at the arguments. Unless they are plain values, they are merged into the message.
    has_plain_arguments = type(record.msg) is str and is_atom(record.args)
    arguments = {"msg": record.msg, "args": record.args} if has_plain_arguments else {}
    variables = {each.name: value for each, value in copy_context().items() if _is_plain(value)}
    data = pickle.dumps((logger.name, applied, plain | arguments, variables))
    if len(data) > RECORD_BYTES:
        short = {key: it[:_TEXT_CHARS] if isinstance(it, str) else it for key, it in plain.items()}
        data = pickle.dumps((logger.name, applied, short, {}))
    return data


def _is_plain(value: Any) -> bool:
    return is_atom(tuple(value.items()) if type(value) is dict else value)
