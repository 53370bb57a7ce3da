"""Fingerprints of values, which show whether a replayed call has returned the same result as before.

A hash of the pickle would not do. Equal values may have different pickles, because a pickle depends on which parts are
the same object, on the order of sets, and on the memory layout of arrays. All of these can change when an actor is
restored in another process. So the value is traversed instead. Where its contents cannot be read, only its type counts:
a missed difference is better than an actor that fails without a reason.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Mapping, Set
from types import BuiltinFunctionType, FunctionType, ModuleType
from typing import Any

from xxhash import xxh3_64

DEPTH_MAX = 50  # Values that are nested more deeply are compared by type only.
_BY_REPR = frozenset([float, complex, bool, str, type(None)])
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
    """Computes the digest of one value. An object that occurs several times is traversed once."""

    def __init__(self) -> None:
        # By `id`, each object that has been reached and its digest. The digest is empty while it is being computed.
        self._known: dict[int, tuple[Any, bytes]] = {}

    def digest(self, value: Any, depth: int) -> bytes:
        kind = type(value)
        if kind in _BY_REPR:
            return xxh3_64(repr(value).encode()).digest()
        if kind is int:
            return xxh3_64(hex(value).encode()).digest()
        if id(value) in self._known:
            return self._known[id(value)][1]
        self._known[id(value)] = value, b""
        found = xxh3_64(kind.__qualname__.encode())
        try:
            for part in self._parts(value, depth + 1) if depth < DEPTH_MAX else ():
                found.update(part)
        except Exception:
            found = xxh3_64(kind.__qualname__.encode())
        self._known[id(value)] = value, found.digest()
        return found.digest()

    def _parts(self, value: Any, depth: int) -> Iterable[Any]:
        """Return the buffers that stand for the contents of the value."""
        if isinstance(value, bytes | bytearray):
            return [value]
        if isinstance(value, _BY_NAME):
            return [getattr(value, "__qualname__", value.__name__).encode()]
        if isinstance(value, list | tuple):
            if _BY_REPR.issuperset(map(type, value)):
                return [repr(list(value)).encode()]
            return [self.digest(each, depth) for each in value]
        if isinstance(value, Mapping):
            return sorted(self.digest(key, depth) + self.digest(each, depth) for key, each in value.items())
        if isinstance(value, Set):
            return sorted(self.digest(each, depth) for each in value)
        if hasattr(value, "__array__") and "numpy" in sys.modules:
            return self._array_parts(value, depth)
        reduced = value.__reduce_ex__(4)
        if isinstance(reduced, str):
            return [reduced.encode()]
        arguments, state, items, pairs = (*reduced[1:5], None, None, None)[:4]
        return [self.digest([arguments, state, list(items or ()), list(pairs or ())], depth)]

    def _array_parts(self, value: Any, depth: int) -> Iterable[Any]:
        """Return the contents of an array, or of a table or tensor that can be converted to one."""
        numpy = sys.modules["numpy"]
        array = numpy.ma.filled(value) if hasattr(value, "filled") else numpy.asarray(value)
        head = f"{array.dtype} {array.shape}".encode()
        # Records and long doubles contain padding, whose bytes are arbitrary.
        if array.dtype.hasobject or array.dtype.kind in "VT":
            return [head, self.digest(array.tolist(), depth)]
        if array.dtype.char in "gG":
            array = array.astype(complex)
        return [head, numpy.ascontiguousarray(array).reshape(-1).view("u1")]
