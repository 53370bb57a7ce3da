"""Notices which environment variables a worker asks for, so that `cache` and `resume=` know what a result depends on.

A call can use what an import or an earlier call has asked for, so a request counts for all later calls too.
Going through all variables asks for EVERY, and so does starting another program.
"""

import os
import resource
import sys
import zlib
from collections.abc import Callable
from types import FrameType
from typing import Any

from tasksprint.pickling.module_locations import SCRIPT_NAMES, may_be_user_module

EVERY = b"="  # After a prefix, it stands for all variables that have it. No name contains this character.
# These modules go through all variables, but use only those with a prefix.
PREFIXES = {"numba.core.config": b"NUMBA_", "dask.config": b"DASK_", "fsspec.config": b"FSSPEC_"}
CHECKSUM_BYTES = 4
# The packages through which code asks. `posixpath` has `expandvars`.
GO_BETWEENS = ("os", "collections", "_collections_abc", "posixpath", "subprocess", "asyncio")
# The modules that call the user's function, which may be `os.getenv` or `os.system` itself.
CALLERS = (
    "tasksprint.worker.calls", "tasksprint.worker.nested_calls", "tasksprint.worker.integrations.pool_functions",
    "tasksprint.executor.map.map_iterator", "joblib.parallel", "dask._task_spec",
)  # fmt: skip
_WRAPPERS = "tasksprint.worker.variables"


class Asked:
    """The requests of this process."""

    def __init__(self) -> None:
        self.names: dict[bytes, bool] = {}  # Whether the user's own code has asked for each.
        self.on_new: Callable[[bytes], None] = lambda name: None
        self._listed: set[tuple[str, Any]] = set()  # The next such request of a module is a part of its copy.
        self._faults_of_children: int | None = None

    def watch(self) -> None:
        """Patch the class of `os.environ` and `os.environb`. All of its other methods that read use these two."""
        if self._faults_of_children is not None:
            return
        self.ignore_ended_children()
        kind: Any = type(os.environ)
        get, iterate = kind.__getitem__, kind.__iter__

        def noting_get(environment: Any, name: Any) -> Any:
            key = environment.encodekey(name)
            if not self.names.get(key) and (module := asker(sys._getframe(1))) is not None:
                if (module, name) in self._listed:
                    self._listed.discard((module, name))
                else:
                    self.add(key, is_users=is_users_module(module))
            return get(environment, name)

        def noting_iterate(environment: Any) -> Any:
            names = list(iterate(environment))
            if (module := asker(sys._getframe(1))) is not None:
                self.add(PREFIXES.get(module, b"") + EVERY, is_users=False)
                self._listed = {(module, each) for each in names}
            return iter(names)

        kind.__getitem__, kind.__iter__ = noting_get, noting_iterate

    def add(self, name: bytes, *, is_users: bool) -> None:
        if name not in self.names or is_users > self.names[name]:
            self.names[name] = is_users
            self.on_new(name)

    def ignore_ended_children(self) -> None:
        """Call this once TaskSprint's own programs, such as an installer, have ended."""
        self._faults_of_children = _faults_of_children()

    def checksums(self) -> bytes:
        """Return the checksums of all requests so far."""
        has_started = _faults_of_children() != self._faults_of_children or _has_child()
        requests = {**self.names, **({EVERY: False} if has_started else {})}
        return b"".join(checksum_of(name, is_users=is_users) for name, is_users in requests.items())


asked = Asked()


def checksum_of(name: bytes, *, is_users: bool = True) -> bytes:
    """Stored calls and cache entries have these checksums."""
    return zlib.crc32(name if is_users else EVERY + name).to_bytes(CHECKSUM_BYTES)


def asker(frame: FrameType | None) -> str | None:
    """Return the module that asks for a variable, or None if TaskSprint does so for its own purposes."""
    while frame is not None:
        name = str(frame.f_globals.get("__name__"))
        if name.partition(".")[0] not in GO_BETWEENS and name != _WRAPPERS:
            return None if name.startswith("tasksprint.") and name not in CALLERS else name
        frame = frame.f_back
    return "os"


def is_users_module(module: str | None) -> bool:
    return module is not None and (module in SCRIPT_NAMES or module in CALLERS or may_be_user_module(module))


def _faults_of_children() -> int:
    """Return a number that grows with each child that has been waited for, however it was started. See getrusage(2)."""
    return resource.getrusage(resource.RUSAGE_CHILDREN).ru_minflt


def _has_child() -> bool:
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return False
    return True
