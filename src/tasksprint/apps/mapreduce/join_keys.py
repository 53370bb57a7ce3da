"""Check that the keys of a join can match. The map tasks note the types of their keys, and the last task compares."""

from __future__ import annotations

import numbers
from collections.abc import Iterable, Iterator
from datetime import datetime
from itertools import combinations
from typing import Any

TYPES_MAX = 8  # A task reports at most this many types for a side, and a side with so many is not compared.
_NAMES = {int: "int64", float: "float64", str: "string"}

Note = tuple[int, str, str]  # A side, a class of keys that may be equal, and a description of one such key.


class KeyTypes:
    """The types of the keys on each side of a join."""

    def __init__(self) -> None:
        self._sides: dict[int, dict[str, str]] = {}
        self._last: tuple[int, type] | None = None

    def watching(self, side: int, pairs: Iterable[tuple[Any, Any]]) -> Iterator[tuple[Any, Any]]:
        """Yield the pairs, and note the types of their keys."""
        for key, value in pairs:
            if (side, type(key)) != self._last:
                self._last = (side, type(key)) if type(key) in _NAMES else None
                found, family = self._sides.setdefault(side, {}), _family(key)
                if family and family not in found and len(found) < TYPES_MAX:
                    found[family] = f"{_NAMES.get(type(key), family)}, such as {key!r:.40}"
            yield key, value

    def notes(self) -> list[Note]:
        return [(side, *each) for side, found in self._sides.items() for each in found.items()]


def _family(key: Any) -> str:
    """Return a name that is the same for all keys that may be equal, or "" if the key is or contains None."""
    if isinstance(key, list | tuple):
        parts = list(map(_family, key))
        return f"({', '.join(parts)})"[:100] if all(parts) else ""
    if isinstance(key, datetime):
        return "timestamp" if key.tzinfo is None else "timestamp with a time zone"
    if isinstance(key, numbers.Number) and not isinstance(key, bool):
        return "number"
    return (
        "" if key is None else next((each for each in (str, bytes, dict) if isinstance(key, each)), type(key)).__name__
    )


def mismatches(notes: Iterable[Note]) -> list[str]:
    """Return a warning if no key of one side can equal a key of another."""
    sides: dict[int, dict[str, str]] = {}
    for side, family, described in notes:
        sides.setdefault(side, {}).setdefault(family, described)
    return [
        mismatch(f"input {one + 1} has {min(left.values())},", f"input {other + 1} has {min(right.values())}")
        for (one, left), (other, right) in combinations(sorted(sides.items()), 2)
        if not left.keys() & right.keys() and max(len(left), len(right)) < TYPES_MAX
    ][:1]


def mismatch(left: str, right: str) -> str:
    return (
        f"the keys of a join must have one type, or nothing matches, but {left} and {right}: convert them in your "
        "function, declare both as 'string' in the `columns` of tables, or give the bundled join --set as_text=true"
    )
