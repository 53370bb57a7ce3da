"""Compares and overwrites the objects of a module that can be read only through their pickle, such as arrays."""

from __future__ import annotations

import gc
import pickle
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from tasksprint.worker.caller_code import object_graph as graph
from tasksprint.worker.pickling import blobs, by_value

COMPARED_OBJECTS = 1_000_000
CHECKED_BYTES = 4 << 20  # A larger object is not copied to find out whether its pickle is faithful.


def dumps(value: Any, number_of: Callable[[Any], int | None]) -> tuple[bytes, blobs.Buffers]:
    return by_value.dumps(value, partial(graph.LeafPickler, root=value, number_of=number_of))


def digest(value: Any, number_of: Callable[[Any], int | None]) -> bytes:
    """Return the digest of a leaf's pickle, or `b""` if it has none. Equal objects may have different digests."""
    with suppress(Exception):
        return blobs.checksum(*dumps(value, number_of))
    return b""


def are_equal(own: Any, copy: Any) -> bool:
    """Return whether the copy of the script's object is known to equal the worker's own."""
    from tasksprint.worker.pickling.copy_check import compare

    found = compare(own, copy, budget=COMPARED_OBJECTS)
    return found.is_complete and not found.lost and not found.opaque and not compare(copy, own).lost


def lost_by_pickling(value: Any) -> str:
    """Return a part of the object that its pickle does not have, or ""."""
    from tasksprint.worker.pickling.copy_check import lost_state

    with suppress(Exception):
        if not hasattr(value, "__array_finalize__") and (data := by_value.small_pickle(value, CHECKED_BYTES)):
            return next(filter(None, lost_state(value, pickle.loads(data))), "")
    return ""


def is_generator(value: Any) -> bool:
    kind = type(value)
    return kind.__name__ in graph.GENERATORS and kind.__module__.partition(".")[0] in ("random", "numpy")


def restorer(value: Any) -> Callable[[], object] | None:
    """For a container or a small array, return a function that undoes any change to its items."""
    if type(value) in (list, dict, set, deque):
        items, copy = gc.get_referents(value), value.copy()
        return lambda: list(map(id, gc.get_referents(value))) == list(map(id, items)) or overwrite(value, copy)
    if type(value).__name__ == "ndarray" and value.nbytes <= CHECKED_BYTES:
        copy = value.copy()
        return lambda: value.tobytes() == copy.tobytes() or overwrite(value, copy)
    return None


def overwrite(own: Any, copy: Any) -> bool:
    """Give an object the state of a copy, in place. Return False if that is impossible."""
    kind = type(own)
    if kind is not type(copy) or not graph.has_identity(kind):
        return False
    with suppress(Exception):
        if graph.is_open(kind):
            fields = graph.fields_of(copy)
            graph.set_items(own, fields)
            for step in {**graph.fields_of(own), **fields}:
                if isinstance(step, str):
                    graph.set_field(own, step, fields.get(step, graph.MISSING))
        elif isinstance(own, set):
            own.clear()
            own.update(copy)
        elif isinstance(own, deque | bytearray):
            own.clear()
            own.extend(copy)
        elif kind.__name__ == "ndarray" and (own.shape, own.dtype) == (copy.shape, copy.dtype):
            own[...] = copy
        elif kind.__name__ == "Generator":
            own.bit_generator.state = copy.bit_generator.state
        elif is_generator(own):
            own.__setstate__(copy.__getstate__())
        else:
            return False
        return True
    return False
