"""Output files that are written pair by pair: text, JSON Lines and MessagePack. `tables` has CSV and Parquet.

A pair that would read back differently causes a warning, and one that cannot be written at all fails the job. Both
messages name its key.

Text output fails at a line break, a tab in a key that has a value, a CR at the end of a line, and U+FEFF at the start
of a part. If the user has chosen text, it only warns.
In JSON Lines, bytes fail, and `NaN` and `Infinity` cause a warning, because strict parsers refuse them. JSON turns the
keys of a dict into text, with a warning, and escapes an invalid byte as a lone surrogate.
"""

import bz2
import contextlib
import gzip
import json
import lzma
from codecs import BOM_UTF8
from collections.abc import Callable, Iterable
from datetime import date, time, timedelta
from decimal import Decimal
from pathlib import Path
from typing import IO, Any, NamedTuple
from uuid import UUID

from tasksprint.apps.mapreduce.functions import Pairs
from tasksprint.data.inputs.blocks import JsonLine
from tasksprint.data.inputs.compression import zstd_module
from tasksprint.native.lines import Lines, pairs_of
from tasksprint.native.many_values import ManyValues
from tasksprint.native.records import Merger, pack
from tasksprint.sdk import TaskFailed

BUFFER_BYTES = 1 << 18
OUTPUT_FORMATS = ("text", "jsonl", "csv", "msgpack", "parquet")
COMPRESSIONS = ("gz", "bz2", "xz", "zst")
NOT_FINITE = "NaN and infinity are written as Python's json module writes them, which strict JSON parsers refuse"
KEYS_CONVERTED = "JSON object keys must be text, so other dict keys are converted"

# The CSV and Parquet writers convert one batch at a time: a list of `[key, value]` pairs, or for Parquet a table.
Batches = Iterable[Any]
Warn = Callable[[str], None]


class WriteOptions(NamedTuple):
    """Options for writing a job's output."""

    header: bool = True  # Write a header line in CSV.
    escape_formulas: bool | None = False  # Whether to escape or to keep formulas in CSV. With None, they are an error.
    is_default_text: bool = False  # True if the output is text only because the user has not chosen a format.
    # Legacy: true if the job was submitted before release 0.3. Its remaining output files must then have the same
    # format as those already written.
    legacy: bool = False


class Unwritable(TaskFailed):
    """The output format cannot hold a pair."""

    def __init__(self, key: Any, reason: str) -> None:
        try:
            shown = f"{key!r:.200}"
        except ValueError:  # The key is an integer with too many digits to print.
            shown = f"of type {type(key).__name__}"
        super().__init__(f"the pair with the key {shown} {reason}")


def opened_output(path: Path, compression: str) -> IO[bytes]:
    if compression == "gz":
        return gzip.GzipFile(path, "wb", compresslevel=6, mtime=0)  # type: ignore[return-value]
    if compression == "bz2":
        return bz2.BZ2File(path, "wb")
    if compression == "xz":
        return lzma.LZMAFile(path, "wb")
    if compression == "zst":
        return zstd_module().ZstdFile(path, "wb")  # type: ignore[no-any-return]
    return path.open("wb", buffering=BUFFER_BYTES)


class Caveats:
    """Warns about pairs that are written although they read back differently, once for each reason."""

    def __init__(self, warn: Warn) -> None:
        self._warn = warn
        self.given: set[str] = set()

    def add(self, reason: str, key: Any, advice: str = "") -> None:
        if reason not in self.given:
            self.given.add(reason)
            self._warn(f"{reason}, first for the key {key!r:.200}{advice and ': '}{advice}")


class Output:
    """Writes pairs to a file. It is a context manager, which closes the file."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file

    def __enter__(self) -> Output:
        return self

    def __exit__(self, kind: object, *error: object) -> None:
        with contextlib.suppress(OSError) if kind else contextlib.nullcontext(), self._file:
            if kind is None:
                self._flush()

    def add(self, pairs: Pairs, whole: bool = False) -> int:
        """Write the pairs and return their number. If `whole` is true and iterating over them raises, write nothing."""
        count = 0
        for key, value in list(pairs_of(pairs)) if whole else pairs_of(pairs):
            try:
                data = self._encoded(key, value)
            except (TypeError, ValueError, OverflowError, RecursionError) as error:
                raise Unwritable(key, f"cannot be written: {error}") from None
            self._file.write(data)
            count += 1
        return count

    def add_all(self, merger: Merger) -> int:
        """Write all records as they are, and return their number."""
        return sum(self.add((key, value) for value in values) for key, values in merger)

    def _encoded(self, key: Any, value: Any) -> bytes:
        raise NotImplementedError

    def _flush(self) -> None:
        pass


class TextOutput(Output):
    """Lines of `key TAB value`. Both may contain further tabs, as the lines that `uniq -c` counts may."""

    def __init__(self, file: IO[bytes], options: WriteOptions, warn: Warn) -> None:
        super().__init__(file)
        self._strict, self._is_default = not options.legacy, options.is_default_text
        self._caveats = Caveats(warn)
        self._is_at_start = True
        self._lines = Lines(self._write, self._explain if self._strict else None)

    def add(self, pairs: Pairs, whole: bool = False) -> int:
        return self._lines.add(pairs, whole)

    def add_all(self, merger: Merger) -> int:
        count = 0
        # `merger.lines` raises ValueError at a record that is not a plain line. The remaining records are then written
        # one by one below.
        with contextlib.suppress(ValueError):
            while lines := merger.lines(strict=self._strict):
                self._write(lines)
                count += lines.count(b"\n")
        return count + super().add_all(merger)

    def _flush(self) -> None:
        self._lines.flush()

    def _write(self, data: bytes) -> None:
        if self._is_at_start and data:
            self._is_at_start = False
            if self._strict and data[:3] == BOM_UTF8:
                key = data.partition(b"\n")[0].partition(b"\t")[0].decode("utf-8", "surrogateescape")
                self._object(key, "a part that starts with U+FEFF, the byte order mark, reads back without it")
        self._file.write(data)

    def _explain(self, key: Any, value: Any) -> None:
        if "\n" in f"{key}{value}":
            self._object(key, "a pair with a line break reads back as several lines")
        elif f"{key if value is None else value}".endswith("\r"):
            self._object(key, "lines that end with CR read back without it")

    def _object(self, key: Any, reason: str) -> None:
        """Refuse, or warn about, a pair that does not read back from its line of text."""
        way = "use --output-format jsonl or csv"
        if self._is_default:
            raise Unwritable(key, f"is refused, because {reason}: {way}, or to write it anyway, --output-format text")
        self._caveats.add(reason, key, way)


class MessageOutput(Output):
    """MessagePack arrays `[key, value]`."""

    def _encoded(self, key: Any, value: Any) -> bytes:
        value = list(value) if type(value) is ManyValues else value
        return b"\x92" + pack(parsed(key)) + pack(value)


class JsonOutput(Output):
    """JSON Lines. A pair is written as `[key, value]`, or as just the key if its value is None."""

    def __init__(self, file: IO[bytes], options: WriteOptions, warn: Warn) -> None:
        super().__init__(file)
        self._encode = json.JSONEncoder(ensure_ascii=False, allow_nan=False, default=json_form).encode
        self._encode_any = json.JSONEncoder(ensure_ascii=False, default=json_form).encode
        self._caveats = Caveats(warn)

    def _encoded(self, key: Any, value: Any) -> bytes:
        if type(key) is JsonLine:
            text = key.text
        else:
            record = key if value is None else [key, value]
            try:
                text = self._encode(record)
            except ValueError:
                text = self._encode_any(record)
                self._caveats.add(NOT_FINITE, key, "give None instead")
            if "{" in text and KEYS_CONVERTED not in self._caveats.given and _has_non_string_keys(record):
                self._caveats.add(KEYS_CONVERTED, key)
        return text.encode("utf-8", "backslashreplace") + b"\n"


def parsed(key: Any) -> Any:
    """Return the value of a `JsonLine`, and anything else as it is."""
    return json.loads(key.text) if type(key) is JsonLine else key


def json_form(value: Any) -> Any:
    """Convert a value that JSON has no type for. Decimals become text, so that no digit is lost."""
    if isinstance(value, date | time):
        return value.isoformat()
    if isinstance(value, timedelta):
        size = abs(value)
        seconds = f"{size.days * 86_400 + size.seconds}.{size.microseconds:06}".rstrip("0").rstrip(".")
        return f"{'-' * (value.days < 0)}PT{seconds}S"
    if isinstance(value, Decimal | UUID):
        return str(value)
    if isinstance(value, ManyValues):
        return list(value)
    if type(value).__module__ == "numpy" and value.dtype.kind in "biufU":
        return value.tolist()
    if isinstance(value, bytes | bytearray | memoryview):
        raise TypeError("this format cannot hold bytes: decode them, or use --output-format msgpack or parquet")
    raise TypeError(f"this format cannot hold a value of type {type(value).__name__}")


def _has_non_string_keys(value: Any) -> bool:
    """Return whether a dict in `value` has a key that is not a string."""
    if isinstance(value, dict):
        if not all(isinstance(name, str) for name in value):
            return True
        value = value.values()
    return any(_has_non_string_keys(each) for each in value if isinstance(each, dict | list | tuple))
