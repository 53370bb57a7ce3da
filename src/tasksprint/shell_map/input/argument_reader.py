"""Read the values of one input source as they arrive, in linear time and memory."""

import os
import select
import sys
from collections.abc import Iterable, Iterator
from itertools import chain

from tasksprint.data.inputs.decoding import decoded
from tasksprint.data.inputs.detection import HEAD_BYTES, line_end_of
from tasksprint.shell_map.errors import MapError
from tasksprint.shell_map.input.arguments import InputSource
from tasksprint.shell_map.output.printer import warn

READ_BYTES = 1 << 16
# The maximum length of an input line. It is far more than any operating system allows for one argument.
LINE_MAX_BYTES = 4 << 20


def values(source: InputSource, delimiter: bytes | None) -> Iterator[str]:
    """Open the source and return its values. Without a `delimiter`, a file is text with LF, CRLF or CR line ends."""
    if source.file is None:
        return _words(source, os.fsdecode(delimiter or b"\n"))
    name = "standard input" if source.file == "-" else source.file
    chunks = _chunks(_open(source.file), name)
    if delimiter is not None:
        return _lines(chunks, delimiter, name)
    return _without_carriage_returns(_text_lines(_as_arguments(chunks, name), name), name)


def read(descriptor: int, size: int, name: str) -> bytes:
    """Block until input is available and return at most `size` bytes, or b"" at the end of the input."""
    while True:
        try:
            return os.read(descriptor, size)
        except BlockingIOError:  # Another process has made the shared pipe non-blocking.
            select.select([descriptor], [], [])
        except OSError as error:
            raise MapError(f"cannot read {name}: {error.strerror}", 2) from None


def _words(source: InputSource, delimiter: str) -> Iterator[str]:
    for word in source.words:
        # Split a word after ::: at the delimiter, as GNU parallel does, unless the word names an existing file.
        if source.marked and delimiter in word and not os.path.lexists(word):
            yield from word.split(delimiter)
        else:
            yield word


def _open(file: str) -> int:
    try:
        descriptor = 0 if file == "-" else os.open(file, os.O_RDONLY)
        os.read(descriptor, 0)  # Reading zero bytes fails for a directory, which `os.open` accepts.
    except OSError as error:
        raise MapError(f"cannot read arguments from {file}: {error.strerror}", 2) from None
    return descriptor


def _chunks(descriptor: int, name: str) -> Iterator[bytes]:
    while chunk := read(descriptor, READ_BYTES, name):
        yield chunk
    if descriptor:
        os.close(descriptor)


def _as_arguments(chunks: Iterator[bytes], name: str) -> Iterator[bytes]:
    """Convert text with a byte order mark to the encoding of arguments. Any other bytes pass through."""
    try:
        yield from map(os.fsencode, decoded(chunks, sys.getfilesystemencoding(), "surrogateescape"))
    except UnicodeError:
        raise MapError(
            f"{name} starts with a UTF-16 byte order mark but is not valid UTF-16: save it as UTF-8", 2
        ) from None


def _text_lines(chunks: Iterator[bytes], name: str) -> Iterator[str]:
    """Split text at its kind of line end. The first LF settles that, so no line of a slow pipe is held back."""
    head = bytearray()
    for chunk in chunks:
        head += chunk
        if b"\n" in chunk or len(head) >= HEAD_BYTES:
            break
    yield from _lines(chain([bytes(head)], chunks), line_end_of(bytes(head)), name)


def _lines(chunks: Iterable[bytes], delimiter: bytes, name: str) -> Iterator[str]:
    pending = bytearray()
    number = 1  # The number of the line that starts in `pending`.
    for chunk in chunks:
        searched = max(0, len(pending) - len(delimiter) + 1)
        pending += chunk
        *lines, rest = pending.split(delimiter) if pending.find(delimiter, searched) >= 0 else [pending]
        for offset, line in enumerate([*lines, rest]):
            if len(line) > LINE_MAX_BYTES:
                raise MapError(
                    f"line {number + offset} of {name} is longer than {LINE_MAX_BYTES >> 20} MiB, too long for an "
                    "argument: name another delimiter with -d or -0, or use --pipe",
                    2,
                )
            if 0 in line and (line is not rest or 0 not in delimiter):
                raise MapError(
                    f"line {number + offset} of {name} contains a NUL byte: use -0 for the output of `find -print0`, "
                    "and save UTF-16 text as UTF-8",
                    2,
                )
        yield from (os.fsdecode(bytes(line)) for line in lines)
        pending, number = rest, number + len(lines)
    if pending:
        yield os.fsdecode(bytes(pending).rstrip(b"\0"))


def _without_carriage_returns(lines: Iterable[str], name: str) -> Iterator[str]:
    warned = False
    for line in lines:
        if line.endswith("\r") and not warned:
            warned = True
            warn(f"{name} has Windows line ends, which are removed; -d '\\n' keeps the carriage returns")
        yield line.removesuffix("\r")
