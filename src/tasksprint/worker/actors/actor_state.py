"""Pickles the object of an actor, but only if a copy would behave like the original.

Users do not ask for their actor to be pickled, so a copy that silently differs would be a wrong result. Pickling
separates some objects that share their contents, such as an array and its views. This module keeps them together where
it can. Otherwise the object counts as unpicklable, and is rebuilt by its constructor after a failure.
"""

from __future__ import annotations

import dis
import gc
import io
import sys
import threading
from collections import OrderedDict
from functools import lru_cache, partial
from types import CodeType, FunctionType
from typing import Any

from tasksprint.worker.actors import array_views
from tasksprint.worker.caller_code.script import NAMED, ResultPickler, changed_globals
from tasksprint.worker.pickling import blobs, by_value

_OWN_PICKLING = ("__getstate__", "__setstate__", "__reduce__", "__reduce_ex__")
# For each type of dictionary view, the method that creates it.
_DICT_VIEWS = {
    type(getattr(kind(), name)()): getattr(kind, name)
    for kind in (dict, OrderedDict)
    for name in ("keys", "values", "items")
}


class NotSaveable(TypeError):
    """A copy of the object would not behave like the original."""


def dumps(value: Any, threads: list[threading.Thread]) -> tuple[bytes, blobs.Buffers]:
    """Return the pickle and the buffers of an actor's object. `threads` are those that its constructor has started."""
    # A class that controls its own pickling is trusted to set its process up again.
    if _has_default_pickling(type(value)):
        if any(thread.is_alive() for thread in threads):
            raise NotSaveable("its constructor has started a thread")
        if names := changed_globals():
            raise NotSaveable(f"it has assigned the global {names[0]}")
    arrays: dict[int, list[Any]] = {}
    made = by_value.dumps(value, partial(_StatePickler, arrays=arrays, shared=set()))
    shared = {root for root, views in arrays.items() if array_views.overlap(views)}
    return by_value.dumps(value, partial(_StatePickler, arrays={}, shared=shared)) if shared else made


class _StatePickler(ResultPickler):
    """Refuses files, and keeps the identity of sentinels and the contents that objects share."""

    def __init__(self, stream: Any, collector: Any, *, arrays: dict[int, list[Any]], shared: set[int]) -> None:
        """`arrays` collects the arrays by the `id` of their root. Those whose root is in `shared` become views."""
        super().__init__(stream, collector)
        self._arrays, self._shared = arrays, shared
        self._ndarray: Any = getattr(sys.modules.get("numpy"), "ndarray", ())
        self._block: Any = getattr(sys.modules.get("pandas._libs.internals"), "Block", ())
        self._lenders: set[int] = set()  # The `id` of each object, such as a bytearray, whose memory an array uses.
        self._cells: dict[int, bool] = {}  # For the `id` of each closure cell: whether its function assigns it.

    def dump(self, value: Any) -> None:
        super().dump(value)
        if self._lenders and not self._lenders.isdisjoint(self.memo.copy()):
            raise NotSaveable("it holds a buffer, and an array that uses the memory of that buffer")

    def reducer_override(self, value: Any) -> Any:
        kind = type(value)
        if issubclass(kind, io.TextIOWrapper) and value not in (sys.stdout, sys.stderr):
            raise NotSaveable("it holds an open file")  # cloudpickle would copy the file's current contents.
        if kind is object:
            name = next((name for name, each in vars(sys.modules["__main__"]).items() if each is value), "")
            return (global_named, (name,)) if name else NotImplemented
        if kind in _DICT_VIEWS:
            return _DICT_VIEWS[kind], tuple(gc.get_referents(value))
        if issubclass(kind, self._ndarray):
            return self._array(value)
        if issubclass(kind, self._block) and hasattr(value, "refs") and value.refs.has_reference():
            # pandas would copy this memory before a write. A loaded frame would not, so it must not share it.
            return value.copy(deep=True).__reduce_ex__(blobs.PROTOCOL)
        if kind.__dictoffset__ and not issubclass(kind, NAMED) and self._shares_its_dict(value):
            return _reduce_with_same_dict(value)
        reduced = super().reducer_override(value)
        if kind is FunctionType and value.__closure__ and reduced is not NotImplemented and len(reduced) > 2:
            self._check_closure(value)
        return reduced

    def _array(self, value: Any) -> Any:
        root = array_views.root_of(value)
        if value.flags.writeable and getattr(root, "mode", "") in ("r+", "w+"):
            raise NotSaveable("it holds a writable numpy.memmap")
        if value.dtype.hasobject or root.dtype.hasobject or not root.flags.forc or not root.flags.writeable:
            return super().reducer_override(value)
        if isinstance(root.base, memoryview):
            self._lenders.add(id(root.base.obj))
        self._arrays.setdefault(id(root), []).append(value)
        if id(root) in self._shared:
            if type(value).__name__ not in ("ndarray", "memmap"):
                raise NotSaveable(f"it holds a {type(value).__name__} that shares memory with another array")
            if value is not root:
                return array_views.reduce_view(value, root)
        return super().reducer_override(value)

    def _shares_its_dict(self, value: Any) -> bool:
        """Return whether something else may refer to the object's `__dict__`, as after `self.__dict__ = self`."""
        try:
            references = sys.getrefcount(object.__getattribute__(value, "__dict__"))
        except AttributeError:
            return False
        # The object itself and the argument of getrefcount are two references.
        return references > 2 and _has_default_pickling(type(value)) and type(value) not in self.dispatch_table

    def _check_closure(self, function: FunctionType) -> None:
        """Refuse functions that share a variable which one of them assigns, since each would get its own copy."""
        assigned = _assigned_cells(function.__code__)
        for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
            if id(cell) in self._cells and (name in assigned or self._cells[id(cell)]):
                raise NotSaveable(f"it holds functions that share the nonlocal variable {name}")
            self._cells[id(cell)] = name in assigned


def _has_default_pickling(kind: type) -> bool:
    return all(getattr(kind, name, None) is getattr(object, name, None) for name in _OWN_PICKLING)


@lru_cache(1024)
def _assigned_cells(code: CodeType) -> frozenset[str]:
    """Return the nonlocal variables that the code, or a function inside it, assigns."""
    own = (each.argval for each in dis.get_instructions(code) if each.opname in ("STORE_DEREF", "DELETE_DEREF"))
    inner = (_assigned_cells(each) for each in code.co_consts if isinstance(each, CodeType))
    return frozenset(own).union(*inner).intersection(code.co_freevars)


def _reduce_with_same_dict(value: Any) -> Any:
    make, arguments, state, items, pairs = value.__reduce_ex__(blobs.PROTOCOL)
    slots = state[1] if isinstance(state, tuple) else {}
    return make, arguments, (value.__dict__, slots), items, pairs, use_as_dict


def use_as_dict(value: Any, state: tuple[dict[str, Any], dict[str, Any]]) -> None:
    """Set the state of an object, without copying its `__dict__` as `pickle` would."""
    attributes, slots = state
    for name, each in {"__dict__": attributes, **slots}.items():
        object.__setattr__(value, name, each)


def global_named(name: str) -> Any:
    return getattr(sys.modules["__main__"], name)
