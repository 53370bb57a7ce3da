"""Knows which files the calls of one run have written, and whether a recorded call's outputs are still there.

- A file that a call has *written* must be as that call has left it, or start so if later calls have appended to it.
- One that it has *appended* to must still have that part in the same place.
- One that calls have *updated* in place, such as a database, must be as the last of them has left it. It then holds
  the work of its *members*, which are the calls of the latest run that has updated it.
"""

import os
import stat
import threading
from collections import defaultdict
from collections.abc import Callable

from tasksprint.executor.resume import file_states
from tasksprint.executor.resume.file_states import CHANGED, GONE, current_stamp_of
from tasksprint.executor.resume.record import Made, Record
from tasksprint.worker.uses.facts import APPENDED, UPDATED, WRITTEN, Fact, FileState, digest_of

REWRITTEN = "is written by another call that runs again"


class Outputs:
    """Any thread may use it. It knows files by their names in facts."""

    def __init__(self, record: Callable[[], Record]) -> None:
        self._record, self._lock, self.run = record, threading.Lock(), int.from_bytes(os.urandom(7))
        self.settled: dict[bytes, tuple[str, bytes]] = {}  # The function and entry of each file's latest call.
        self.writers = defaultdict[bytes, set[str]](set)  # By directory, the functions of those calls.
        self.rewritten: set[bytes] = set()  # The files of calls that are running again.
        self._made: dict[bytes, Made | None] = {}
        self._first_sizes: dict[bytes, int] = {}
        self._members: dict[bytes, set[bytes]] = {}  # Those of earlier runs.
        self._kept = defaultdict[bytes, set[bytes]](set)  # Those of them that this run has found.
        self._renewed: set[bytes] = set()  # The files that this run has updated.
        self._has_older_rows: dict[bytes, bool] = {}

    def made(self, name: bytes) -> Made | None:
        if name not in self._made:
            self._made.setdefault(name, self._record().made(name))
        return self._made[name]

    # --- Looking a call up ---

    def difference(self, fact: Fact, path: bytes, entry: bytes, *, is_idle: bool) -> str:
        """Return the end of a sentence about an output, or "". `is_idle` says that no call is running."""
        kind, name, state = fact
        if name in self.rewritten:
            return REWRITTEN
        if kind == APPENDED:
            now = current_stamp_of(path)
            # A call that runs again may have appended an equal row in the same place since then.
            size = self._first_sizes.setdefault(name, 0 if now is None else now.size)
            return GONE if now is None else "" if state[1] <= size and _has_part(path, *state) else CHANGED
        found = file_states.difference(path, state)
        if found != CHANGED or (made := self.made(name)) is None:
            return found
        if made.kind == APPENDED and (own := FileState(*state)).digest:
            return "" if _has_part(path, 0, own.size, own.digest) else CHANGED
        return "" if made.kind == UPDATED and entry in self._members_of(name, path, made, is_idle) else CHANGED

    def _members_of(self, name: bytes, path: bytes, made: Made, is_idle: bool) -> set[bytes]:
        if (is_idle or name not in self._members) and file_states.difference(path, made.state):
            self._members[name] = set()
        if name not in self._members:
            self._members[name] = self._record().members(name)
        return self._members[name]

    def on_found(self, fact: Fact, function: str, entry: bytes) -> None:
        kind, name, _ = fact
        self._settle(name, function, entry)
        if kind == UPDATED or name in self._members:
            with self._lock:
                self._kept[name].add(entry)
                if name in self._renewed:
                    self._record().add_members(name, [entry])

    def on_missed(self, fact: Fact) -> None:
        kind, name, state = fact
        if kind == WRITTEN and not (state and stat.S_ISDIR(FileState(*state).mode)):
            self.rewritten.add(name)

    # --- Recording a call ---

    def add(self, fact: Fact, function: str, entry: bytes) -> bool:
        """Enter an output. Return whether the call has appended to what calls of an earlier run have appended."""
        kind, name, state = fact
        with self._lock:
            before = self.made(name) if kind != WRITTEN else None
            if kind == UPDATED:
                self._add_member(name, entry)
            elif name in self._renewed or name in self._kept:
                self._renewed.discard(name)
                self._kept.pop(name, None)
                self._members[name] = set()
            made = Made(function, self.run, kind, state)
            if before is None or not _is_later(before, made):
                self._made[name] = made
                self._record().add_made(name, made)
            self.rewritten.discard(name)
            self._settle(name, function, entry)
            if kind != APPENDED:
                return False
            has_rows = before is not None and before.kind == APPENDED and before.state[1] <= state[0]
            return self._has_older_rows.setdefault(name, has_rows)

    def _add_member(self, name: bytes, entry: bytes) -> None:
        record, entries = self._record(), {entry}
        if name not in self._renewed:
            self._renewed.add(name)
            self._members.setdefault(name, set())
            record.remove_members(name)
            entries |= self._kept[name] | set(self.settled.get(name, ())[1:])
        record.add_members(name, entries)

    def _settle(self, name: bytes, function: str, entry: bytes) -> None:
        self.settled[name] = function, entry
        self.writers[os.path.dirname(name) or b"."].add(function)


def _has_part(path: bytes, start: int, end: int, digest: bytes) -> bool:
    return bool(digest) and digest_of(path, start, end) == digest


def _is_later(one: Made, other: Made) -> bool:
    """Results need not arrive in the order in which their calls have ended."""
    if (one.run, one.kind) != (other.run, other.kind):
        return False
    if one.kind == APPENDED:
        return bool(one.state[1] > other.state[1])
    return 0 < FileState(*other.state).changed_ns < FileState(*one.state).changed_ns
