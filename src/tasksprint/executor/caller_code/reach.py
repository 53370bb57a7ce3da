"""Finds the globals that a function's code uses, each with the attributes that it reads of them directly."""

import dis
from collections.abc import Set
from functools import lru_cache
from types import CodeType

from tasksprint.pickling import bytecode

CODES_KEPT = 2_000
OF_ARGV = frozenset(["argv", "orig_argv", "parse_args", "parse_known_args", "parse_intermixed_args"])
_IMPORTING = frozenset(["import_module", "__import__", "modules", "resolve_name"])
_UNPICKLERS = frozenset(["pickle", "cloudpickle", "dill", "joblib", "torch"])


def reaches_any_module(names: Set[str]) -> bool:
    """Return whether code with these names may use one of the user's modules without naming it."""
    return not (_IMPORTING.isdisjoint(names) and (_UNPICKLERS.isdisjoint(names) or names.isdisjoint(["load", "loads"])))


@lru_cache(CODES_KEPT)
def chains(code: CodeType) -> list[tuple[str, ...]]:
    """Return the uses in a fixed order. For `model.RATES.get(x)`, the use is `("model", "RATES", "get")`."""
    found: list[list[str]] = []
    for each in bytecode.nested(code):
        is_open = False
        for step in dis.get_instructions(each):
            if step.opname in ("LOAD_GLOBAL", "LOAD_NAME"):
                found.append([step.argval])
                is_open = True
            elif is_open and step.opname in ("LOAD_ATTR", "LOAD_METHOD"):
                found[-1].append(step.argval)
            elif step.opname != "EXTENDED_ARG":
                is_open = False
    return sorted(set(map(tuple, found)))
