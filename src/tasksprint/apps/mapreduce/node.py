"""The MapReduce node, which runs the map and reduce tasks and the job's auxiliary tasks.

The auxiliary tasks sample keys, write CSV or Parquet files, and add up totals.

A map task writes files of sorted records. Each file holds one part (a partition of the keys) or several small ones, and
an empty file is replaced by None. A *share* is the portion of the input that one map task reads.

A full disk, a lack of memory or an error in `combine` is not a bad record, and causes a retry of the task instead.
"""

import json
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cache, partial
from itertools import groupby
from operator import itemgetter
from pathlib import Path
from typing import Any

from tasksprint.apps.mapreduce import functions, join_keys, programs, tables, total_rows
from tasksprint.apps.mapreduce.collecting import DirectWriter, MapBuffer, add_note, note_of, parts_of
from tasksprint.apps.mapreduce.functions import Columns, Pairs, Source, Stage
from tasksprint.apps.mapreduce.naming import output_name
from tasksprint.apps.mapreduce.output_parts import OutputParts
from tasksprint.apps.mapreduce.sampling import KeySampler, sample_blocks
from tasksprint.apps.mapreduce.task_state import STATE, TaskState, task_state
from tasksprint.apps.mapreduce.writing import Output, Unwritable, WriteOptions, opened_output
from tasksprint.data.inputs.blocks import Block
from tasksprint.data.inputs.content import Warn
from tasksprint.data.inputs.items import item_blocks, line_blocks, stored_blocks
from tasksprint.data.inputs.naming import TEXT_FORMATS
from tasksprint.data.inputs.notices import Warnings
from tasksprint.data.inputs.options import ReadOptions
from tasksprint.data.inputs.parquet import arrow
from tasksprint.data.inputs.plan import Range
from tasksprint.data.inputs.ranges import shown_path
from tasksprint.data.inputs.shape import shape_of
from tasksprint.data.inputs.total_rows import TotalRow, row_blocks
from tasksprint.native.extensions import unpacker
from tasksprint.native.records import Merger, pack
from tasksprint.sdk import File, Node, TaskFailed, machine_faults, task

CANCEL_CHECK_KEYS = 1 << 12  # A reduce task checks for cancellation once per this many keys.
SHOWN_CHARS = 200

Share = Iterable[tuple[Source, Block]]
PairSink = MapBuffer | DirectWriter | KeySampler


class MapReduceCancelled(Exception):
    """Stops a task that was cancelled. The error is not reported to the user."""


@cache
def loaded(file: str, options: str) -> list[Stage]:
    """Load and cache the stages of a job. `options` is JSON text, because a cache key must be hashable."""
    return functions.load(file, json.loads(options))


def read_options(job: dict[str, Any], share: dict[str, Any]) -> ReadOptions:
    return ReadOptions(**share["read"]) if "read" in share else ReadOptions(job["format"], legacy=True)


def one_by_one(function: Callable[[Any], Pairs]) -> Callable[[Any], Pairs]:
    """Wrap a function that takes a list of items so that it takes a single item."""
    return lambda item: function([item])


def may_be_skipped(error: Exception) -> bool:
    """Return whether the input item that caused `error` may be skipped.

    The item must not be skipped if its output is partly written. Nor must it be skipped if the machine is at fault (a
    full disk, for example), because a retry may then succeed.
    """
    return not (isinstance(error, Unwritable) or machine_faults.may_pass(error))


def _table_reader(outline: bool) -> Callable[[Range, ReadOptions, int, Warn], Iterator[Block]]:
    arrow()  # This explains what to install.
    from tasksprint.data.inputs.tables.reading import table_blocks

    return partial(table_blocks, outline=outline)


class MapReduceNode(Node):
    """The node that runs the tasks which `scheduler` starts.

    The tasks have these arguments in common: `job` is built by `command.arguments`, `share` is the input that a map
    task reads, and `write` holds the `WriteOptions`. Legacy: a job submitted before release 0.3 has no `write`, and
    keeps the key handling, formats and result pieces of its release.
    """

    _warnings: Warnings  # The warnings of the current task.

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
        write: dict[str, Any] | None = None,
    ) -> dict[str, Any]:
        """Map this task's input (`share`), and partition the pairs into `parts` parts of sorted records.

        Each output file holds `together` consecutive parts.
        """
        self._start_report(job)
        bounds, skipped = None, 0
        if bounded:
            with inputs[0].open("rb") as file:
                bounds, inputs = next(unpacker(file)), inputs[1:]
        code = programs.STAGE if job["mapper"] else self._code(job, stage)
        collected = MapBuffer(self.folder, code, parts, bounds, job["memory"], equal_keys=write is not None)
        if job["mapper"]:
            self._run_mapper(job, share, lambda lines: collected.add_lines(lines, programs.COLUMNS), job["memory"])
        elif isinstance(code.map, Columns) and code.combine is None and self._only_lines(job, share):
            for lines in (each for listed in share["ranges"] for each in self._raw_lines(job, share, listed)):
                collected.add_lines(lines.replace(b"\r\n", b"\n") if b"\r" in lines else lines, code.map)
        else:
            skipped = self._map(collected, code, job, self._blocks(code, job, share, inputs))
        names = list(collected.finish(together))
        if task_state().totals:
            del collected
            note = json.dumps(self._keys_of_totals(code, job, share)).encode()
            for name in filter(None, names):
                add_note(self.folder / name, together, note)
        pieces = {f"parts-{number}": name and File(name) for number, name in enumerate(names)}
        return {**pieces, **self._report(write, skipped)}

    @task
    def map_only(
        self,
        *inputs: File,
        job: dict[str, Any],
        stage: int,
        share: dict[str, Any],
        place: int,
        last: bool,
        write: dict[str, Any] | None = None,
    ) -> dict[str, Any]:
        """Map this task's input and write the pairs directly as output, for a stage without a reduce function."""
        self._start_report(job)
        outputs = OutputParts(self.folder, job, write, last, self._warnings.add)
        if job["mapper"]:
            with outputs.open_file(place) as file:
                self._run_mapper(job, share, file.write)
            return {**outputs.pieces, "records": None, **self._report(write, 0)}
        code = self._code(job, stage)
        with outputs.open(place) as output:
            written = DirectWriter(output)
            skipped = self._map(written, code, job, self._blocks(code, job, share, inputs), last)
        return {**outputs.pieces, "records": written.records, **self._report(write, skipped)}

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
        write: dict[str, Any] | None = None,
    ) -> dict[str, Any]:
        """Merge and reduce a range of parts from every map task, and write an output file for each part.

        `places` is the half-open range of part numbers. Each map task has written all of these parts to a single file.
        For a join, `maps` is the number of map tasks of each input.
        """
        self._start_report(job)
        records = []
        outputs = OutputParts(self.folder, job, write, last, self._warnings.add)
        inputs = [number for number, count in enumerate(maps) for _ in range(count)]
        found = [number for number, piece in zip(inputs, pieces, strict=False) if piece is not None]
        files = [piece for piece in pieces if piece is not None]
        may_have_totals = not stage and job.get("groups_totals")
        noted = [json.loads(note_of(each, together) or "{}") for each in files if may_have_totals]
        for place, part in enumerate(parts_of(files, range(*places), together, self.folder), places[0]):
            if any(noted):
                total_rows.check_part(part, noted, self._code(job, stage))
            if job["reducer"]:
                with outputs.open_file(place) as file:
                    programs.run(job["reducer"], iter(Merger(part).lines, b""), file.write)
                continue
            code = self._code(job, stage)
            merger = Merger(part, code.sort_values, code.unique_values)
            groups = merger if code.join is None else merger.joined(found, len(maps))
            with outputs.open(place) as output:
                function = code.reduce or code.join
                records.append(output.add_all(merger) if function is None else self._reduce(function, groups, output))
        report = {} if write is None else self._report(write, 0)
        return {**outputs.pieces, "records": None if job["reducer"] else sum(records), **report}

    @task
    def sample(
        self, *inputs: File, job: dict[str, Any], stage: int, share: dict[str, Any], write: dict[str, Any] | None = None
    ) -> dict[str, Any]:
        """Return a deterministic sample of the keys that one map task's input produces."""
        # Warnings are collected but not returned, because the map task for the same input reports them too.
        self._start_report(job)
        code = self._code(job, stage)
        sampled = KeySampler()
        self._map(sampled, code, job, sample_blocks(self._blocks(code, job, share, inputs, large=True)))
        (self.folder / "keys").write_bytes(sampled.finish(equal_keys=write is not None))
        return {"keys": File("keys")}

    @task
    def choose_bounds(self, *samples: File, parts: int) -> dict[str, Any]:
        """Return the keys that divide the sampled keys into `parts` ranges of equal size."""
        keys = [key for key, values in Merger(sample.read_bytes() for sample in samples) for _ in values]
        bounds = [keys[len(keys) * part // parts] for part in range(1, parts)] if keys else []
        (self.folder / "bounds").write_bytes(pack(bounds))
        return {"bounds": File("bounds")}

    @task
    def merge_columns(self, *columns: File, job: dict[str, Any]) -> dict[str, Any]:
        """Merge the columns found in each part, so that all CSV or Parquet output files get the same columns."""
        merged = tables.table_format(job["output"]).merged_columns(each.read_bytes() for each in columns)
        (self.folder / "columns").write_bytes(merged)
        return {"columns": File("columns")}

    @task
    def write_table(
        self, spool: File, columns: File, *, job: dict[str, Any], write: dict[str, Any], place: int
    ) -> dict[str, Any]:
        """Convert a temporary MessagePack file of pairs (`spool`) into one CSV or Parquet output file."""
        name = output_name(place, job["output"], job["compression"])

        def batches() -> Iterator[Any]:
            for batch in tables.spooled(Path(spool)):
                yield batch
                self._report_progress(0)

        with opened_output(self.folder / name, job["compression"]) as file:
            tables.table_format(job["output"]).write(batches(), columns.read_bytes(), file, WriteOptions(**write))
        return {"output": File(name), "report": {"skipped": 0, "warnings": []}}

    @task
    def total(self, *counts: Any, outputs: int, warnings: list[str] | None = None) -> dict[str, Any]:
        """Add up the numbers of output pairs and of skipped items, and merge the warnings of all tasks.

        The number of pairs is None if external programs wrote the output. A join whose sides do not fit fails here.
        """
        records, reports = counts[:outputs], counts[outputs:]
        total = None if None in records else sum(records)
        if warnings is None:
            return {"records": total, "skipped": sum(reports)}
        self._start_report({"exact": any(report.get("exact") for report in reports)})
        problems = join_keys.unrelated(each for report in reports for each in report.get("columns", ()))
        for problem in problems or join_keys.mismatches(note for report in reports for note in report.get("keys", ())):
            task_state().refuse(problem)
        for problem in total_rows.joined(note for report in reports for note in report.get("total_rows", ())):
            raise TaskFailed(problem)
        own = self._warnings.messages()
        found = Warnings([*warnings, *own, *(each for report in reports for each in report["warnings"])])
        messages = found.messages()
        return {"records": total, "skipped": sum(report["skipped"] for report in reports), "warnings": messages}

    @task
    def store_output(self, *files: File, **args: Any) -> None:
        """Run one step of writing the output to a store."""
        from tasksprint.data.store_output import steps

        steps.run(*files, **args)

    # --- Code shared by the tasks ---

    def _start_report(self, job: dict[str, Any]) -> None:
        STATE.set(TaskState(job.get("input_bytes"), job.get("exact", False)))
        self._warnings = Warnings(log=self.log)
        self._warnings.make_current()

    def _report(self, write: dict[str, Any] | None, skipped: int) -> dict[str, Any]:
        if write is None:
            return {"skipped": skipped}
        key_types = task_state().key_types
        join: dict[str, Any] = {"keys": key_types.notes(), "columns": list(key_types.columns.items())}
        join["exact"] = any(join.values()) and task_state().is_exact
        join["total_rows"] = list(task_state().total_rows.items())
        report = {"skipped": skipped, "warnings": self._warnings.messages()}
        return {"report": report | {name: notes for name, notes in join.items() if notes}}

    def _code(self, job: dict[str, Any], stage: int) -> Stage:
        return loaded(job["file"], job["options"])[stage]

    def _map(self, into: PairSink, code: Stage, job: dict[str, Any], blocks: Share, is_output: bool = False) -> int:
        """Call the map function for every item, and return the number of items that were skipped."""
        if code.blocks:
            for source, found in groupby(blocks, itemgetter(0)):
                self._map_file(into, code.mapping(source), source, (block for _, block in found))
            return 0
        skipped, mapping = 0, cache(partial(code.mapping, keeps_tables=is_output and job["output"] == "parquet"))
        for source, block in blocks:
            for message in block.bad:
                if skipped >= job["skip"]:
                    raise TaskFailed(message)
                skipped += 1
                self.log(f"skipped {message}")
            function, start, items = mapping(source), 0, block.items
            task_state().stored = block.stored
            if total := block.total_row:
                total = total._replace(item=[total.item]) if code.batch else total
                if total_rows.is_counted(function, total, may_skip=job["skip"] > 0):
                    self._note_total_row(job, source, total)
            if code.batch and items:
                items = [items]
            while start < len(items):
                try:
                    into.feed(function, items, start, code.batch or job["skip"] > 0)
                    break
                except Exception as error:
                    if into.lost_pairs:
                        raise
                    if items is not block.items and may_be_skipped(error):
                        # Retry the batch item by item to find the one that fails.
                        items, function = block.items, one_by_one(function)
                        continue
                    where = f"{source.path}, {block.place(into.at)}"
                    if skipped >= job["skip"] or block.is_table or not may_be_skipped(error):
                        # Notes on a TaskFailed are not shown, so put the location in its message.
                        if type(error) is TaskFailed:
                            raise TaskFailed(f"{where}: {error}") from None
                        error.add_note(f"(in {where})")
                        raise
                    skipped += 1
                    start = into.at + 1
                    self.log(f"skipped {where}: {error!r:.{SHOWN_CHARS}}")
            self._report_progress(block.read)
        return skipped

    def _note_total_row(self, job: dict[str, Any], source: Source, total: TotalRow) -> None:
        """Fail now, unless the keys decide, or in a join the last task, which knows all sides."""
        if job.get("is_join") and (shape := shape_of(job, source.input)):
            task_state().total_rows.setdefault(shape.first_input, total.refusal)
        elif job.get("groups_totals") and not total.has_subtotals:
            task_state().totals[source] = total
        else:
            raise TaskFailed(total.refusal)

    def _keys_of_totals(self, code: Stage, job: dict[str, Any], share: dict[str, Any]) -> total_rows.Keys:
        """Return the keys of this task's total rows. Fail if another of its rows has one of them."""
        keys_from = partial(total_rows.keys_from, stage=code, folder=self.folder, memory=job["memory"])
        totals, keys = task_state().totals, dict[str, str]()
        for source, total in totals.items():
            feed = partial(MapBuffer.feed, function=code.mapping(source), items=[total.item], start=0, whole=False)
            keys = dict.fromkeys(keys_from(feed), total.refusal) | keys

        def without_totals() -> Share:
            numbers = share.get("inputs") or [share["input"]] * len(share["ranges"])
            for listed, number in zip(share["ranges"], numbers, strict=True):
                wish = "drop" if Source(shown_path(listed[0]), number) in totals else "keep"
                one = {"ranges": [listed], "input": number, "read": share["read"] | {"total_row": wish}}
                for source, block in self._blocks(code, job, one, ()):
                    block.read = 0  # The progress has counted these bytes.
                    yield source, block

        total_rows.refuse_shared(keys, keys_from(lambda into: self._map(into, code, job, without_totals())))
        return keys

    def _map_file(
        self, into: PairSink, function: Callable[[Any], Pairs], source: Source, blocks: Iterable[Block]
    ) -> None:
        """Call `map_blocks` once with all the lines that this task reads from one file."""
        place = ""

        def lines() -> Iterator[bytes]:
            nonlocal place
            for block in blocks:
                place = block.place(0) if block.items else place
                yield from block.items
                self._report_progress(block.read)

        try:
            into.feed(function, [lines()], 0, False)
        except TaskFailed:  # A read error already names the file.
            raise
        except Exception as error:
            error.add_note(f"(in {source.path}, in the block that begins with {place})")
            raise

    def _only_lines(self, job: dict[str, Any], share: dict[str, Any]) -> bool:
        """Return whether this task's input has only plain lines, which can be sorted without Python objects."""
        options = read_options(job, share)
        return {options.format_of(shown_path(listed[0])) or "lines" for listed in share["ranges"]} == {"lines"}

    def _reduce(self, function: Callable[..., Pairs], groups: Iterable[tuple[Any, ...]], output: Output) -> int:
        """Call `function` with each group of arguments (key first), and return the number of pairs written."""
        records = 0
        for number, group in enumerate(groups):
            try:
                records += output.add(function(*group))
            except Exception as error:
                error.add_note(f"(while reducing the key {group[0]!r:.{SHOWN_CHARS}})")
                raise
            if number % CANCEL_CHECK_KEYS == 0:
                self._report_progress(0)
        return records

    def _report_progress(self, read: int) -> None:
        """Report `read` more bytes of progress, and stop the task if it was cancelled."""
        self.progress(read=read)
        if self.cancelled:
            raise MapReduceCancelled

    def _run_mapper(
        self, job: dict[str, Any], share: dict[str, Any], take: Callable[[bytes], object], limit: int = 0
    ) -> None:
        for listed in share["ranges"]:
            programs.run_mapper(job["mapper"], Range(*listed), self._raw_lines(job, share, listed), take, limit)

    def _raw_lines(self, job: dict[str, Any], share: dict[str, Any], listed: list[Any]) -> Iterator[bytes]:
        """Yield the lines of one of this task's file ranges as blocks of bytes."""
        for block in line_blocks(Range(*listed), read_options(job, share), job["memory"], self._warnings.add):
            yield from block.items
            self.progress(read=block.read)

    def _blocks(
        self, code: Stage, job: dict[str, Any], share: dict[str, Any], inputs: Iterable[File], large: bool = False
    ) -> Share:
        """Yield blocks of this task's input: the items of its file ranges, or the pairs from the previous stage."""
        options = read_options(job, share)._replace(large_blocks=large or code.batch)
        outline = (job["output"] == "parquet" or job.get("outlines", False)) and not large
        items = item_blocks if options.total_row == "keep" else row_blocks
        read = _table_reader(outline) if options.schema else line_blocks if code.blocks else items
        numbers = share.get("inputs") or [share["input"]] * len(share["ranges"])
        for listed, number in zip(share["ranges"], numbers, strict=True):
            source = Source(shown_path(listed[0]), number)
            if code.blocks and (options.format_of(source.path) or "lines") not in TEXT_FORMATS:
                raise TaskFailed(f"{source.path} has no lines, which map_blocks reads: use map or map_batch")
            options = options._replace(shape=shape_of(job, number))
            for block in read(Range(*listed), options, job["memory"], self._warnings.add):
                yield source, block
        for number, piece in enumerate(inputs):
            for block in stored_blocks(Path(piece), "the stage before", job["memory"]):
                block.items = [tuple(pair) for pair in block.items]
                yield Source("the stage before", number), block
