"""Makes sure that a change overwrites nothing that its call has not seen."""

import os
from collections.abc import Container, Iterable, Sequence

from tasksprint.trees.applying import Due, Step
from tasksprint.trees.entries import APPEND, DIRECTORY, FILE, LINK, METADATA, WRITE, Entry, contents_of, starts_with
from tasksprint.trees.open_files import OpenFiles
from tasksprint.trees.private_copy import kind_of, lstat
from tasksprint.trees.scope import BYTECODE, child_of, parent_of

WRITERS_KEPT = 100_000
ADVICE = (
    "Give each call a file of its own, only append, or delete a scratch file before the call returns. For a shared "
    "database, use an actor or a database server"
)
DATABASE_ADVICE = "Close it before you submit the call, or use an actor or a database server"
UNSEEN_ADVICE = f"Name it in files= or outputs=, or delete it first. {ADVICE}"


class Conflict(FileExistsError):
    """A change would overwrite something that its call has not seen."""


class Conflicts:
    """Judges the changes for one directory. It remembers which call has last changed each path, to name it."""

    def __init__(self, temporaries: Container[str]) -> None:
        self._temporaries = temporaries
        self._writers: dict[str, str] = {}

    def due(self, steps: Sequence[Step], call: str, files: OpenFiles) -> list[Due]:
        """Return the steps that have anything to do. Raises Conflict."""
        gone = {each.destination for each in steps if each.edit.left is None}
        found = [(each, None if each.is_fresh else lstat(each.destination)) for each in steps]
        if targets := _targets_with_old_contents(steps):
            found = [
                (it, now) for it, now in found
                if it.destination not in targets or matches(it.destination, now, it.edit.seen, files)
            ]  # fmt: skip
        return [(step, now) for step, now in found if self._is_due(step, now, call, gone, files)]

    def record(self, due: Iterable[Due], call: str) -> None:
        if len(self._writers) > WRITERS_KEPT:
            self._writers.clear()
        self._writers |= {step.destination: call for step, _ in due}

    def _is_due(self, step: Step, now: os.stat_result | None, call: str, gone: set[str], files: OpenFiles) -> bool:
        edit, at, name = step.edit, step.destination, repr(step.name)
        seen, left = edit.seen, edit.left
        other = self._writers.get(at, "the script or another program")
        if edit.how == APPEND and (now is None or kind_of(now) == FILE):
            return True
        if now is not None and (database := _open_database(step, files)):
            raise _conflict(call, f"has changed the database {database!r}, which the script has open", DATABASE_ADVICE)
        if matches(at, now, seen, files) or (left is None and _is_followed(at, now, seen)):
            is_emptied = now is not None and kind_of(now) == DIRECTORY and step.kind != DIRECTORY
            if is_emptied and (unseen := self._remaining(at, gone)):
                raise _conflict(call, f"has deleted {name}, but has not seen {unseen!r} in it")
            return not (now is None and left is None)
        if edit.how == METADATA and seen is not None and left is not None and seen.mode == left.mode:
            return False  # The call has only set the time of contents that are gone.
        # A call that has read the old contents, as a counter does, needs them even if its result equals another's.
        has_read = seen is not None and seen.kind == FILE and not seen.unsent and not edit.is_blind
        if edit.how == WRITE and not (has_read and left is not None) and matches(at, now, left, files):
            return False
        if edit.how == WRITE and now is None and not has_read:
            return True
        if seen is None and at not in self._writers:
            raise _conflict(call, f"has written {name}, which exists here, but which it has not seen", UNSEEN_ADVICE)
        raise _conflict(call, f"has changed {name}, which {other} has changed since the call saw it", ADVICE)

    def _remaining(self, folder: str, gone: set[str]) -> str:
        """Return a name that would be left in a directory."""
        paths = (child_of(folder, each) for each in os.listdir(folder) if each != BYTECODE)
        return os.path.basename(next((it for it in paths if it not in gone and it not in self._temporaries), ""))


def _targets_with_old_contents(steps: Sequence[Step]) -> set[str]:
    """Legacy: a stored change of 0.8 rewrites the file to which its new link leads, although the call has not.

    If the script has changed that file since, it keeps its version, as if the call had finished first.
    """
    links = [(it.destination, left.target) for it in steps if (left := it.edit.left) and left.kind == LINK]
    targets = {os.path.realpath(os.path.join(parent_of(at), os.fsdecode(target))) for at, target in links}
    written = (it for it in steps if it.destination in targets and it.kind == FILE and it.edit.how == WRITE)
    return {it.destination for it in written if contents_of(it.edit.left) == contents_of(it.edit.seen)}


def _conflict(call: str, problem: str, advice: str = "") -> Conflict:
    text = f"{call} {problem}, so none of its files are applied"
    return Conflict(f"{text}. {advice}" if advice else text)


def matches(path: str, now: os.stat_result | None, entry: Entry | None, files: OpenFiles) -> bool:
    """Return whether a path has the contents of an entry."""
    if now is None or entry is None:
        return now is None and entry is None
    if kind_of(now) != entry.kind:
        return False
    if entry.kind == DIRECTORY:
        return True
    if entry.kind == LINK:  # The tree may spell the target in another way.
        target = os.fsdecode(entry.target)
        resolved = os.path.realpath(os.path.join(parent_of(path), target))
        return os.readlink(path) == target or os.path.realpath(path) == resolved
    if now.st_size != entry.size or entry.unsent:
        return now.st_size == entry.size and now.st_mtime_ns == entry.time_ns
    with files.opened(path, now) as descriptor:
        return starts_with(descriptor, entry.blobs)


def _is_followed(path: str, now: os.stat_result | None, seen: Entry | None) -> bool:
    return now is not None and kind_of(now) == LINK and seen is not None and seen.kind != LINK and os.path.exists(path)


def _open_database(step: Step, files: OpenFiles) -> str:
    """Return the name of a SQLite database that the step changes, if a connection here has its write-ahead log open."""
    suffix = next((each for each in ("-wal", "-shm") if step.name.endswith(each)), "")
    log = lstat(step.destination.removesuffix(suffix) + "-wal") if step.edit.how != METADATA else None
    return step.name.removesuffix(suffix) if log is not None and files.flags(log) else ""
