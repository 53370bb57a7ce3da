"""What the record has about each task of a named Executor, so that a later script can take the call over.

A task keeps its row, because every later script gets its outcome again, and must know what has become of it. What
several calls have in common is stored once, in a row of its own.
"""

import os
from collections.abc import Mapping
from typing import Any, NamedTuple

from tasksprint.executor.resume.changes import Parts
from tasksprint.executor.resume.record import Record
from tasksprint.executor.resume.sender import Sender

OPEN, RECORDED, DROPPED = range(3)


class Sent(NamedTuple):
    """It is stored as a plain tuple."""

    job: str
    task: int
    state: int
    key: bytes
    python: str
    function: str
    id: bytes  # That of its entry.
    after: tuple[bytes, ...]  # The entries of the futures among its arguments.
    draws: Mapping[str, Any]  # For each generator, what its numbers follow from.
    sender: bytes  # The names of the rows with its `Sender`, and with the `Parts` of its function.
    parts: bytes

    def store(self, record: Record, state: int) -> None:
        """This counts after `commit`."""
        record.add_sent(f"{self.job} {self.task}".encode(), self.job, self.task, tuple(self._replace(state=state)))


class SharedRows:
    """Writes the rows that the calls of one Executor have in common. It belongs to the session's thread."""

    def __init__(self, record: Record, sender: Sender) -> None:
        self._record, self._sender, self._names = record, sender, dict[bytes, bytes]()

    def names_for(self, job: str, task: int, digest: bytes, parts: Parts) -> tuple[bytes, bytes]:
        """Return the last two fields of a `Sent`. `digest` identifies the parts."""
        return self._name(job, task, b"", self._sender._asdict()), self._name(job, task, digest, dict(parts))

    def _name(self, job: str, task: int, digest: bytes, value: dict[str, Any]) -> bytes:
        if digest not in self._names:
            self._record.add_sent(name := os.urandom(12), job, task, value)
            self._names[digest] = name
        return self._names[digest]
