"""Gives the tests a home directory of their own. `isolation` gives each module a registry of daemons."""

import atexit
import os
import shutil
import tempfile
from pathlib import Path

MARK = "TESTS_HOME"  # Set in the processes that the tests start, such as the workers of pytest-xdist.
# The settings with which installers reach this machine's package indexes. They are copied.
SETTINGS = (".config/pip", ".pip", ".config/uv", ".npmrc", ".condarc", ".mambarc", ".netrc")
# The variables with which tools find the programs that they have installed, and their defaults.
PROGRAMS = {"PYENV_ROOT": ".pyenv", "RUSTUP_HOME": ".rustup", "UV_PYTHON_INSTALL_DIR": ".local/share/uv/python"}


def replace() -> None:
    if MARK in os.environ:
        return
    real, home, creator = Path.home(), Path(tempfile.mkdtemp(prefix="tests-home-")), os.getpid()
    atexit.register(lambda: os.getpid() == creator and shutil.rmtree(home, ignore_errors=True))
    for name in SETTINGS:
        if (real / name).exists():
            (home / name).parent.mkdir(exist_ok=True)
            (shutil.copytree if (real / name).is_dir() else shutil.copy)(real / name, home / name)
    for name, default in PROGRAMS.items():
        if (real / default).is_dir():
            os.environ.setdefault(name, str(real / default))
    for name in ("XDG_CACHE_HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME", "XDG_STATE_HOME"):
        os.environ.pop(name, None)
    os.environ["HOME"] = os.environ[MARK] = str(home)
