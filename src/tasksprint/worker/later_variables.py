"""Repeats what a script has changed since it started a `Cluster`, among the variables that a machine keeps.

The workers have inherited those, as on Slurm. `variables` has the others.
"""

import os
import time

from tasksprint.pickling import call_inputs
from tasksprint.sdk import inheritance


def apply(upload: int) -> None:
    """Apply the uploaded result of `ScriptVariables.changes`, except where this machine has its own value."""
    changes, _salt = call_inputs.result(upload)
    # The client sets these. They are not inherited, even if a value happens to equal the script's first one.
    assigned = [*inheritance.THREADS, *(inheritance.GPU_VARIABLES if inheritance.ASSIGNED_GPUS in os.environ else ())]
    for name, (first, value) in changes.items():
        if name in assigned or os.getenv(name) != first:
            continue
        if value is None:
            del os.environ[name]
        else:
            os.environ[name] = value
    time.tzset()
