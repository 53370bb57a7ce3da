"""The caller's process state that a worker must reproduce before it runs a call.

These records are pickled into stored calls, so their fields must not change. A new field needs a default.
"""

import sys
import warnings
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from tasksprint.worker.caller_code.user_code import Archive, Module
from tasksprint.worker.settings import ProcessSetting
from tasksprint.worker.time_zone import Zone

Blob = str | int  # Either a pickle encoded as text, or the number of the task input that holds the pickle.
Filter = tuple[str, Any, str, Any, int]  # An entry of `warnings.filters`, with the full name of its category.


class Setup(NamedTuple):
    """The settings that are fixed for the life of an Executor. A worker process applies them once."""

    caller: str  # The ID of this Executor, which distinguishes it from others that resume the same named job.
    # The environment variables to set in the worker. A value of None removes the variable.
    environment: Mapping[str, str | None]
    requirements: Sequence[str]  # Legacy: calls that were stored before release 0.6 have this instead of a plan.
    # Two pickles: the Executor's initializer with its arguments, and the globals of the caller's script that they need.
    initializer: tuple[Blob, Blob] | None
    # The attributes to set on the worker's `__main__` module, copied from the caller's script.
    main: Mapping[str, Any]
    argv: Sequence[str]
    calls_per_process: int  # The maximum number of calls that one worker process runs, or 0 for no limit.
    warning_filters: Sequence[Filter] | None
    process_settings: Sequence[ProcessSetting]
    folder: str = ""  # The working directory, on a local cluster.
    # Logger name → (level, propagates, has handlers). See `loggers.DISABLED` for the level.
    loggers: Mapping[str, tuple[int, bool, bool]] = {}
    logging_disabled: int = 0
    custom_loggers: Sequence[str] = ()  # The loggers that have a class of their own.
    reads_output: bool = False  # Whether the script reads `wire.call_output`. Legacy: false in calls before 0.7.
    resets_globals: bool = False  # Whether each call starts with the script's globals, as a batch of joblib does.
    time_zone: Zone | None = None  # None on a local cluster, whose workers inherit it.
    watch: tuple[Any, ...] = ()  # With `resume=`, the fields of `uses.watch.Watch`.
    programs: bytes = b""  # Unless the cluster is local, the checksums of the names on the script's PATH.
    of_shell: Sequence[str] = ()  # The names in `environment` that give way to a machine's `--pass-env`.
    numbers_before: int = 0  # It is added to the number of each worker, so that the script's next pool has others.


class Context(NamedTuple):
    """The setup of a worker, together with the caller's import path and code, which may change between calls."""

    setup: Setup
    path: Sequence[str]  # The caller's `sys.path`, on a local cluster.
    modules: Mapping[str, Module]
    archives: Sequence[Archive]
    authkey: bytes = b""  # The key that proxies of a `multiprocessing.Manager` authenticate with.
    # The script's state, from a `StateSender`. Its type selects the `StateReceiver`. Calls of 0.3 have none.
    imports: object = None
    directory: tuple[Any, ...] = ()  # The script's `Scope`, unless the cluster is local and there are no outputs.
    is_named: bool = False  # Whether the script may be gone, so that it cannot send a call again.


def understood(context: Any) -> Any:
    """Legacy: the pickle of a context of releases 0.4 to 0.6 calls this."""
    return context


def describe_filters() -> list[Filter]:
    """Return the warning filters in a form that can be applied without importing the modules of their categories."""
    return [
        (action, message, _full_name(each), module, line)
        for action, message, category, module, line in warnings.filters
        for each in (category if isinstance(category, tuple) else [category])  # `issubclass` accepts a tuple too.
    ]


def apply_filters(filters: Sequence[Filter]) -> None:
    warnings.resetwarnings()
    entries: Any = warnings.filters
    for action, message, name, module, line in filters:
        where, _, short = name.partition(":")
        category = getattr(sys.modules["builtins"], short, None) if where == "builtins" else None
        entries.append((action, message, category or _Category(name, (Warning,), {}), module, line))


class _Category(type):
    """The metaclass of a stand-in warning category, which matches the real category and its subclasses by name."""

    def __subclasscheck__(cls, subclass: type) -> bool:
        return any(_full_name(each) == cls.__name__ for each in subclass.__mro__)


def _full_name(category: Any) -> str:
    return f"{category.__module__}:{category.__qualname__}"
