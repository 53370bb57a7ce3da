"""Saves a scheduler's attributes, tasks and random generator as JSON, and restores them.

The supported types are None, bool, int, float, str, bytes, list, tuple, dict, set, frozenset, deque, Counter,
OrderedDict, defaultdict of a built-in type, Task and `random.Random`. Any other type is rejected with the attribute's
name. So is a mutable container that is referenced twice, because it would be restored as two separate objects.

JSON's own types are stored as they are. Every other value becomes an object with a single key that starts with "$".
"""

import json
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Iterable
from random import Random
from typing import Any

from tasksprint.limits import SAVE_BYTES
from tasksprint.sdk.plain import SAFE_INTEGER, nested_too_deeply
from tasksprint.sdk.scheduler import Group, Scheduler
from tasksprint.sdk.tasks import Task

_FACTORIES: dict[str, Any] = {"list": list, "dict": dict, "set": set, "int": int, "float": float, "str": str}


class CannotSave(Exception):
    """The scheduler's state cannot be saved. The message says why, and names the attribute where possible."""


def save(scheduler: Scheduler) -> str:
    """Return the scheduler's state as JSON text.

    Raises:
        CannotSave: An attribute has an unsupported type, or the state is too large or nested too deeply. Or the
            scheduler has state outside its attributes.
    """
    if loss := scheduler._tasksprint.outside_loss():
        raise CannotSave(f"the scheduler cannot be saved, because {loss}: keep its state in attributes of self")
    try:
        text = _state(scheduler)
    except RecursionError:
        raise CannotSave("an attribute holds lists or objects that are nested too deeply") from None
    if len(text) > SAVE_BYTES:
        raise CannotSave(f"the state takes {len(text)} bytes, but the limit is {SAVE_BYTES}: keep less data in self")
    problem = nested_too_deeply(text.encode())
    if problem:
        raise CannotSave(f"in the scheduler's attributes, {problem}")
    return text


def _state(scheduler: Scheduler) -> str:
    sdk = scheduler._tasksprint
    freezer = _Freezer()
    attributes = {
        name: freezer.freeze(value, f"self.{name}") for name, value in vars(scheduler).items() if name != "_tasksprint"
    }
    groups = {id(group): group for group in sdk.groups.values()}
    state = {
        "attributes": attributes,
        "next": sdk.answers.next_task,
        "finished": sdk.answers.finished,
        "now": sdk.now_ms,
        "live": _ranges(sdk.live),
        "killed": _ranges(sdk.killed),
        "groups": [[_ranges(group.waiting), list(group.held.values())] for group in groups.values()],
        "random": None if sdk.random is None else freezer.freeze(sdk.random, "self.random"),
    }
    return json.dumps(state, separators=(",", ":"))


def restore(scheduler: Scheduler, state: dict[str, Any]) -> None:
    """Replace the scheduler's state by one that `save` produced, given as decoded JSON."""
    sdk = scheduler._tasksprint
    for name in [name for name in vars(scheduler) if name != "_tasksprint"]:
        delattr(scheduler, name)
    for name, value in state["attributes"].items():
        setattr(scheduler, name, thaw(value))
    sdk.answers.next_task, sdk.answers.finished = state["next"], state["finished"]
    sdk.now_ms = state["now"]
    sdk.live, sdk.killed = set(_numbers(state["live"])), set(_numbers(state["killed"]))
    sdk.groups = {}
    for waiting, held in state["groups"]:
        group = Group()
        group.waiting = set(_numbers(waiting))
        group.held = {event["task"]: event for event in held}
        sdk.groups.update(dict.fromkeys(group.waiting, group))
    sdk.random = None if state["random"] is None else thaw(state["random"])


def _ranges(numbers: Iterable[int]) -> list[list[int]]:
    """Return the numbers as sorted [first, last] ranges, so that a million live tasks take only a few bytes."""
    ranges: list[list[int]] = []
    for number in sorted(numbers):
        if ranges and ranges[-1][1] == number - 1:
            ranges[-1][1] = number
        else:
            ranges.append([number, number])
    return ranges


def _numbers(ranges: list[list[int]]) -> Iterable[int]:
    for first, last in ranges:
        yield from range(first, last + 1)


class _Freezer:
    """Converts Python values to JSON values, and rejects mutable containers that occur twice."""

    def __init__(self) -> None:
        self._seen: dict[int, str] = {}

    def freeze(self, value: Any, where: str) -> Any:
        """Return the JSON form of a value. `where` is its path in error messages, such as "self.table[0]"."""
        kind = type(value)
        if value is None or kind in (bool, str):
            return value
        if kind is int:
            return value if -SAFE_INTEGER <= value <= SAFE_INTEGER else {"$int": str(value)}
        if kind is float:
            return value if value - value == 0 else {"$float": repr(value)}
        if kind is Task:
            return {"$task": [value.number, value.name]}
        if kind is bytes:
            return {"$bytes": value.hex()}
        self._check_unique(value, where)
        return self._container(value, kind, where)

    def _check_unique(self, value: Any, where: str) -> None:
        if isinstance(value, tuple | frozenset):
            return
        before = self._seen.setdefault(id(value), where)
        if before != where:
            raise CannotSave(f"{where} is the same object as {before}, but would be restored as a separate copy")

    def _container(self, value: Any, kind: type, where: str) -> Any:
        if kind is list:
            return self._items(value, where)
        if kind is dict:
            return self._dict(value, where)
        if kind is tuple:
            return {"$tuple": self._items(value, where)}
        if kind is set or kind is frozenset:
            return {f"${kind.__name__}": self._items(_stable_order(value), where)}
        if kind is deque:
            return {"$deque": [self._items(value, where), value.maxlen]}
        if kind is Counter or kind is OrderedDict:
            return {f"${kind.__name__}": self._pairs(value, where)}
        if kind is defaultdict and getattr(value.default_factory, "__name__", "") in _FACTORIES:
            return {"$defaultdict": [value.default_factory.__name__, self._pairs(value, where)]}
        if kind is Random:
            version, numbers, gauss = value.getstate()
            return {"$random": [version, list(numbers), gauss]}
        raise CannotSave(f"{where} is a {kind.__module__}.{kind.__qualname__}, which the SDK cannot save")

    def _items(self, values: Iterable[Any], where: str) -> list[Any]:
        return [self.freeze(value, f"{where}[{index}]") for index, value in enumerate(values)]

    def _pairs(self, value: dict[Any, Any], where: str) -> list[Any]:
        return [[self.freeze(key, where), self.freeze(item, f"{where}[{key!r}]")] for key, item in value.items()]

    def _dict(self, value: dict[Any, Any], where: str) -> Any:
        if all(type(key) is str and not key.startswith("$") for key in value):
            return {key: self.freeze(item, f"{where}[{key!r}]") for key, item in value.items()}
        return {"$dict": self._pairs(value, where)}


def _stable_order(values: Iterable[Any]) -> list[Any]:
    """Return a set's items sorted, if they are comparable, so that their order does not depend on the set's history."""
    try:
        return sorted(values)
    except TypeError:
        return list(values)


def thaw(value: Any) -> Any:
    """Convert a value that `freeze` produced back to the original Python value."""
    if isinstance(value, list):
        return [thaw(item) for item in value]
    if not isinstance(value, dict):
        return value
    if len(value) == 1:
        ((tag, content),) = value.items()
        if tag.startswith("$"):
            return _THAWED[tag](content)
    return {key: thaw(item) for key, item in value.items()}


def _thaw_pairs(pairs: list[Any]) -> list[tuple[Any, Any]]:
    return [(thaw(key), thaw(item)) for key, item in pairs]


def _thaw_random(state: list[Any]) -> Random:
    source = Random()
    source.setstate((state[0], tuple(state[1]), state[2]))
    return source


_THAWED: dict[str, Any] = {
    "$int": int,
    "$float": float,
    "$task": lambda content: Task(content[0], content[1]),
    "$bytes": bytes.fromhex,
    "$tuple": lambda content: tuple(thaw(content)),
    "$set": lambda content: set(thaw(content)),
    "$frozenset": lambda content: frozenset(thaw(content)),
    "$deque": lambda content: deque(thaw(content[0]), content[1]),
    "$dict": lambda content: dict(_thaw_pairs(content)),
    "$Counter": lambda content: Counter(dict(_thaw_pairs(content))),
    "$OrderedDict": lambda content: OrderedDict(_thaw_pairs(content)),
    "$defaultdict": lambda content: defaultdict(_FACTORIES[content[0]], _thaw_pairs(content[1])),
    "$random": _thaw_random,
}
