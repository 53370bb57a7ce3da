"""What Slurm has allocated to this process, according to its environment variables.

Slurm enforces an allocation with cgroups only if the site has configured it to. These variables may therefore be the
only way to learn the allocation.
"""

import os
from typing import NamedTuple

from tasksprint.limits import MIB

VARIABLES = (  # All variables that this module reads.
    "SLURM_CPUS_ON_NODE", "SLURM_GPUS_ON_NODE", "SLURM_GTIDS", "SLURM_JOB_GPUS", "SLURM_MEM_PER_CPU",
    "SLURM_MEM_PER_GPU", "SLURM_MEM_PER_NODE", "SLURM_STEP_GPUS",
)  # fmt: skip
PRIVATE = ("SLURM_JWT", "SLURM_EXPORT_ENV")  # A credential, and the values that were given to `sbatch --export`.


class Allocation(NamedTuple):
    """This process's share of a Slurm job's resources on this machine."""

    cores: int
    memory: int  # The memory in bytes, or 0 if the job may use all of the machine's memory.
    gpus: list[str]  # The indexes of the allocated GPUs among all GPUs of the machine.


def allocation() -> Allocation | None:
    """Return the allocation, or None if this process does not run on a compute node of a Slurm job.

    The Slurm tasks that `srun` starts on one machine get equal shares of its CPUs and memory.
    """
    cpus = _number("SLURM_CPUS_ON_NODE")  # The shell that `salloc` starts on a login host does not have this variable.
    if not cpus:
        return None
    memory_mib = (
        _number("SLURM_MEM_PER_NODE")
        or _number("SLURM_MEM_PER_CPU") * cpus
        or _number("SLURM_MEM_PER_GPU") * _number("SLURM_GPUS_ON_NODE")
    )
    tasks = len(_items("SLURM_GTIDS")) or 1
    gpus = _items("SLURM_STEP_GPUS") or _items("SLURM_JOB_GPUS")
    return Allocation(max(cpus // tasks, 1), memory_mib * MIB // tasks, gpus)


def of_job() -> dict[str, str]:
    """Return the variables that describe the Slurm job in which this process runs, for the programs that it starts."""
    names = [name for name in os.environ if name.startswith(("SLURM_", "SLURMD_")) and name not in PRIVATE]
    return {name: os.environ[name] for name in names}


def _number(name: str) -> int:
    value = os.environ.get(name, "")
    return int(value) if value.isdecimal() else 0


def _items(name: str) -> list[str]:
    return [item for item in os.environ.get(name, "").split(",") if item]
