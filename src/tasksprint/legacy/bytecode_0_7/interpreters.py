"""Finds the interpreters of other versions of Python, and runs `compiler` in them."""

import marshal
import os
import subprocess
import sys
from contextlib import suppress
from functools import cache, lru_cache
from pathlib import Path
from typing import Any, NamedTuple

from tasksprint.legacy.bytecode_0_7 import compiler

ANSWERS_KEPT = 256
TIMEOUT_S = 120


class Interpreter(NamedTuple):
    path: str
    version: str

    def ask(self, function: str, *arguments: Any) -> Any:
        """Return the result of a function of `compiler`, or None if the interpreter has failed."""
        return _run(self, marshal.dumps((function, arguments), 2))


@lru_cache(ANSWERS_KEPT)
def _run(interpreter: Interpreter, request: bytes) -> Any:
    with suppress(OSError, subprocess.SubprocessError, EOFError, ValueError):
        words = [interpreter.path, "-I", "-S", "-B", compiler.__file__]
        # Without this variable, pyenv's command starts only the version that the user has chosen.
        variables = os.environ | {"PYENV_VERSION": interpreter.version}
        done = subprocess.run(words, input=request, capture_output=True, env=variables, timeout=TIMEOUT_S, check=True)
        return marshal.loads(done.stdout)
    return None


@cache
def of_version(version: str) -> list[Interpreter]:
    """Return an interpreter for each installation of a version, since its releases may compile differently.

    One that a link gives a second name counts twice, because stored code has the paths of its standard library.
    """
    answers = filter(None, (Interpreter(path, version).ask("about") for path in _paths(version)))
    return list({prefix: Interpreter(path, found) for path, found, prefix in answers if found == version}.values())


def _paths(version: str) -> list[str]:
    """Look on `PATH`, beside this Python, and where uv installs."""
    data = os.getenv("XDG_DATA_HOME") or os.path.expanduser("~/.local/share")
    of_uv = Path(os.getenv("UV_PYTHON_INSTALL_DIR") or Path(data, "uv", "python")).glob(f"cpython-{version}*/bin")
    folders: list[str | Path] = [
        *filter(os.path.isabs, os.get_exec_path()),
        Path(sys.base_prefix, "bin"),
        *sorted(of_uv),
    ]
    paths = (os.path.join(folder, f"python{version}") for folder in folders)
    return list(dict.fromkeys(each for each in paths if os.access(each, os.X_OK)))
