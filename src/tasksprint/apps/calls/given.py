"""What the pickles of a call refer to without containing it: results of other calls, data of `put`, and mapped files.

A pickle names such a value by a number, and the node has it as an input of the current task.  The names of the
functions in this module are part of stored pickles.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from typing import Any

from tasksprint.apps.calls import blobs
from tasksprint.apps.calls.by_value import cached as cached  # the next three are named by pickles of release 0.2
from tasksprint.apps.calls.legacy import module_globals as module_globals
from tasksprint.apps.calls.legacy import rebuilt as rebuilt
from tasksprint.sdk.files import File

PATH = "TASKSPRINT_CALLER_PATH"  # the `sys.path` of the script that started a local cluster
FOLDER = "TASKSPRINT_CALLER_FOLDER"  # its working directory
at_node = False  # this process is a node, and runs calls
_inputs: dict[int, str | File] = {}


# Of the call at hand, for the calls that it makes (inner.py).
work: Any = None
spreads = 0
rounds: Sequence[Any] = ()
began_s = 0.0
at_hand: Any = None
left: Any = None


class InputFailed(Exception):
    """A call that this one builds upon has raised; `error` is what it raised, as (exception, traceback)."""

    def __init__(self, error: Any) -> None:
        super().__init__("a call that this one builds upon has failed")
        self.error = error


def begin(*call: Any) -> None:
    global work, spreads, rounds, began_s, at_hand, left
    work, spreads, rounds = call
    began_s, at_hand, left = time.monotonic(), None, None


def take(inputs: Mapping[int, str | File]) -> None:
    """The inputs of the task at hand, by their numbers."""
    _inputs.clear()
    _inputs.update(inputs)


def reference(number: int) -> str:
    """Stands for an input in a pickle.  `identity` finds it there: equal calls may number their inputs differently."""
    return f"{number:020}"


def result(number: int | str) -> Any:
    """What a call returned, by its number or reference; InputFailed with what it raised."""
    kind, value = _open(number, own=True)
    if kind != blobs.VALUE:
        raise InputFailed(value)
    return value


def shared(number: int | str) -> Any:
    """Data of `put`: its arrays are read-only and lie in memory once, whatever the number of calls."""
    return _open(number, own=False)[1]


def raw(number: int) -> tuple[memoryview | bytes, blobs.Buffers]:
    """Return the pickle and the buffers of an input, without loading them."""
    piece = _inputs[number]
    return (blobs.unpacked(piece)[1], []) if isinstance(piece, str) else blobs.unpacked_file(piece, own=True)[1:]


def mapped(buffer: Any, dtype: Any, shape: tuple[int, ...], order: str) -> Any:
    """Return a read-only array whose bytes lie in the mapped file of an input."""
    import numpy

    array: Any = numpy.ndarray.__new__(numpy.memmap, shape, dtype=dtype, buffer=buffer, order=order)  # type: ignore
    array._mmap, array.mode = buffer, "r"
    return array


def memmap_view(file: str, mode: str, span: tuple[int, int], layout: tuple[Any, ...], is_memmap: bool) -> Any:
    """Return a view of the caller's `numpy.memmap`, by mapping the same file.

    `span` is the offset and length of the bytes to map.  `layout` has the arguments of `numpy.ndarray` for the view.
    """
    import numpy

    whole = numpy.memmap(file, "u1", mode, *span)  # type: ignore[call-overload]
    shape, dtype, offset, strides = layout
    view: Any = numpy.ndarray.__new__(
        numpy.memmap if is_memmap else numpy.ndarray, shape, dtype, whole, offset, strides
    )
    if is_memmap:
        view._mmap, view.filename, view.offset, view.mode = whole._mmap, file, span[0], mode
    return view


def read_only(array: Any) -> Any:
    array.flags.writeable = False
    return array


def _open(number: int | str, own: bool) -> tuple[str, Any]:
    piece = _inputs[int(number)]
    return blobs.read_text(piece) if isinstance(piece, str) else blobs.read_file(piece, own=own)
