"""Buffer the output of a map task in memory, and spill it to disk as sorted runs when it exceeds a limit."""

import mmap
import os
import struct
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING, Any

from tasksprint.apps.mapreduce.functions import Columns, Pairs, Stage
from tasksprint.apps.mapreduce.writing import Output
from tasksprint.native.records import VALUE_BYTES, Groups, Merger, Records
from tasksprint.sdk import File

if TYPE_CHECKING:
    from collections.abc import Buffer

MAP_FROM_BYTES = 1 << 20  # Map output of at least this many bytes is memory-mapped instead of read.
# The maximum number of bytes of map output that a reduce task reads into memory. To stay below this limit, the task may
# also memory-map output that is smaller than MAP_FROM_BYTES.
READ_ALL_BYTES = 16 << 20
READ_BYTES = 1 << 20
MAPPED_FILES_MAX = 30_000  # By default, Linux allows a process about 65,000 mappings.


class MapBuffer:
    """The pairs that a map function has produced, partitioned into parts and sorted.

    If the stage has a `combine` function, values are grouped by key and combined when there are too many. The points at
    which the buffer is combined or spilled depend only on the pairs, so every attempt of a task gives the same output.
    """

    def __init__(
        self, folder: Path, stage: Stage, parts: int, bounds: Sequence[Any] | None, memory: int, equal_keys: bool = True
    ) -> None:
        self._folder, self._combine, self._memory = folder, stage.combine, memory
        self._order = stage.sort_values, stage.unique_values
        self._records = Records(parts, stage.partition, bounds, *self._order, equal_keys)
        self._groups = Groups()
        # For each time that the buffer was spilled to disk, the file offsets at which the data of each part begins and
        # ends.
        self._runs: list[list[int]] = []
        self._spilled = memoryview(b"")
        # The number of the part that is being read, and the object that merges that part's spilled records.
        self._merged: tuple[int, Merger] | None = None
        self.lost_pairs = False  # True if a spill or combine failed, so that pairs of earlier items may be lost.

    @property
    def at(self) -> int:
        """The index of the item at which `feed` stopped or failed."""
        return (self._records if self._combine is None else self._groups).at

    def feed(self, function: Callable[[Any], Pairs], items: list[Any], start: int, whole: bool) -> None:
        """Call `function` for each item from index `start`, and collect the pairs that it yields.

        With `whole`, the pairs of an item are discarded if the function fails on that item.
        """
        if self._combine is None:
            self._records.feed(function, items, start, self._memory, self._free_memory, whole)
        else:
            self._groups.feed(function, items, start, self._memory // VALUE_BYTES, self._free_memory, whole)

    def add_lines(self, lines: bytes, columns: Columns) -> None:
        self._records.add_lines(lines, columns.key, columns.separator.encode("utf-8", "surrogateescape"))
        self._spill_if_full()

    def _free_memory(self) -> None:
        self.lost_pairs = True
        if self._combine is None:
            self._spill()
        else:
            self._combine_buffer()
        self.lost_pairs = False

    def _combine_buffer(self) -> None:
        """Combine the buffered values. If they still fill half of the memory, move them to the sorted records."""
        self._combine_into(self._groups, iter(self._groups))  # Iterating over the groups removes their old values.
        if self._groups.weight * VALUE_BYTES * 2 >= self._memory:
            for key, values in self._groups:
                self._records.add([(key, value) for value in values])
                self._spill_if_full()

    def _combine_into(self, into: Groups | Records, groups: Iterable[tuple[Any, list[Any]]]) -> None:
        combine = self._combine
        assert combine is not None
        for key, values in groups:
            # Skip the call for a single value. About half of the distinct words in a text occur once.
            if len(values) == 1:
                into.add(((key, values[0]),))
                continue
            try:
                into.add(combine(key, iter(values)))
            except Exception as error:
                error.add_note(f"(while combining the key {key!r:.200})")
                raise
            if into is self._records:
                self._spill_if_full()

    def _spill_if_full(self) -> None:
        if self._records.size >= self._memory:
            self._spill()

    def _spill(self) -> None:
        """Append all buffered records to the spill file, part by part and sorted within each part.

        All spills go to one file, because memory-mapping a separate file for each could use too many mappings.
        """
        with (self._folder / "runs").open("ab") as file:
            ends = [file.tell()]
            for part in range(self._records.parts):
                while data := self._records.read(part):
                    file.write(data)
                ends.append(file.tell())
        self._records.clear()
        self._runs.append(ends)

    def finish(self, together: int) -> Iterator[str | None]:
        """Write all records to files that each hold `together` consecutive parts.

        Yield each file's name, or None if the file would be empty. `parts_of` reads these files.
        """
        if self._combine is not None:
            self._combine_into(self._records, self._groups)
        if self._runs:
            self._spill()
            self._spilled = _mapped_and_removed(self._folder / "runs")
        parts = self._records.parts
        limit = min(READ_BYTES, max(READ_BYTES >> 8, self._records.size // parts))
        for first in range(0, parts, together):
            path = self._folder / f"parts-{first // together}"
            ends, end = [0], 0
            with path.open("wb") as file:
                for part in range(first, first + together):
                    while part < parts and (data := self._read(part, limit)):
                        end += file.write(data)
                    ends.append(end)
                file.write(struct.pack(f"<{len(ends)}Q", *ends))
            if end:
                yield path.name
            else:
                path.unlink()
                yield None

    def _read(self, part: int, limit: int) -> bytes:
        """Return the next sorted records of a part, or `b""` at its end."""
        if not self._runs:
            return self._records.read(part, limit)
        if self._merged is None or self._merged[0] != part:
            runs = [self._spilled[ends[part] : ends[part + 1]] for ends in self._runs]
            self._merged = part, Merger(runs, *self._order)
        return self._merged[1].read()


def add_note(path: Path, together: int, note: bytes) -> None:
    """Put a note between the records and the index of a map output file."""
    with path.open("r+b") as file:
        start = file.seek(-8 * (together + 1), os.SEEK_END)
        index = file.read()
        file.seek(start)
        file.write(note + index)


def note_of(piece: File, together: int) -> bytes:
    with open(piece, "rb", buffering=0) as file:
        index = file.seek(0, os.SEEK_END) - 8 * (together + 1)
        (end,) = struct.unpack("<Q", os.pread(file.fileno(), 8, index + 8 * together))
        return os.pread(file.fileno(), index - end, end)


def parts_of(pieces: Sequence[File | Path], places: range, together: int, folder: Path) -> list[tuple[Buffer, ...]]:
    """For each part number in `places`, return that part's records from every map output file.

    `together` is the number of parts in each file.
    """
    read_limit = min(MAP_FROM_BYTES, READ_ALL_BYTES // max(1, len(pieces)))
    first = places.start % together
    each = (_parts_of(piece, range(first, first + len(places)), together, read_limit) for piece in pieces)
    found = _in_one_file(each, folder / "pieces") if len(pieces) > MAPPED_FILES_MAX else list(each)
    return list(zip(*found, strict=True)) if found else [()] * len(places)


def _in_one_file(pieces: Iterable[list[memoryview]], path: Path) -> list[list[memoryview]]:
    """Copy the parts of all pieces into one mapped file, to stay within the limit on mappings."""
    with path.open("wb") as file:
        places = [[(file.tell(), file.write(part)) for part in parts] for parts in pieces]
    data = _mapped_and_removed(path)
    return [[data[begin : begin + size] for begin, size in parts] for parts in places]


def _mapped(descriptor: int) -> mmap.mmap:
    return mmap.mmap(descriptor, 0, access=mmap.ACCESS_READ, trackfd=False)


def _mapped_and_removed(path: Path) -> memoryview:
    with path.open("rb") as file:
        data = memoryview(_mapped(file.fileno()) if path.stat().st_size else b"")
    path.unlink()  # The mapping keeps the content accessible.
    return data


def _parts_of(piece: File | Path, places: range, together: int, read_limit: int) -> list[memoryview]:
    """Return some parts of a map output file, using the index at its end.

    The parts are read if they total less than `read_limit` bytes. Otherwise the file is memory-mapped.
    """
    file = os.open(piece, os.O_RDONLY)  # The built-in `open` takes twice as long, and there may be a thousand files.
    try:
        index = os.lseek(file, -8 * (together + 1), os.SEEK_END)
        size = 8 * (len(places) + 1)
        ends = struct.unpack(f"<{len(places) + 1}Q", os.pread(file, size, index + 8 * places.start))
        if ends[-1] - ends[0] < read_limit:
            begin, data = ends[0], memoryview(os.pread(file, ends[-1] - ends[0], ends[0]))
        else:
            begin, data = 0, memoryview(_mapped(file))
        return [data[start - begin : end - begin] for start, end in pairwise(ends)]
    finally:
        os.close(file)


class DirectWriter:
    """The counterpart of `MapBuffer` for a stage without a reduce function. It writes pairs directly to the output."""

    lost_pairs = False

    def __init__(self, output: Output) -> None:
        self._output = output
        self.at = self.records = 0

    def feed(self, function: Callable[[Any], Pairs], items: list[Any], start: int, whole: bool) -> None:
        for self.at in range(start, len(items)):
            self.records += self._output.add(function(items[self.at]), whole)
