"""Collects the evidence with which a remote worker tells the script's values from those of its own machine.

The script imports its modules again. If they have read data files or variables, it does so once more without those, to
learn which fields depend on them. `worker.caller_code.own_values` draws the conclusions.
"""

from __future__ import annotations

import os
import pickle
from collections.abc import Mapping
from functools import lru_cache
from typing import Any

from tasksprint.programs.child import MACHINE_VARIABLES
from tasksprint.worker.caller_code import fresh_import
from tasksprint.worker.caller_code.object_graph import WITHOUT_FILES, WITHOUT_VARIABLES, Fingerprints
from tasksprint.worker.caller_code.user_code import Module, UserCode
from tasksprint.worker.pickling import blobs, layout
from tasksprint.worker.pickling.layout import Route
from tasksprint.worker.pickling.module_locations import is_user_path

HIDING_TRIES = 3


def pickled(routes: tuple[Route, ...], modules: Mapping[str, Module]) -> bytes:
    versions = tuple((name, each[:-1], id(layout.global_at(name, "__spec__"))) for name, each in modules.items())
    return _pickled(routes, versions) if routes else b""


@lru_cache(16)
def _pickled(routes: tuple[Route, ...], versions: tuple[tuple[str, Any, int], ...]) -> bytes:
    code = UserCode("")
    code.modules = {name: Module._make([*fields, {}]) for name, fields, _ in versions}
    found, files, variables, _ = fresh_import.read(routes, code, os.environ, hidden=())
    evidence = dict(found)

    def add(start: str, other: Fingerprints) -> None:
        for route, step in fresh_import.differences(found, other):
            evidence.setdefault((start, *route), {})[step] = other[route].get(step, 0)

    sent = tuple(f"{folder}/" for each in code.modules.values() for folder in each.folders or ())
    hidden = {path for path in files if is_user_path(f"{path}/", 0) and not f"{path}/".startswith(sent)}
    for _ in range(HIDING_TRIES):
        imported = fresh_import.read(routes, code, os.environ, hidden=hidden) if hidden else fresh_import.Imported()
        add(WITHOUT_FILES, imported.fields)
        if hidden.isdisjoint(imported.required):
            break
        hidden.difference_update(imported.required)  # A worker that can import the module has these files.
    if names := sorted({*variables} - {*MACHINE_VARIABLES}):
        others = {name: value for name, value in os.environ.items() if name not in names}
        add(WITHOUT_VARIABLES, fresh_import.read(routes, code, others, hidden=()).fields)
        evidence[(WITHOUT_VARIABLES,)] = dict.fromkeys(names, 0)
    return pickle.dumps(evidence, blobs.PROTOCOL)
