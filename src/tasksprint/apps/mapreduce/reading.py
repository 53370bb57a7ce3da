"""The input as items: lines, JSON objects, CSV rows, MessagePack objects, rows of Parquet.

A line belongs to the range in which it starts, so cuts may fall anywhere.  Compressed files, MessagePack and
Parquet are read whole, each by one task.  Items come in blocks, since what is done for each of them alone costs most.
"""

from __future__ import annotations

import bz2
import csv
import gzip
import io
import json
import lzma
import zlib
from codecs import BOM_UTF8, BOM_UTF16_BE, BOM_UTF16_LE
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import IO, Any, NamedTuple

from tasksprint.apps.inputs.plan import Range
from tasksprint.apps.inputs.ranges import check_unchanged, opened, shown_path
from tasksprint.apps.mapreduce.naming import compression_of, format_of
from tasksprint.sdk import TaskFailed

BLOCK_BYTES = 1 << 20
ROWS = 10_000  # of Parquet at once, objects of MessagePack
Items = tuple[list[Any], list[int] | None]  # and the numbers of their lines, where some lines are none
Bad = list[tuple[int, str]]  # the numbers of lines that are no items, and why
SEPARATORS = ",;\t"  # of CSV: the first one that the file's first line has
csv.field_size_limit(1 << 31)  # what a line may have is limited already
TROUBLES = (EOFError, OSError, zlib.error, lzma.LZMAError)  # of damaged compressed files


class Header(NamedTuple):
    """The first line of a CSV file."""

    names: list[str]
    separator: str


@dataclass(slots=True)
class Block:
    """Some items of a file, and how many bytes of it they took."""

    items: list[Any]
    read: int
    place: Callable[[int], str]  # where item number n stands, for a person
    bad: Iterable[str] = ()  # what is said of each line that is no item


def blocks(listed: Range, form: str, limit: int) -> Iterator[Block]:
    """The items of a range; TaskFailed names the file, and the place, of what cannot be read.

    `form`: as a file's name says it, or "whole lines": each item is a block of them, in bytes.
    `limit`: bytes that a line or an object may have.
    """
    path = shown_path(listed.path)
    with opened_input(listed) as file:
        if form in ("msgpack", "parquet"):
            yield from _messages(file, path, limit) if form == "msgpack" else _parquet(file, listed, path)
            return
        make = {"whole lines": _whole_lines, "lines": _lines, "jsonl": _objects, "csv": _rows}[form]
        header = _header(listed, path, limit) if form == "csv" else None
        for begin, data, read in _line_blocks(file, listed, path, limit):
            bad: Bad = []
            items, numbers = make(data, path, begin, header, bad)
            line = _placing(data, begin, None)
            said = (f"{path}, {line(number)}, {reason}" for number, reason in bad)
            yield Block(items, read, _placing(data, begin, numbers), said)


@contextmanager
def opened_input(listed: Range) -> Iterator[IO[bytes]]:
    """The file, from which compression is taken away.  It must be the same before and after it is read."""
    name = shown_path(listed.path)
    is_local = "://" not in name
    with opened(listed) if is_local else _of_url(name, listed.begin) as raw:
        if is_local:
            check_unchanged(raw.fileno(), listed)
        with _unpacking(raw, compression_of(name)) as file:
            yield file
            if is_local:
                check_unchanged(raw.fileno(), listed)


def _unpacking(raw: Any, compression: str) -> Any:
    if compression == "gz":
        return gzip.GzipFile(fileobj=raw)
    if compression == "bz2":
        return bz2.BZ2File(raw)
    if compression == "xz":
        return lzma.LZMAFile(raw)
    if compression == "zst":
        try:
            from tasksprint.apps.mapreduce.zstd import Unpacked
        except ModuleNotFoundError:
            raise TaskFailed("zstd files need the package zstandard on every client: pip install zstandard") from None
        return io.BufferedReader(Unpacked(raw))
    return io.BufferedReader(raw, BLOCK_BYTES)


def _of_url(url: str, begin: int) -> Any:
    """The file, which will be read from `begin` on."""
    try:
        import fsspec
    except ModuleNotFoundError:
        raise TaskFailed("URLs need the package fsspec on every client: pip install 'tasksprint[urls]'") from None
    # Not every web server gives a part of a file, but all give it from its beginning on.  Parquet begins at its end.
    is_stream = url.startswith("http") and not begin and format_of(url) != "parquet"
    file = fsspec.open(url, "rb", **({"block_size": 0} if is_stream else {})).open()
    if begin:
        try:
            file.seek(begin - 1)
            file.read(1)
        except ValueError:
            file.close()
            raise TaskFailed(f"{url}: its server gives only whole files: use a --split that is larger") from None
    return file


# --- lines ------------------------------------------------------------------------------------------


def _too_long(path: str, what: str, limit: int) -> TaskFailed:
    return TaskFailed(f"{path}: {what} has more than {limit:,} bytes, which is what a task may hold: see --memory")


def _line_blocks(file: IO[bytes], listed: Range, path: str, limit: int) -> Iterator[tuple[int, bytes, int]]:
    """(where it begins, whole lines, how much of the file that was): the lines that start in the range."""
    whole = compression_of(path) != ""
    position, end = (0, 1 << 62) if whole else (_first_line(file, listed), listed.end)
    rest: list[bytes] = []
    rest_bytes = 0
    reported = listed.begin
    while position + rest_bytes < end:
        data = _read(file.read, min(BLOCK_BYTES, end - position - rest_bytes), path, position + rest_bytes)
        if not data:
            break
        if position + rest_bytes == 0 and data.startswith((BOM_UTF16_LE, BOM_UTF16_BE)) and b"\0" in data:
            raise TaskFailed(f"{path} is in UTF-16, not in UTF-8: write it again with iconv -f utf-16 -t utf-8")
        cut = data.rfind(b"\n") + 1
        if cut == 0:
            rest.append(data)
            rest_bytes += len(data)
            if rest_bytes > limit:
                raise _too_long(path, f"the line at byte {position:,}", limit)
            continue
        lines = b"".join((*rest, memoryview(data)[:cut]))
        at = _tell(file) if whole else position + len(lines)
        yield position, lines, at - reported
        reported = at
        position += len(lines)
        rest, rest_bytes = [data[cut:]], len(data) - cut
    last = b"".join(rest)
    if last:
        last += _rest_of_line(file, path, position, limit) if not whole else b""
        yield position, last, listed.end - reported
    elif reported < listed.end:
        yield position, b"", listed.end - reported


def _tell(file: Any) -> int:
    """How much of a compressed file has been read."""
    raw = getattr(file, "fileobj", None) or getattr(file, "_fp", None)
    try:
        return int(raw.tell()) if raw is not None else 0
    except (OSError, ValueError):
        return 0


def _read(read: Callable[[int], bytes], size: int, path: str, position: int) -> bytes:
    try:
        return read(size)
    except TROUBLES as error:
        raise TaskFailed(f"{path} is damaged behind byte {position:,} of its content: {error}") from None


def _first_line(file: IO[bytes], listed: Range) -> int:
    """Moves the file to the first line that starts in the range, or behind it; returns where that is."""
    if listed.begin == 0:
        return 0
    file.seek(listed.begin - 1)
    position = listed.begin - 1
    while True:
        line = file.readline(BLOCK_BYTES)
        position += len(line)
        if not line or line.endswith(b"\n") or position >= listed.end:
            return position


def _rest_of_line(file: IO[bytes], path: str, position: int, limit: int) -> bytes:
    """What follows the range, up to the end of its last line, which begins at this position."""
    rest, size = [], 0
    while True:
        rest.append(file.readline(BLOCK_BYTES))
        size += len(rest[-1])
        if not rest[-1] or rest[-1].endswith(b"\n"):
            return b"".join(rest)
        if size > limit:
            raise _too_long(path, f"the line at byte {position:,}", limit)


def _placing(data: bytes, begin: int, numbers: list[int] | None) -> Callable[[int], str]:
    """`numbers`: of the items' lines, where some lines are no items."""
    return lambda item: f"the line at byte {_offset(data, item if numbers is None else numbers[item], begin):,}"


def _offset(data: bytes, item: int, begin: int) -> int:
    """Where line number `item` of the block stands."""
    at = 0
    for _ in range(item):
        at = data.index(b"\n", at) + 1
    return begin + at


def _text_lines(data: bytes, begin: int) -> list[str]:
    text = data.decode("utf-8" if begin else "utf-8-sig", "surrogateescape")
    lines = text.split("\n")
    if text.endswith("\n") or not text:
        lines.pop()
    return [line.removesuffix("\r") for line in lines] if "\r" in text else lines


def _whole_lines(data: bytes, path: str, begin: int, header: Header | None, bad: Bad) -> Items:
    return [data if begin else data.removeprefix(BOM_UTF8)], None  # which Windows puts first


def _lines(data: bytes, path: str, begin: int, header: Header | None, bad: Bad) -> Items:
    return _text_lines(data, begin), None


def _objects(data: bytes, path: str, begin: int, header: Header | None, bad: Bad) -> Items:
    found, numbers = [], []
    for number, line in enumerate(data.split(b"\n")):
        if line.strip():
            try:
                found.append(json.loads(line))
                numbers.append(number)
            except (ValueError, RecursionError) as error:
                bad.append((number, f"is no JSON, of which each line has a value: {error}"))
    return found, numbers


def _header(listed: Range, path: str, limit: int) -> Header:
    """The first line of the file, whichever range this is."""
    with opened_input(listed) as file:
        data = _read(file.readline, limit + 1, path, 0)
    if len(data) > limit:
        raise _too_long(path, "the line at byte 0", limit)
    separator = next((each for each in SEPARATORS if each.encode() in data), ",")
    names = next(iter(_fields(_text_lines(data, 0), separator, path, _placing(data, 0, None))), [])
    repeated = next((name for name in names if names.count(name) > 1), None)
    if repeated is not None:
        raise TaskFailed(f"{path}: the first line must name the columns, and {repeated!r} stands there more than once")
    return Header(names, separator)


def _fields(lines: list[str], separator: str, path: str, place: Callable[[int], str]) -> list[list[str]]:
    reader = csv.reader(lines, delimiter=separator)
    try:
        return list(reader)
    except csv.Error as error:
        raise TaskFailed(f"{path}, {place(reader.line_num - 1)}, is no CSV: {error}") from None


def _rows(data: bytes, path: str, begin: int, header: Header | None, bad: Bad) -> Items:
    assert header is not None
    names = header.names
    lines, place = _text_lines(data, begin), _placing(data, begin, None)
    for number, line in enumerate(lines):
        if line.count('"') % 2:
            raise TaskFailed(
                f"{path}, {place(number)}: a quoted field runs over the end of its line. Such a CSV file cannot be cut "
                "into lines: write it as JSON lines or Parquet"
            )
    found, numbers = [], []
    for number, fields in enumerate(_fields(lines, header.separator, path, place)):
        if begin + number == 0 or not lines[number].strip():  # the first line has the names
            continue
        if len(fields) != len(names):
            bad.append((number, f"has {len(fields)} fields, and the first line has {len(names)}"))
            continue
        found.append(dict(zip(names, fields, strict=True)))
        numbers.append(number)
    return found, numbers


# --- whole files ------------------------------------------------------------------------------------


def _messages(file: IO[bytes], path: str, limit: int) -> Iterator[Block]:
    import msgpack

    unpacker = msgpack.Unpacker(
        strict_map_key=False, unicode_errors="surrogateescape", max_buffer_size=limit + 2 * BLOCK_BYTES
    )
    items: list[Any] = []
    number = 0
    while data := _read(file.read, BLOCK_BYTES, path, unpacker.tell()):
        try:
            unpacker.feed(data)
        except msgpack.BufferFull:
            raise _too_long(path, f"object {number:,}", limit) from None
        try:
            items = list(unpacker)
        except (ValueError, msgpack.exceptions.UnpackException) as error:
            raise TaskFailed(f"{path} is no MessagePack behind byte {unpacker.tell():,}: {error}") from None
        first = number
        yield Block(items, len(data), lambda item: f"object {first + item:,}")  # noqa: B023
        number += len(items)
    try:
        unpacker.read_bytes(1)
    except ValueError:  # it says that an object is incomplete
        raise TaskFailed(f"{path} ends inside object {number:,}") from None


def pairs(piece: Any, limit: int) -> Iterator[Block]:
    """What a stage before this one wrote."""
    with open(piece, "rb") as file:
        for block in _messages(file, "the stage before", limit):
            block.items = [tuple(pair) for pair in block.items]
            block.read = 0
            yield block


def _parquet(file: IO[bytes], listed: Range, path: str) -> Iterator[Block]:
    try:
        import pyarrow
        from pyarrow import parquet
    except ModuleNotFoundError:
        raise TaskFailed("Parquet needs the package pyarrow on every client: pip install pyarrow") from None
    number = 0
    try:
        table = parquet.ParquetFile(file)
        rows = max(table.metadata.num_rows, 1)
        for batch in table.iter_batches(ROWS):
            first = number
            yield Block(batch.to_pylist(), listed.size * len(batch) // rows, lambda item: f"row {first + item:,}")  # noqa: B023
            number += len(batch)
    except pyarrow.ArrowException as error:
        raise TaskFailed(f"{path} is no Parquet file: {error}") from None
