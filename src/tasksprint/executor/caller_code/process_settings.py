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


def changed() -> list[ProcessSetting]:
    """Return the setter calls that reproduce the script's non-default settings in a worker."""
    found: list[ProcessSetting] = []
    for module, setter, read, default in _SETTINGS:
        with suppress(KeyError, AttributeError):  # The module is not imported, or its import is still in progress.
            if (value := read(sys.modules[module])) != default:
                found.append((module, setter, (), value) if isinstance(value, dict) else (module, setter, (value,), {}))
    if (decimal := sys.modules.get("decimal")) is not None:
        context, usual = decimal.getcontext().copy(), decimal.DefaultContext.copy()
        context.clear_flags()
        if repr(context) != repr(usual):
            found.append(("decimal", "setcontext", (context,), {}))
    if (logging := sys.modules.get("logging")) is not None:
        names = logging.getLevelNamesMapping().items()
        found += [("logging", "addLevelName", (level, name), {}) for name, level in names if not hasattr(logging, name)]
    return found
