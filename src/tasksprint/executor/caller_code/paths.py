"""Finds the path from an object to one of its parts, for a message."""

from __future__ import annotations

import gc
from functools import partial
from types import CellType, FunctionType, MethodType, ModuleType
from typing import Any

from tasksprint.worker.caller_code import object_graph as graph
from tasksprint.worker.pickling import blobs

SEARCHED_OBJECTS = 20_000


def path_to(root: Any, part: Any) -> str:
    """Return an expression such as `.pool['a']`. It ends early at a callable, whose inside the user has not named."""
    waiting: list[tuple[Any, str, bool]] = [(root, "", False)]
    seen = {id(root)}
    for value, path, is_cut in waiting:
        if value is part:
            return path
        kind = type(value)
        if (
            len(seen) > SEARCHED_OBJECTS
            or issubclass(kind, ModuleType)
            or (issubclass(kind, type) and value is not root)
        ):
            continue
        is_cut = is_cut or kind in (partial, MethodType, FunctionType, CellType)
        named = [(graph.step_text(step), each) for step, each in graph.fields_of(value).items()]
        unnamed = [("", each) for each in gc.get_referents(value)] if kind is not FunctionType else []
        for text, each in [*named, *unnamed]:
            if id(each) not in seen and type(each) not in blobs.SIMPLE:
                seen.add(id(each))
                waiting.append((each, path if is_cut else path + text, is_cut))
    return ""
