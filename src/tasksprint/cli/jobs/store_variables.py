"""Let a command list its input with the credentials and endpoints that `--env` gives to the job."""

from __future__ import annotations

import os
from collections.abc import Iterable

from tasksprint.cli.shared_options import variable
from tasksprint.data.inputs.stores import VARIABLE_PREFIXES


def use_store_variables(variables: Iterable[str], *, is_local: bool) -> None:
    """Set the variables of `--env` that concern a store in this process.

    On a cluster, the nodes may need other values than this machine, so a variable that is already set is kept.
    """
    for name, _, value in (variable(each).partition("=") for each in variables):
        if name.startswith(VARIABLE_PREFIXES) and (is_local or name not in os.environ):
            os.environ[name] = value
