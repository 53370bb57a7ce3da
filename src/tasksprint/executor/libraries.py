"""The version checks and the retry count that the joblib backend and the Dask scheduler share."""

from __future__ import annotations

import importlib
import re
from functools import cache

# The oldest supported version of each library. The extras in pyproject.toml must declare the same versions.
OLDEST = {"dask": "2026.1", "joblib": "1.5"}
# The number of retries for a task whose worker process dies. dask.distributed allows the same number.
CRASH_RETRIES = 3


@cache
def require(name: str) -> None:
    """Raise ImportError, with the pip command to run, unless a supported version of the library is installed."""
    needed = f"tasksprint.{name} needs {name} {OLDEST[name]} or later"
    remedy = f"run `pip install --upgrade '{name}>={OLDEST[name]}'`"
    try:
        version = importlib.import_module(name).__version__
    except ModuleNotFoundError as error:
        if error.name != name:
            raise
        raise ModuleNotFoundError(f"{needed}, which is not installed: {remedy}", name=name) from None
    if _release(version) < _release(OLDEST[name]):
        raise ImportError(f"{needed}, but version {version} is installed: {remedy}", name=name)


def _release(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)[:2]]
