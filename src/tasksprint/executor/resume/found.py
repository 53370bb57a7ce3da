"""The outcomes of calls that are in the record."""

from pathlib import Path
from typing import Any

from tasksprint.executor.actors.held_outcome import HeldOutcome
from tasksprint.executor.resume.record import Entry, Record
from tasksprint.pickling import blobs


class Found:
    """The outcome of an item of a `map` that is in the record."""

    __slots__ = ("_value",)

    def __init__(self, value: Any) -> None:
        self._value = value

    def result(self, timeout: float | None = None) -> Any:
        return self._value

    def exception(self, timeout: float | None = None) -> None:
        return None

    def cancelled(self) -> bool:
        return False

    def done(self) -> bool:
        return True


class FoundCall(HeldOutcome):
    """The future of a call that is in the record. Another call that needs its result gets it from there."""

    stored: tuple[Record, Entry]

    def as_text(self) -> str:
        if self.stored[1].is_large:
            return ""
        kind, pickled, buffers = blobs.split(memoryview(self.stored[1].value))
        return blobs.text(kind, bytes(pickled)) if blobs.is_small(bytes(pickled), buffers) else ""

    def as_file(self, path: Path) -> Path | bytes:
        record, entry = self.stored
        return record.path_of(entry.id) if entry.is_large else entry.value
