"""Tells whether other threads of a worker run the user's code during an import, for which the modules are rewound."""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterable, Iterator
from types import FrameType
from typing import Any

from tasksprint.worker.caller_code.resolved_paths import is_user_scope
from tasksprint.worker.pickling.layout import own_dict


def positions() -> dict[int, FrameType]:
    """Return the innermost frame of each other thread."""
    return {thread: top for thread, top in sys._current_frames().items() if thread != threading.get_ident()}


def scopes(tops: Iterable[FrameType | None]) -> Iterator[dict[str, Any]]:
    """Yield the globals of some frames, and of their callers."""
    for frame in tops:
        while frame:
            yield frame.f_globals
            frame = frame.f_back


def may_have_run(before: dict[int, FrameType]) -> bool:
    """Return whether one has run the user's code since `positions` was called. Waiting in a library does not count."""
    after = positions()
    waiting = {thread for thread, top in before.items() if after.get(thread) is top and not _is_users(top.f_globals)}
    others = (top for thread, top in [*before.items(), *after.items()] if thread not in waiting)
    return any(map(_is_users, scopes(others)))


def _is_users(scope: dict[str, Any]) -> bool:
    """The node's own entry point is also named `__main__`, but the script has taken its place in `sys.modules`."""
    return is_user_scope(scope) and scope is own_dict(sys.modules.get(scope["__name__"]))
