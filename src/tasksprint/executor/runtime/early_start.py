"""Starts the processes of a script's first local cluster while the script still imports the Executor's parts.

The imports are most of the start, in the script as in the daemons, and in this way they run at the same time. This
module must stay quick to import.
"""

import json
import os
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from tasksprint.executor.runtime.local_nodes import LocalNodes
from tasksprint.programs.early_daemons import EarlyDaemons
from tasksprint.sdk import inheritance
from tasksprint.stored_names import CALLS_NODE


def daemon_variables(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that the daemons of a local cluster inherit from the script."""
    return {
        **os.environ,
        **environment,
        inheritance.ENVIRONMENT: "1",
        inheritance.REPLACED: json.dumps({name: os.getenv(name) for name in environment}),
        inheritance.OPTIONS: " ".join(inheritance.python_options()),
    }


class EarlyStart:
    """The early daemons for a cluster's first coordinator and its client, and the channels that they have inherited."""

    def __init__(self) -> None:
        self.nodes = LocalNodes()
        self.is_adopted = False  # Whether a backend has taken over the duty to close `nodes`, and so to stop them.
        self.early_daemons = EarlyDaemons(
            daemon_variables({}) | self.nodes.variables | {inheritance.FORKED_MODULE: CALLS_NODE}
        )
        self.nodes.on_close = self.early_daemons.stop


@contextmanager
def early_start(is_plain: bool) -> Iterator[EarlyStart | None]:
    """Start the processes if the Executor has a temporary cluster with the script's variables, and is the first.

    With gevent, a process belongs to the thread that has started it, and so cannot be handed over.
    """
    is_excluded = {"tasksprint.executor.opening", "gevent", "eventlet"} & sys.modules.keys() or sys.platform != "linux"
    early = EarlyStart() if is_plain and not is_excluded else None
    try:
        yield early
    finally:
        if early is not None and not early.is_adopted:
            early.nodes.close()
