"""What pyarrow lacks for making batches of rows. This is the interface to the compiled module `_batches`.

`rows_end(data, delimiter, first=False) -> int` returns the position after the last complete row of CSV text, or with
`first` after the first one. A row is complete if it ends in an LF outside quotes, and the result is 0 if none is.
`data` must start with a row, and `delimiter` is a byte's value. The result is -1 if text follows a closing quote.

`buckets(offsets, data) -> bytes` returns the lowest byte of the CRC-32 of each key. Key n is
`data[offsets[n]:offsets[n + 1]]`, and the offsets are 64-bit integers, as in Arrow's large binary arrays.

`batches_plain` is the pure-Python fallback.
"""

from tasksprint.native import batches_plain

try:
    from tasksprint.native import _batches as _kernel
except ImportError:
    _kernel = batches_plain  # type: ignore[misc]

COMPILED = _kernel is not batches_plain
buckets = _kernel.buckets
rows_end = _kernel.rows_end

__all__ = ["COMPILED", "buckets", "rows_end"]
