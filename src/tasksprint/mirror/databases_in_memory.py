"""Finds the SQLite databases in memory that an object holds, such as a cursor or an engine of SQLAlchemy.

No pickle shows their rows, and a worker's import creates them again without what the script has added since.
"""

import gc
import logging
import sys
from itertools import islice
from types import FrameType, FunctionType, ModuleType
from typing import Any

from tasksprint.pickling import layout, transient

# These lead to nearly every object of the process.
_NOT_ENTERED = (type, ModuleType, FrameType, logging.Logger)


def held_by(value: Any) -> list[Any]:
    """Return the connections. This runs no code of the holder, since asking a pool would open a connection."""
    if "sqlite3" not in sys.modules:
        return []
    connection, parts, seen = layout.global_at("sqlite3", "Connection"), [value], {id(value)}
    for part in islice(parts, layout.SEARCHED_OBJECTS):
        if len(parts) < layout.SEARCHED_OBJECTS and not issubclass(type(part), (connection, *_NOT_ENTERED)):
            inner = (part.__closure__ or ()) if type(part) is FunctionType else gc.get_referents(part)
            new = {id(each): each for each in inner if id(each) not in seen and not layout.is_atom(each)}
            seen.update(new)
            parts += new.values()
    return [each for each in parts if issubclass(type(each), connection) and transient.database_files(each)[:1] == [""]]


def rows_of(connections: list[Any]) -> list[str]:
    """Return the first statements that would create the tables and rows of each database."""
    return [row for each in sorted(map(transient.rows_in_memory, connections)) for row in each]


def changes_of(connections: list[Any]) -> int:
    """Return the number of rows that have been inserted, updated or deleted."""
    return sum(each.total_changes for each in connections)
