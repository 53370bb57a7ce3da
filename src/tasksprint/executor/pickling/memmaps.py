"""Pickling of `numpy.memmap` views. On a local cluster the call maps the same file, as it does under joblib."""

from __future__ import annotations

import mmap
import os
from typing import Any

from tasksprint.basics.user_warnings import warn_user
from tasksprint.worker.pickling import given

# A read-only view of at most this size is copied into the call, so that the user may delete its file after `submit`.
COPIED_BYTES = 64 << 20


def reduce(array: Any, *, is_local: bool, is_cached: bool) -> tuple[Any, ...] | None:
    """Return the pickle reduction for a view of a mapped file, or None if the array should be pickled normally.

    The call gets a copy on a remote cluster, and if it is cached, because its key must cover the contents. A warning
    says so if the view is writable.
    """
    root = array
    while (base := getattr(root, "base", None)) is not None and not isinstance(base, mmap.mmap):
        root = base
    if base is None or not array.size or getattr(root, "mode", "c") == "c":
        return None
    is_writable = array.flags.writeable
    has_file = root.filename is not None and os.path.exists(root.filename)
    if is_local and has_file and not is_cached and (is_writable or array.nbytes > COPIED_BYTES):
        return given.memmap_view, (os.fspath(root.filename), "r+" if is_writable else "r", *_layout(array, root))
    if not is_writable:
        return None
    if is_local and not has_file:  # The file has no name (it is temporary), so the call gets a read-only copy.
        return given.read_only, (array.view(type(root).__base__).copy(order="K"),)
    warn_user(
        f"a {'cached' if is_local else 'remote'} call gets a copy of the numpy.memmap of {root.filename}, so its "
        "writes do not reach the file: open it with mode='r' if the call only reads it"
    )
    return None


def _layout(array: Any, root: Any) -> tuple[tuple[int, int], tuple[Any, ...], bool]:
    """Return the last three arguments of `given.memmap_view`, which locate the array in its mapped file."""
    extents = [(length - 1) * stride for length, stride in zip(array.shape, array.strides, strict=True)]
    # With negative strides, the array's data begins before its first item. `before` is that distance in bytes.
    before = -sum(extent for extent in extents if extent < 0)
    length = sum(map(abs, extents)) + array.itemsize
    start = root.offset + _address(array) - before - _address(root)
    return (start, length), (array.shape, array.dtype, before, array.strides), type(array) is type(root)


def _address(array: Any) -> int:
    return int(array.__array_interface__["data"][0])
