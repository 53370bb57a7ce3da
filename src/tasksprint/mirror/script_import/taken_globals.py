"""Gives the script's later changes to the globals that a worker takes from an import of the script.

Assignments arrive, and so does a changed container, as in `template.globals.update(a=1)`. What an object's own methods
change does not. A call raises if its pickle shows a change between two calls, if the guarded code has run a one-time
setup on it, or has started a generator or filled a database in memory before the first call.
"""

from collections import ChainMap, Counter, OrderedDict, defaultdict, deque
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import reduce
from inspect import getgeneratorstate
from itertools import islice
from types import GeneratorType
from typing import Any, NamedTuple

from tasksprint.mirror import databases_in_memory, differences
from tasksprint.pickling import layout, transient, trial_copies, unpickling
from tasksprint.pickling.layout import Route, Step

SOURCE = "$script.code"  # The entry of a table that holds the script.
ARRAYS_MAX = 100
# What the methods of these classes do can be repeated.
CONTAINERS = (dict, list, set, deque, defaultdict, OrderedDict, ChainMap, Counter)


class Source(NamedTuple):
    """The entry SOURCE. It travels as a plain tuple."""

    code: bytes
    changes: Mapping[str, Any]  # The arguments for `TakenGlobal.update`, or None for a global that must not be taken.
    taken: Sequence[str]  # The globals for which a worker that has imported the script uses no copy.
    rebound: Sequence[str]  # The globals that may be other objects by now.
    setups: Sequence[tuple[str, Route]]  # See `compare_setups`.
    states: Mapping[str, str]  # See `state_of`.
    is_needed: bool  # Whether the copies are known not to be enough. Otherwise the worker finds out.
    connections: Sequence[tuple[str, Route, Sequence[tuple[str, int]]]] = ()  # The global, the route and the settings.
    attributes: Sequence[tuple[str, Route, str]] = ()  # The global, the route to an array in it, and `attributes_of`.


class TakenGlobal:
    """A global that this process has taken from the import, and the script's changes that it has received."""

    def __init__(self, value: Any) -> None:
        self.value = value
        self._version, self._parts = b"", dict[Any, bytes]()

    def update(self, version: bytes, parts: Sequence[tuple[Any, bytes]] = (), methods: Sequence[str] = ()) -> None:
        """Set the parts that the script has changed since the last time. They must explain a new version."""
        changed = {key: data for key, data in parts if self._parts.get(key) != data}
        if methods and not changed and self._version not in (b"", version):
            differences.note(
                f"the script has changed a global that the workers take from an import of the script, perhaps with "
                f"{methods[0]}(), and the change does not reach them: make it outside the guard, or in an initializer"
            )
        self._version, self._parts = version, self._parts | changed
        for ((*route, last), is_in_place), data in changed.items():
            with suppress(AttributeError, LookupError):  # The script has replaced an object on the route.
                holder, new = reduce(follow, route, self.value), unpickling.loads(data)
                if is_in_place and trial_copies.overwrite(follow(holder, last), new):
                    continue
                if isinstance(last, tuple):
                    holder[last[0]] = new
                elif not layout.is_atom(new) or not layout.is_same_atom(new, getattr(holder, last, layout.MISSING)):
                    setattr(holder, last, new)


def is_set(flag: Any) -> bool:
    return type(flag) in (bool, *CONTAINERS) and bool(flag)


def compare_setups(setups: Iterable[tuple[str, Route]], imported: dict[str, Any]) -> None:
    """Note the flags that are set in the script but not by its import. Calls get the flags without their effects."""
    for function, (top, *rest) in setups:
        if not is_set(layout.follow(imported.get(str(top)), rest)):
            differences.note(
                f"the script has run the one-time setup in {function} on an object that the workers take from an "
                "import of the script, which lacks its effects: move the call out of the guard, or into an initializer"
            )


def state_of(value: Any) -> str:
    """Return whether a generator has started, or how many rows a SQLite connection has changed, or else "".

    For an object that holds databases in memory, such as a SQLAlchemy engine, it is the sum of theirs.
    """
    with suppress(Exception):  # A connection may be closed.
        if type(value) is layout.global_at("sqlite3", "Connection"):
            return str(value.total_changes)
        if found := databases_in_memory.held_by(value):
            return str(databases_in_memory.changes_of(found))
    return getgeneratorstate(value) if type(value) is GeneratorType else ""


def compare_state(name: str, of_script: str, imported: Any) -> None:
    """Note if an imported object lacks state that no pickle shows. A database in a file has its state there."""
    if state_of(imported) == of_script:
        return
    if type(imported) is GeneratorType or any(
        map(transient.state_of_handle, [imported, *databases_in_memory.held_by(imported)])
    ):
        differences.note(
            f"the workers take the global {name!r} from an import of the script, so it is not in the state that it has "
            "in the script: prepare it outside the guard or in an initializer, or pass its data as an argument"
        )


def arrays_in(value: Any) -> list[Route]:
    """Return the routes to the first arrays in a global that have attributes, which their pickles leave out."""
    base = layout.global_at("numpy", "ndarray")
    parts = islice(layout.walk(value), layout.SEARCHED_OBJECTS if base is not layout.MISSING else 0)
    return [route for route, _, part in parts if issubclass(type(part), base) and layout.own_dict(part)][:ARRAYS_MAX]


def attributes_of(array: Any) -> str:
    return ascii(sorted((name, each) for name, each in layout.own_dict(array).items() if layout.is_atom(each)))


def compare_attributes(name: str, route: Route, of_script: str, imported: Any) -> None:
    if attributes_of(layout.follow(imported, route)) != of_script:
        differences.note(
            f"an attribute of {name}{''.join(map(layout.step_text, route))} is different in a worker's import of the "
            f"script, and the array's pickle leaves it out: set it {differences.IN_INITIALIZER}"
        )


def follow(value: Any, step: Step) -> Any:
    return value[step[0]] if isinstance(step, tuple) else getattr(value, str(step))
