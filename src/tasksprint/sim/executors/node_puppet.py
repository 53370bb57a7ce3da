"""Runs the production node of an Executor in a puppet. `node_host` is the other side."""

import json
import os
import tempfile
from collections.abc import Callable, Mapping
from typing import Any

from tasksprint.sdk import __main__ as sdk
from tasksprint.sdk import inheritance, node_loop, restarting
from tasksprint.sim.executors.script_setup import CLOCK_ERROR_US, OTHER_NAMES
from tasksprint.sim.lockstep import standard_library
from tasksprint.sim.lockstep.puppet import simulator
from tasksprint.sim.lockstep.turns import turns
from tasksprint.sim.runtime.patch import Patch
from tasksprint.trees.recognition import Recognition
from tasksprint.trees.same_path import Namespace
from tasksprint.trees.sharing import Mark

# The fork server imports these modules, which a node would otherwise import during its first call.
import tasksprint.worker.node  # isort: skip
import tasksprint.trees.call_directory  # isort: skip
import tasksprint.worker.caller_code.requirements  # noqa: F401  # isort: skip


def main(arguments: list[str], state: str | None) -> int:
    """Run a node. `state` is what the node saved before it restarted itself, as JSON text."""
    standard_library.read_in_turns(0)
    if OTHER_NAMES in os.environ:
        simulator.read_us = lambda: turns.read_us() + CLOCK_ERROR_US
        standard_library.seed(os.urandom(8).hex(), OTHER_NAMES)
    patch = Patch()
    patch.wrap(node_loop, "run_task", _timed)
    patch.wrap(Recognition, "_sees", _reporting)
    patch.set(restarting, "restart", _restart)
    patch.set(Namespace, "enter", lambda: None)  # A seed must give the same run wherever namespaces are allowed.
    if state is not None:
        with tempfile.TemporaryFile() as file:
            file.write(state.encode())
            file.seek(0)
            os.environ[inheritance.RESTARTED] = str(os.dup(file.fileno()))
    return sdk.main(arguments)


def _timed(run_task: Callable[..., str]) -> Callable[..., str]:
    """Let the simulator decide when a task ends, and whether the node can report its result."""

    def timed(tasks: Any, run: dict[str, Any], context: Any) -> str:
        replacements: list[str] = []
        simulator.handlers["finish"] = replacements.append
        simulator.send("task_started", run["task"])
        line = run_task(tasks, run, context)
        simulator.send("task_computed", run["task"])
        turns.wait_until(lambda: replacements)
        simulator.collect_garbage()
        return replacements[0] or line

    return timed


def _reporting(sees: Callable[..., bool]) -> Callable[..., bool]:
    def reporting(self: Recognition, mark: Mark, **options: bool) -> bool:
        simulator.send("judged", mark[0], mark[2][0], is_accepted := sees(self, mark, **options))
        return is_accepted

    return reporting


def _restart(environment: Mapping[str, str], state: Any) -> None:
    """Ask for a new puppet, because a new interpreter would run in real time."""
    simulator.send("restart", dict(environment), json.dumps(state))
    turns.wait_until(lambda: False)
