"""Counting words, and merging the counts: the face of the compiled module `_pieces`.

A word is a run of bytes other than the six ASCII white spaces (space, \\t, \\n, \\v, \\f, \\r); nothing
else is assumed about the text.  Counts travel as *pieces*: the MessagePack arrays `[bin word, uint count]`
one after another, words ascending bytewise, so that equal counts give equal bytes and any MessagePack
reader, `msgpack.Unpacker` for one, reads them.  A word's part is `(CRC-32 of it * parts) >> 32`.

    class WordCounter(separators=None):  `separators`: the bytes that stand between words instead of white space
        feed(data, final=False) -> int   count the words that end inside `data` (any object with a
                                         contiguous buffer) and, when `final`, the one that ends with it.
                                         Returns how many bytes are done with: all of them, or those
                                         before the unfinished last word, which the caller passes in
                                         again with what follows it.
        words, distinct: int             counted so far
        parts(parts) -> list[bytes]      the counts as `parts` pieces (1 to 65,536).  The counter keeps
                                         them: more may be fed afterwards.
        counts() -> iterator of (str, int)   the same in one part; nothing may be fed while it runs

    class WordMerger(pieces, top=0):     merges pieces; holds their buffers.  A piece that is not one
                                         raises ValueError with the piece's place, the reason, and the offset,
                                         here or in `lines`, whenever it is reached.
        lines(limit=1 MiB) -> bytes      the next lines `word TAB count LF`, words ascending bytewise,
                                         of at most `limit` bytes unless one line is longer; b"" at the end
        words, distinct: int             merged so far
        top() -> list[(word, count)]     the `top` (at most 10,000) most frequent words merged so far; of
                                         equally frequent ones the lesser bytes come first

Both release the interpreter's lock while they work; one object serves one thread at a time.  `pieces_plain`
has the same two classes in plain Python, and every test runs on both; where nothing was compiled it stands
in, some thirty times slower, and `COMPILED` is false.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from tasksprint.native import pieces_plain

try:
    from tasksprint.native import _pieces as _kernel
except ImportError:
    _kernel = pieces_plain  # type: ignore[misc]

COMPILED = _kernel is not pieces_plain
WordCounter = _kernel.WordCounter
WordMerger = _kernel.WordMerger

HELD_WORDS = 1 << 18  # different ones; they take about 30 MiB


def count_words(texts: str | bytes | Iterable[str | bytes], separators: str | None = None) -> Iterator[tuple[str, int]]:
    """Pairs `(word, how often it is there)`: what `bytes.split` and `collections.Counter` give, several times as fast.

    Words end at the white space of ASCII, or at the ASCII characters in `separators` instead, and at the end of each
    text.  What is no UTF-8 comes as `surrogateescape` reads it.  Memory is bounded: once there are 262,144 different
    words, those that follow are counted anew, and a word may come again.
    """
    if separators is not None and not (separators and separators.isascii()):
        raise ValueError(f"separators are some ASCII characters, not {separators!r}")
    between = None if separators is None else separators.encode()
    counter = WordCounter(between)
    for text in [texts] if isinstance(texts, str | bytes) else texts:
        counter.feed(text.encode("utf-8", "surrogateescape") if isinstance(text, str) else text, True)
        if counter.distinct >= HELD_WORDS:
            yield from counter.counts()
            counter = WordCounter(between)
    yield from counter.counts()


__all__ = ["COMPILED", "WordCounter", "WordMerger", "count_words"]
