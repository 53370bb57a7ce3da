"""What a worker process must have in common with its caller before it runs a call.  This is part of stored calls."""

from __future__ import annotations

import sys
import warnings
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from tasksprint.apps.calls.user_code import Archive, Module

Blob = str | int  # a pickle as text, or the number of the input that holds it
Filter = tuple[str, Any, str, Any, int]  # an entry of `warnings.filters`, with the full name of its category
ProcessSetting = tuple[str, str, tuple[Any, ...], dict[str, Any]]  # a call: module, function, arguments, keywords


class Setup(NamedTuple):
    """The part that is fixed for the life of an Executor, and that a process applies once."""

    caller: str  # tells apart the Executors that continue the same named work
    environment: Mapping[str, str | None]  # None removes a variable
    requirements: Sequence[str]
    initializer: tuple[Blob, Blob] | None  # the function with its arguments, and their table of the script's globals
    main: Mapping[str, Any]  # attributes of the script's module
    argv: Sequence[str]
    calls_per_process: int  # 0: no limit
    warning_filters: Sequence[Filter] | None
    process_settings: Sequence[ProcessSetting]
    # The rest is for a local cluster only.
    folder: str = ""
    loggers: Mapping[str, tuple[int, bool, bool]] = {}  # name → (level, propagates, has handlers)
    logging_disabled: int = 0


class Context(NamedTuple):
    setup: Setup
    path: Sequence[str]  # `sys.path`, on a local cluster
    modules: Mapping[str, Module]
    archives: Sequence[Archive]
    authkey: bytes = b""  # for the proxies of a `multiprocessing.Manager`


def describe_filters() -> list[Filter]:
    """Return the warning filters in a form that can be applied without importing the modules of their categories."""
    return [
        (action, message, _full_name(category), module, line)
        for action, message, category, module, line in warnings.filters
    ]


def apply_filters(filters: Sequence[Filter]) -> None:
    warnings.resetwarnings()
    entries: Any = warnings.filters
    for action, message, name, module, line in filters:
        where, _, short = name.partition(":")
        category = getattr(sys.modules["builtins"], short, None) if where == "builtins" else None
        entries.append((action, message, category or _Category(name, (Warning,), {}), module, line))


class _Category(type):
    """The class of a stand-in for a warning category, which matches the subclasses of the category with its name."""

    def __subclasscheck__(cls, subclass: type) -> bool:
        return any(_full_name(each) == cls.__name__ for each in subclass.__mro__)


def _full_name(category: Any) -> str:
    if isinstance(category, tuple):  # `issubclass` accepts several, and some libraries make use of that
        category = category[0]
    return f"{category.__module__}:{category.__qualname__}"
