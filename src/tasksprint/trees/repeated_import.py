"""Decides whether an import that the script has made already may do without a credential file that stays behind.

Reading such a file is an error, because the reader would otherwise take its defaults. But a worker gets the variables
that the script has set, and with the mirror also the values in its modules. So an import is told that there is no such
file if that can affect nothing else.
"""

import sys
import traceback
from types import FrameType
from typing import Any

from tasksprint.sdk.cached_results import cache_behind, entries

# The functions of python-dotenv and django-environ that only copy a file into `os.environ`.
SETTING_VARIABLES = frozenset({"load_dotenv", "read_env"})


class RepeatedImport:
    def __init__(self, *, is_mirrored: bool) -> None:
        self._is_mirrored = is_mirrored
        self._caches: set[Any] = set()  # The cached functions that have missed a file,
        self._callers: dict[str, dict[str, Any]] = {}  # and the globals of the modules on the stack at that time.

    def may_miss_file(self) -> bool:
        """Return whether the code that is running may be told that a credential file does not exist."""
        frames = [frame for frame, _ in traceback.walk_stack(sys._getframe())]
        if any(each.f_code.co_name in SETTING_VARIABLES for each in frames):
            return True
        self._caches.update(filter(None, map(_cache_of, frames)))
        self._callers |= {str(each.f_globals.get("__name__")): each.f_globals for each in frames}
        return self._is_mirrored

    def end(self) -> None:
        """Drop the cached results that lack the file, except those that the mirror corrects as a module's globals."""
        modules = (each for name, each in self._callers.items() if not name.endswith("_main__"))
        held = {id(value) for each in modules for value in each.copy().values() if _has_fields(value)}
        for cached in self._caches:
            if not all(id(result) in held for _, result in entries(cached)):
                cached.cache_clear()


def _has_fields(value: object) -> bool:
    return type(value) is dict or bool(type(value).__dictoffset__)


def _cache_of(frame: FrameType) -> Any:
    """Return the cached function or method that a frame runs, or None."""
    owner = frame.f_globals.get(frame.f_code.co_qualname.partition(".")[0])
    return cache_behind(vars(owner).get(frame.f_code.co_name) if issubclass(type(owner), type) else owner)
