"""The report that follows the pickle of a call's result, where unpickling ignores it. The record stores its facts."""

import os
import pickle
import struct
from typing import Any, NamedTuple

from xxhash import xxh3_128

from tasksprint.limits import MIB
from tasksprint.observer.events import Stamp
from tasksprint.worker.uses import reading

# A fact is a kind, a name and a state. The name of a file is relative if it lies in the script's working directory.
#
#     READ       a path that was read, tested or started     a `FileState`, or None if it was absent
#     WRITTEN    one that was created, replaced or deleted   the same, after the call
#     UPDATED    one that was changed in place               the same, after the call
#     APPENDED   one that was appended to                    the start, end and digest of the new part
#     LISTED     a directory                                 its names, and whether they are those of a copy
#     UNSEEN     what a copy or another machine has lacked, or a program there: the script adds its own state
#     PROGRAM    a program                                   the script adds the state of the one on its PATH
#     MODULE     one of the user's                           whether a call has imported it, its file's digest,
#                                                            and whether the uses of the files beside it are seen
#     PACKAGE    any other module, even a missing one        the script adds its version
#     VARIABLE   a name, or prefix+EVERY                     whether the user has asked; the script adds its value
#     SETTING    a path that the script has not sent         what it sends
#     UNKNOWN    why something may have been missed          None
READ, WRITTEN, UPDATED, APPENDED, LISTED, UNSEEN, PROGRAM, MODULE, PACKAGE, VARIABLE, SETTING, UNKNOWN = range(12)
OUTPUTS = WRITTEN, UPDATED, APPENDED
TICK_NS = 10**7  # A file's times can be so far behind the clock.
type Fact = tuple[int, bytes, Any]

_MARK = b"\0uses"  # A pickle ends with a period.
_size = struct.Struct("<I")


class FileState(NamedTuple):
    """A `Stamp`, and the digest of a file's contents or b"". Without an inode, it is that of a copy of the file."""

    mode: int
    size: int
    modified_ns: int
    changed_ns: int
    inode: int
    link: bytes
    digest: bytes


class Report(NamedTuple):
    own: list[Fact]  # What counts for this call alone.
    worker: int  # A random number.
    position: int  # The length of the worker's memory.
    news: list[Fact]  # The end of that memory. The rest has come with earlier results.
    used: list[int]  # The positions in it of the facts about files that this call has used itself.
    drawn: list[str]  # The global generators from which the call has drawn numbers.


def trailer(report: Report) -> bytes:
    data = pickle.dumps(tuple(report), 5)
    return data + _size.pack(len(data)) + _MARK


def split(pickled: bytes | memoryview) -> tuple[bytes | memoryview, Report | None]:
    """Return a result's pickle without its report, and the report if there is one."""
    if pickled[-len(_MARK) :] != _MARK:
        return pickled, None
    end = len(pickled) - len(_MARK) - _size.size
    start = end - _size.unpack_from(pickled, end)[0]
    return pickled[:start], Report(*pickle.loads(pickled[start:end]))


def state_of(stamp: Stamp, digest: bytes = b"", *, is_copy: bool = False) -> tuple[Any, ...]:
    """Return a `FileState` as the plain tuple that a fact has."""
    if stamp.is_directory:  # Only its existence counts.
        stamp = stamp._replace(size=0, modified_ns=0, changed_ns=0)
    return (stamp.mode, stamp.size, stamp.modified_ns, 0, 0, b"", digest) if is_copy else (*stamp, digest)


def digest_of(path: bytes, start: int, end: int) -> bytes:
    """Return the digest of a part of a file, or b"" if that cannot be read."""
    found = xxh3_128()
    try:
        with reading.opened(path) as descriptor:
            while start < end and (block := os.pread(descriptor, min(end - start, MIB), start)):
                found.update(block)
                start += len(block)
    except OSError:
        return b""
    return found.digest() if start == end else b""
