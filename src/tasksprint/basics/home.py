"""The directory for the user's login, keys and default data directories."""

from __future__ import annotations

import os
from pathlib import Path


def home() -> Path:
    return Path(os.environ.get("TASKSPRINT_HOME", user_home() / ".tasksprint")).expanduser()


def user_home() -> Path:
    """Return the user's home directory. A user without HOME and without an account gets `/`, as in Docker."""
    try:
        return Path.home()
    except RuntimeError:
        return Path("/")
