"""Imports a module once more in a new process, to learn which of its fields every import gives the same value."""

from __future__ import annotations

import os
import pickle
import sys
from collections.abc import Collection, Sequence
from contextlib import suppress
from importlib import import_module
from subprocess import DEVNULL, PIPE, run
from typing import Any

from tasksprint.worker import lifecycle
from tasksprint.worker.caller_code import leaves
from tasksprint.worker.caller_code import object_graph as graph
from tasksprint.worker.caller_code.object_graph import Step
from tasksprint.worker.caller_code.user_code import UserCode
from tasksprint.worker.pickling import given

TIMEOUT_S = 60  # The import may wait for something that the worker's own import holds, such as a lock on a file.
Route = tuple[Step, ...]  # The steps from a module to one of its objects.
Fields = dict[Route, dict[Step, bytes]]  # The fingerprints of the fields of some objects.
_PROGRAM = f"import pickle, sys; sys.path[:] = pickle.load(sys.stdin.buffer); import {__name__} as it; it.answer()"


def fingerprint(value: Any) -> bytes:
    """Return bytes that only equal values have in common, or `b""` if the value cannot be pickled."""
    if value is graph.MISSING:
        return b"missing"
    return ascii(value).encode() if graph.is_atom(value) else leaves.digest(value, lambda _: None)


def read(code: UserCode, module: str, names: Collection[str], routes: Sequence[Route]) -> Fields:
    """Return the fields of the globals `names` and of the objects at `routes`, or nothing if the import fails."""
    with suppress(Exception):
        request = pickle.dumps(sys.path) + pickle.dumps((code, sys.argv, module, names, routes))
        command = [sys.executable, "-P", "-c", _PROGRAM]
        done = run(command, input=request, stdout=PIPE, stderr=DEVNULL, timeout=TIMEOUT_S, check=True)
        found: Fields = pickle.loads(done.stdout)
        return found
    return {}


def answer() -> None:
    """Do the work of `read` in the new process."""
    code, sys.argv[:], module, names, routes = pickle.load(sys.stdin.buffer)
    output = os.dup(1)
    os.dup2(2, 1)  # The module may print.
    given.is_node = True  # The module must see a worker, and so must not start a cluster of its own.
    lifecycle.become_child(0, is_local=True)
    sys.meta_path.insert(0, code)
    objects: dict[Route, dict[Step, Any]] = {(): graph.fields_of(import_module(module))}
    objects[()] = {name: each for name, each in objects[()].items() if name in names}
    for route in sorted(routes, key=len):
        if route[-1] in objects.get(route[:-1], ()):
            objects[route] = graph.fields_of(objects[route[:-1]][route[-1]])
    with open(output, "wb") as stream:
        pickle.dump(
            {route: {step: fingerprint(it) for step, it in each.items()} for route, each in objects.items()}, stream
        )
    os._exit(0)  # The module's threads and exit handlers must not act on behalf of a worker.
