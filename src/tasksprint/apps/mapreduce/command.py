"""Build the arguments of a MapReduce job from its job file and input paths, and format its result.

This runs at the submitter. It lists the inputs and loads the user's file before the job starts, so that problems with
either are reported immediately.
"""

import json
import os
import re
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import compress, count, groupby, islice, pairwise
from typing import Any, NamedTuple

from tasksprint.apps.mapreduce import formats, functions, shipped_jobs
from tasksprint.apps.mapreduce.functions import Columns, Stage
from tasksprint.apps.mapreduce.naming import cannot_be_cut, output_name
from tasksprint.apps.mapreduce.shipped_jobs import shipped
from tasksprint.apps.mapreduce.writing import COMPRESSIONS, OUTPUT_FORMATS
from tasksprint.data.inputs import plan
from tasksprint.data.inputs.listing import InputError, refuse
from tasksprint.data.inputs.naming import TABLE_TEXT_FORMATS, without_query
from tasksprint.data.inputs.options import ReadOptions, check_choice, checked_options
from tasksprint.data.inputs.parquet import arrow
from tasksprint.data.inputs.ranges import shown_path
from tasksprint.data.inputs.selection import Selection
from tasksprint.data.inputs.shape import shape_of, shortened
from tasksprint.data.inputs.survey import surveyed
from tasksprint.sdk import TaskFailed

__all__ = ["InputError", "arguments", "find_job", "input_bytes", "shipped", "summary"]

MIB = 1 << 20
SPLIT_MIN_BYTES = 1 * MIB
SPLIT_MAX_BYTES = 64 * MIB
# The preferred number of map tasks. The actual number differs if a task's input would be smaller than SPLIT_MIN_BYTES
# or larger than SPLIT_MAX_BYTES.
SPLITS = 32
PART_BYTES = 64 * MIB  # The approximate amount of input per reduce task.
PARTS_MAX = 64
MEMORY_MIB = 64  # The default size of a task's buffer for records.
# By default, a mapper program gets a file of up to this size in one piece. This is the size of a block in Hadoop.
WHOLE_FILE_BYTES = 128 * MIB
UNPACKED_FACTOR = 16  # Parquet and compressed files are assumed to be this many times larger in memory.
SHAPES_MAX = 20  # More inputs than this are assumed to be the files of one table, which a shell wildcard has named.
SHAPES_BYTES = 16 << 10  # The maximum size of the column names in the arguments of each task.
READ_OPTIONS = ("input_format", "encoding", "delimiter", "quoting", "header", "missing", "total_row")
COMPRESSION_NAMES = {"gzip": "gz", "bzip2": "bz2", "zstd": "zst"}


def find_job(name: str) -> str:
    """Return the user's file, or the module of a bundled job. Raises InputError if the name is neither."""
    if name.endswith(".py"):
        if not os.path.isfile(name):
            raise InputError(f"there is no file {name}")
        return name
    if name in shipped():
        return shipped_jobs.module_of(name)
    raise InputError(f"{name!r} is neither a Python file nor one of the jobs {', '.join(shipped())}")


def arguments(
    paths: Sequence[str],
    *,
    job: str = "",
    options: dict[str, Any] | None = None,
    mapper: str = "",
    reducer: str = "",
    include_hidden: bool = False,
    sides: Sequence[tuple[int, Mapping[str, Any]]] = (),
    output_format: str | None = None,
    compression: str = "",
    output_header: bool = True,
    escape_formulas: bool | None = None,
    split_bytes: int | None = None,
    parts: int | None = None,
    memory_mib: int = MEMORY_MIB,
    skip: int = 0,
    output: str = "",
    exclude_output: bool = False,
    on_refusal: Callable[[str], None] = refuse,
    **reading: Any,
) -> dict[str, Any]:
    """Return the job's arguments.

    `job` is what `find_job` returned. If it is empty, `mapper` and `reducer` are shell commands. `reading` takes the
    `READ_OPTIONS`. For a join, `sides` may give each path the number of its side and its own read options, of
    which `columns` asks for Arrow tables. `output` is the directory or URL of the job's output. If it lies inside an
    input, a path must name it, or `exclude_output` must be set. `on_refusal` is called with each reason why the job
    may be resumed but not submitted. Raises `InputError` or `functions.Unusable`.
    """
    if not paths:
        raise InputError("nothing to read: name a file, a folder or a pattern")
    if unknown := sorted(reading.keys() - set(READ_OPTIONS)):
        raise TypeError(f"MapReduce has no option {unknown[0]!r}")
    compression = COMPRESSION_NAMES.get(compression, compression or "")
    has_chosen_format = output_format is not None
    output_format, compression = formats.of_output(output, output_format, compression, by_programs=not job)
    owns = [{name: value for name, value in own.items() if name != "columns"} for _, own in sides]
    reads = [checked_options(**reading | own) for own in owns] or [checked_options(**reading)] * len(paths)
    _check_output(output_format, compression, by_programs=not job)
    options, name = options or {}, shipped_jobs.name_of(job)
    stages = _stages(shipped_jobs.accepting(job, options), options, len(paths), skip)
    for stage in stages:
        if stage.refusal:
            on_refusal(stage.refusal)

    selection = Selection(include_hidden, output)
    groups = [side for side, _ in sides] or _groups(paths, stages, is_shipped=bool(name))
    inputs = [selection.listing(path, group) for path, group in zip(paths, groups, strict=True)]
    starts = _table_starts(inputs, stages, [side for side, _ in sides], is_shipped=bool(name))
    if stages and not stages[0].blocks:
        reads = formats.with_formats(inputs, reads, starts)
    files, warnings = list(_files(inputs, reads)), selection.warnings()
    found: dict[str, Any] = {"partitions": selection.partitions()}
    if name in shipped_jobs.FOR_ROWS:
        forms = [_forms(listing, read) for listing, read in zip(inputs, reads, strict=True)]
        job, options, output_format, more = shipped_jobs.for_input(name, options, output_format, forms)
        stages, found = _stages(job, options, len(paths), skip), found | more
    if output_format != "csv" or not job:
        if escape_formulas or not output_header:
            raise InputError("--no-output-header and --escape-formulas need --output-format csv, and no --mapper")
        escape_formulas = False
    if (refusal := selection.output_refusal(output_name(0, output_format, compression))) and not exclude_output:
        on_refusal(refusal)

    total = _total(inputs)
    if not job and not split_bytes:
        split_bytes, cut = _split_for_programs(inputs, _default_split(total, files))
        warnings += cut
    reads = [read._replace(**found) for read in reads]
    described = {
        "file": os.path.basename(job),
        "options": json.dumps(options),
        "mapper": mapper,
        "reducer": reducer,
        "format": reading.get("input_format") or "",
        "output": output_format,
        "compression": compression,
        "memory": memory_mib * MIB,
        "skip": skip,
        "shapes": _shapes(inputs, reads, starts, stages, shipped_jobs.key_column(job, options), memory_mib * MIB),
        "exact": True,  # See `TaskState.refuse`.
    }
    for refusal in shipped_jobs.refusals(job, options, [shape_of(described, number) for number in starts]):
        on_refusal(refusal)
    if requests := _requests(stages, sides, len(paths)):
        reads = with_schemas(requests, inputs, reads, described)
        if sides or output_format == "csv":  # A collection drops the outlines that it does not need.
            described["outlines"] = True
        is_packed = any(cannot_be_cut(path, read.format) for path, read in files)
        described["input_bytes"] = total * (UNPACKED_FACTOR if is_packed else 1)
    elif any(read.missing for read in reads):
        raise InputError("--missing is an option for tables, which need map_table or map_tables: rows keep their cells")
    wishes = [(reading | own).get("total_row") for own in owns or [{}] * len(paths)]
    reads = _with_total_rows(inputs, reads, wishes, stages, is_shipped=bool(name))
    if any(read.total_row == "check" for read in reads):
        if stages[0].join or any(side for side, _ in sides):
            described["is_join"] = True
        elif stages[0].reduce and not any(each.reduce and not each.keeps_items for each in stages[1:]):
            described["groups_totals"] = True  # See `total_rows`.
    write = {"header": output_header, "escape_formulas": escape_formulas}
    if job and output_format == "text" and not has_chosen_format:
        write["is_default_text"] = True
    is_uniform = all(read == reads[0] for read in reads)
    return {
        "job": described,
        "stages": list(map(_described, stages)) or [{"reduce": bool(reducer), "joins": False, "sort_outputs": False}],
        "inputs": inputs,
        "split_bytes": split_bytes or _default_split(total, files),
        "parts": parts or min(PARTS_MAX, max(1, -(-total // PART_BYTES))),
        "io": {
            "read": [read.as_json() for read in (reads[:1] if is_uniform else reads)],
            "write": write,
            "warnings": warnings,
            "all_reports": True,
            # Without a reduce function, each map task writes an output file, so named files keep tasks of their own.
            **({"merges_inputs": True} if stages and stages[0].reduces and len(inputs) > 1 else {}),
        },
    }


def _check_output(form: str, compression: str, *, by_programs: bool) -> None:
    check_choice("output format", form or repr(form), OUTPUT_FORMATS)
    check_choice("compression", compression, COMPRESSIONS)
    if compression and form == "parquet":
        raise InputError("Parquet is compressed already: leave out --compress")
    if by_programs and form in ("msgpack", "parquet"):
        raise InputError(f"programs write lines, not {form}: leave out --output-format")


def _stages(job: str, options: dict[str, Any], inputs: int, skip: int) -> list[Stage]:
    if not job:
        return []
    stages = functions.load(job, json.loads(json.dumps(options)))
    if stages[0].join and not functions.takes(stages[0].join, 1 + inputs):
        raise InputError(f"{job}: join_inputs does not take a key and {inputs} inputs: name one for each")
    if skip and stages[0].blocks:
        raise InputError(f"{job}: no record can be skipped in map_blocks: use map or map_batch")
    return stages


def _described(stage: Stage) -> dict[str, bool]:
    return {"reduce": stage.reduces, "joins": stage.join is not None, "sort_outputs": stage.sort_outputs}


def _groups(paths: Sequence[str], stages: list[Stage], *, is_shipped: bool) -> list[int]:
    """Return a group number for each input path. A file that occurs several times within one group is read once.

    Paths get different groups where the user may want to join a table with itself: if the job has `join_inputs`, or if
    the same path is named twice and the map function takes a `source` argument.
    """
    if stages and stages[0].join:
        return list(range(len(paths)))
    if is_shipped or not stages or not functions.takes(stages[0].map, 2):
        return [0] * len(paths)
    repetitions: dict[str, Iterator[int]] = defaultdict(count)
    return [next(repetitions[path]) for path in paths]


def _files(inputs: list[Any], reads: list[ReadOptions]) -> Iterator[tuple[str, ReadOptions]]:
    for listing, read in zip(inputs, reads, strict=True):
        for path, size, _ in plan.files(listing):
            if size:
                yield shown_path(path), read


def _forms(listing: list[Any], read: ReadOptions) -> set[str]:
    return {read.format_of(path) or "lines" for path, _ in _files([listing], [read])}


def _with_total_rows(
    inputs: list[Any], reads: list[ReadOptions], wishes: list[str | None], stages: list[Stage], *, is_shipped: bool
) -> list[ReadOptions]:
    """Return read options that make an aggregate look for total rows, in the inputs for which the user has no wish."""

    def may_have_one(listing: list[Any], read: ReadOptions) -> bool:
        is_csv = (
            read.format_of(path) in TABLE_TEXT_FORMATS or without_query(path).lower().endswith(".zip")
            for path, _ in _files([listing], [read])
        )
        return bool(read.schema) or (has_rows and any(is_csv))

    has_rows = bool(stages) and not (is_shipped or stages[0].blocks)
    applies = list(map(may_have_one, inputs, reads))
    if "drop" in wishes and "drop" not in compress(wishes, applies):
        raise InputError("--total-row is an option for tables, and for CSV rows in your own functions: filter others")
    aggregates = any(stage.reduce for stage in stages)
    return [
        read._replace(total_row="check") if aggregates and may and not wish else read
        for read, may, wish in zip(reads, applies, wishes, strict=True)
    ]


def _table_starts(inputs: list[Any], stages: list[Stage], sides: list[int], *, is_shipped: bool) -> list[int]:
    """Return the numbers of the inputs that start a new table. The inputs of one table must have the same shape.

    All inputs form one table unless the job can tell them apart. Even then, files named like `part-00000` belong
    together, because a shell wildcard may have made each a separate input.
    """
    tables: Sequence[object]
    if sides:
        tables = sides
    elif stages and stages[0].join:
        tables = range(len(inputs))
    elif stages and not is_shipped and functions.takes(stages[0].map, 2) and len(inputs) <= SHAPES_MAX:
        tables = [_folder_of_part(listing) or number for number, listing in enumerate(inputs)]
    else:
        return [0]
    return [number for number, table in enumerate(tables) if number == 0 or table != tables[number - 1]]


def _folder_of_part(listing: list[Any]) -> str:
    """Return the directory of a listing that has a single file named like `part-00000`, or else ""."""
    paths = [shown_path(path) for path, _, _ in islice(plan.files(listing), 2)]
    found = re.fullmatch(r"(.*?/)(?:[^/]+=[^/]*/)*part[-_.]?\d[^/]*", paths[0]) if len(paths) == 1 else None
    return found[1] if found else ""


def _shapes(
    inputs: list[Any], reads: list[ReadOptions], starts: list[int], stages: list[Stage], key: int | None, limit: int
) -> list[dict[str, Any]]:
    """Return the shape of each table. For `key`, see `shipped_jobs.key_column`."""
    if not stages or stages[0].blocks:
        return []
    if isinstance(stages[0].map, Columns):
        key = stages[0].map.key or None
    shapes = []
    for start, end in pairwise([*starts, len(inputs)]):
        listing = [group for each in inputs[start:end] for group in each]
        shape = surveyed(listing, reads[start], limit, by_position=key is not None)
        shapes.append(shortened(shape, SHAPES_BYTES // len(starts))._replace(key_column=key or 0, first_input=start))
    return [shape.as_json() for shape in shapes]


def _split_for_programs(inputs: list[Any], split_bytes: int) -> tuple[int, list[str]]:
    """Return a size of a map task at which a mapper program gets whole files, where others get `split_bytes`.

    Only the user knows whether the mapper works on pieces. So there is a warning if a file is too large to stay whole,
    and if a whole file takes the place of more than two tasks.
    """
    files = [(path, size) for listing in inputs for path, size, _ in plan.files(listing) if not cannot_be_cut(path, "")]
    warnings = [
        f"{shown_path(path)} is divided among several runs of the mapper: --split sets the size of the pieces"
        for path, size in files
        if size > WHOLE_FILE_BYTES
    ][:1]
    path, size = max((each for each in files if each[1] <= WHOLE_FILE_BYTES), key=lambda each: each[1], default=("", 0))
    if size > 2 * split_bytes:
        warnings.append(
            f"{shown_path(path)} goes whole to one run of the mapper, on one core: if the mapper works on pieces of a "
            f"file, --split {-(-split_bytes // MIB)} uses more cores, and otherwise --split {WHOLE_FILE_BYTES // MIB} "
            "turns this warning off"
        )
    return max(split_bytes, size), warnings


def _default_split(total: int, files: list[tuple[str, ReadOptions]]) -> int:
    """Return the input size of a map task. It depends only on the input, so the order of the output is reproducible."""
    if any("://" in path and read.format_of(path) in ("csv", "tsv") for path, read in files):
        # Use few, large tasks for remote CSV files, because each task may have to download a lot of extra data to find
        # its first row (see `csv_split`).
        return SPLIT_MAX_BYTES
    return min(SPLIT_MAX_BYTES, max(SPLIT_MIN_BYTES, -(-total // SPLITS)))


def _total(inputs: list[Any]) -> int:
    return sum(size for listing in inputs for _, entries in listing for _, size, _ in entries)


def input_bytes(args: dict[str, Any]) -> int:
    """Return how many bytes the job will read, which is the total for its progress display."""
    return _total(args["inputs"])


def summary(values: dict[str, Any]) -> list[str]:
    """Format the numbers of output records and skipped items as lines of text."""
    lines = [] if values["records"] is None else [_counted(values["records"], "record")]
    skipped = f"{_counted(values['skipped'], 'item')} skipped: the job's log has them"
    return [*lines, *([skipped] if values["skipped"] else [])]


def _counted(number: int, thing: str) -> str:
    return f"{number:,} {thing}{'' if number == 1 else 's'}"


# --- Inputs that are read as Arrow tables ---


class TableRequest(NamedTuple):
    """The columns that one function asks for."""

    columns: Any
    groups: list[list[int]]  # The numbers of its inputs. All inputs of a group get the same schema.


def _requests(stages: list[Stage], sides: Sequence[tuple[int, Mapping[str, Any]]], count: int) -> list[TableRequest]:
    """Return the requests of a job with `count` inputs. `sides` is as in `arguments`."""
    if stages and stages[0].tables:
        numbers = list(range(count))
        return [TableRequest(stages[0].columns, [[each] for each in numbers] if stages[0].join else [numbers])]
    groups = [list(numbers) for _, numbers in groupby(range(len(sides)), lambda number: sides[number][0])]
    return [TableRequest(own["columns"], [group]) for group in groups if "columns" in (own := sides[group[0]][1])]


def with_schemas(
    wanted: list[TableRequest], inputs: list[Any], reads: list[ReadOptions], job: Mapping[str, Any]
) -> list[ReadOptions]:
    """Return the read options of all inputs, with a schema for the requested ones. Raises `InputError`."""
    try:
        arrow()
    except TaskFailed as error:
        raise InputError(str(error)) from None
    from tasksprint.data.inputs.tables.settling import InputFile, settled

    def files(number: int) -> list[InputFile]:
        read = reads[number]._replace(shape=shape_of(job, number))
        return [
            (plan.Range(path, 0, size, size, time), read) for path, size, time in plan.files(inputs[number]) if size
        ]

    schemas: dict[int, str] = {}
    for columns, groups in wanted:
        found = settled(
            [[file for number in group for file in files(number)] for group in groups], columns, job["memory"]
        )
        for group, schema in zip(groups, found, strict=True):
            schemas |= dict.fromkeys(group, schema.encoded())
    return [read._replace(schema=schemas.get(number, "")) for number, read in enumerate(reads)]
