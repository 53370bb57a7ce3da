"""Finds the settings of the script's connections to databases, for `mirror.connections` to compare.

Queries and inserts do not count, nor does a setting that affects only speed, or that the calls or the initializer make
themselves.
"""

import re
from collections.abc import Iterator, Sequence, Set
from itertools import islice
from os.path import basename
from types import ModuleType
from typing import Any

from tasksprint.mirror.connections import ASKED, GUARDED, IMPORTED, Setting, ask, is_connection
from tasksprint.mirror.engines import is_engine
from tasksprint.mirror.reading import passed_code
from tasksprint.mirror.reading.resolved_paths import Code
from tasksprint.mirror.reading.script_code import ScriptCode
from tasksprint.pickling import effects, layout
from tasksprint.pickling.effects import Effect

UNASKED_METHODS = frozenset(["set_authorizer", "setconfig", "setlimit"])  # SQLite does not tell these.
METHODS = UNASKED_METHODS | {
    "create_aggregate", "create_collation", "create_function", "create_window_function", "load_extension", "register",
    "select_db", "set_client_encoding", "set_isolation_level", "set_session",
}  # fmt: skip
EXECUTING = frozenset(["exec_driver_sql", "execute", "executemany", "executescript", "query", "sql"])
_configuring = re.compile(
    r"(?:^|;)\s*(?!\w+\s+(?:data|local|transaction)\b)(?:set|use|attach|load|alter\s+session|pragma(?=[^;]*=))\s[^;]*",
    re.IGNORECASE,
).search
_is_tuning = re.compile(
    r"cache_size|journal_mode|mem|mmap_size|progress_bar|synchronous|temp_directory|temp_store|threads|timeout"
    r"|auto_vacuum|page_size|user_version",  # These are stored in the database.
    re.IGNORECASE,
).search


class GlobalConnections:
    """Reads each connection in the script's globals once, because that takes much longer than a `submit`."""

    def __init__(self) -> None:
        self._known: dict[tuple[layout.Route, int], list[Setting]] = {}  # By route and `id`.

    def settings_in(self, value: Any, script: ScriptCode) -> list[tuple[layout.Route, list[Setting]]]:
        """Return the route to each connection in a global, with its settings."""
        parts = islice(layout.walk(value), layout.SEARCHED_OBJECTS)
        found = {
            (route, id(part)): part for route, _, part in parts if is_connection(type(part)) or is_engine(type(part))
        }
        new = {key: each for key, each in found.items() if key not in self._known}
        self._known.update(zip(new, settings_of([*new.values()], script), strict=True))
        return [(key[0], self._known[key]) for key in found]


def settings_of(connections: Sequence[Any], script: ScriptCode, blank: Set[Any] = frozenset()) -> list[list[Setting]]:
    """Return the settings of each of the script's connections. `blank` has the flags that workers do not get."""
    if not connections:
        return []
    # A function that tests a flag may skip its setup, because a worker gets the script's flag.
    repeating = [it for each in passed_code.of(script) for it in each if effects.flags_of(it.code) <= blank]
    repeating = [each for each in repeating if "connect" not in each.code.co_names]  # That is another connection.
    repeated = {configuration_by(each, it) for each in repeating for it in each.effects}
    words = {word for each in repeating for it in each.effects for word in _words(each, it)}
    words |= {"like"} if "case_sensitive_like" in words else set()  # That pragma replaces the function.
    guarded = {(code.code, each) for code, each in script.past_effects(only_guarded=True)}
    past = [(code, each, text) for code, each in script.past_effects() if (text := configuration_by(code, each))]
    is_traced = script.names("set_trace_callback")  # The callback would get our questions.

    def of_one(connection: Any) -> Iterator[Setting]:
        asked = {} if is_traced else ask(connection)
        yield from ((text, ASKED) for text, word in asked.items() if word not in words)
        for code, effect, text in past:
            is_its = any(it is connection for each in code.spellings(effect.path) for it in code.objects_on(each))
            is_its = is_its and (not asked or effect.path[-1] in UNASKED_METHODS)
            if is_engine(type(connection)):  # The statement stays in effect on a connection in the pool.
                is_its = (code.code, effect) in guarded and _may_use_engine(code, effect)
            if is_its and text not in repeated:
                where = f"{text} in line {effect.lines.start} of {basename(code.code.co_filename)}"
                yield where, GUARDED if (code.code, effect) in guarded else IMPORTED

    return [list(of_one(each)) for each in connections]


def _may_use_engine(code: Code, effect: Effect) -> bool:
    known = [it for it in code.objects_on(effect.path) if is_connection(type(it))]
    return effect.path[-1] in EXECUTING and all(type(it).__module__.startswith("sqlalchemy.") for it in known)


def statements_of(code: Code, effect: Effect) -> list[str]:
    """Return the SQL that an effect may execute."""
    is_executed = effect.action in (effects.CALLS, effects.DROPS) and effect.path[-1] in EXECUTING
    return code.texts_of(effect) if is_executed else []


def configuration_by(code: Code, effect: Effect) -> str:
    """Return the method or the statement with which a call may configure a connection, or ""."""
    if effect.action in (effects.CALLS, effects.DROPS) and effect.path[-1] in METHODS:
        return "" if type(code.objects_on(effect.path)[-2]) is ModuleType else f"{effect.path[-1]}()"
    found = filter(None, map(_configuring, statements_of(code, effect)))
    return next((repr(each[0].strip("; \n")) for each in found if not _is_tuning(each[0])), "")


def _words(code: Code, effect: Effect) -> list[str]:
    return re.findall(r"\w+", " ".join(code.texts_of(effect)).lower()) if configuration_by(code, effect) else []
