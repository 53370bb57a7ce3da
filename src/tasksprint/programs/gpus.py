"""Detection of the GPUs that tasks can use on this machine.

A GPU is identified by a name that CUDA_VISIBLE_DEVICES accepts: an index, `GPU-` with a UUID or the start of one, or
`MIG-` with the UUID of an instance of a partitioned GPU.

An index depends on CUDA_DEVICE_ORDER. By default CUDA counts the fastest GPU first, but nvidia-smi and Slurm follow the
PCI bus: see https://slurm.schedmd.com/gres.html#GPU_Management.
"""

import os
import re
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from tasksprint.programs.slurm_allocation import allocation
from tasksprint.sdk.inheritance import ASSIGNED_GPUS, GPU_VARIABLES

VARIABLE, ORDER = GPU_VARIABLES
NVIDIA_SMI_TIMEOUT_S = 10
DEVICE_FILES = Path("/dev")


class TooFewGpus(Exception):
    """More GPUs were requested than this process was given."""


class Gpu(NamedTuple):
    """A physical GPU."""

    uuid: str  # The GPU's UUID, or "" if it is unknown.
    # The names of the GPU's partitions (MIG instances), or an empty list if it is not partitioned.
    instances: list[str]


def devices(count: int | None = None) -> list[str]:
    """Return the names of the GPUs that this process may use.

    If `count` is given, return exactly that many names, even if fewer GPUs are detected. But raise TooFewGpus if
    CUDA_VISIBLE_DEVICES or Slurm restricts this process to fewer than `count`.
    """
    if count == 0:
        return []
    value = os.environ.get(VARIABLE)
    found = _detected() if value is None else _selected(value)
    if count is None or count <= len(found):
        return found[:count]
    if value is not None:
        raise TooFewGpus(f"{VARIABLE}={value!r} allows only {len(found)}: ask for fewer, or change the variable")
    allocated = allocation()
    if allocated is None or not allocated.gpus:
        return [str(index) for index in range(count)]
    if count > len(allocated.gpus):
        raise TooFewGpus(f"Slurm has allocated only {len(allocated.gpus)}: ask for fewer, or request more from Slurm")
    return allocated.gpus[:count]


def visible(names: list[str]) -> dict[str, str]:
    """Return the environment variables that restrict a node to the GPUs in `names`.

    If `names` is empty, no variable is set, and the node sees the same GPUs as its client.
    """
    if not names:
        return {}
    return {VARIABLE: ",".join(names), ASSIGNED_GPUS: "1"} | ({ORDER: "PCI_BUS_ID"} if _follows_bus() else {})


def instances_among(names: Sequence[str]) -> frozenset[int]:
    """Return the positions of the MIG instances. CUDA may show a process only one of those, whatever else it has."""
    return frozenset(position for position, name in enumerate(names) if name.startswith("MIG-"))


def _follows_bus() -> bool:
    """Return whether our indexes come from nvidia-smi or Slurm. A user's own are in the order that the user has."""
    value, allocated = os.environ.get(VARIABLE), allocation()
    return value is None or (allocated is not None and {*value.split(",")} <= {*allocated.gpus})


def _selected(value: str) -> list[str]:
    """Return the GPUs that a value of CUDA_VISIBLE_DEVICES selects.

    As in CUDA, an invalid entry ends the list, and a repeated entry means that no GPU is selected.
    """
    entries = [entry.strip() for entry in value.split(",")]
    prefix = entries[0][:4] if entries[0].startswith(("GPU-", "MIG-")) else ""
    gpus = _listed() if value else None
    names: dict[str, str] = {}  # The name to use for each device, by the device's canonical name.
    for entry in entries:
        device = _resolve_uuid(entry, prefix, gpus) if prefix else _resolve_index(entry, gpus)
        if device is None:
            break
        if device in names:
            return []
        names[device] = entry if prefix else device
    return list(names.values())


def _resolve_index(entry: str, gpus: list[Gpu] | None) -> str | None:
    number = re.match(r"\+?[0-9]+", entry)  # CUDA ignores any text after the number.
    if number is None or (gpus is not None and int(number[0]) >= len(gpus)):
        return None
    return str(int(number[0]))


def _resolve_uuid(entry: str, prefix: str, gpus: list[Gpu] | None) -> str | None:
    if not entry.startswith(prefix):
        return None
    # Accept a MIG name without checking it, because it has two spellings and nvidia-smi lists only one of them.
    if gpus is None or prefix == "MIG-":
        return entry
    matches = [gpu.uuid for gpu in gpus if gpu.uuid.startswith(entry)]
    return matches[0] if len(matches) == 1 else None


def _detected() -> list[str]:
    """Return the machine's GPUs or, in a Slurm job, the job's GPUs. Each MIG instance counts as a GPU."""
    allocated = allocation()
    if allocated is not None and not allocated.gpus:
        return []
    gpus = _listed() or _accessible()
    names = [name for index, gpu in enumerate(gpus) for name in gpu.instances or [str(index)]]
    # Filter by Slurm's indexes only if other jobs' GPUs are visible. If Slurm hides them, the job's own GPUs are
    # renumbered from 0 and Slurm's indexes do not apply.
    if allocated is not None and len(names) > len(allocated.gpus):
        return [name for name in names if name in allocated.gpus]
    return names


def _listed() -> list[Gpu] | None:
    """Return the GPUs that nvidia-smi lists, or None if it is missing or fails."""
    program = shutil.which("nvidia-smi")
    if program is None:
        return None
    try:
        done = subprocess.run([program, "-L"], capture_output=True, timeout=NVIDIA_SMI_TIMEOUT_S, check=True)
    except OSError, subprocess.SubprocessError:
        return None
    gpus: list[Gpu] = []
    listing = done.stdout.decode("utf-8", "replace")
    for kind, uuid in re.findall(r"^(GPU(?= \d)| +MIG) (?:.*\(UUID: (.*)\))?", listing, re.MULTILINE):
        if kind == "GPU":
            gpus.append(Gpu(uuid, []))
        elif gpus and uuid:
            gpus[-1].instances.append(uuid)
    return gpus


def _accessible() -> list[Gpu]:
    """Return a GPU for each device file that this process may open.

    CUDA numbers the accessible GPUs from 0, regardless of the numbers in the file names.
    """
    return [Gpu("", []) for path in DEVICE_FILES.glob("nvidia[0-9]*") if os.access(path, os.R_OK | os.W_OK)]
