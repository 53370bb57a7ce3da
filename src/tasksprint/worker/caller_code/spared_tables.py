"""Keeps an import of the script from emptying the tables of SQLite databases, which may hold the results of calls.

If the import drops a table that existed before, that statement and those that would refill the table do nothing. SQLite
cannot skip a DELETE in this way (https://www.sqlite.org/c3ref/set_authorizer.html), so that stops the import.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from typing import Any

_REBUILDING = (sqlite3.SQLITE_DROP_TABLE, sqlite3.SQLITE_CREATE_TABLE, sqlite3.SQLITE_INSERT, sqlite3.SQLITE_UPDATE)
_TABLES = "SELECT lower(name) FROM sqlite_master WHERE name NOT GLOB 'sqlite_*'"


class SparedTables:
    def __init__(
        self, is_importing: Callable[[], bool], on_drop: Callable[[object], None], on_delete: Callable[[str], None]
    ) -> None:
        """`on_delete` gets the name of the table, and may raise an exception to deny the statement."""
        self._is_importing, self._on_drop, self._on_delete = is_importing, on_drop, on_delete
        self._old: dict[str, set[str]] = {}  # The tables that each file had when the import first opened it.
        self._dropped: set[tuple[str, str]] = set()
        self._skipping: dict[sqlite3.Connection, str] = {}  # The connections that have skipped a statement.

    @contextmanager
    def guarding(self) -> Iterator[None]:
        real = sqlite3.connect
        sqlite3.connect = sqlite3.dbapi2.connect = partial(self._connect, real)
        try:
            yield
        finally:
            sqlite3.connect = sqlite3.dbapi2.connect = real
            for connection, file in self._skipping.items():
                with suppress(sqlite3.Error):  # It may be closed.
                    self._watch(connection, file)  # This also discards its cached statements, which do nothing.

    def _connect(self, real: Any, /, *arguments: Any, **options: Any) -> Any:
        connection = real(*arguments, **options)
        with suppress(sqlite3.Error):  # The script gets the same error when it uses the connection.
            ((_, _, file), *_) = sqlite3.Cursor(connection).execute("PRAGMA database_list")
            if file and self._is_importing():
                if file not in self._old:
                    with closing(real(file)) as other:  # A read could leave a lock on the script's connection.
                        self._old[file] = {name for (name,) in other.execute(_TABLES)}
                self._watch(connection, file)
        return connection

    def _watch(self, connection: sqlite3.Connection, file: str) -> None:
        connection.set_authorizer(partial(self._authorize, connection, file))

    def _authorize(self, connection: sqlite3.Connection, file: str, action: int, *names: Any) -> int:
        table, database, trigger = str(names[0]).lower(), *names[2:]
        if table not in self._old[file] or database != "main" or trigger or not self._is_importing():
            return sqlite3.SQLITE_OK
        if action == sqlite3.SQLITE_DROP_TABLE:
            self._dropped.add((file, table))
            self._on_drop((file, table))
        elif action == sqlite3.SQLITE_DELETE:
            self._on_delete(table)
        if (file, table) not in self._dropped or action not in _REBUILDING:
            return sqlite3.SQLITE_OK
        self._skipping[connection] = file
        return sqlite3.SQLITE_IGNORE
