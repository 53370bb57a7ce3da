"""Decides which of the script's environment variables travel with its calls. `worker.variables` applies them.

1. A variable that the script has set, changed or deleted since its process started travels.
2. The value of any other is never sent. The worker learns only a checksum of its name, so that it can refuse a call
   that asks for it.
3. Variables that describe a machine, a login, GPUs or thread limits are left out of both. So are those of the time
   zone, which always travels (`worker.time_zone`).
"""

import os
import re
from collections.abc import Container, Mapping
from contextlib import suppress
from fnmatch import translate
from functools import cache
from typing import NamedTuple

from tasksprint.programs.inherited import MACHINE_VARIABLES
from tasksprint.programs.site_variables import FOR_INSTALLER, NEVER_PASSED, OF_SESSION
from tasksprint.sdk.inheritance import THREADS
from tasksprint.worker.variables import checksum

OF_MACHINE = (
    *MACHINE_VARIABLES, *FOR_INSTALLER, *NEVER_PASSED, "HOST", "HOSTNAME", "HOSTTYPE", "OSTYPE", "MACHTYPE", "TMP",
    "TEMP", "LD_*", "DYLD_*", "PYTHON*", "VIRTUAL_ENV*", "CONDA_*", "JAVA_HOME", "MANPATH", "MODULEPATH", "MODULESHOME",
    "LOADEDMODULES", "LMOD_*", "SLURMD_*", "PBS_*", "LSB_*", "SGE_*", "KUBERNETES_*", "QT_*PATH", "QT_QPA_FONTDIR",
)  # fmt: skip
OF_LOGIN = (
    *OF_SESSION, "SSH_*", "USER", "USERNAME", "LOGNAME", "SUDO_*", "MAIL", "SHELL", "SHLVL", "PWD", "OLDPWD", "_",
    "LANG", "LANGUAGE", "LC_*", "XDG_*", "DBUS_*", "DISPLAY", "WAYLAND_DISPLAY", "XAUTHORITY", "KRB5CCNAME", "TERM",
    "TERM_*", "COLORTERM", "COLUMNS", "LINES", "TMUX*", "STY", "EDITOR", "PAGER", "GIT_PAGER",
    # A notebook's kernel sets these for its own display. Its backend for matplotlib may not be installed elsewhere.
    "JPY_*", "MPLBACKEND", "CLICOLOR*", "FORCE_COLOR", "PYDEVD_*",
)  # fmt: skip
OF_GPUS_AND_THREADS = (*THREADS, "OMP_*", "KMP_*", "GOMP_*", "NVIDIA_VISIBLE_DEVICES", "CUDA_HOME", "CUDA_PATH")
_AT_IMPORT = dict(os.environ)


class Variables(NamedTuple):
    assigned: dict[str, str | None]  # None stands for a deleted one.
    unsent: bytes  # The checksums of the names of the others.


def of_script(given: Container[str]) -> Variables:
    """Return the present state, without the variables that are `given` in `environment=`."""
    first, now = at_start(), os.environ.copy()
    names = [name for name in sorted(first.keys() | now.keys()) if name not in given and not is_bound(name)]
    assigned = {name: now.get(name) for name in names if first.get(name) != now.get(name)}
    return Variables(assigned, b"".join(checksum(os.fsencode(name)) for name in names if name not in assigned))


def is_bound(name: str) -> bool:
    """Return whether a variable falls under rule 3."""
    return _bound().match(name) is not None


@cache
def _bound() -> re.Pattern[str]:
    return re.compile("|".join(map(translate, (*OF_MACHINE, *OF_LOGIN, *OF_GPUS_AND_THREADS, "TZ", "TZDIR"))))


@cache
def at_start() -> Mapping[str, str]:
    """Return the variables with which this process was started. See proc_pid_environ(5).

    Without that file, or if a new process title has overwritten it, what was set before this module was imported counts
    as the shell's. That errs on the side of sending less.
    """
    with suppress(OSError), open("/proc/self/environ", "rb") as file:
        *entries, rest = map(os.fsdecode, file.read().split(b"\0"))
        if entries and not rest and all("=" in each for each in entries):
            return {name: value for name, _, value in (each.partition("=") for each in reversed(entries))}
    return _AT_IMPORT
