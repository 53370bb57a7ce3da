"""The script's classes in a worker. Each keeps its identity until the script executes its `class` statement again."""

from collections.abc import Callable, Set
from contextlib import AbstractContextManager
from typing import Any

from tasksprint.pickling import by_value

_IMPORTED = 0  # The version of a class that an import of the script has created. It stands for any.


class ScriptClasses:
    def __init__(self, defining: Callable[[str, int], AbstractContextManager[None]]) -> None:
        """`defining` returns the context in which a version of a class is built."""
        self._defining = defining
        self._each: dict[str, tuple[int, type, dict[str, bytes]]] = {}  # The version, class and attributes' digests.

    def __contains__(self, name: str) -> bool:
        return name in self._each

    def by_name(self) -> dict[str, type]:
        return {name: kind for name, (_, kind, _) in self._each.items()}

    def filled(self, name: str) -> type | None:
        """Return the class of this name if it has its attributes."""
        version, kind, digests = self._each.get(name, (_IMPORTED, None, {}))
        return kind if digests or version == _IMPORTED else None

    def adopt(self, name: str, kind: type) -> None:
        """Use a class from an import of the script, unless there is one already."""
        self._each.setdefault(name, (_IMPORTED, kind, {}))

    def obtain(self, name: str, version: int, make: Callable[..., type], arguments: tuple[Any, ...]) -> type:
        """Return this version of a class. A new one has no attributes yet."""
        if name in self._each and self._each[name][0] == _IMPORTED:
            self._each[name] = (version, *self._each[name][1:])
        if name not in self._each or self._each[name][0] != version:
            with self._defining(name, version):
                self._each[name] = (version, by_value.build_class(make, arguments), {})
        return self._each[name][1]

    def forget_attributes(self, name: str) -> None:
        """Make the next `update` of a class set all of its attributes."""
        if name in self._each:
            digests = self._each[name][2]
            digests.update(dict.fromkeys(digests, b""))

    def update(self, name: str, attributes: dict[str, tuple[bytes, Any]], kept: Set[str]) -> None:
        """Set the attributes with new digests, and remove those that are gone, unless they are `kept`."""
        _, kind, digests = self._each[name]
        for gone in (digests.keys() - attributes.keys()) & (vars(kind).keys() - kept):
            delattr(kind, gone)
        changed = {key: value for key, (digest, value) in attributes.items() if digests.get(key) != digest}
        by_value.fill_class(kind, {key: value for key, value in changed.items() if key not in kept})
        digests.clear()
        digests.update((key, digest) for key, (digest, _) in attributes.items())
