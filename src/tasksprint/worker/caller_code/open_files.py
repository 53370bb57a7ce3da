"""Tells the open files and SQLite connections of a module apart by their paths, because they cannot be sent."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from tasksprint.worker.caller_code.object_graph import Records
from tasksprint.worker.pickling.transient import file_of


class OpenFiles:
    def __init__(self, records: Records, is_local: Callable[[], bool]) -> None:
        self._records, self._is_local = records, is_local

    def differs(self, number: int, own: Any) -> bool:
        """Return whether a worker's object is known to have another file than the script's."""
        wanted = self._records.hints.files.get(number, "")
        return bool(wanted and (found := file_of(own)) and self._name(found) != self._name(wanted))

    def matches(self, numbers: Iterable[int], candidates: Iterable[Any]) -> Iterator[tuple[int, Any]]:
        """Pair records with those of a worker's objects that have their files. Each object is used at most once."""
        found: dict[str, dict[int, Any]] = {}
        for each in candidates:
            found.setdefault(self._name(file_of(each)), {})[id(each)] = each
        for number in numbers:
            if objects := found.get(self._name(self._records.hints.files[number])):
                yield number, objects.pop(next(iter(objects)))

    def _name(self, path: str) -> str:
        return path if self._is_local() else os.path.basename(path)  # Another machine has other directories.
