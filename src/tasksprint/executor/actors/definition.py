"""What the caller knows about an actor's class, and the description from which a later Executor learns it."""

from __future__ import annotations

import inspect
import json
from dataclasses import dataclass, field
from typing import Any

from tasksprint.executor.actors.step_tasks import OPTIONS, Setups
from tasksprint.executor.caller_code.script_globals import Checked
from tasksprint.executor.options import DEFAULTS, Options
from tasksprint.executor.outcomes import ActorFailed
from tasksprint.worker.actors import steps
from tasksprint.worker.actors.actors import READ_ONLY


@dataclass(frozen=True, slots=True)
class Definition:
    """The class and options of an actor."""

    kind: str  # The name of the class.
    options: Options
    methods: frozenset[str] | None  # None if the methods are not known before the object exists.
    read_only: frozenset[str]
    # The user modules and the script's classes that another call needs in order to unpickle the actor's results.
    modules: set[str] = field(default_factory=set)
    names: set[str] = field(default_factory=set)
    # The script's globals as the actor has first got them. Every call uses these, so that a replay sees the same.
    globals: Checked = field(default_factory=dict)

    def description(self, setups: Setups) -> bytes:
        """Return the JSON text from which `from_description` rebuilds this definition and the setups."""
        found = {
            "version": steps.VERSION,
            "options": {name: self.options[name] for name in OPTIONS},
            # In "options", release 0.3 wrote false for what is now the default of `prints`.
            "prints": self.options["prints"],
            "methods": None if self.methods is None else sorted(self.methods),
            "read_only": sorted(self.read_only),
            "setups": setups.to_json(),
        }
        return json.dumps(found).encode()


def check_version(kind: str, description: str) -> None:
    """Raise ActorFailed if a later release has stored this actor. It stays as it is, for that release."""
    if reason := steps.why_unreadable(json.loads(description)):
        raise ActorFailed(f"the actor of class {kind} cannot be used: {reason}")


def from_description(kind: str, description: str) -> tuple[Definition, Setups]:
    found = json.loads(description)
    options = {**DEFAULTS, **found["options"], "prints": found["options"]["prints"] or found.get("prints")}
    methods = None if found["methods"] is None else frozenset(found["methods"])
    definition = Definition(kind, options, methods, frozenset(found["read_only"]))
    return definition, Setups.from_json(found["setups"])


def methods_of(factory: Any) -> tuple[frozenset[str] | None, frozenset[str]]:
    """Return the names of the methods of a class, or None if they are unknown, and the names of the read-only ones."""
    if not isinstance(factory, type):
        return None, frozenset()
    found = {name: inspect.getattr_static(factory, name, None) for name in dir(factory)}
    methods = {
        name: getattr(each, "__func__", each)
        for name, each in found.items()
        if callable(each) or inspect.ismethoddescriptor(each)
    }
    read_only = frozenset(name for name, each in methods.items() if getattr(each, READ_ONLY, False) is True)
    return None if "__getattr__" in found else frozenset(methods), read_only
