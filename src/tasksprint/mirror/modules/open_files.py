"""Tells the open files and SQLite connections of a module apart by their paths, because they cannot be sent.

On a cluster that is not local, only the file's name counts. A file that the script has moved within its module is
found. For two connections to one path, and for other kinds of connection, a change by `update`, a function without
arguments or a computed key may not be seen.
"""

import os
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from tasksprint.mirror import databases_in_memory
from tasksprint.mirror.modules.object_graph import Records, fingerprint
from tasksprint.pickling.layout import signature
from tasksprint.pickling.shared_memory import digest_of_map
from tasksprint.pickling.transient import ROWS_MAX, database_files, file_of


def hints_for_databases(objects: Mapping[int, Any]) -> dict[str, Any]:
    """Return the fields of `Hints` that describe the databases in memory of the script's objects."""
    sizes, contents, changes = {}, {}, {}
    for number, each in objects.items():
        if rows := databases_in_memory.rows_of(held := databases_in_memory.held_by(each)):
            # A pool connects on demand, and a call may create the same empty tables. Otherwise its query fails.
            is_optional = not (database_files(each) or any(row.startswith("INSERT") for row in rows))
            sizes[number], contents[number] = 0 if is_optional else len(rows), fingerprint(ascii(rows))
            if len(rows) >= ROWS_MAX - 2:  # They lack the first and the last statement.
                changes[number] = databases_in_memory.changes_of(held)
    return {"rows": sizes, "contents": contents, "changed_rows": changes}


class OpenFiles:
    def __init__(self, records: Records, *, is_local: bool) -> None:
        self._records, self._is_local = records, is_local
        self.moved = set[int]()  # The records for which `matches` has found exactly one object.
        self._imported: dict[int, int] = {}  # A hash of the rows that the import has given each database in memory.

    def differs(self, number: int, own: Any) -> bool:
        """Return whether a worker's object is known to have another file than the script's."""
        wanted = self._records.hints.files.get(number, "")
        return bool(wanted and (found := file_of(own)) and self._name(found) != self._name(wanted))

    def difference(self, number: int, own: Any) -> str:
        """Return how a worker's object is known to differ from the script's, or ""."""
        hints = self._records.hints
        if self.differs(number, own):
            return f"only the script's is open on {hints.files[number]!r}"
        # The same path is no proof, because the module may reset the file in each import.
        if (digest := hints.written_maps.get(number)) is not None and not (digest and digest == digest_of_map(own)):
            return "the script may have written into it, and their contents may differ"
        return self.other_rows(number, own)

    def other_rows(self, number: int, own: Any) -> str:
        """Like `difference`, but compare only the databases in memory that the object holds."""
        if number not in (hints := self._records.hints).rows:
            return ""
        rows = databases_in_memory.rows_of(held := databases_in_memory.held_by(own))
        if not (rows or hints.rows[number]):
            return ""
        found, changes = fingerprint(ascii(rows)), databases_in_memory.changes_of(held)
        is_imported = self._imported.setdefault(number, found) == found  # The initializer may choose other rows.
        is_same = (found, changes) == (hints.contents.get(number, found), hints.changed_rows.get(number, changes))
        if len(rows) < hints.rows[number] or (is_imported and not is_same):
            verb = "is" if database_files(own) else "holds"
            return f"it {verb} a database in memory, and the script's has other rows"
        return ""

    def matches(self, numbers: Iterable[int], candidates: Iterable[Any]) -> Iterator[tuple[int, Any]]:
        """Pair records with those of a worker's objects that have their files. Each object is used at most once."""
        found: dict[tuple[str, str], dict[int, Any]] = {}
        for each in candidates:
            if (path := file_of(each)) not in ("", ":memory:"):
                found.setdefault((signature(each), self._name(path)), {})[id(each)] = each
        unique = {key for key, objects in found.items() if len(objects) == 1}
        for number in numbers:
            key = self._records[number].signature, self._name(self._records.hints.files[number])
            if objects := found.get(key):
                if key in unique:
                    self.moved.add(number)
                yield number, objects.pop(next(iter(objects)))

    def _name(self, path: str) -> str:
        return path if self._is_local else os.path.basename(path)  # Another machine has other directories.
