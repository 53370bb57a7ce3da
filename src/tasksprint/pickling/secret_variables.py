"""The input in which a call gets the values of an Executor's variables.

They may be credentials, so they are no part of the context, which the clients' task logs keep after the job has ended.
A replay has no such input, and gives the call its own environment instead.
"""

import os
import pickle
import sys
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from tasksprint.pickling import blobs, call_inputs

SALT_BYTES = 32
NAMES_SHOWN = 5


def salted(value: Any) -> tuple[Any, bytes]:
    """Return what to send for a value. The salt keeps a short secret from being guessed from the input's digest."""
    return value, os.urandom(SALT_BYTES)


def stand_in(environment: Mapping[str, str], folder: str) -> str:
    """Return the blob that a replay passes in place of the input. It has the replay's directory instead of a salt."""
    return blobs.text(blobs.VALUE, pickle.dumps((dict(environment), folder)))


def load(number: int, names: list[str]) -> dict[str, str | None]:
    """Return the variables in the running call's input `number`. Pickles refer to this function."""
    values, salt = call_inputs.result(number)
    if isinstance(salt, str):
        with suppress(FileExistsError):  # The node loads them again after it has restarted with these variables.
            os.mkdir(os.path.join(salt, f"noticed{number}"))
            print(f"tasksprint: {replay_notice(names, values)}", file=sys.stderr)
    return {name: values.get(name) for name in names}


def replay_notice(names: list[str], environment: Mapping[str, str]) -> str:
    unset = [name for name in names if name not in environment]
    rest = f", and you have not set {', '.join(unset)}" if unset else ""
    which = ", ".join(names) if len(names) <= NAMES_SHOWN else f"{len(names)} variables"
    return f"the job's values of {which} are not kept, so yours are used{rest}"
