"""Compares how a connection to a database is configured in the script and in a worker, which has opened its own.

SQLite is asked for its settings. What it does not tell, and the configuration of any other database, comes from the
script's code (`reading.connection_settings`). The script's side is read when a call first needs the connection.
"""

from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from functools import cache
from typing import Any

from tasksprint.mirror.engines import is_engine, listeners_of
from tasksprint.pickling import layout

# How a worker learns whether it has a setting: it asks SQLite, or it has it if it has imported the script, or never.
ASKED, IMPORTED, GUARDED = range(3)
Setting = tuple[str, int]  # This is part of stored calls.
# Those that last as long as the connection, and change what a statement does. See https://sqlite.org/pragma.html.
PRAGMAS = (
    "foreign_keys", "full_column_names", "ignore_check_constraints", "legacy_alter_table", "query_only",
    "read_uncommitted", "recursive_triggers", "reverse_unordered_selects", "short_column_names", "writable_schema",
)  # fmt: skip


@layout.once_per_class
def is_connection(kind: type) -> bool:
    names = (layout.library_name(each).lower() for each in kind.__mro__)
    return any(each.endswith(("connection", "cursor")) and not each.startswith("multiprocessing.") for each in names)


def lacking(settings: Sequence[Setting], own: Any, *, has_script: bool) -> tuple[str, Callable[[], bool]] | None:
    """Return how a worker's connection differs, and a test whether it has been configured since, or else None."""
    is_asked = any(how == ASKED for _, how in settings)
    present = ask(own) if is_asked else {}
    missing = [it for it, how in settings if it not in present and not (how == IMPORTED and has_script)]
    if not missing:
        return None
    return f"it lacks the script's {missing[0]}", lambda: is_asked and ask(own).keys() >= {*missing}


def ask(connection: Any) -> dict[str, str]:
    """Return the settings of an engine, or an open SQLite connection or cursor, each with its name in code."""
    with suppress(Exception):  # It may be closed, or belong to another thread.
        if is_engine(type(connection)):
            return dict.fromkeys(listeners_of(connection), "")
        sqlite: Any = layout.global_at("sqlite3", "Connection")
        if isinstance(connection, layout.global_at("sqlite3", "Cursor")):
            connection = connection.connection
        with closing(sqlite.cursor(connection)) as cursor:
            cursor.row_factory = None
            values = {name: cursor.execute(f"PRAGMA {name}").fetchone()[0] for name in PRAGMAS}
            values["case_sensitive_like"] = cursor.execute("SELECT 'a' NOT LIKE 'A'").fetchone()[0]
            found = {f"{kind} {name!r}": name.lower() for kind, name, _ in _additions(cursor) - _built_in(sqlite)}
            return {f"PRAGMA {name} = {value}": name for name, value in values.items()} | found
    return {}


def _additions(cursor: Any) -> set[tuple[str, str, int]]:
    functions = [("function", it[0], it[4]) for it in cursor.execute("PRAGMA function_list") if not it[1]]
    collations = [("collation", it[1], 0) for it in cursor.execute("PRAGMA collation_list")]
    attached = [("attached database", it[1], 0) for it in cursor.execute("PRAGMA database_list") if it[0] > 1]
    found = (*functions, *collations, *attached)
    return {(kind, name.decode() if type(name) is bytes else name, count) for kind, name, count in found}


@cache
def _built_in(sqlite: Any) -> set[tuple[str, str, int]]:
    with closing(sqlite(":memory:")) as connection:
        return _additions(connection.cursor())
