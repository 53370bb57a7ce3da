"""Collects, on a worker, what a call may have missed on its machine or left there. `stays_behind` judges that.

Most of it is harmless, because the script's machine lacks the path too. So only the script can tell.
"""

import os
import re
import tempfile
import zlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any

from tasksprint.basics.credential_places import has_credential_place
from tasksprint.limits import RAM_DISK
from tasksprint.observer import events
from tasksprint.observer.events import Event
from tasksprint.trees.entries import ABSENT, FILE_ABSENT, FILE_LEFT, FOLDER_ABSENT, NAMES, PROGRAM, RETURNED, Miss
from tasksprint.trees.paths_in_values import texts_in
from tasksprint.trees.scope import Scope, is_below, is_below_any, parent_of, parents

NAMES_MAX = 200  # Of a longer listing, only the number of names is reported.
LEFT_MAX = 20
OBJECTS_MAX = 100_000  # So many objects of a call's arguments, globals and result are searched for a path.
CHECKSUM_BYTES = 4
_CREATING = events.APPENDED | events.REPLACED | events.CREATED | events.MOVED
# Outside the script's directory, these are the caches of libraries, and the shared libraries that a loader seeks.
_UNWANTED = re.compile(r"cache|/torchinductor_|\.so(?:\.[\d.]+)?$", re.IGNORECASE).search


class Trace:
    """All that one call has done with a path that its machine has lacked, or that lies outside the copy."""

    __slots__ = ("first", "is_relative", "names", "uses")

    def __init__(self, first: Event) -> None:
        self.first, self.uses, self.is_relative = first, 0, False
        self.names: Event | None = None


class Misses:
    """Its paths are the script's, except that those of `at` are this process's."""

    def __init__(self, scope: Scope, at: Callable[[str], str], why_unsent: Callable[[str], int]) -> None:
        """`why_unsent` gives the reason of the nearest directory above a path, or 0 if the copy has all of it."""
        self._scope, self._why_unsent, self._at = scope, why_unsent, at
        self._home, self._temporary = os.path.expanduser("~"), {tempfile.gettempdir(), "/tmp", "/var/tmp", RAM_DISK}
        self._traces: dict[str, Trace] = {}
        self._searched: dict[str, bool] = {}  # Whether each program has been found.
        self._exhausted: set[str] = set()  # Those whose search has reached the end of PATH.
        # Whether a program that a call has started is running. It adds the last events of those that have ended.
        self.may_be_searching: Callable[[], object] = bool
        self.adopted: list[Miss] = []  # Those of the call's nested calls and earlier attempts.
        self.lasting: list[Miss] = []  # Those of imports and the initializer, on which all calls may depend.
        self.globals: Sequence[Any] = ()
        self.arguments: Sequence[Any] = ()  # With the function first.
        self.result: Any = None

    def may_have_any(self) -> bool:
        return bool(
            self._traces or self.adopted or self.lasting or (self._searched and not all(self._searched.values()))
        )

    def reset(self) -> None:
        self._traces, self._searched, self.adopted, self.arguments, self.result = {}, {}, [], (), None
        self._exhausted.clear()

    # --- Events ---

    def add(self, path: str, event: Event, *, is_in_copy: bool) -> None:
        if event.use in (events.STARTED, events.SEARCHED) or (event.use == events.TESTED and _is_on_path(path)):
            self._add_program(path, event)
            return
        is_inside = is_in_copy and is_below_any(path, self._scope.roots)
        if (trace := self._traces.get(path)) is None:
            if is_inside and (event.stamp is not None or not self._may_stay_behind(path, event)):
                return
            if event.stamp is not None and not event.use & (events.WRITING | events.LISTED):
                return
            # `inspect` looks for the sources of functions where the script has had them.
            if not is_inside and (self._is_machines(path) or (event.use & events.LOOKING and path.endswith(".py"))):
                return
            trace = self._traces[path] = Trace(event)
        trace.uses |= event.use
        trace.is_relative |= event.is_relative
        trace.names = event if event.names is not None and trace.names is None else trace.names

    def _add_program(self, path: str, event: Event) -> None:
        """A program is missing if the whole search for it has failed. `shutil.which` makes no attempt to start it."""
        name, is_found = os.path.basename(path), event.stamp is not None
        if event.use == events.STARTED and not (is_found or _is_on_path(path)):
            self._traces.setdefault(path, Trace(event)).uses |= event.use
        elif is_found or event.use == events.STARTED or (event.is_of_program and _is_on_path(path)):
            self._searched[name] = is_found or self._searched.get(name, False)
            if not is_found and _is_last_on_path(path):
                self._exhausted.add(name)

    def _may_stay_behind(self, path: str, event: Event) -> bool:
        """Return whether the script may have a path that the copy lacks, other than by having made it later."""
        root = next(each for each in reversed(self._scope.roots) if is_below(path, each))
        inner = path[len(root) :].lstrip("/")
        if inner.partition("/")[0] == ".cache" or self._is_hidden_in_home(path):
            return False
        if self._scope.files is not None and inner.startswith(".") and root in self._scope.tops:
            return False
        if self._scope.files is not None or inner.startswith(".") or has_credential_place(inner):
            return True
        if event.use == events.GLANCED and os.path.isdir(self._at(parent_of(path))) and not self._why_unsent(path):
            return False
        if self._why_unsent(path) or not os.path.isdir(self._at(parent_of(path))):
            return True
        # What else stays behind is a directory, such as a virtual environment.
        return not (event.use & events.WRITING or "." in os.path.basename(path))

    def _is_hidden_in_home(self, path: str) -> bool:
        return path.startswith(os.path.join(self._home, "."))

    def _is_machines(self, path: str) -> bool:
        place = next((each for each in (self._home, *self._temporary) if is_below(path, each)), None)
        if path == "/" or path in self._temporary or (place and path.startswith(os.path.join(place, "."))):
            return True
        shared = os.path.commonpath([path, self._scope.here])
        return not is_below_any(path, self._scope.roots) and _UNWANTED(path, len(shared)) is not None

    # --- The end of a call, or of what precedes it ---

    def paths(self) -> set[str]:
        return set(self._traces)

    def hidden_among(self, paths: Iterable[str]) -> set[str]:
        """Return those that are hidden, and were missing."""
        traces = ((it, self._traces[it]) for it in paths)
        lacked = (it for it, each in traces if each.first.stamp is None and not each.uses & events.WRITING)
        return {it for it in lacked if "/." in it[len(os.path.commonpath([it, self._scope.here]).rstrip("/")) :]}

    def sought_among(self, paths: Iterable[str]) -> set[str]:
        """Return those to which nothing was written."""
        return {each for each in paths if not self._traces[each].uses & (_CREATING | events.UPDATED)}

    def forget(self, paths: Iterable[str], programs: Iterable[str] = ()) -> None:
        for each in paths:
            del self._traces[each]
        for each in programs:
            del self._searched[each]

    def keep(self, paths: Iterable[str]) -> None:
        """Let these count for all later calls, except for probes such as that for `matplotlibrc`."""
        found = (each for each in self._lacked(paths) if self._scope.files is not None or not self._is_probe(each))
        self.lasting += [each for each in found if each not in self.lasting]

    def _is_probe(self, miss: Miss) -> bool:
        is_plain = b"/" not in miss.path and not miss.path.startswith(b".")
        return miss.kind in (ABSENT, FILE_ABSENT) and is_plain and not miss.unsent

    def programs(self) -> list[str]:
        """Return the programs that the call has tried to start, and that this machine lacks."""
        is_searching = not all(self._searched.values()) and self.may_be_searching()
        names = {it for it, found in self._searched.items() if not found and os.fsencode(it) not in events.PROBES}
        return sorted(names & self._exhausted if is_searching else names)

    def found(self) -> list[Miss]:
        programs = [Miss(PROGRAM, os.fsencode(each)) for each in self.programs()]
        own = [each for each in self._lacked(self._traces) if each not in self.lasting]
        return [*self.adopted, *self.lasting, *programs, *own, *self._left()]

    def _lacked(self, paths: Iterable[str]) -> Iterator[Miss]:
        for path in paths:
            first = (trace := self._traces[path]).first
            if first.stamp is not None:
                if trace.names is not None:
                    yield from self._under_both_homes(path, _listing(trace.names))
            elif first.use & events.READ or not (
                trace.uses & ~first.use & events.REMOVED or os.path.lexists(first.path)
            ):
                is_new = first.use & events.WRITING and not first.use & (events.READ | events.REMOVED)
                if (is_new or trace.uses & _CREATING) and not os.path.isdir(os.path.dirname(first.path)):
                    yield Miss(FOLDER_ABSENT, self._name(parent_of(path)))
                if not is_new:
                    kind = FILE_ABSENT if trace.uses == events.GLANCED else ABSENT
                    yield from self._under_both_homes(path, Miss(kind, b"", self._why_unsent(path)))

    def _under_both_homes(self, path: str, miss: Miss) -> Iterator[Miss]:
        """In the script, `~` may have stood for another directory."""
        is_in_home = is_below(path, self._home) and self._home != "/" and not is_below_any(path, self._scope.roots)
        for name in (self._name(path), *([b"~" + os.fsencode(path[len(self._home) :])] * is_in_home)):
            yield Miss(miss.kind, name, miss.unsent, miss.inodes, miss.names, miss.count)

    def _left(self) -> Iterator[Miss]:
        written = [
            (path, each) for path, each in self._traces.items()
            if each.uses & events.WRITING and not is_below_any(path, self._scope.roots)
            and each.first.path == os.fsencode(path) and os.path.isfile(path)
        ]  # fmt: skip
        if not written:
            return
        given, returned = "\0".join(self._given()), "\0".join(it for it, _ in texts_in([self.result], OBJECTS_MAX))
        found = (self._as_left(path, trace, given, returned) for path, trace in written)
        yield from [*filter(None, found)][:LEFT_MAX]

    def _as_left(self, path: str, trace: Trace, given: str, returned: str) -> Miss | None:
        places = [each for each in (path, *parents(path)) if each.count("/") > 1 and each not in self._temporary]
        is_temporary = is_below_any(path, self._temporary)
        if is_temporary and any(each in returned for each in places) and not any(each in given for each in places):
            return Miss(RETURNED, os.fsencode(path), inodes=_inodes([path]))
        if trace.is_relative or path in given:
            return Miss(FILE_LEFT, os.fsencode(path), inodes=_inodes([path, parent_of(path)]), count=1)
        for depth, folder in enumerate(parents(path), 1):
            if folder in places and folder in given and not any(is_below(it, folder) for it in self._scope.roots):
                # The call may have created the last parts of the directory that it was given.
                above = [it for it in (folder, *parents(folder)) if it in places]
                above = [it for it in above if not any(is_below(root, it) for root in self._scope.roots)]
                chain = [path, *parents(path)][: depth + len(above)]
                return Miss(FILE_LEFT, os.fsencode(path), inodes=_inodes(chain), count=depth)
        return None

    def _given(self) -> Iterator[str]:
        codes = [each.__code__ for each in (*self.arguments[:1], *self.globals) if hasattr(type(each), "__code__")]
        values = [*self.arguments, *self.globals, *(each.co_consts for each in codes)]
        return (text for text, _ in texts_in(values, OBJECTS_MAX) if "/" in text)

    def _name(self, path: str) -> bytes:
        return os.fsencode(self._scope.shown(path))


def checksums_of(names: Iterable[str]) -> bytes:
    return b"".join(sorted({zlib.crc32(os.fsencode(each)).to_bytes(CHECKSUM_BYTES) for each in names}))


def is_among(name: str, checksums: bytes) -> bool:
    wanted = checksums_of([name])
    return any(checksums.startswith(wanted, at) for at in range(0, len(checksums), CHECKSUM_BYTES))


def _listing(event: Event) -> Miss:
    assert event.names is not None
    assert event.stamp is not None
    names = sorted(each for each in event.names if not each.startswith(b"."))
    return Miss(NAMES, b"", 0, [event.stamp.inode], names if len(names) <= NAMES_MAX else [], len(names))


def _inodes(paths: Iterable[str]) -> list[int]:
    with suppress(OSError):
        return [os.stat(each).st_ino for each in paths]
    return []


def _is_on_path(path: str) -> bool:
    return os.fsencode(parent_of(path)) in _path_folders()


def _is_last_on_path(path: str) -> bool:
    """The observer does not report the searches in system directories with other names."""
    reported = [each for each in dict.fromkeys(_path_folders()) if each.endswith(b"bin")]
    return [os.fsencode(parent_of(path))] == reported[-1:]


def _path_folders() -> Iterator[bytes]:
    folders = os.environ._data.get(b"PATH", os.fsencode(os.defpath))  # type: ignore[attr-defined]
    return map(os.path.normpath, folders.split(b":"))
