"""The node: map, reduce, and what stands around them.

A map task makes files of sorted records, each with one part or with some small ones; None stands for an empty one.
"""

from __future__ import annotations

import errno
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cache
from itertools import groupby
from operator import itemgetter
from typing import Any

import msgpack

from tasksprint.apps.inputs.plan import Range
from tasksprint.apps.inputs.ranges import shown_path
from tasksprint.apps.mapreduce import functions, programs, reading
from tasksprint.apps.mapreduce.collecting import Collected, Written, parts_of
from tasksprint.apps.mapreduce.functions import Columns, Pairs, Source, Stage
from tasksprint.apps.mapreduce.naming import CUT, format_of, output_name
from tasksprint.apps.mapreduce.reading import Block
from tasksprint.apps.mapreduce.sampling import Sampled, some_of
from tasksprint.apps.mapreduce.writing import Output, Unwritable, opened_output
from tasksprint.native.records import Merger, pack
from tasksprint.sdk import File, Node, TaskFailed, task

LOOK_EVERY = 1 << 12  # keys, between two looks at whether the task is still wanted
SHOWN_CHARS = 200
OF_THE_MACHINE = (errno.ENOSPC, errno.EDQUOT, errno.EIO, errno.EROFS, errno.ENOMEM, errno.EMFILE, errno.ENFILE)

Share = Iterable[tuple[Source, Block]]
Fed = Collected | Written | Sampled


class Cancelled(Exception):
    """Nobody wants the task any more; what this says is read by nobody."""


@cache
def loaded(file: str, options: str) -> list[Stage]:
    """`options`: JSON of them, since a dict cannot be looked up."""
    import json

    return functions.load(file, json.loads(options))


def one_by_one(function: Callable[[Any], Pairs]) -> Callable[[Any], Pairs]:
    """A function of many items for one of them."""
    return lambda item: function([item])


def may_be_skipped(error: Exception) -> bool:
    """Not an item that is half written, nor one that another attempt may find room for."""
    if isinstance(error, OSError):
        return error.errno not in OF_THE_MACHINE
    return not isinstance(error, Unwritable | MemoryError)


class MapReduceNode(Node):
    """`job`: see `command.arguments`.  `share`: what a map task reads, see `scheduler`."""

    @task
    def map(
        self,
        *inputs: File,
        job: dict[str, Any],
        stage: int,
        share: dict[str, Any],
        parts: int,
        together: int,
        bounded: bool,
    ) -> dict[str, Any]:
        """Sorted records in `parts` parts, of which so many are together in a file."""
        bounds = None
        if bounded:
            bounds, inputs = msgpack.unpackb(inputs[0].read_bytes(), unicode_errors="surrogateescape"), inputs[1:]
        if job["mapper"]:
            collected = Collected(self.folder, programs.STAGE, parts, None, job["memory"])
            text = self._raw(job, share)
            programs.run(job["mapper"], text, lambda lines: collected.add_lines(lines, programs.COLUMNS), job["memory"])
            skipped = 0
        else:
            code = self._code(job, stage)
            collected = Collected(self.folder, code, parts, bounds, job["memory"])
            if isinstance(code.map, Columns) and code.combine is None and self._only_lines(job, share):
                for lines in self._raw(job, share):
                    collected.add_lines(lines.replace(b"\r\n", b"\n") if b"\r" in lines else lines, code.map)
                skipped = 0
            else:
                skipped = self._map(collected, code, job, self._blocks(code, job, share, inputs))
        names = collected.finish(together)
        pieces = {f"parts-{number}": name and File(name) for number, name in enumerate(names)}
        return {**pieces, "skipped": skipped}

    @task
    def map_only(
        self, *inputs: File, job: dict[str, Any], stage: int, share: dict[str, Any], place: int, last: bool
    ) -> dict[str, Any]:
        """Without a reduce: what map gives is the output."""
        name = self._output_name(job, place, last)
        if job["mapper"]:
            with opened_output(self.folder / name, job["compression"]) as file:
                programs.run(job["mapper"], self._raw(job, share), file.write)
            return {f"output-{place}": File(name), "records": None, "skipped": 0}
        code = self._code(job, stage)
        with self._output(job, name, last) as output:
            written = Written(output)
            skipped = self._map(written, code, job, self._blocks(code, job, share, inputs))
        return {f"output-{place}": File(name), "records": written.records, "skipped": skipped}

    @task
    def reduce(
        self,
        *pieces: File | None,
        job: dict[str, Any],
        stage: int,
        places: Sequence[int],
        together: int,
        last: bool,
        maps: Sequence[int] = (),
    ) -> dict[str, Any]:
        """Merge some parts of every map task, which are in the same files: an output for each.

        `places`: the first part's number, and the one behind the last.  `maps`: for a join, how many map tasks each
        input has.
        """
        inputs = [number for number, count in enumerate(maps) for _ in range(count)]
        found = [number for number, piece in zip(inputs, pieces, strict=False) if piece is not None]
        outputs, records = {}, []
        parts = parts_of([piece for piece in pieces if piece is not None], range(*places), together, self.folder)
        for place, part in enumerate(parts, places[0]):
            name = self._output_name(job, place, last)
            outputs[f"output-{place}"] = File(name)
            if job["reducer"]:
                merger = Merger(part)
                with opened_output(self.folder / name, job["compression"]) as file:
                    programs.run(job["reducer"], iter(merger.lines, b""), file.write)
                continue
            code = self._code(job, stage)
            merger = Merger(part, code.sort_values, code.unique_values)
            groups = merger if code.join is None else merger.joined(found, len(maps))
            with self._output(job, name, last) as output:
                function = code.reduce or code.join
                records.append(output.add_all(merger) if function is None else self._reduce(function, groups, output))
        return {**outputs, "records": None if job["reducer"] else sum(records)}

    @task
    def sample(self, *inputs: File, job: dict[str, Any], stage: int, share: dict[str, Any]) -> dict[str, Any]:
        """Some of the keys that this share has, always the same ones."""
        code = self._code(job, stage)
        sampled = Sampled()
        self._map(sampled, code, job, some_of(self._blocks(code, job, share, inputs)))
        (self.folder / "keys").write_bytes(sampled.finish())
        return {"keys": File("keys")}

    @task
    def choose_bounds(self, *samples: File, parts: int) -> dict[str, Any]:
        """Keys that cut what was sampled into equal parts."""
        keys = [key for key, values in Merger(sample.read_bytes() for sample in samples) for _ in values]
        bounds = [keys[len(keys) * part // parts] for part in range(1, parts)] if keys else []
        (self.folder / "bounds").write_bytes(pack(bounds))
        return {"bounds": File("bounds")}

    @task
    def total(self, *counts: Any, outputs: int) -> dict[str, Any]:
        """How many pairs the outputs have (None: programs wrote them), and how many items all stages skipped."""
        records, skipped = counts[:outputs], counts[outputs:]
        return {"records": None if None in records else sum(records), "skipped": sum(skipped)}

    # --- what they share ----------------------------------------------------------------------------

    def _code(self, job: dict[str, Any], stage: int) -> Stage:
        return loaded(job["file"], job["options"])[stage]

    def _map(self, into: Fed, code: Stage, job: dict[str, Any], blocks: Share) -> int:
        """Call `map` for every item.  Returns how many were skipped."""
        if code.blocks:
            for source, found in groupby(blocks, itemgetter(0)):
                self._map_file(into, code.mapping(source), source, (block for _, block in found))
            return 0
        skipped = 0
        for source, block in blocks:
            for said in block.bad:
                if skipped >= job["skip"]:
                    raise TaskFailed(said)
                skipped += 1
                self.log(f"skipped {said}")
            function, start, items = code.mapping(source), 0, block.items
            if code.batch and items:
                items = [items]
            while start < len(items):
                try:
                    into.feed(function, items, start, code.batch or job["skip"] > 0)
                    break
                except Exception as error:
                    if into.spoiled:
                        raise
                    if items is not block.items and may_be_skipped(error):
                        items, function = block.items, one_by_one(function)  # which finds the item that is wrong
                        continue
                    where = f"{source.path}, {block.place(into.at)}"
                    if skipped >= job["skip"] or not may_be_skipped(error):
                        error.add_note(f"(in {where})")
                        raise
                    skipped += 1
                    start = into.at + 1
                    self.log(f"skipped {where}: {error!r:.{SHOWN_CHARS}}")
            self._went_on(block.read)
        return skipped

    def _map_file(self, into: Fed, function: Callable[[Any], Pairs], source: Source, blocks: Iterable[Block]) -> None:
        """One call for all lines that the task has of a file."""
        place = ""

        def lines() -> Iterator[bytes]:
            nonlocal place
            for block in blocks:
                place = block.place(0)
                yield from block.items
                self._went_on(block.read)

        try:
            into.feed(function, [lines()], 0, False)
        except TaskFailed:  # it names the file where it cannot be read
            raise
        except Exception as error:
            error.add_note(f"(in {source.path}, in the block that begins with {place})")
            raise

    def _only_lines(self, job: dict[str, Any], share: dict[str, Any]) -> bool:
        """Lines that are only cut and sorted need not become objects."""
        names = [shown_path(listed[0]) for listed in share["ranges"]]
        return bool(names) and all((job["format"] or format_of(name)) == "lines" for name in names)

    def _reduce(self, function: Callable[..., Pairs], groups: Iterable[tuple[Any, ...]], output: Output) -> int:
        """`groups`: what the function is called with, the key first."""
        records = 0
        for number, group in enumerate(groups):
            try:
                records += output.add(function(*group))
            except Exception as error:
                error.add_note(f"(while reducing the key {group[0]!r:.{SHOWN_CHARS}})")
                raise
            if number % LOOK_EVERY == 0:
                self._went_on(0)
        return records

    def _went_on(self, read: int) -> None:
        self.progress(read=read)
        if self.cancelled:
            raise Cancelled

    def _raw(self, job: dict[str, Any], share: dict[str, Any]) -> Iterator[bytes]:
        for listed in share["ranges"]:
            for block in reading.blocks(Range(*listed), "whole lines", job["memory"]):
                yield from block.items
                self.progress(read=block.read)

    def _blocks(self, code: Stage, job: dict[str, Any], share: dict[str, Any], inputs: Iterable[File]) -> Share:
        """The items of the share's ranges of files, or the pairs of the stage before."""
        for listed in share["ranges"]:
            path = shown_path(listed[0])
            form = job["format"] or format_of(path)
            if code.blocks:
                if form not in CUT:
                    raise TaskFailed(f"{path} has no lines, which map_blocks reads: use map or map_batch")
                form = "whole lines"
            for block in reading.blocks(Range(*listed), form, job["memory"]):
                yield Source(path, share["input"]), block
        for number, piece in enumerate(inputs):
            for block in reading.pairs(piece, job["memory"]):
                yield Source("the stage before", number), block

    def _output_name(self, job: dict[str, Any], place: int, last: bool) -> str:
        return output_name(place, job["output"], job["compression"]) if last else f"pairs-{place}"

    def _output(self, job: dict[str, Any], name: str, last: bool) -> Output:
        return Output(self.folder / name, job["output"] if last else "msgpack", job["compression"] if last else "")
