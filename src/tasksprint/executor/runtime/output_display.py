"""Writes the output of calls to the script's standard streams, and gives their log records to its handlers.

If standard output fails, the calls must stop, as they would at their next `print` in a pool. Most of what goes to
standard error comes from warnings and progress bars, which ignore a failure, so that only changes the exit status.
"""

import contextlib
import io
import select
import sys
from collections import Counter
from collections.abc import Callable
from itertools import groupby
from typing import Any

from tasksprint.executor.runtime.log_records import RecordHandlers
from tasksprint.executor.runtime.unread_failures import UnreadFailures
from tasksprint.wire.call_output import RECORD, STDERR, STDOUT, Entry

OnUnwritable = Callable[[OSError], None]


class OutputDisplay:
    def __init__(self, on_unwritable: OnUnwritable) -> None:
        """`on_unwritable` gets the first error of standard output."""
        self._handlers, self._on_unwritable = RecordHandlers(), on_unwritable
        self._failed: set[int] = set()  # The kinds whose streams have failed.
        self._names: dict[int, object] = {}  # What precedes the lines of each task with `prints=True`.
        self._unfinished: dict[tuple[int, int], bytes] = {}  # The last line of each of their streams.
        # For each task with replicas, how much has been seen of each attempt and kind. The attempt None is what has
        # been shown. A replica's output may arrive long after the task's end, so these are never removed.
        self._seen: dict[int, Counter[tuple[int | None, int]]] = {}

    def name(self, task: int, name: object) -> None:
        self._names[task] = name

    def show_once(self, task: int) -> None:
        """Show only as much of a task's output as its furthest attempt has produced."""
        self._seen[task] = Counter()

    def end(self, task: int) -> None:
        if task in self._names:
            self.show([Entry(task, -1, kind, b"\n") for kind in (STDOUT, STDERR) if self._unfinished.get((task, kind))])
            del self._names[task]

    def show(self, entries: list[Entry]) -> None:
        for kind, group in groupby(map(self._to_show, entries), lambda shown: shown[0]):
            parts = [data for _, data in group if data]
            if kind == RECORD:
                for each in parts:
                    self._handlers.handle(each)
            elif parts:
                self._write(kind, b"".join(parts))

    def _write(self, kind: int, data: bytes) -> None:
        try:
            write(sys.stdout if kind == STDOUT else sys.stderr, data)
        except OSError as error:
            if kind not in self._failed:
                self._failed.add(kind)
                (self._on_unwritable if kind == STDOUT else _fail_at_exit)(error.with_traceback(None))

    def _to_show(self, entry: Entry) -> tuple[int, bytes]:
        data = self._unseen(entry) if entry.task in self._seen and entry.attempt >= 0 else entry.data
        if entry.kind == RECORD or entry.task not in self._names:
            return entry.kind, data
        *lines, rest = (self._unfinished.pop((entry.task, entry.kind), b"") + data).split(b"\n")
        if rest:
            self._unfinished[entry.task, entry.kind] = rest
        # A progress bar overwrites its line after each "\r", whereas a CSV writer ends its lines with one.
        prefix = f"{self._names[entry.task]}: ".encode(errors="replace")
        return STDOUT, b"".join(prefix + line.rstrip(b"\r").rpartition(b"\r")[2] + b"\n" for line in lines)

    def _unseen(self, entry: Entry) -> bytes:
        seen, own, shown = self._seen[entry.task], (entry.attempt, entry.kind), (None, entry.kind)
        known = seen[shown] - seen[own]
        seen[own] += 1 if entry.kind == RECORD else len(entry.data)
        seen[shown] = max(seen[shown], seen[own])
        return b"" if entry.kind == RECORD and known else entry.data[known:]


def _fail_at_exit(error: OSError) -> None:
    UnreadFailures().add(error, "the script", "%s cannot write what its calls have printed to standard error")


def write(stream: Any, data: bytes) -> None:
    """Write to one of the script's streams, which may be closed, missing, or take only text, as in a notebook."""
    with contextlib.suppress(ValueError, AttributeError):
        if (buffer := getattr(stream, "buffer", None)) is None:
            stream.write(data.decode(errors="backslashreplace"))
        else:
            _flush(stream)
            # What a failed write left in the buffer would fail again in the script's own code, or at its exit.
            file, rest = buffer.raw if type(buffer) is io.BufferedWriter else buffer, memoryview(data)
            while rest:  # A raw file may take only a part.
                rest = rest[file.write(rest) or 0 :]
        _flush(stream)


def _flush(stream: Any) -> None:
    while True:
        try:
            stream.flush()
        except BlockingIOError:  # Another program has made the terminal or the pipe non-blocking.
            select.select([], [stream], [])
        else:
            return
