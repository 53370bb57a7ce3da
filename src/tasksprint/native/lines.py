"""Pairs as lines of text, for output files.  The face of the compiled module `_lines`.

    class Lines(write, refuse=None)   gives the lines to `write`, about 256 KiB at a time.  `refuse(key, value)` is
                                 called for a pair whose line would not read back: it has a line feed, a final CR, or a
                                 value and a tab in its key.  The line is written unless the call raises.
        add(pairs, whole=False) -> int   each pair as `key TAB value`, in UTF-8, or the key alone where the value is
                                 None.  Returns how many pairs that was.  `whole`: when something raises, nothing of
                                 it was added.
        flush()                  at the end

    pairs_of(pairs)              what a function gave, pair by pair; TypeError for anything else

Keys and values are written as `str` shows them; bytes that are no UTF-8 come out as `surrogateescape` read them.
`lines_plain` has the same in plain Python, and every test runs on both.
"""

from tasksprint.native import lines_plain

try:
    from tasksprint.native import _lines as _kernel
except ImportError:
    _kernel = lines_plain  # type: ignore[misc]

COMPILED = _kernel is not lines_plain
Lines = _kernel.Lines
pairs_of = lines_plain.pairs_of

__all__ = ["COMPILED", "Lines", "pairs_of"]
