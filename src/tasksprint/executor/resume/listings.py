"""Stores and compares the names that a call has seen in a directory.

What calls of the same function write there does not count, and neither does what other calls of the same run add later.
Many calls list one directory, so each stores only how its names differ from a shared list.
"""

import os
from collections.abc import Iterable
from typing import NamedTuple

from xxhash import xxh3_128_digest

from tasksprint.executor.resume.file_states import APPEARED, GONE
from tasksprint.executor.resume.outputs import Outputs
from tasksprint.executor.resume.record import Record
from tasksprint.trees.scope import BYTECODE

DIFFERING_MAX = 64


class Listing(NamedTuple):
    """It is stored as a plain tuple."""

    shared: bytes  # The digest of the shared list.
    differing: list[bytes]
    function: str
    run: int


class Listings:
    """Any thread may compare, and one at a time may add."""

    def __init__(self, record: Record) -> None:
        self._record = record
        self._latest: dict[tuple[bytes, str], tuple[bytes, set[bytes]]] = {}  # By directory and function.
        self._loaded: dict[bytes, set[bytes] | None] = {}

    def add(self, folder: bytes, names: Iterable[bytes], function: str, outputs: Outputs) -> Listing:
        start, settled = _start_of(folder), outputs.settled
        counted = {each for each in names if settled.get(start + each, (None,))[0] != function}
        digest, shared = self._latest.get((folder, function), (b"", counted))
        if not digest or len(counted ^ shared) > DIFFERING_MAX:
            digest, shared = xxh3_128_digest(b"/".join(ordered := sorted(counted))), counted
            self._record.add_listing(digest, ordered)
            self._latest[folder, function] = digest, shared
        return Listing(digest, sorted(counted ^ shared), function, outputs.run)

    def difference(self, folder: bytes, path: bytes, then: Listing, outputs: Outputs) -> str:
        """Return why a directory does not have the names any more, or ""."""
        if then.shared not in self._loaded:
            self._loaded[then.shared] = self._record.listing(then.shared)
        if (shared := self._loaded[then.shared]) is None:
            return f"the recorded names of {os.fsdecode(folder)} are damaged"
        try:
            now, start = set(os.listdir(path)), _start_of(folder)
        except OSError:
            return f"{os.fsdecode(folder)} {GONE}"
        for each in sorted((shared.symmetric_difference(then.differing) ^ now) - {BYTECODE.encode()}):
            made = outputs.made(start + each)
            if made is None or not (made.function == then.function or (made.run == then.run and each in now)):
                return f"{os.fsdecode(start + each)} {APPEARED if each in now else GONE}"
        return ""


def _start_of(folder: bytes) -> bytes:
    """Return what precedes the name of an entry in its fact."""
    return b"" if folder == b"." else os.path.join(folder, b"")
