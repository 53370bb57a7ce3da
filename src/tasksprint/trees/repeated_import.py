"""Decides whether an import that the script has made already may do without a file that stays behind.

Missing such a file is an error, because the reader would otherwise take its defaults. But a worker gets the variables
that the script has set, and with the mirror also the values in its modules.
"""

import sys
from collections.abc import Iterator
from typing import Any

from tasksprint.sdk.cached_results import cache_behind, entries

# The globals of a module that has python-dotenv or django-environ copy a file into `os.environ`.
SETTING_VARIABLES = frozenset({"load_dotenv", "dotenv", "environ"})


class RepeatedImport:
    def __init__(self) -> None:
        self._before = set(sys.modules)

    def sets_variables(self) -> bool:
        """Return whether the import reads hidden files to set variables, and so is right without the mirror too."""
        return any(not SETTING_VARIABLES.isdisjoint(_not_of_os(each)) for _, each in self._namespaces())

    def clear_caches(self) -> None:
        """Drop the cached results that may lack a file, except those that the mirror corrects as globals."""
        namespaces = dict(self._namespaces())
        modules = (each for name, each in namespaces.items() if not name.endswith("_main__"))
        held = {id(value) for each in modules for value in each.values() if _has_fields(value)}
        for cached in (it for each in namespaces.values() for it in _caches_in(each)):
            if not all(id(result) in held for _, result in entries(cached)):
                cached.cache_clear()

    def _namespaces(self) -> Iterator[tuple[str, dict[str, Any]]]:
        """Yield the globals of the user's modules that the import may have run, or is still running."""
        for name, module in sys.modules.copy().items():
            own = object.__getattribute__(module, "__dict__") if type(module) is type(sys) else {}
            is_running = getattr(own.get("__spec__"), "_initializing", False) or name.endswith("_main__")
            is_users = "-packages/" not in str(own.get("__file__")) and name.partition(".")[0] not in _NOT_USERS
            if is_users and (is_running or name not in self._before):
                yield name, own.copy()


_NOT_USERS = sys.stdlib_module_names | {"tasksprint"}


def _not_of_os(namespace: dict[str, Any]) -> set[str]:
    return {name for name, each in namespace.items() if each is not sys.modules["os"].environ}


def _has_fields(value: object) -> bool:
    return type(value) is dict or bool(type(value).__dictoffset__)


def _caches_in(namespace: dict[str, Any]) -> Iterator[Any]:
    """Yield the cached functions and methods."""
    for value in namespace.values():
        members = list(vars(value).values()) if issubclass(type(value), type) else [value]
        yield from filter(None, map(cache_behind, members))
