"""Makes `__main__` lead to the script's globals when a tool runs the script in a namespace of its own.

`python -m cProfile` does that before Python 3.14, and so does `runpy.run_module`. A child that `multiprocessing` has
spawned has only a copy of the globals in its `__main__`. The script's functions would then each get a private copy of
their globals, and miss what the initializer sets. Pickles name `__main__` in both directions, so it must be replaced.
"""

from __future__ import annotations

import sys
from typing import Any

from tasksprint.executor.caller_code.imported_code import functions_in, functions_of
from tasksprint.executor.caller_code.script_code import running_frames
from tasksprint.worker.pickling.module_locations import SPAWNED, is_user_path


class _Script:
    """Stands for a module, because `ModuleType` cannot adopt an existing dict."""

    __spec__ = None


def redirect() -> None:
    main, script = sys.modules["__main__"], _Script()
    namespace = _of_spawned(main) if vars(main).get("__name__") == SPAWNED else _run_by(main)
    if namespace is not None and namespace is not vars(main):
        script.__dict__ = namespace
        sys.modules.update(dict.fromkeys(["__main__", SPAWNED], script))  # type: ignore[arg-type]


def _of_spawned(main: Any) -> dict[str, Any] | None:
    return next((it.__globals__ for it in functions_in(main) if it.__globals__.get("__name__") == SPAWNED), None)


def _run_by(main: Any) -> dict[str, Any] | None:
    """Return the globals of the script that a tool is running. A module with functions of the user's is no tool."""
    scopes = [each.f_globals for each in running_frames() if each.f_code.co_name == "<module>"]
    scopes = [each for each in reversed(scopes) if each.get("__name__") == "__main__"]
    found = next((each for each in scopes if each is not scopes[0]), None)
    if found is None or type(main) is _Script:
        return found
    is_users = any(is_user_path(each.__code__.co_filename, 0) for each in functions_of(main))
    return found if scopes[0] is vars(main) and not is_users else None
