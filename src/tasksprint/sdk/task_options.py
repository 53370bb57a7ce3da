"""The options of a task, declared once.

`Scheduler.start_task`, `Executor.options` and the scheduler protocol all take their names, defaults and limits from
`TaskOptions`. ARCHITECTURE.md says how to add one.
"""

import operator
from collections.abc import Callable, Iterable, Mapping
from typing import Annotated, Any, NamedTuple, TypedDict

from tasksprint.limits import (
    CACHE_CHARS,
    CORES_MAX,
    GPUS_MAX,
    LABELS_MAX,
    MEMORY_MAX,
    NAME_CHARS,
    PERMITS_MAX,
    RETRIES_MAX,
    TASK_REPLICAS_MAX,
)
from tasksprint.sdk.sizes import in_bytes

TIMEOUT_MAX_S = 1e9


class Option(NamedTuple):
    """The default and the valid values of one option.

    `least` and `most` are the minimum and maximum of a number. For a list or a string, `most` is the maximum length.
    """

    kind: str  # The type of the option's value, as a key of `_CHECKS`.
    default: Any
    least: int = 0
    most: int = 0


class TaskOptions(TypedDict, total=False):
    """The options of a task, which both schedulers and Executors accept. docs/task-options.md describes them."""

    cores: Annotated[int, Option("count", 1, most=CORES_MAX)]
    memory: Annotated[int | str, Option("size", 0, most=MEMORY_MAX)]
    gpus: Annotated[int, Option("count", 0, most=GPUS_MAX)]
    labels: Annotated[Iterable[str], Option("names", (), most=LABELS_MAX)]
    retries: Annotated[int, Option("count", 3, most=RETRIES_MAX)]
    timeout_s: Annotated[float | None, Option("seconds", None)]
    side_effects: Annotated[bool, Option("flag", False)]
    cache: Annotated[str, Option("version", "", most=CACHE_CHARS)]
    replicas: Annotated[int, Option("count", 1, least=1, most=TASK_REPLICAS_MAX)]
    quorum: Annotated[int, Option("count", 1, least=1, most=TASK_REPLICAS_MAX)]
    same_processor: Annotated[bool, Option("flag", False)]
    limit: Annotated[tuple[str, int] | None, Option("named count", None, least=1, most=PERMITS_MAX)]


OPTIONS: dict[str, Option] = {name: hint.__metadata__[0] for name, hint in TaskOptions.__annotations__.items()}
DEFAULTS: dict[str, Any] = {name: option.default for name, option in OPTIONS.items()}


def updated(options: Mapping[str, Any], changes: Mapping[str, Any]) -> dict[str, Any]:
    """Validate `changes`, and return a copy of `options` with the changes applied. Sizes are converted to bytes.

    Raises:
        TypeError: A value has the wrong type.
        ValueError: A value is out of range, or two options contradict each other.
    """
    result = dict(options)
    for name, value in changes.items():
        option = OPTIONS[name]
        result[name] = _CHECKS[option.kind](name, value, option)
    if result["quorum"] > result["replicas"]:
        raise ValueError(f"quorum={result['quorum']} cannot be more than replicas={result['replicas']}")
    if result["limit"] and result["replicas"] > 1:
        raise ValueError("a task with a limit runs on one machine at a time, so it cannot have replicas")
    return result


def whole_number(name: str, value: Any) -> int:
    """Return the value as an `int`. NumPy's integers are accepted; other types raise TypeError."""
    try:
        return int(operator.index(value))
    except TypeError:
        raise TypeError(f"{name}={value!r} must be a whole number") from None


def _count(name: str, value: Any, option: Option) -> int:
    number = whole_number(name, value)
    if not option.least <= number <= option.most:
        raise ValueError(f"{name}={number} must be from {option.least} to {option.most}")
    return number


def _seconds(name: str, value: Any, option: Option) -> float | None:
    if value is None:
        return None
    if not hasattr(value, "__float__") or not 0 < value <= TIMEOUT_MAX_S:
        raise ValueError(f"{name}={value!r} must be a number of seconds above 0, or None for no limit")
    return value if type(value) is int else float(value)


def _names(name: str, value: Any, option: Option) -> tuple[str, ...]:
    if isinstance(value, str):
        raise TypeError(f"{name} must be a list of names: write {name}=[{value!r}]")
    names = tuple(value)
    if not all(isinstance(each, str) and each for each in names):
        raise TypeError(f"{name}={value!r} must be a list of names")
    if len(names) > option.most:
        raise ValueError(f"{len(names)} {name} are given, but at most {option.most} are allowed")
    return names


def _version(name: str, value: Any, option: Option) -> str:
    if not isinstance(value, str):
        raise TypeError(f'{name}={value!r} must be a string that names a version of the function, such as "v1"')
    return value


def _named_count(name: str, value: Any, option: Option) -> tuple[str, int] | None:
    if value is None:
        return None
    if not (isinstance(value, tuple | list) and len(value) == 2 and isinstance(value[0], str)):
        raise TypeError(f'{name}={value!r} must be a name and a count, such as {name}=("db", 4)')
    if not 1 <= len(value[0]) <= NAME_CHARS or not value[0].isprintable():
        raise ValueError(f"the name in {name}={value!r} must have 1 to {NAME_CHARS} printable characters")
    return str(value[0]), _count(f"{name}[1]", value[1], option)


_CHECKS: dict[str, Callable[[str, Any, Option], Any]] = {
    "count": _count,
    "size": lambda name, value, option: _count(name, in_bytes(value), option),
    "seconds": _seconds,
    "names": _names,
    "version": _version,
    "named count": _named_count,
    "flag": lambda name, value, option: bool(value),
}
