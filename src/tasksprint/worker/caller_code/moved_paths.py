"""Relates the paths of a worker's unpacked packages to the script's, so that a path from `__file__` stays valid."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
from operator import is_
from pathlib import PurePath
from types import ModuleType
from typing import Any, NamedTuple

from tasksprint.worker.pickling import layout


class MovedPaths(NamedTuple):
    folder: str  # The directory below which all packages are unpacked.
    by_origin: Mapping[str, str]  # The local path of each top-level package or module, by its path in the script.

    def local(self, path: str) -> str:
        for origin, moved in self.by_origin.items():
            if path == origin or path.startswith(origin + os.sep):
                return moved + path[len(origin) :]
        return path

    def are_same(self, own: Any, original: Any) -> bool:
        """Return whether a value is a path among the unpacked files, and the script's value is the same path there."""
        return any(kind is type(original) and text == str(original) for kind, text in self._originals(own))

    def move_in(self, copy: Any, own: Any) -> None:
        """Give the copy of the script's object the local paths that the worker's own has, as in a template loader."""
        parts = (it for _, values in (_holders(own) if self.by_origin else ()) for it in values)
        found = {original: each for each in parts for original in self._originals(each)}

        def moved(value: Any) -> Any:
            if type(value) is tuple:
                return value if all(map(is_, items := tuple(map(moved, value)), value)) else items
            return found.get((type(value), str(value)), value) if _is_text(value) else value

        for holder, values in _holders(copy) if found else ():
            layout.replace_in(holder, {id(it): new for it in values if (new := moved(it)) is not it})

    def _originals(self, own: Any) -> Iterator[tuple[type, str]]:
        """If a value is a path among the unpacked files, yield the type and text that the script may have for it."""
        for origin, moved in self.by_origin.items() if _is_text(own) else ():
            # A path may lead out of the unpacked files, as `Path(__file__).parents[2]` does.
            for _ in range(moved.count(os.sep) - self.folder.count(os.sep) + 2):
                if moved in str(own):
                    yield type(own), str(own).replace(moved, origin)
                origin, moved = os.path.dirname(origin), os.path.dirname(moved)


def _is_text(value: Any) -> bool:
    return issubclass(type(value), str | PurePath)


def _holders(root: Any) -> Iterator[tuple[Any, Iterable[Any]]]:
    """Yield the objects in another, with the values of their fields. Paths, classes and modules are not entered."""
    closed = set[int]()
    for _, holder, part in list(islice(layout.walk(root), layout.SEARCHED_OBJECTS)):
        if id(holder) in closed or issubclass(type(part), PurePath | type | ModuleType):
            closed.add(id(part))
        else:
            yield part, layout.fields_of(part).values()
