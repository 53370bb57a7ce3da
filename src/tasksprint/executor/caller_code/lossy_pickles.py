"""Finds the state that a global loses on its way to the workers, because a class leaves it out of its pickle."""

from __future__ import annotations

import io
import pickle
import sys
from collections.abc import Iterable
from types import FunctionType
from typing import Any

from tasksprint.executor.caller_code.paths import path_to
from tasksprint.worker.caller_code import object_graph as graph
from tasksprint.worker.caller_code import script
from tasksprint.worker.pickling import blobs, by_value

# The limits for one version of one global.
CHECKED_OBJECTS = 100
CHECKED_BYTES = 4 << 20
_FAITHFUL = frozenset(["ndarray", "set", "bytearray", "deque", "function", "cell", "partial", "lock", "RLock"])


def first_loss(root: Any, parts: Iterable[Any]) -> str | None:
    """Return the path to some state that the copy of one of the parts of `root` lacks, or None.

    Raise UnpicklingError if a part can be pickled, but not loaded.
    """
    left_objects, left_bytes = CHECKED_OBJECTS, CHECKED_BYTES
    covered: set[int] = set()
    for part in parts:
        if not _may_lose(type(part)) or id(part) in covered:
            continue
        if left_objects <= 0 or left_bytes <= 0:
            break
        from tasksprint.worker.pickling.copy_check import lost_state

        left_objects -= 1
        stream = by_value.BoundedStream(left_bytes)
        pickler = _Pickler(stream)
        try:
            pickler.dump(part)
        except Exception:  # Its smaller parts are tried next.
            continue
        finally:
            left_bytes -= stream.tell()
        unpickler = pickle.Unpickler(io.BytesIO(stream.getvalue()))
        unpickler.persistent_load = pickler.kept.__getitem__  # type: ignore[method-assign]
        try:
            copy = unpickler.load()
        except Exception as error:
            raise pickle.UnpicklingError from error
        covered.update(pickler.memo.copy())
        if lost := lost_state(part, copy):
            return path_to(root, part) + lost[0]
    return None


@graph.once_per_class
def _may_lose(kind: type) -> bool:
    if hasattr(kind, "__get__"):  # A method or property is part of a class's definition.
        return False
    if not graph.is_open(kind):
        return kind.__name__ not in _FAITHFUL
    hooks = (getattr(kind, name, None) for name in ("__new__", "__getattr__"))  # Unpickling calls these too.
    return graph.has_own_pickling(kind) or any(type(each) is FunctionType for each in hooks)


class _Pickler(by_value.Pickler):
    """Makes a copy for this process, which has the same functions and classes."""

    def __init__(self, stream: io.BytesIO) -> None:
        self.kept: list[Any] = []
        super().__init__(stream)

    def persistent_id(self, value: Any) -> int | None:
        kind = type(value)
        if kind in blobs.SIMPLE:
            return None
        # Dropping the copy must not release a resource of the original, such as a temporary directory.
        if hasattr(kind, "__del__") and kind.__module__.partition(".")[0] not in sys.stdlib_module_names:
            raise pickle.PicklingError("the object has a finalizer")
        if not issubclass(kind, script.NAMED) and not graph.is_of_executor(kind):
            return None
        self.kept.append(value)
        return len(self.kept) - 1

    def reducer_override(self, value: Any) -> Any:
        reduced = by_value.reduce_lock(value)
        return super().reducer_override(value) if reduced is NotImplemented else reduced
