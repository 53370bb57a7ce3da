"""Tells the user's own files from installed ones, in the same way in a script and in its workers."""

from __future__ import annotations

import os
import site
import sysconfig
from functools import cache


@cache
def is_user_path(path: str, depth: int) -> bool:
    """Return whether a path is outside all installation directories.

    `depth` is the number of package directories between the path and its entry in `sys.path`.
    """
    if "/site-packages/" in path or "/dist-packages/" in path or path.startswith(_installed()):
        return False
    try:  # A directory with a .dist-info entry was filled by `pip install --target`, so it counts as installed.
        return not any(entry.endswith(".dist-info") for entry in os.listdir(path.rsplit("/", depth + 1)[0] or "/"))
    except OSError:
        return True


@cache
def _installed() -> tuple[str, ...]:
    """Return the directories of the standard library and installed packages, which every machine should have."""
    names = ("stdlib", "platstdlib", "purelib", "platlib")
    folders = {sysconfig.get_path(name) for name in names} | {*site.getsitepackages(), site.getusersitepackages()}
    return tuple(f"{folder.rstrip('/')}/" for folder in folders if folder)
