"""Chooses the arguments of the Executor that takes the place of a program's pool."""

import os
import sys
from collections.abc import Mapping
from contextlib import suppress
from contextvars import ContextVar
from typing import Any

from tasksprint.programs.cores import available_cores

NO_POOL = "{} has opened no process pool that can be replaced, so all its work has run on this machine"
KEPT = "{} has run on this machine, because it depends on the standard pool's {}"


class Placement:
    """Where the pools of one `replace_pools` block run."""

    def __init__(self, settings: Mapping[str, Any]) -> None:
        self.settings, self._process = settings, os.getpid()
        self.is_used = False
        self.kept: dict[str, str] = {}  # The classes that were not replaced, each with the name that prevents it.

    def begin(self) -> None:
        _entered.set((*(each for each in _entered.get() if each in _open), self))
        _open.append(self)

    def end(self) -> None:
        """Blocks of different threads or coroutines may end in any order."""
        _open.remove(self)

    @property
    def applies(self) -> bool:
        return os.getpid() == self._process

    def is_all_slots(self, size: object) -> bool:
        """Return whether the size of a pool only stands for this machine. One worker is a wish for order."""
        cores = {os.cpu_count(), os.process_cpu_count(), available_cores()} - {1}
        return self.settings.get("address") is not None and size in cores

    def arguments(self, start_method: str) -> dict[str, Any]:
        """Return the keywords for a pool whose workers would start in this way."""
        self.is_used = True
        return {"state": "spawn" if start_method != "fork" and _has_guarded_script() else "mirror", **self.settings}

    def report(self, program: str) -> None:
        """Say which work has stayed on this machine."""
        lines = [KEPT.format(*each) for each in self.kept.items()] or [NO_POOL.format(program)] * (not self.is_used)
        for line in lines if self.applies else ():
            with suppress(OSError, ValueError):  # The program may have closed the stream.
                print(f"tasksprint: {line}", file=sys.stderr)


_open: list[Placement] = []  # Those of all threads, oldest first.
_entered = ContextVar[tuple[Placement, ...]]("tasksprint_placements", default=())


def current() -> Placement | None:
    """Return the innermost open block of this thread or coroutine, or else the latest of any other."""
    found = [each for each in _open.copy() if each.applies]
    found += [each for each in _entered.get() if each in found]
    return found[-1] if found else None


def _has_guarded_script() -> bool:
    from tasksprint.executor.caller_code import spawn

    try:
        spawn.read_script()
    except RuntimeError:
        return False
    return True
