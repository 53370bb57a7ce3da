"""The environment variables and limits with which a program starts. This module must stay quick to import."""

import contextlib
import os
import pwd
import resource
import site
from collections.abc import Iterator, Mapping
from functools import cache
from pathlib import Path

from tasksprint.programs import gpus, slurm_allocation
from tasksprint.sdk import inheritance

# The environment variables that describe the machine and this process's share of it. Every child inherits them.
MACHINE_VARIABLES = (
    "PATH", "HOME", "TMPDIR",
    # Python itself may need these library paths in order to start, for example after `module load`.
    "LD_LIBRARY_PATH", "DYLD_LIBRARY_PATH", "DYLD_FALLBACK_LIBRARY_PATH",
    # An administrator sets these where OpenBLAS misjudges the processor, and would crash or compute wrong results.
    "OPENBLAS_CORETYPE", "OPENBLAS_L2_SIZE",
    # Without these GPU variables, a program would use GPUs that are allocated to other users.
    gpus.VARIABLE, gpus.ORDER, "CUDA_MPS_ACTIVE_THREAD_PERCENTAGE", "CUDA_MPS_PIPE_DIRECTORY",
    "GPU_DEVICE_ORDINAL", "HIP_VISIBLE_DEVICES", "ROCR_VISIBLE_DEVICES", "ZE_AFFINITY_MASK",
    *slurm_allocation.VARIABLES,
)  # fmt: skip
LOGIN_VARIABLES = ("USER", "LOGNAME", "USERNAME", "SHELL", "HOSTNAME")  # Paths such as /scratch/$USER need these.


def clean_environment(extra: Mapping[str, str] | None = None) -> dict[str, str]:
    """Return the environment for a user's program.

    Only a few variables are passed on, so that the program runs alike on every machine. In an Executor's local cluster,
    however, programs inherit all variables, as the workers of a process pool do.
    """
    inherits = inheritance.ENVIRONMENT in os.environ or inheritance.ENVIRONMENT in (extra or {})
    names = os.environ if inherits else (*MACHINE_VARIABLES, *LOGIN_VARIABLES)
    environment = {} if inherits else dict(_of_account(os.geteuid()))
    environment.update((name, os.environ[name]) for name in names if name in os.environ)
    environment |= slurm_allocation.of_job()
    environment.setdefault("PATH", "/usr/local/bin:/usr/bin:/bin")
    environment["LANG"] = os.environ.get("LANG", "C.UTF-8")
    environment.setdefault("PYTHONHASHSEED", "0")
    ours = (name for name in os.environ if name.startswith("TASKSPRINT_") and name != "TASKSPRINT_SECRET_FILE")
    environment.update((name, os.environ[name]) for name in ours)
    environment.update(extra or {})
    root, path = str(Path(__file__).resolve().parents[2]), environment.get("PYTHONPATH", "")
    if root not in site.getsitepackages() and root not in path.split(os.pathsep):
        environment["PYTHONPATH"] = f"{path}{os.pathsep}{root}" if path else root
    return environment


@cache
def _of_account(user: int) -> Mapping[str, str]:
    """Return what a login would set. A daemon in a container, or one that cron has started, may lack these."""
    try:
        account = pwd.getpwuid(user)
    except KeyError:
        return {}
    return {"USER": account.pw_name, "LOGNAME": account.pw_name, "SHELL": account.pw_shell or "/bin/sh"}


@contextlib.contextmanager
def no_core_dumps() -> Iterator[None]:
    """Disable core dumps for processes started in this context, from their first instruction on."""
    soft, hard = resource.getrlimit(resource.RLIMIT_CORE)
    resource.setrlimit(resource.RLIMIT_CORE, (0, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_CORE, (soft, hard))
