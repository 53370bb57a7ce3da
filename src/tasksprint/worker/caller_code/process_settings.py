"""Process-wide settings that affect computations, and that the workers of a forked process pool would inherit."""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple

from tasksprint.worker.caller_code.context import ProcessSetting


class _Setting(NamedTuple):
    module: str
    setter: str
    # A function that reads the current value from the module, as the setter's argument or a dict of its keyword
    # arguments.
    read: Callable[[Any], Any]
    default: Any


_NUMPY_ERRORS = {"divide": "warn", "over": "warn", "under": "ignore", "invalid": "warn"}
_SETTINGS = [
    _Setting("sys", "setrecursionlimit", lambda it: it.getrecursionlimit(), 1_000),
    _Setting("sys", "set_int_max_str_digits", lambda it: it.get_int_max_str_digits(), 4_300),
    _Setting("csv", "field_size_limit", lambda it: it.field_size_limit(), 131_072),
    _Setting("socket", "setdefaulttimeout", lambda it: it.getdefaulttimeout(), None),
    _Setting("numpy", "seterr", lambda it: it.geterr(), _NUMPY_ERRORS),
]
MODULES = frozenset(["decimal", *(each.module for each in _SETTINGS)])
Arguments = tuple[tuple[Any, ...], dict[str, Any]]


def read(name: str, *, only_changed: bool = False) -> dict[str, Arguments]:
    """Return the setters of a module, and the arguments with which they reproduce its present settings."""
    found: dict[str, Arguments] = {}
    for module, setter, get, default in _SETTINGS:
        with suppress(KeyError, AttributeError):  # The module is not imported, or its import is still in progress.
            if module == name and ((value := get(sys.modules[module])) != default or not only_changed):
                found[setter] = ((), value) if isinstance(value, dict) else ((value,), {})
    if name == "decimal" and (decimal := sys.modules.get(name)) is not None:
        context = decimal.getcontext().copy()
        context.clear_flags()
        if not only_changed or repr(context) != repr(decimal.DefaultContext):
            found["setcontext"] = (context,), {}
    return found


def changed() -> list[ProcessSetting]:
    """Return the setter calls that reproduce the script's non-default settings in a worker."""
    found = [
        (name, setter, *call) for name in sorted(MODULES) for setter, call in read(name, only_changed=True).items()
    ]
    if (logging := sys.modules.get("logging")) is not None:
        names = logging.getLevelNamesMapping().items()
        found += [("logging", "addLevelName", (level, name), {}) for name, level in names if not hasattr(logging, name)]
    return found
