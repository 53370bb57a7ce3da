"""Fingerprints of values, which show whether a replayed call has returned the same result as before.

A hash of the pickle would not do. Equal values may have different pickles, because a pickle depends on which parts are
the same object, on the order of sets, and on the memory layout of arrays. All of these can change when an actor is
restored in another process. So the value is traversed instead. Where its contents cannot be read, only its type counts:
a missed difference is better than an actor that fails without a reason.
"""

import gc
import marshal
import sys
import threading
from collections.abc import Iterable, Mapping, Set
from contextvars import ContextVar
from itertools import count, repeat
from types import BuiltinFunctionType, CellType, FunctionType, GeneratorType, ModuleType
from typing import Any

from xxhash import xxh3_64

from tasksprint.pickling import by_value, copy_check, layout, transient
from tasksprint.pickling.unsendable import Unsendable

DEPTH_MAX = 50  # Values that are nested more deeply are compared by type only.
_BY_REPR = frozenset([float, complex, bool, str, type(None)])
_FLAT = _BY_REPR | {int, bytes}
_MARSHAL_VERSION = 2  # Later versions record which items are the same object.
_BY_NAME = (type, FunctionType, BuiltinFunctionType, ModuleType)
_SMALL = 1 << 64  # `repr` refuses very large integers.


def add(found: xxh3_64, value: Any) -> None:
    """Add a value to the running hash `found`."""
    kind = type(value)
    if kind in _BY_REPR or (kind is int and -_SMALL < value < _SMALL):
        found.update(repr(value).encode() + b";")
    else:
        found.update(_Traversal().digest(value, 0))


class _Traversal:
    """Computes the digest of one value.

    A cycle is followed until DEPTH_MAX. Stopping at an object that has already been seen would make the digest depend
    on the order in which the members of a set are visited.
    """

    def __init__(self) -> None:
        # Each object that has been traversed, its digest, and the number of levels below it. Keeping the object
        # reserves its `id`, which is the key. If DEPTH_MAX has cut the traversal short, the key also has the depth.
        self._known: dict[int | tuple[int, int], tuple[Any, bytes, int]] = {}
        self._deepest = 0  # The greatest depth so far in the object that is being traversed.

    def digest(self, value: Any, depth: int) -> bytes:
        kind = type(value)
        if kind in _BY_REPR:
            return xxh3_64(repr(value).encode()).digest()
        if kind is int:
            return xxh3_64(hex(value).encode()).digest()
        _, digest, height = self._known.get(id(value), (value, b"", DEPTH_MAX))
        if depth + height >= DEPTH_MAX:  # It has no complete digest, or the limit would cut it short at this depth.
            _, digest, height = self._known.get((id(value), depth)) or self._traverse(value, depth)
        self._deepest = max(self._deepest, depth + height)
        return digest

    def _traverse(self, value: Any, depth: int) -> tuple[Any, bytes, int]:
        before, self._deepest = self._deepest, depth
        name = type(value).__qualname__.encode()
        found = xxh3_64(name)
        try:
            for part in self._parts(value, depth + 1) if depth < DEPTH_MAX else ():
                found.update(part)
        except Exception:
            found = xxh3_64(name)
        known = value, found.digest(), self._deepest - depth
        self._known[id(value) if self._deepest < DEPTH_MAX else (id(value), depth)] = known
        self._deepest = before
        return known

    def _parts(self, value: Any, depth: int) -> Iterable[Any]:
        """Return the buffers that stand for the contents of the value."""
        kind = type(value)
        if isinstance(value, bytes | bytearray):
            return [value]
        if isinstance(value, _BY_NAME):
            return [getattr(value, "__qualname__", value.__name__).encode()]
        if isinstance(value, list | tuple):
            if _FLAT.issuperset(map(type, value)):
                return [marshal.dumps(list(value), _MARSHAL_VERSION)]
            return [self.digest(each, depth) for each in value]
        if kind.__module__.startswith("scipy.sparse.") and hasattr(kind, "tocoo"):
            matrix = value.tocoo(copy=True)
            matrix.sum_duplicates()  # This also sorts the entries.
            return [self.digest([matrix.shape, matrix.row.tolist(), matrix.col.tolist(), matrix.data], depth)]
        if isinstance(value, Mapping):
            return sorted(self.digest(key, depth) + self.digest(each, depth) for key, each in value.items())
        if isinstance(value, Set):
            return sorted(self.digest(each, depth) for each in value)
        if hasattr(kind, "__array__"):
            # Converting a lazy array, as of Dask or Zarr, would compute it or read it from storage.
            is_lazy = hasattr(kind, "__dask_graph__") or hasattr(kind, "chunks")
            return [] if is_lazy else self._array_parts(value, depth)
        return self._reduced_parts(value, depth)

    def _reduced_parts(self, value: Any, depth: int) -> Iterable[Any]:
        reduced = value.__reduce_ex__(4)
        if isinstance(reduced, str):
            return [reduced.encode()]
        arguments, state, items, pairs = (*reduced[1:5], None, None, None)[:4]
        if isinstance(value, BaseException):
            state = state or None  # Merely reading an exception's `__dict__`, as tblib does, gives it an empty one.
        state = self._relevant(state, type(value))
        return [self.digest([arguments, state, list(items or ()), list(pairs or ())], depth)]

    def _relevant(self, state: Any, kind: type) -> Any:
        """Return the part of an object's pickled state that counts."""
        return state

    def _array_parts(self, value: Any, depth: int) -> Iterable[Any]:
        """Return the contents of an array, or of a table or tensor that can be converted to one."""
        import numpy

        if hasattr(type(value), "filled"):  # The data under a mask is arbitrary.
            return [self.digest([value.filled(), numpy.ma.getmaskarray(value)], depth)]
        array = numpy.asarray(value)
        if not array.dtype.isnative:  # Unpickling may change the byte order.
            array = array.astype(array.dtype.newbyteorder("="))
        head = f"{array.dtype} {array.shape}".encode()
        if hasattr(type(value), "axes"):  # The row and column labels of a table.
            head += self.digest(value.axes, depth)
        # Records and long doubles contain padding, whose bytes are arbitrary.
        if array.dtype.hasobject or array.dtype.kind in "VT":
            return [head, self.digest(array.reshape(-1).tolist(), depth)]
        if array.dtype.char in "gG":
            array = array.astype(complex)
        return [head, numpy.ascontiguousarray(array).reshape(-1).view("u1")]


class ExactTraversal(_Traversal):
    """Reads more of a value than the base class, to show whether the value has changed.

    The base class cannot do the same, because its digests are stored with results and must stay as they are.
    """

    def _parts(self, value: Any, depth: int) -> Iterable[Any]:
        kind: type = type(value)
        # Reading a placeholder would count as a use, and might import the script.
        if kind is Unsendable or (kind in layout.WEAK_DICTS and layout.has_placeholders(value)):
            return []
        if isinstance(value, threading.local):
            return [self.digest(_state_in(value), depth)]
        if kind is ContextVar:
            return [self.digest(value.get(None), depth)]
        if transient.is_handle(kind):
            return [repr(version).encode()] if (version := transient.version_in_memory(value)) else []
        if by_value.reduce_generator(value) is not NotImplemented:
            return []
        if kind is dict and _FLAT.issuperset(map(type, value)) and _FLAT.issuperset(map(type, value.values())):
            return [marshal.dumps(value, _MARSHAL_VERSION)]
        if kind is CellType:
            return [self.digest(value.cell_contents, depth)]
        if kind in (count, repeat):  # The objects of itertools cannot be pickled.
            return [repr(value).encode()]
        if kind.__module__ == "itertools":
            return [self.digest(gc.get_referents(value), depth)]
        if kind is GeneratorType:
            return [self.digest(value.gi_frame and (value.gi_frame.f_lasti, dict(value.gi_frame.f_locals)), depth)]
        if issubclass(kind, getattr(sys.modules.get("torch"), "Tensor", ())):
            data = copy_check.tensor_bytes(value).cpu().numpy()
            return [data, self.digest([list(value.shape), value.grad if value.is_leaf else None], depth)]
        if kind.__module__.startswith("pandas") and not issubclass(kind, type):  # Converting a table is slow.
            return self._reduced_parts(value, depth)
        return super()._parts(value, depth)

    def _reduced_parts(self, value: Any, depth: int) -> Iterable[Any]:
        kind: type = type(value)
        if kind.__name__ == "Generator" and value is getattr(sys.modules.get("torch"), "default_generator", None):
            return []
        return super()._reduced_parts(value, depth)

    def _relevant(self, state: Any, kind: type) -> Any:
        if type(state) is not dict:
            return transient.without_counters(kind, state)
        derived = transient.derived(kind)
        return {
            name: each for name, each in state.items() if name not in derived and not transient.is_cache(kind, name)
        }


def _state_in(local: threading.local) -> dict[str, Any]:
    """Return the current thread's variables, apart from the connections that it creates on demand."""
    kinds: dict[str, type] = {name: type(each) for name, each in vars(local).items()}
    return {name: vars(local)[name] for name, kind in kinds.items() if not transient.is_handle(kind)}
