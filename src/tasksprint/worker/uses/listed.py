"""Stands in for the observer on a machine that has none: a call has used all of `files=`, and written what differs."""

import os
from collections.abc import Callable, Iterable, Iterator

from tasksprint.observer import events
from tasksprint.observer.events import Event, Stamp, stamp_of
from tasksprint.observer.places import COUNTED, Places
from tasksprint.trees.scope import Scope

PATHS_MAX = 100_000


class ListedFiles:
    def __init__(self, scope: Scope, places: Places, locate: Callable[[str], str]) -> None:
        self._scope, self._places, self._locate = scope, places, locate
        self._inputs: list[Event] = []
        self._outputs: dict[bytes, Stamp | None] = {}

    def begin(self) -> None:
        """Look at the files before a call."""
        self._inputs, self._outputs = list(self._walk(self._scope.sent)), self._stamps()

    def take(self) -> list[Event]:
        """Return the events of the call that has ended."""
        before, now = self._outputs, self._stamps()
        if max(len(self._inputs), len(now)) > PATHS_MAX:
            return [Event(events.BLIND, b"its directory has too many files to compare, so list its outputs=")]
        differing = (path for path in before.keys() | now.keys() if before.get(path) != now.get(path))
        return [*self._inputs, *(_change(path, before.get(path), now.get(path)) for path in differing)]

    def _stamps(self) -> dict[bytes, Stamp | None]:
        return {each.path: each.stamp for each in self._walk(self._scope.writable)}

    def _walk(self, roots: Iterable[str]) -> Iterator[Event]:
        waiting, entered = [os.fsencode(self._locate(each)) for each in roots], set[int]()
        for count, path in enumerate(waiting):
            if count > PATHS_MAX or self._places.kind_of(path) != COUNTED:
                continue
            if (stamp := stamp_of(path)) is None or not stamp.is_directory or stamp.inode in entered:
                yield Event(events.READ if stamp is None or stamp.is_file else events.TESTED, path, stamp)
                continue
            entered.add(stamp.inode)
            names = os.listdir(path) if os.access(path, os.R_OK) else []
            waiting += (path + b"/" + each for each in names)
            yield Event(events.LISTED, path, stamp, names=names)


def _change(path: bytes, before: Stamp | None, now: Stamp | None) -> Event:
    has_grown = before is not None and now is not None and before.inode == now.inode and before.size < now.size
    return Event(events.APPENDED if has_grown else events.REPLACED, path, before)
