"""Warns if a module's database in memory has fewer rows than in the script. A connection cannot be sent."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from tasksprint.worker.caller_code.object_graph import Records
from tasksprint.worker.pickling import transient


class MissingRows:
    """Compares each database once, after a call, because the initializer or that call may fill it."""

    def __init__(self, records: Records) -> None:
        self.with_setups = set[int]()  # The roots of the modules in which this worker has a setup left to run.
        self._records = records
        self._first_versions: dict[int, object] = {}
        self._compared = set[int]()

    def note(self, number: int, link: Any) -> None:
        if number in self._records.hints.rows:
            self._first_versions[number] = _version(link)

    def report(self, objects: Mapping[int, Any], is_replaced: Callable[[int], bool]) -> None:
        for number in self._first_versions.keys() - self._compared:
            link, version = objects[number], _version(objects[number])
            has_setup = self._records.path(number)[0] in self.with_setups
            if version and not (has_setup and version == self._first_versions[number]):
                self._compared.add(number)
                if transient.rows_in_memory(link) < self._records.hints.rows.get(number, 0) and not is_replaced(number):
                    reason = "it is a database in memory, to which the script has added"
                    self._records.report(number, None, reason, "Fill it in an initializer, or use a file")


def _version(link: Any) -> object:
    with suppress(Exception):  # It may be closed, or belong to another thread.
        return link.total_changes, link.execute("PRAGMA schema_version").fetchone()
    return None
