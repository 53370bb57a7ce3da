"""Keeps a call from searching the script's data with a worker's `hash` of a text, which differs in each process.

The script names what it has computed with `hash` (`reading.hash_flow`). A worker takes such globals from an import
of the script, if that import hashes texts too. Otherwise the call raises as soon as the user's code hashes a text
outside `__hash__`. Numbers have the same hash everywhere, so a call may use their tables.
"""

import builtins
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from enum import Enum
from functools import wraps
from itertools import islice
from typing import Any, NamedTuple

from tasksprint.basics import refusals
from tasksprint.mirror.differences import IN_INITIALIZER
from tasksprint.mirror.reading.resolved_paths import is_user_scope
from tasksprint.pickling import layout

HASHED = "$script.hashed"  # The entry of a table that holds a `Hashed`.
PROBE = "tasksprint"
_hash = hash


class Hashed(NamedTuple):
    """It travels as a plain tuple."""

    probe: int  # The script's hash of PROBE.
    names: Sequence[str]  # The globals of the script, and those of modules as "module.name".
    importable: Sequence[str]  # Those of them that the script has not changed since its top level.


class TextHashes:
    def __init__(self) -> None:
        self.is_in_import = False  # Whether the import of the script has hashed a text.
        self._name = ""  # A global that the running call must not search.
        self._error = ""
        self._is_importing = False

        @wraps(_hash)
        def watched(value: Any, /) -> int:
            if (self._name or self._is_importing) and has_text(value):
                self._on_text(sys._getframe(1))
            return _hash(value)

        self._watched = watched

    @contextmanager
    def importing_script(self) -> Iterator[None]:
        self._is_importing, builtins.hash = True, self._watched
        try:
            yield
        finally:
            self._is_importing, builtins.hash = False, _hash

    def restrict(self, name: str) -> None:
        """Refuse the hashes of texts from now on, because of this global. "" allows them again."""
        if name or self._name:
            self._name, builtins.hash = name, self._watched if name else _hash

    def take_error(self) -> Exception | None:
        """Return the error of the running call, which may have caught it."""
        text, self._error = self._error, ""
        return refusals.refusal(text) if text else None

    def _on_text(self, frame: Any) -> None:
        if frame.f_code.co_name in ("__hash__", "__eq__") or not is_user_scope(frame.f_globals):
            return
        if self._is_importing:
            self.is_in_import = True
            return
        self._error = (
            f"the script has computed {self._name} with `hash`, and the hash of a text is different in the workers: "
            f"use zlib.crc32, or build it {IN_INITIALIZER}"
        )
        raise refusals.refusal(self._error)


def has_text(value: Any) -> bool:
    """Return whether the hash of a value may differ in another process, as those of dates and paths do too."""
    if issubclass(type(value), tuple | frozenset):
        return any(map(has_text, value))
    if isinstance(value, str | bytes):
        return bool(value)
    kind: Any = type(value)
    if kind.__hash__ is Enum.__hash__ or layout.library_name(kind).startswith(("datetime.", "pathlib.")):
        return True
    is_users = kind.__hash__ is not object.__hash__ and not layout.library_name(kind)
    return is_users and any(has_text(it) for it in layout.fields_of(value).values() if layout.is_atom(it))


def have_same_texts(one: Any, other: Any) -> bool:
    """Return whether two tables have the same strings in any order, as far as they are searched."""
    first, second = _texts_in(one), _texts_in(other)
    return first is None or second is None or first == second


def _texts_in(value: Any) -> set[str] | None:
    parts = [part for *_, part in islice(layout.walk(value), layout.SEARCHED_OBJECTS)]
    items = (it for each in parts for it in (each if type(each) is set else layout.fields_of(each).values()))
    return {each for each in items if type(each) is str} if len(parts) < layout.SEARCHED_OBJECTS else None
