"""The functions with which the word count's tasks count words, merge the counts and rank the words."""

from __future__ import annotations

import mmap
import os
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from tasksprint.data.inputs.content import ENDLESS, Warn, open_content
from tasksprint.data.inputs.options import ReadOptions
from tasksprint.data.inputs.plan import Range
from tasksprint.data.inputs.segments import Unit, own_segments
from tasksprint.native.pieces import WordCounter, WordMerger

# The size of each read. It is small enough for the data to stay in the CPU cache while its words are counted.
READ_BYTES = 256 << 10
MAP_FROM_BYTES = 1 << 20  # Pieces of at least this size are memory-mapped instead of read.
WORD = Unit("word", b" \n\t\r\v\f", 64 << 20, "which is the limit for one word")


def count_ranges(
    ranges: Iterable[Range], parts: int, folder: Path, progress: Callable[[int], None], options: ReadOptions, warn: Warn
) -> list[str]:
    """Count the words that start in `ranges`, write one piece for each part into `folder`, and return their names.

    `progress` is called with the number of bytes of each step, and may raise to stop.
    """
    counter = WordCounter()
    for listed in ranges:
        with open_content(listed, warn) as content:
            content.as_text(options, warn)
            for segment in own_segments(content, WORD, READ_BYTES):
                counter.feed(segment.data, final=True)
                progress(content.progress(segment.end))
            progress(content.progress(ENDLESS))
    names = []
    for part, piece in enumerate(counter.parts(parts)):
        names.append(f"part-{part}.msgpack")
        (folder / names[-1]).write_bytes(piece)
    return names


def merge(pieces: Sequence[Path], counts: Path, top: Path, top_words: int) -> tuple[int, int]:
    """Merge files of word counts, and return (number of words, number of distinct words).

    Write all counts to the file `counts` as `word TAB count` lines, and the most frequent words to the file `top` as
    MessagePack.
    """
    merger = WordMerger([contents(piece) for piece in pieces], top=top_words)
    with counts.open("wb", buffering=0) as out:
        while lines := merger.lines():
            out.write(lines)
    top.write_bytes(piece_of(merger.top()))
    return merger.words, merger.distinct


def contents(path: Path) -> bytes | mmap.mmap:
    """Return the bytes of an intermediate file, memory-mapped if it is large."""
    with path.open("rb") as file:
        if os.fstat(file.fileno()).st_size < MAP_FROM_BYTES:
            return file.read()
        return mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)


def piece_of(counts: Iterable[tuple[bytes, int]]) -> bytes:
    """Encode counts in the format of `tasksprint.native.pieces`."""
    import msgpack

    return b"".join(msgpack.packb(pair) for pair in sorted(counts))


def rank(tops: Sequence[Path], top_words: int) -> list[tuple[bytes, int]]:
    """Return the most frequent words overall, given the most frequent words of each part."""
    merger = WordMerger([contents(top) for top in tops], top=top_words)
    while merger.lines():
        pass
    return merger.top()
