"""A per-user registry of the paths that hold daemons' keys, so that every daemon's sandbox hides all of them.

Without the registry, a client's programs could read the data directory of a coordinator on the same machine. The
registry is a directory of symbolic links, each named after a hash of its target, so that several processes can update
it at once.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
from collections.abc import Iterable
from fnmatch import fnmatch
from pathlib import Path

REGISTRY = "private"  # The name of the registry's directory in TASKSPRINT_HOME.
# Everything that TaskSprint creates in TASKSPRINT_HOME.
HOME_ENTRIES = (
    "by-host", "client", "clusters", "coordinator", "coordinator-[0-9]*", "hosts", "kubernetes", "*link-key.pem*",
    "login.json*", REGISTRY, "requirements", "running", "secret", "secrets",
)  # fmt: skip


def own_paths(home: Path, *, prefers_whole: bool) -> list[Path]:
    """Return the paths to hide for TASKSPRINT_HOME, which may be a scratch directory with the user's data.

    If `prefers_whole` is true and the directory holds nothing else, that is the directory itself. This also hides what
    TaskSprint creates there while a program runs.
    """
    try:
        names = os.listdir(home)
    except OSError:
        return [home]
    own = [home / name for name in names if any(fnmatch(name, pattern) for pattern in HOME_ENTRIES)]
    return [home] if prefers_whole and len(own) == len(names) else own


def remember(places: Path, private: Iterable[Path]) -> None:
    """Add the files and directories `private` to the registry in the directory `places`.

    Errors are ignored. A path that could not be registered is hidden only by the sandbox of the daemon that owns it.
    """
    with contextlib.suppress(OSError):
        places.mkdir(mode=0o700, parents=True, exist_ok=True)
        for path in private:
            with contextlib.suppress(FileExistsError):
                _link(places, path).symlink_to(os.path.abspath(path))


def forget(places: Path, private: Iterable[Path]) -> None:
    """Remove these paths from the registry. `remembered` removes deleted ones too, but only a sandbox calls it."""
    for path in private:
        with contextlib.suppress(OSError):
            _link(places, path).unlink()


def _link(places: Path, path: Path) -> Path:
    return places / hashlib.sha256(os.fsencode(os.path.abspath(path))).hexdigest()[:16]


def remembered(places: Path) -> list[Path]:
    """Return the registered paths that still exist, and remove the others from the registry."""
    found = []
    with contextlib.suppress(OSError):
        for link in places.iterdir():
            if link.exists():
                found.append(Path(os.readlink(link)))
            else:
                link.unlink(missing_ok=True)
    return found
