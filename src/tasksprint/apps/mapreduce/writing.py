"""The output files: text, JSON lines, CSV, MessagePack or Parquet, compressed or not."""

from __future__ import annotations

import bz2
import contextlib
import csv
import gzip
import io
import json
import lzma
from collections.abc import Callable
from pathlib import Path
from typing import IO, Any

from tasksprint.apps.mapreduce.functions import Pairs
from tasksprint.native.lines import Lines, pairs_of
from tasksprint.native.many_values import ManyValues
from tasksprint.native.records import Merger, pack
from tasksprint.sdk import TaskFailed

BUFFER_BYTES = 1 << 18
ROWS = 50_000  # of Parquet written at once


class Unwritable(TaskFailed):
    """A pair that this format cannot hold."""


def opened_output(path: Path, compression: str) -> IO[bytes]:
    if compression == "gz":
        return gzip.GzipFile(path, "wb", compresslevel=6, mtime=0)  # type: ignore[return-value]
    if compression == "bz2":
        return bz2.BZ2File(path, "wb")
    if compression == "xz":
        return lzma.LZMAFile(path, "wb")
    if compression == "zst":
        import zstandard

        return zstandard.open(path, "wb")  # type: ignore[no-any-return]
    return path.open("wb", buffering=BUFFER_BYTES)


class Output:
    """Takes pairs; a context, which ends the file."""

    def __init__(self, path: Path, form: str, compression: str = "") -> None:
        self._file = opened_output(path, compression)
        self._files: list[Any] = [self._file]  # in the order in which they are closed
        self._lines = Lines(self._file.write) if form == "text" else None
        self._write: Callable[[Any, Any], Any]
        self._end: Callable[[], None] = lambda: None
        if self._lines is not None:
            self._end = self._lines.flush
        elif form == "jsonl":
            self._write = self._json
        elif form == "csv":
            table = io.TextIOWrapper(self._file, "utf-8", "surrogateescape", newline="")
            self._files.insert(0, table)
            self._fields_written = csv.writer(table).writerow
            self._names: list[Any] = []
            self._write = self._csv
        elif form == "parquet":
            self._rows: list[dict[str, Any]] = []
            self._writer: Any = None
            self._write, self._end = self._row, self._rows_written
        else:
            self._write = lambda key, value: self._file.write(b"\x92" + pack(key) + pack(value))

    def __enter__(self) -> Output:
        return self

    def __exit__(self, kind: object, *error: object) -> None:
        try:
            if kind is None:
                self._end()
        finally:
            for file in self._files:
                with contextlib.suppress(OSError) if kind else contextlib.nullcontext():
                    file.close()

    def add(self, pairs: Pairs, whole: bool = False) -> int:
        """Returns how many pairs that was.  `whole`: when `pairs` fails, none of them is written."""
        if self._lines is not None:
            return self._lines.add(pairs, whole)
        count = 0
        for key, value in list(pairs_of(pairs)) if whole else pairs_of(pairs):
            try:
                self._write(key, value)
            except Unwritable:  # it names a pair that came earlier
                raise
            except Exception as error:
                raise Unwritable(f"the pair ({key!r:.100}, {value!r:.100}) cannot be written: {error}") from error
            count += 1
        return count

    def add_all(self, merger: Merger) -> int:
        """Everything as it is."""
        count = 0
        with contextlib.suppress(ValueError):  # the records are no lines: they are written one by one
            while self._lines is not None and (lines := merger.lines()):
                self._file.write(lines)
                count += lines.count(b"\n")
        return count + sum(self.add((key, value) for value in values) for key, values in merger)

    def _json(self, key: Any, value: Any) -> None:
        """A pair is a list; a key without a value stands for itself."""
        thing = key if value is None else [key, value]
        self._file.write(json.dumps(thing, ensure_ascii=False).encode("utf-8", "backslashreplace") + b"\n")

    def _csv(self, key: Any, value: Any) -> None:
        """An object is a row below the names of its columns; a pair is a row without names."""
        if value is not None or not isinstance(key, dict):
            self._fields_written([*_fields(key), *_fields(value)])
            return
        if not self._names:
            self._names = list(key)
            self._fields_written(self._names)
        if key.keys() != set(self._names):
            raise ValueError(f"it has other columns than the first row, which has {', '.join(map(str, self._names))}")
        self._fields_written([key[name] for name in self._names])

    def _row(self, key: Any, value: Any) -> None:
        self._rows.append(key if value is None and isinstance(key, dict) else {"key": key, "value": value})
        if len(self._rows) == ROWS:
            self._rows_written()

    def _rows_written(self) -> None:
        try:
            import pyarrow
            from pyarrow import parquet
        except ModuleNotFoundError:
            raise TaskFailed("Parquet needs the package pyarrow on every client: pip install pyarrow") from None
        try:
            table = pyarrow.Table.from_pylist(self._rows, schema=self._writer.schema if self._writer else None)
        except UnicodeError:
            for row in filter(_lacks_utf8, self._rows):
                key = row["key"] if row.keys() == {"key", "value"} else row
                raise Unwritable(
                    f"the pair with the key {key!r:.200} has bytes that are no UTF-8, which Parquet refuses in a text: "
                    "give text.encode(errors='surrogateescape'), or choose another --output-format"
                ) from None
            raise
        if self._writer is None:
            self._writer = parquet.ParquetWriter(self._file, table.schema)
            self._files.insert(0, self._writer)
        self._writer.write_table(table)
        self._rows = []


def _lacks_utf8(value: Any) -> bool:
    if isinstance(value, str):
        return not value.isascii() and any("\ud800" <= letter <= "\udfff" for letter in value)
    if isinstance(value, dict):
        return any(map(_lacks_utf8, value.items()))
    return isinstance(value, list | tuple) and any(map(_lacks_utf8, value))


def _fields(value: Any) -> list[Any]:
    if value is None:
        return []
    return list(value) if isinstance(value, list | tuple | ManyValues) else [value]
