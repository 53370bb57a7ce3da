"""The argument `outputs=`, and the directories that the script has prepared for the files of its calls."""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path, PurePath

from tasksprint.worker.outputs.plan import Plan, is_below

DIRECTORIES_MAX = 100_000
# Each call checks every directory for new ones, so beyond this many, they stay as they were at the first call.
FOLLOWED_MAX = 1_000
# A directory with more entries is listed again only if its link count has changed, and not for each arriving file.
RELISTED_ENTRIES = 1_000


def checked_outputs(outputs: Iterable[str | os.PathLike[str]]) -> list[str]:
    """Validate the argument, and return its normalized paths."""
    if isinstance(outputs, str | os.PathLike):
        raise TypeError(f"outputs must be a list of paths: outputs=[{os.fspath(outputs)!r}]")
    found = []
    for each in (os.fspath(it) for it in outputs):
        if not isinstance(each, str):
            raise TypeError(f"outputs= has {each!r}, which is neither a string nor a path")
        path = os.path.normpath(each)
        if not each or "\0" in each or os.path.isabs(path) or path.split("/")[0] == "..":
            raise ValueError(
                f"outputs= names {each!r}, but takes only relative paths inside the working directory, because calls "
                "run in another directory. The calls must write to those relative paths too"
            )
        if "*" in path and not os.path.exists(path):
            raise ValueError(f"outputs= names {each!r}, but takes no patterns: name the directory of those files")
        found.append(path)
    return sorted(set(found))


class OutputPlans:
    """Provides the plan for the workers, and follows the directories that the script creates below the outputs."""

    def __init__(self, outputs: Sequence[str], files: Sequence[Path]) -> None:
        self._here = here = Path.cwd()
        inputs = [str(each.relative_to(here)) for each in files if each.is_relative_to(here)]
        self.plan = Plan(outputs, inputs, [], wants_modes=True)
        self._listed: dict[str, tuple[tuple[int, ...], bool]] = {}  # Each directory's stamp, and whether it is large.

    def refresh(self) -> bool:
        """Look for new directories, and return whether the plan has changed. Raise ValueError if there are too many."""
        if len(self._listed) > FOLLOWED_MAX:
            return False
        before = len(self._listed)
        above = {str(each) for root in self.plan.outputs for each in PurePath(root).parents}
        pending = sorted(above | {*self.plan.outputs, *self._listed})
        while pending:
            pending += self._new_inside(pending.pop())
            if len(self._listed) > DIRECTORIES_MAX:
                self._listed.clear()
                raise ValueError(f"outputs= has more than {DIRECTORIES_MAX:,} directories")
        if len(self._listed) == before:
            return False
        self.plan = self.plan._replace(directories=sorted(self._listed))
        return True

    def _new_inside(self, path: str) -> list[str]:
        """Record a directory if it exists, and return its unknown ones, except for hidden ones and environments."""
        at, (known, is_large) = f"{self._here}/{path}", self._listed.get(path, ((), False))
        with suppress(OSError):
            found = os.stat(f"{at}/")
            stamp = found.st_ino, found.st_nlink, found.st_mtime_ns
            if stamp == known or (is_large and found.st_nlink > 1 and stamp[:2] == known[:2]):
                return []
            entries = list(os.scandir(at)) if is_below(path, self.plan.outputs) else []
            self._listed[path] = stamp, len(entries) > RELISTED_ENTRIES
            if not any(each.name == "pyvenv.cfg" for each in entries):
                names = (each.name for each in entries if each.is_dir(follow_symlinks=False))
                paths = (os.path.normpath(f"{path}/{it}") for it in names if not it.startswith((".", "__pycache__")))
                return [each for each in paths if each not in self._listed]
        return []
