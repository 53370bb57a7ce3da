"""The records of the script's modules that a worker has received: a snapshot, and the changes since."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from tasksprint.worker.caller_code import object_graph as graph
from tasksprint.worker.caller_code.object_graph import Record, Step


class Intent(NamedTuple):
    """What the script's own code does."""

    written: frozenset[str] = frozenset()  # The attributes and keys that it assigns.
    mentioned: frozenset[str] = frozenset()
    qualified: frozenset[str] = frozenset()  # The globals of modules that it names, as "module.name".
    in_functions: frozenset[str] = frozenset()  # The names in those of its functions that may run in a worker.
    passed: frozenset[str] = frozenset()  # The modules that it hands to a function, such as `setattr`.
    taken: frozenset[int] = frozenset()  # The objects of modules that are its globals too.


class Snapshot(NamedTuple):
    """The state of the script's modules when a call first needed them. This is part of stored calls."""

    records: Mapping[int, Record]
    intent: Intent


class Records:
    """The current version of each record, by its number."""

    def __init__(self) -> None:
        self.snapshot = Snapshot({}, Intent())
        self.changes: Mapping[int, Record] = {}
        self.roots: dict[str, list[int]] = {}  # The records of each module's namespace, or of its parts.

    def __getitem__(self, number: int) -> Record:
        return self.changes.get(number) or self.snapshot.records[number]

    def extend(self, snapshot: Snapshot) -> list[int]:
        """Take a snapshot, which may be older than the last one. Return its new records, parents before children."""
        known, records = self.snapshot.records, snapshot.records
        self.snapshot = snapshot._replace(records={**records, **known})
        new = sorted(records.keys() - known.keys())
        for number in new:
            if records[number].kind == graph.ROOT:
                self.roots.setdefault(records[number].content[0], []).append(number)
        return new

    def part(self, number: int, step: Step) -> int | None:
        """Return the record to which a field refers, or None if it holds anything else."""
        item = self[number].fields.get(step)
        return item[0] if type(item) is list and item != graph.KEEP else None

    def path(self, number: int) -> tuple[int, list[Step]]:
        """Return the object from which a record was first reached, which is usually a module, and the steps."""
        steps = []
        while (record := self[number]).parent >= 0:
            number = record.parent
            steps.append(record.step)
        return number, steps[::-1]

    def describe(self, number: int) -> str:
        root, steps = self.path(number)
        record = self[root]
        start = ".".join(filter(None, record.content)) if record.kind == graph.ROOT else f"<{record.signature}>"
        return start + "".join(map(graph.step_text, steps))

    def data_among(self, module: str, names: frozenset[str]) -> set[Step]:
        """Return those of the names that are globals of a user module, and are not functions, classes or modules."""
        root = self.roots.get(module, [-1])[0]
        parts = {step: self.part(root, step) for step in self[root].fields if step in names} if root >= 0 else {}
        return {step for step, part in parts.items() if part is None or self[part].kind >= graph.OBJECT}
