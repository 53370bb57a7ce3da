"""Explains why the record does not have a call's key, by comparing its function with that of the previous run."""

from collections.abc import Callable, Mapping

from tasksprint.executor.resume.record import Record

type Parts = Mapping[str, object]  # For each sentence that would describe a change, a digest. The innermost come first.


class Changes:
    """Any thread may use it."""

    def __init__(self, record: Callable[[], Record]) -> None:
        self._record = record
        self._earlier: dict[str, Parts] = {}  # By the names of the functions that this run has had.

    def reason(self, function: str, parts: Parts) -> str:
        """Return how a function differs from its first call in the latest run that had one of this name, or ""."""
        if (earlier := self._earlier.get(function)) is None:
            earlier = self._earlier[function] = self._record().exchange_parts(function, parts)
        return next((text for text, digest in parts.items() if earlier.get(text, digest) != digest), "")
