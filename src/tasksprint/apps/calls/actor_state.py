"""Pickles the object of an actor, but only if a copy would behave like the original.

Users do not ask for their actor to be pickled, so a copy that silently differs would be a wrong result. Where the
difference can be seen, the object counts as unpicklable instead, and is rebuilt by its constructor after a failure.

Stored pickles refer to `view_of` and `global_named` by name.
"""

from __future__ import annotations

import io
import sys
import threading
from functools import partial
from itertools import pairwise
from typing import Any

from tasksprint.apps.calls import blobs, by_value
from tasksprint.apps.calls.script import ResultPickler, changed_globals

_OWN_PICKLING = ("__getstate__", "__setstate__", "__reduce__", "__reduce_ex__")


class NotSaveable(TypeError):
    """A copy of the object would not behave like the original."""


def dumps(value: Any, threads: list[threading.Thread]) -> tuple[bytes, blobs.Buffers]:
    """Return the pickle and the buffers of an actor's object. `threads` are those that its constructor has started."""
    # A class that controls its own pickling is trusted to set its process up again.
    if all(getattr(type(value), name, None) is getattr(object, name, None) for name in _OWN_PICKLING):
        if any(thread.is_alive() for thread in threads):
            raise NotSaveable("its constructor has started a thread")
        if names := changed_globals():
            raise NotSaveable(f"it has assigned the global {names[0]}")
    arrays: dict[int, list[Any]] = {}
    made = by_value.dumps(value, partial(_StatePickler, arrays=arrays, shared=set()))
    shared = {root for root, views in arrays.items() if _overlap(views)}
    return by_value.dumps(value, partial(_StatePickler, arrays={}, shared=shared)) if shared else made


class _StatePickler(ResultPickler):
    """Refuses files, and keeps the identity of sentinels and the memory that arrays share."""

    def __init__(self, stream: Any, collector: Any, *, arrays: dict[int, list[Any]], shared: set[int]) -> None:
        """`arrays` collects the arrays by the `id` of their root. Those whose root is in `shared` become views."""
        super().__init__(stream, collector)
        self._arrays, self._shared = arrays, shared

    def reducer_override(self, value: Any) -> Any:
        kind = type(value)
        if issubclass(kind, io.TextIOWrapper) and value not in (sys.stdout, sys.stderr):
            raise NotSaveable("it holds an open file")  # cloudpickle would copy the file's current contents.
        if kind is object:
            name = next((name for name, each in vars(sys.modules["__main__"]).items() if each is value), "")
            return (global_named, (name,)) if name else NotImplemented
        if kind.__module__ == "numpy" and kind.__name__ in ("ndarray", "memmap"):
            return self._array(value)
        return super().reducer_override(value)

    def _array(self, value: Any) -> Any:
        root = value
        while isinstance(root.base, sys.modules["numpy"].ndarray):
            root = root.base
        if value.flags.writeable and getattr(root, "mode", "") in ("r+", "w+"):
            raise NotSaveable("it holds a writable numpy.memmap")
        if value.dtype.hasobject or root.dtype.hasobject or not root.flags.forc or not value.flags.writeable:
            return super().reducer_override(value)
        self._arrays.setdefault(id(root), []).append(value)
        if value is root or id(root) not in self._shared:
            return super().reducer_override(value)
        offset = value.__array_interface__["data"][0] - root.__array_interface__["data"][0]
        return view_of, (root, value.shape, value.dtype, offset, value.strides)


def _overlap(views: list[Any]) -> bool:
    """Return whether the memory ranges of any two of the arrays overlap."""
    if len(views) < 2:
        return False
    spans = sorted(_span(view) for view in views if view.size)
    return any(later[0] < earlier[1] for earlier, later in pairwise(spans))


def _span(array: Any) -> tuple[int, int]:
    start = array.__array_interface__["data"][0]
    reaches = [(length - 1) * stride for length, stride in zip(array.shape, array.strides, strict=True)]
    return start + sum(min(each, 0) for each in reaches), start + sum(max(each, 0) for each in reaches) + array.itemsize


def view_of(root: Any, shape: tuple[int, ...], dtype: Any, offset: int, strides: tuple[int, ...]) -> Any:
    import numpy

    return numpy.ndarray(shape, dtype, root.reshape(-1, order="A").view("u1"), offset, strides)


def global_named(name: str) -> Any:
    return getattr(sys.modules["__main__"], name)
