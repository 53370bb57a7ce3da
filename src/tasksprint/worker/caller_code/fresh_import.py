"""Imports the user's modules in a new process, to learn what they contain before a script changes them."""

from __future__ import annotations

import os
import pickle
import signal
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from importlib import import_module
from subprocess import DEVNULL, PIPE, Popen
from typing import Any

from xxhash import xxh3_64_intdigest

from tasksprint.worker import lifecycle
from tasksprint.worker.caller_code import object_graph as graph
from tasksprint.worker.caller_code.object_graph import Fingerprints
from tasksprint.worker.caller_code.user_code import UserCode
from tasksprint.worker.pickling import given, layout, trial_copies
from tasksprint.worker.pickling.layout import Route

TIMEOUT_S = 60  # The import may wait for something that the first import holds, such as a lock on a file.
_WRITING = os.O_WRONLY | os.O_RDWR | os.O_CREAT
# The starts of the audit events that act outside the process. See "Audit events table" in Python's documentation.
_CHANGING = (
    *("os.chmod", "os.exec", "os.fork", "os.kill", "os.link", "os.mkdir", "os.posix_spawn", "os.remove", "os.rename"),
    *("os.rmdir", "os.symlink", "os.system", "os.truncate", "os.utime", "socket.connect", "socket.send", "subprocess."),
)
_PROGRAM = f"import pickle, sys; sys.path[:] = pickle.load(sys.stdin.buffer); import {__name__} as it; it.answer()"


def fingerprint(value: Any) -> int:
    """Return a hash of an atom or a leaf, or of the type of an object whose fields are compared one by one."""
    kind = type(value)
    if layout.is_atom(value):
        return xxh3_64_intdigest(pickle.dumps(value) if kind is int else ascii(value).encode())
    if value is layout.MISSING:
        return 0
    if kind is graph.Record:  # It stands for an object of the script that has not been built.
        return xxh3_64_intdigest(value.signature.encode())
    is_leaf = not callable(value) and kind is not tuple and (not layout.is_open(kind) or layout.has_own_pickling(kind))
    digest = trial_copies.digest(value) if is_leaf else b""
    return xxh3_64_intdigest(digest or layout.signature(value).encode())


def read(
    routes: Sequence[Route], code: UserCode | None, environment: Mapping[str, str], *, is_worker: bool
) -> Fingerprints:
    """Import the modules at which the routes start, and return the fields of the objects to which they lead."""
    command, variables = [sys.executable, "-P", "-c", _PROGRAM], {**environment, "PYTHONHASHSEED": "0"}
    # With that seed, equal sets have equal pickles. The child keeps the time, since a simulator's clock is virtual.
    with suppress(Exception), Popen(command, stdin=PIPE, stdout=PIPE, stderr=DEVNULL, env=variables) as child:
        assert child.stdin is not None and child.stdout is not None
        with child.stdin:
            child.stdin.write(pickle.dumps(sys.path) + pickle.dumps((routes, code, sys.argv, is_worker)))
        found: Fingerprints = pickle.load(child.stdout)
        return found
    return {}


def _refuse_changes(event: str, arguments: tuple[Any, ...]) -> None:
    """Keep an import on the script's machine, where no worker would run it, from changing files or using services."""
    is_written = event == "open" and isinstance(arguments[0], str | bytes | os.PathLike) and arguments[2] & _WRITING
    is_database = event == "sqlite3.connect" and arguments[0] != ":memory:"
    if event.startswith(_CHANGING) or is_database or (is_written and arguments[0] != os.devnull):
        raise PermissionError(f"{event} is not allowed while TaskSprint looks at a fresh import")


def answer() -> None:
    """Do the work of `read` in the new process."""
    routes, code, sys.argv[:], is_worker = pickle.load(sys.stdin.buffer)
    signal.alarm(TIMEOUT_S)
    output = os.dup(1)
    os.dup2(2, 1)  # A module may print.
    given.is_node = True  # A module must not start a cluster of its own.
    if is_worker:
        lifecycle.become_child(0, is_local=True)
    if code is None:
        sys.addaudithook(_refuse_changes)
    else:
        sys.meta_path.insert(0, code)
    modules = {}
    for name in (route[0] for route in routes if len(route) == 1):
        with suppress(Exception, SystemExit):
            modules[name] = import_module(name)
    objects: dict[Route, dict[Any, Any]] = {(): modules}
    for route in routes:
        if route[-1] in objects.get(route[:-1], ()):
            objects[route] = layout.fields_of(objects[route[:-1]][route[-1]])
    found = {route: {step: fingerprint(it) for step, it in each.items()} for route, each in objects.items() if route}
    with open(output, "wb") as stream:
        pickle.dump(found, stream)
    os._exit(0)  # The modules' threads and exit handlers must not act on behalf of another process.
