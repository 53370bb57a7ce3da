"""The rows of a Parquet file, read by pyarrow."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import islice
from typing import IO, Any

from tasksprint.data.inputs.blocks import Block
from tasksprint.data.inputs.content import Content, Warn
from tasksprint.data.inputs.plan import Range
from tasksprint.sdk import TaskFailed

ROWS = 10_000  # The maximum number of rows in a block.
TABLE_ROWS = 1 << 17  # The same limit for rows that stay in a table.
BLOCK_BYTES = 16 << 20  # The approximate uncompressed size of a block.
CUT = "{}: the times in the column {!r} are cut to whole microseconds"


def arrow() -> Any:
    """Return the module `pyarrow`, with `pyarrow.parquet` loaded."""
    try:
        import pyarrow
        import pyarrow.parquet
    except ModuleNotFoundError:
        raise TaskFailed("Parquet and tables need the package pyarrow on every machine: pip install pyarrow") from None
    return pyarrow


@contextmanager
def _opened(content: Content, place: Callable[[], str] = str) -> Iterator[tuple[Any, IO[bytes]]]:
    """Yield a `ParquetFile` and its source, and turn the errors of reading it into `TaskFailed`."""
    pyarrow = arrow()
    try:
        file = pyarrow.parquet.ParquetFile(
            source := content.seekable_file(),
            page_checksum_verification=True,
            pre_buffer=False,
            # Read INT96 timestamps as microseconds. As nanoseconds, dates such as 9999-12-31 from Spark would silently
            # overflow.
            coerce_int96_timestamp_unit="us",
        )
        yield file, source
    except MemoryError:
        raise
    except (pyarrow.ArrowException, OSError, ValueError, OverflowError) as error:
        raise TaskFailed(f"{content.path} cannot be read as Parquet{place()}: {str(error).strip()}") from None


def _batch_rows(file: Any, most: int) -> int:
    unpacked = sum(file.metadata.row_group(group).total_byte_size for group in range(file.num_row_groups))
    return int(max(1, min(most, BLOCK_BYTES * file.metadata.num_rows // max(unpacked, 1))))


def _check_int96(file: Any, source: IO[bytes], wanted: list[str], path: str, warn: Warn) -> None:
    """Warn of the INT96 columns whose first rows have nanoseconds, which reading them as microseconds drops."""
    leaves = map(file.schema.column, range(len(file.schema)))
    if names := [each.path for each in leaves if each.physical_type == "INT96" and each.path in wanted]:
        files = file, arrow().parquet.ParquetFile(source, pre_buffer=False)
        batches = (each.iter_batches(ROWS, columns=names, use_threads=False) for each in files)
        for cut, whole in islice(zip(*batches, strict=True), 1):
            for name in names:
                pairs = zip(*(each[name].drop_null().cast("int64").to_pylist() for each in (cut, whole)), strict=True)
                # A larger difference is an overflow of the nanoseconds.
                if any(0 < abs(nanoseconds - 1_000 * microseconds) < 1_000 for microseconds, nanoseconds in pairs):
                    warn(CUT.format(path, name))


def parquet_blocks(content: Content, size: int, warn: Warn) -> Iterator[Block]:
    """Yield all rows as dicts. The file's `size` is divided among the blocks to report progress."""
    first = 0
    with _opened(content, lambda: f" after row {first:,}" if first else "") as (file, source):
        _check_int96(file, source, file.schema_arrow.names, content.path, warn)
        for batch in file.iter_batches(_batch_rows(file, ROWS), use_threads=False):
            rows = _rows(in_microseconds(batch, content.path, warn))
            read = size * len(rows) // max(file.metadata.num_rows, 1)
            yield Block(rows, read, lambda item, first=first: f"row {first + item:,}")  # type: ignore[misc]
            first += len(rows)


def parquet_schema(content: Content) -> Any:
    with _opened(content) as (file, _):
        return file.schema_arrow


def parquet_tables(content: Content, listed: Range, columns: list[str] | None, warn: Warn) -> Iterator[tuple[Any, int]]:
    """Yield the row groups of this task's range as tables, each with the position that it has reached.

    The rows are taken to be spread evenly over the file's bytes, and a group belongs to the range of its first row.
    """
    begin, end = content.span
    if not end:
        return
    with _opened(content) as (file, source):
        sizes = [file.metadata.row_group(group).num_rows for group in range(file.num_row_groups)]
        names = file.schema_arrow.names
        selected = set(names if columns is None else columns)
        wanted = [name for name in names if name in selected] or names[:1]
        if not begin:
            _check_int96(file, source, wanted, content.path, warn)
        rows, total, batch_rows = 0, max(sum(sizes), 1), _batch_rows(file, TABLE_ROWS)
        for group, size in enumerate(sizes):
            if size and begin <= (position := listed.size * rows // total) < end:
                for batch in file.iter_batches(batch_rows, [group], wanted, use_threads=False):
                    position += listed.size * len(batch) // total
                    yield arrow().table(batch), position
            rows += size


def _rows(batch: Any) -> list[dict[str, Any]]:
    try:
        return list(batch.to_pylist())
    except (ValueError, OverflowError):
        for name, column in zip(batch.schema.names, batch.columns, strict=True):
            try:
                column.to_pylist()
            except (ValueError, OverflowError) as error:
                raise ValueError(f"the column {name!r} has a value that Python cannot hold: {error}") from None
        raise


def in_microseconds(batch: Any, path: str, warn: Warn) -> Any:
    """Convert nanosecond columns to microseconds.

    Python's time types cannot hold nanoseconds, so pyarrow would need pandas to return such values.
    """
    pyarrow = arrow()
    for number, field in enumerate(batch.schema):
        wanted = _without_nanoseconds(field.type)
        if wanted != field.type:
            try:
                column = batch.column(number).cast(wanted)
            except pyarrow.ArrowInvalid:
                warn(CUT.format(path, field.name))
                column = batch.column(number).cast(wanted, safe=False)
            batch = batch.set_column(number, field.with_type(wanted), column)
    return batch


def _without_nanoseconds(kind: Any) -> Any:
    pyarrow = arrow()
    types = pyarrow.types
    if "[ns" not in str(kind):
        return kind
    if types.is_timestamp(kind):
        return pyarrow.timestamp("us", kind.tz)
    if types.is_time64(kind) or types.is_duration(kind):
        return pyarrow.time64("us") if types.is_time64(kind) else pyarrow.duration("us")
    if types.is_map(kind):
        return pyarrow.map_(_without_nanoseconds(kind.key_type), _without_nanoseconds(kind.item_type))
    if types.is_struct(kind):
        return pyarrow.struct([field.with_type(_without_nanoseconds(field.type)) for field in kind])
    if types.is_list(kind) or types.is_large_list(kind):
        return pyarrow.large_list(_without_nanoseconds(kind.value_type))
    return kind
