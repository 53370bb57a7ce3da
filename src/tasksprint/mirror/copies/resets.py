"""Chooses the globals that a worker loads again for each of joblib's batches, so that none sees another's changes.

loky gives each batch a copy of the globals. Here, a global in which the initializer has stored something belongs to
the worker instead, and so does every global that it holds. They are found by their pickles, and not by
`initializer_stores`, which overlooks what it cannot move into a new version.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from itertools import islice
from typing import Any

from tasksprint.mirror.copies.script import Script
from tasksprint.pickling import by_value, layout, trial_copies
from tasksprint.pickling.layout import MISSING, SET_BY_PYTHON


class Resets:
    def __init__(self, script: Script) -> None:
        self._script, self._namespace = script, vars(script.module)
        self._of_initializer: set[str] = set()
        self._held: dict[int, Any] = {}  # The parts of those, by `id`.

    @contextmanager
    def initializing(self) -> Iterator[None]:
        """Note the globals that the block, which runs the initializer, assigns or changes."""
        before = {name: (value, _digest(value)) for name, value in self._globals().items()}
        yield
        for name, value in self._globals().items():
            old, digest = before.get(name, (MISSING, b""))
            if value is not old or not digest or digest != _digest(value):
                self._of_initializer.add(name)
                parts = (part for *_, part in islice(layout.walk(value), layout.SEARCHED_OBJECTS))
                self._held |= {id(part): part for part in parts if layout.has_identity(type(part))}

    def reset(self) -> bool:
        """Undo what calls have done to the globals. Return whether the table must be loaded again for that."""
        # A marker such as `MISSING = object()` has no state, and a module may hold it.
        held = {name for name, each in self._globals().items() if id(each) in self._held or type(each) is object}
        return self._script.outdate_except(self._of_initializer | held)

    def _globals(self) -> dict[str, Any]:
        return {name: each for name, each in self._namespace.copy().items() if name not in SET_BY_PYTHON}


def _digest(value: Any) -> bytes:
    """Return the digest of a value without the functions and classes that it refers to, or `b""`."""
    if issubclass(type(value), by_value.NAMED):
        value = [*layout.fields_of(value).values()]
    return trial_copies.digest(value, _number_of_code)


def _number_of_code(part: Any) -> int | None:
    return id(part) if issubclass(type(part), by_value.NAMED) or layout.is_descriptor(type(part)) else None
