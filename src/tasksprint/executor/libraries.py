"""The version checks that the joblib backend and the Dask scheduler share."""

import importlib
import re
from functools import cache

from tasksprint.basics.install_command import EXTRAS, install_command

# The oldest supported version of each library.
OLDEST = {name: EXTRAS[name][0].partition(">=")[2] for name in ("dask", "joblib")}


@cache
def require(name: str) -> None:
    """Raise ImportError, with the command to run, unless a supported version of the library is installed."""
    needed = f"tasksprint.{name} needs {name} {OLDEST[name]} or later"
    try:
        version = importlib.import_module(name).__version__
    except ModuleNotFoundError as error:
        if error.name != name:
            raise
        message = f"{needed}, which is not installed: run `{install_command(name)}`"
        raise ModuleNotFoundError(message, name=name) from None
    if _release(version) < _release(OLDEST[name]):
        raise ImportError(f"{needed}, but version {version} is installed: run `{install_command(name)}`", name=name)


def _release(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)[:2]]
