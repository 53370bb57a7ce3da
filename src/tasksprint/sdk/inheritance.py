"""Names of the environment variables through which TaskSprint's processes pass settings to their children.

The workers of a `Cluster.local` or `Cluster.slurm` inherit the script's variables through PASSED, which includes those
that an Executor would withhold. `executor.caller_code.variables` has the rules for any other cluster.
"""

import os
import sys
from collections.abc import Mapping
from fnmatch import fnmatchcase

# ENVIRONMENT and DESCRIPTORS are set for an Executor's local cluster. They let its nodes inherit the script's
# environment and open files, as the workers of a `ProcessPoolExecutor` would.
ENVIRONMENT = "TASKSPRINT_INHERIT_ENVIRONMENT"  # If set, programs inherit all environment variables.
DESCRIPTORS = "TASKSPRINT_INHERIT_DESCRIPTORS"  # The comma-separated file descriptors that programs inherit.
# A JSON object with the script's own value, or null, for each variable that `Executor(environment=...)` sets.
REPLACED = "TASKSPRINT_REPLACED_VARIABLES"
OPTIONS = "TASKSPRINT_PYTHON_OPTIONS"  # The script's `python_options`, separated by spaces.
# Legacy: the script's `sys.path` and working directory, which the stored calls of release 0.2 read.
CALLER_PATH, CALLER_FOLDER = "TASKSPRINT_CALLER_PATH", "TASKSPRINT_CALLER_FOLDER"

# The module of the node that a client starts through a fork server (`programs.fork_server`).
FORKED_MODULE = "TASKSPRINT_SPARE_MODULE"
IS_FORK_SERVER = "TASKSPRINT_IS_SPARE"  # Set in that server, but not in its nodes.
NUMBER_BYTES = 4  # The size of each number in the messages of that server.

# The directory of a temporary local cluster. Its results never reach another machine, user or run, so the node that
# writes one computes its checksum, and that serves as its digest.
TEMPORARY = "TASKSPRINT_TEMPORARY_CLUSTER"

# The comma-separated names of further variables that programs inherit. A * in a name matches any text.
PASSED = "TASKSPRINT_PASS_ENV"
# A JSON object with the machine's settings for pip, which only the installation of `requirements=` gets.
INSTALLER = "TASKSPRINT_INSTALLER_ENVIRONMENT"

# The descriptor of the pipe that an Executor's worker makes its standard output, since the first has the protocol.
PRINTED = "TASKSPRINT_PRINTED_DESCRIPTOR"
OWNER = "TASKSPRINT_JOB_OWNER"  # The user who owns the program's job.
GUEST = "TASKSPRINT_JOB_OF_GUEST"  # Set if that user is a guest (see `view.guests`).
# Set in a node that has restarted itself: the descriptor of the file that holds its state from before the restart.
RESTARTED = "TASKSPRINT_RESTARTED"
GPU_VARIABLES = ("CUDA_VISIBLE_DEVICES", "CUDA_DEVICE_ORDER")  # Only together do these identify GPUs.
ASSIGNED_GPUS = "TASKSPRINT_ASSIGNED_GPUS"  # Set if the client has chosen the node's `GPU_VARIABLES`.
THREADS = (  # The environment variables that stop numerical libraries from starting one thread per core.
    "BLIS_NUM_THREADS", "MKL_NUM_THREADS", "NUMBA_NUM_THREADS", "NUMEXPR_NUM_THREADS", "OMP_NUM_THREADS",
    "OPENBLAS_NUM_THREADS", "POLARS_MAX_THREADS", "RAYON_NUM_THREADS", "VECLIB_MAXIMUM_THREADS",
)  # fmt: skip


def of_user(owner: str, *, is_guest: bool) -> dict[str, str]:
    """Return the variables by which a sandbox knows whose program it runs."""
    return {OWNER: owner, GUEST: "1"} if is_guest else {OWNER: owner}


def is_passed(name: str, environment: Mapping[str, str]) -> bool:
    """Return whether the variable PASSED of an environment names one of its variables."""
    return name in environment and any(fnmatchcase(name, it.strip()) for it in environment.get(PASSED, "").split(","))


def descriptors(environment: Mapping[str, str]) -> list[int]:
    """Return the file descriptors that an Executor wants its nodes to inherit, or none if one of them is not open."""
    numbers = [int(each) for each in environment.get(DESCRIPTORS, "").split(",") if each.isdecimal()]
    try:
        for number in numbers:
            os.fstat(number)
    except OSError:
        return []
    return numbers


def is_temporary(path: str) -> bool:
    """Return whether the path is inside the temporary local cluster that this process belongs to."""
    folder = os.environ.get(TEMPORARY)
    return bool(folder) and path.startswith(f"{folder}/")


def python_options() -> list[str]:
    """Return the options of this interpreter that change what code does. A spawned child inherits them too."""
    utf8 = [f"-Xutf8={sys.flags.utf8_mode}"] * ("utf8" in sys._xoptions)
    return ["-O"] * sys.flags.optimize + ["-B"] * sys.flags.dont_write_bytecode + utf8


def python() -> list[str]:
    """Return the command that starts an interpreter for a program."""
    return [sys.executable, *os.environ.get(OPTIONS, "").split()]
