"""How the record of release 0.7 knows a call's files: by the size and time of those that its arguments name."""

import os
import pickle
import stat
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from xxhash import xxh3_128_digest

from tasksprint.executor.resume.record import UNKNOWN_PYTHON, Record
from tasksprint.pickling import blobs

LISTED_TEXTS = 100  # For more strings than this, the directory is listed instead of asking for each as a path.
Stamps = list[tuple[str, int, int]]  # The path, size and time of each file.


def inputs_of(here: str, texts: Sequence[str], after: bytes) -> bytes:
    """Return the digest of the files among the texts, and of the entries of the call's futures."""
    stamps = stamps_of(here, texts) if texts else []
    return xxh3_128_digest(ascii((stamps, after)).encode()) if stamps or after else b""


def stamps_of(here: str, texts: Iterable[str]) -> Stamps:
    found, distinct = [], sorted(set(texts))
    with suppress(OSError):
        if len(distinct) > LISTED_TEXTS:
            names = {"", ".", "..", *os.listdir(here)}
            distinct = [each for each in distinct if each.partition("/")[0] in names]
    for text in distinct:
        try:
            about = os.stat(os.path.join(here, text))
        except OSError, ValueError:
            continue
        if stat.S_ISREG(about.st_mode):
            found.append((text, about.st_size, about.st_mtime_ns))
    return found


class FormerTicket:
    """Implements `futures.Ticket` for a call that release 0.7 has sent under a name. Its worker reports no files."""

    number = seed_number = 0
    successor: Any = None  # This script's ticket for the call.

    def __init__(self, record: Record, key: bytes, details: bytes) -> None:
        self._record, self.key = record, key
        self.id, self._here, self._texts, self.after, self._stamps = pickle.loads(details)

    @property
    def has_same_files(self) -> bool:
        return bool(stamps_of(self._here, [path for path, _, _ in self._stamps]) == self._stamps)

    def on_sent(self, job: str, task: int) -> None:
        raise AssertionError("such a call has no request")

    def add(self, pickled: Any, buffers: Sequence[Any], inputs: bytes | None = None) -> None:
        parts = blobs.file_parts(blobs.VALUE, pickled, [memoryview(each).cast("B") for each in buffers])
        self._record.add(self.key, UNKNOWN_PYTHON, self.id, inputs or self._inputs(), parts, None)
        self._record.remove_sent(self.key)

    def commit(self) -> None:
        self._record.commit()

    def begin_change(self, value: Any, pack: bytes | Path, scope: Any, offsets: Mapping[str, int]) -> None:
        self.add(value[0], value[1], b"pending")
        details = self.id, self._here, self._texts, self.after, (tuple(scope), dict(offsets))
        self._record.begin_change(self.key, pickle.dumps(details), pack)

    def end_change(self, *, is_applied: bool) -> None:
        self._record.end_change(self.key, self._inputs() if is_applied else None)

    def _inputs(self) -> bytes:
        return inputs_of(self._here, self._texts, self.after)
