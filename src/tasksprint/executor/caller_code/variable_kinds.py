"""Tells the environment variables that describe a machine, and those that look like credentials, from all others."""

import os
import re
import sys
from collections.abc import Callable
from fnmatch import translate
from functools import cache

from tasksprint.programs.inherited import MACHINE_VARIABLES
from tasksprint.programs.site_variables import FOR_INSTALLER, NEVER_PASSED
from tasksprint.sdk.inheritance import THREADS

# A machine keeps these even if the script has set them: search paths, the home and temporary directories, and its share
# of GPUs and threads. The time zone travels in another way (`worker.time_zone`).
FIXED = (
    *MACHINE_VARIABLES, *NEVER_PASSED, *THREADS, "NVIDIA_VISIBLE_DEVICES", "CUDA_HOME", "CUDA_PATH", "LD_*", "DYLD_*",
    "PYTHONPATH", "PYTHONHOME", "PYTHONUSERBASE", "PYTHONNOUSERSITE", "PYTHONPLATLIBDIR", "PYTHONTZPATH",
    "VIRTUAL_ENV*", "CONDA_*", "JAVA_HOME", "MANPATH", "MODULEPATH", "MODULESHOME", "LOADEDMODULES", "LMOD_*",
    "QT_*PATH", "QT_QPA_FONTDIR", "SHLVL", "PWD", "OLDPWD", "_", "TZ", "TZDIR",
)  # fmt: skip
# A notebook's kernel sets these for its own display. Its backend for matplotlib may not be installed elsewhere.
OF_KERNEL = ("JPY_*", "MPLBACKEND", "CLICOLOR*", "FORCE_COLOR", "PYDEVD_*", "TERM", "PAGER", "GIT_PAGER")
# A machine keeps these unless the script has set them.
OF_MACHINE = (
    *FOR_INSTALLER, *OF_KERNEL, "HOST", "HOSTTYPE", "OSTYPE", "MACHTYPE", "TMP", "TEMP", "KUBERNETES_*", "OMP_*",
    "KMP_*", "GOMP_*", "SSH_*", "LANG", "LANGUAGE", "LC_*", "XDG_*", "DBUS_*", "DISPLAY", "WAYLAND_DISPLAY",
    "XAUTHORITY", "KRB5CCNAME", "TERM_*", "COLORTERM", "COLUMNS", "LINES", "TMUX*", "STY", "SLURM_CONF*",
    "PYTHONSTARTUP", "PYTHONPYCACHEPREFIX", "PYTHONINSPECT", "PYTHON_CPU_COUNT", "PYTHON_GIL",
)  # fmt: skip
# These describe a login, a batch job or an interpreter. The script's apply where the machine has none.
OF_LOGIN = (
    "USER", "USERNAME", "LOGNAME", "HOSTNAME", "SHELL", "SUDO_*", "MAIL", "EDITOR", "SLURM_*", "SLURMD_*", "PBS_*",
    "LSB_*", "SGE_*", "PYTHON*",
)  # fmt: skip
# The places of other software than Python. The shell's values are not sent.
OF_SOFTWARE = (
    "CLASSPATH", "CPATH", "C_INCLUDE_PATH", "CPLUS_INCLUDE_PATH", "LIBRARY_PATH", "PKG_CONFIG_PATH", "INFOPATH",
    "CMAKE_PREFIX_PATH", "GOROOT", "GOPATH", "CARGO_HOME", "RUSTUP_HOME", "NODE_PATH", "NVM_*", "PERL5LIB", "GEM_HOME",
    "GEM_PATH", "R_HOME", "R_LIBS*", "JULIA_DEPOT_PATH", "SPARK_HOME", "HADOOP_HOME", "ROCM_PATH", "MKLROOT", "PYENV_*",
    "MAMBA_*", "_CE_*", "_CONDA_*", "SPACK_*", "EBROOT*", "MODULES_*", "__LMOD_*", "__MODULES_*", "_ModuleTable*",
    "_LMFILES_", "BASH_ENV", "BASH_FUNC_module%%", "BASH_FUNC__module_raw%%", "BASH_FUNC_ml%%", "NODE_EXTRA_CA_CERTS",
    "GIT_SSL_CAINFO", "AWS_CA_BUNDLE", "ftp_proxy", "FTP_PROXY",
)  # fmt: skip
# These differ between terminals, editors, notebooks and desktops, or between their windows.
OF_WINDOW = (
    "WINDOWID", "*_SESSION", "*_SESSION_*", "SESSION_*", "*_SOCK", "*_SOCKET", "*_PID", "*_TTY", "ALACRITTY_*",
    "DESKTOP_*", "GHOSTTY_*", "GIO_*", "GNOME_*", "ITERM_*", "KITTY_*", "KONSOLE_*", "VSCODE_*", "VTE_*", "WEZTERM_*",
    "WSL_INTEROP", "WT_*", "ZELLIJ*", "JUPYTERHUB_*", "INVOCATION_ID", "JOURNAL_STREAM", "MANAGERPID*", "MOTD_SHOWN",
    "MEMORY_PRESSURE_*", "SECURITYSESSIONID", "LS_COLORS", "PS1", "PYTEST_CURRENT_TEST", "*_ASKPASS*", "*COLOR",
    "*COLOR_FORCE", "*PAGER", "*EDITOR", "*_DESKTOP", "*ZDOTDIR", "BROWSER", "*DEBUGPY*", "ELECTRON_*", "GDK_*",
    "GTK_*", "IDEA_*", "PYCHARM_*", "PYDEVD_*", "INSIDE_EMACS", "NVIM*", "TERM", "TERMINAL_*", "TERMINFO*",
    "MPLBACKEND",
)  # fmt: skip
# These belong to a machine or a batch job, but decide what a program computes.
DECISIVE = ("PYTHONPATH", "PYTHONHASHSEED", "LD_LIBRARY_PATH", "LD_PRELOAD", "SLURM_ARRAY_TASK_ID")
# A script may set these, but they only say where and how quickly a call runs.
OF_RESOURCES = (
    *THREADS, "OMP_*", "KMP_*", "GOMP_*", "CUDA_HOME", "CUDA_PATH", "*_VISIBLE_DEVICES", "TASKSPRINT_*", "JPY_*", "PATH"
)  # fmt: skip

_CREDENTIALS_NAME = (
    r"(?i)(PASSWORDS?|PASSWD|PASSPHRASE|SECRETS?|TOKEN|CREDENTIALS?|SSHPASS|(API|ACCESS|AUTH)_?TOKENS"
    r"|(API|ACCESS|AUTH|APP|PRIVATE|SECRET)KEY)(?![A-Z])"
    r"|(?<![A-Z])(KEYS?|PASS|PWD?|AUTH|AUTHORIZATION|BEARER|COOKIES?|CREDS|JWT|PAT|WEBHOOK)(?![A-Z])"
    r"|^(BW|OP)_SESSION"  # These unlock the vaults of Bitwarden and 1Password.
    r"|^AWS_(DEFAULT_PROFILE|PROFILE|CONFIG_FILE|ROLE_ARN)$"  # These select a credential that only the script has.
)
# In these, the words above mean something else.
_HARMLESS_WORDS = (
    r"(?i)(?<![A-Z])((SORT|PARTITION|CACHE|GROUP|JOIN|ROW|INDEX)_KEYS?|(PAD|BOS|EOS|UNK|MASK|SEP|CLS)_TOKEN"
    r"|(KEY|TOKEN)_(PREFIX|COLUMN|FIELD|LIMIT|COUNT|LENGTH|SIZE))(?![A-Z])"
)
_SWITCHES = ("", "0", "1", "true", "false", "yes", "no", "on", "off")
_NUMBER = r"[-+]?\d[\d.]*(e[-+]?\d+)?"
# A URL with a password, or with a token in place of the user; a connection string or a query with one; a key in PEM.
_CREDENTIALS_VALUE = (
    r"(?i)://[^\s/:@]*:(?!\d+/)\S+@|https?://[^\s/@]+@|(password|pwd|token|secret|(api_?|account)key|\bsig)="
    r"|PRIVATE KEY-----"
)


def is_among(name: str, patterns: tuple[str, ...]) -> bool:
    return _matcher(patterns)(name) is not None


@cache
def _matcher(patterns: tuple[str, ...]) -> Callable[[str], re.Match[str] | None]:
    exact = (translate(each) if "*" in each else rf"{each}\Z" for each in patterns)
    return re.compile("|".join(exact)).match


def is_fixed(name: str, value: str | None) -> bool:
    is_listed = is_among(name, FIXED) or ("ipykernel" in sys.modules and is_among(name, OF_KERNEL))
    return is_listed and not is_setting(name, value)


def is_bound(name: str) -> bool:
    """Return whether a name is one that describes a machine, a login or a batch job."""
    return is_among(name, FIXED) or is_among(name, OF_MACHINE) or is_among(name, OF_LOGIN)


def is_setting(name: str, value: str | None) -> bool:
    """Return whether a variable is a program's setting, as HOST=prod, TEMP=310 and LD_WINDOW=50 are."""
    if value is not None and name in ("HOST", "TEMP", "TMP"):
        return value != os.uname().nodename if name == "HOST" else not os.path.isabs(value)
    return not is_bound(name) or (name.startswith("LD_") and re.fullmatch(_NUMBER, value or "") is not None)


def is_in_environment(value: str | None) -> bool:
    """Return whether a value is a place in the script's virtual or conda environment, as that of GDAL_DATA may be."""
    own = {sys.prefix, os.environ.get("CONDA_PREFIX") or sys.prefix} - {"/", "/usr", "/usr/local"}
    places = tuple(f"{prefix}/{part}/" for prefix in own for part in ("bin", "etc", "lib", "lib64", "share", "ssl"))
    return value is not None and f"{value}/".startswith(places)


def is_credential(name: str, value: str) -> bool:
    is_named = re.search(_CREDENTIALS_NAME, re.sub(_HARMLESS_WORDS, "", name)) and value.lower() not in _SWITCHES
    return bool(is_named or re.search(_CREDENTIALS_VALUE, value))


def counts(name: str, value: str | None, *, is_assigned: bool) -> bool:
    """Return whether a stored result depends on a variable that only a library or another program has asked for."""
    if name in DECISIVE or (is_setting(name, value) and not is_among(name, OF_WINDOW)):
        return True
    return is_assigned and not (is_among(name, OF_RESOURCES) or is_among(name, OF_WINDOW))
