"""Follows how a call uses paths, by the events of the observer: to learn the flags of `open`, and what it has missed.

A call is not stopped when it reads what its machine lacks. It fails afterwards, whatever it has returned or raised.
Only a change of the machine's own files under the script's paths fails at once.
"""

import os
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from tasksprint.basics import refusals
from tasksprint.observer import events, machinery, muting
from tasksprint.observer.attach import HINDERED, LISTING, SWITCH, attach
from tasksprint.observer.events import Event
from tasksprint.observer.feed import Feed
from tasksprint.observer.places import BeforeUsing, Places
from tasksprint.trees import entries, same_path
from tasksprint.trees.comparison import APPENDED, READ, REWRITTEN, UPDATED, WRITTEN
from tasksprint.trees.entries import DIRECTORY, FILE
from tasksprint.trees.loans.ledger import Ledger
from tasksprint.trees.loans.messages import decode_loan
from tasksprint.trees.misses import Misses
from tasksprint.trees.paths_in_values import absolute_paths_in, texts_in
from tasksprint.trees.private_copy import PrivateCopy
from tasksprint.trees.scope import Scope, is_below, is_below_any, is_in, parents
from tasksprint.trees.stays_behind import FILES_ADVICE, REASONS

SHALLOW_MAX = 1_000  # The search for a relative path looks at every call, but only at this many objects.
NOTES_MAX = 100_000  # Beyond this, a call's reads are not noted.
BLIND = (
    "the observer on {} cannot tell whether the call has missed a file in its copy of the script's directory, because "
    "{}: use machines that share the directory, or {}"
)
_NOTES = {
    events.READ: READ, events.STARTED: READ, events.APPENDED: APPENDED, events.APPENDED | events.READ: APPENDED,
    events.UPDATED: UPDATED, events.UPDATED | events.READ: UPDATED | READ,
    **dict.fromkeys((events.REPLACED, events.CREATED, events.MOVED, events.REMOVED), REWRITTEN),
}  # fmt: skip


class Unavailable(RuntimeError):
    """A call needs a path that its machine lacks. It is no OSError, which `glob` and many programs would ignore."""

    def __reduce__(self) -> Any:
        return RuntimeError, self.args, {refusals.MARK: True}


class Sentry:
    """The sentry of one copy. It acts between `resume` and `pause`, once the process is observed."""

    def __init__(self, scope: Scope, copy: PrivateCopy, mounted: Sequence[str], *, is_overlay: bool) -> None:
        self._scope, self._copy, self._mounted, self._is_overlay = scope, copy, mounted, is_overlay
        self.advice, self._listing, self._without_observer = FILES_ADVICE, LISTING, LISTING
        self.unreadable: Sequence[str] = ()  # The script's paths that lead nowhere, or to other files.
        self.unwritable: Sequence[str] = ()
        self.exempt: Sequence[str] = ()  # The machine's own directories among those.
        self.misses = Misses(scope, copy.prefix.__add__, self._reason_above)
        # The observer calls this with each path of the tree that is about to be written, and the note for it.
        self.on_written: Callable[[str, int], None] | None = None
        self.loans: Ledger | None = None
        self._feed: Feed | None = None
        self._is_view = False
        self._violation = self._lasting_violation = ""  # The latter is that of an import or of the initializer.
        self._has_written = False
        self._needed: set[str] = set()
        self._uses: dict[str, int] = {}

    def advise(self, how_to_send: str) -> None:
        """Give other advice, for a user who has no `files=`."""
        self.advice, self._listing = how_to_send, f"for each input, {how_to_send}"
        self._without_observer = f"set {SWITCH}=off there, and {self._listing}"

    # --- The observer ---

    def observe(self, own: Iterable[str], before_using: BeforeUsing | None, *, is_view: bool = False) -> None:
        """Start the observer. `own` has the directories that the worker itself uses. Raises its Unavailable.

        A view's process works in place besides, and can miss nothing.
        """
        places = Places([*self._scope.roots, self._copy.prefix], own)
        places.before_using = before_using
        if self.unwritable:
            places.is_protected = lambda path: self._is_blocked(os.fsdecode(path), self.unwritable, is_new=True)
        if self._is_overlay:
            places.before_renaming = lambda path: self._before_renaming(os.fsdecode(path))
        if self.on_written is not None and not is_view:
            places.before_writing = self._before_writing
        attach(places)
        machinery.mute()
        self._feed, self._is_view = Feed(), is_view
        self.pause()

    @property
    def is_observed(self) -> bool:
        return self._feed is not None

    def resume(self) -> None:
        if self._is_view and self._feed is not None:
            self._feed.take()
        muting.resume(self)

    def pause(self) -> None:
        if not self._is_view:
            muting.pause(self)

    def _before_writing(self, event: Event) -> None:
        """This runs in the observer."""
        if self.on_written and self._inside(os.fsdecode(event.path)) and (inside := self._named(_used_by(event))):
            self.on_written(inside, _note_for(event))

    def _before_renaming(self, path: str) -> None:
        """This runs in the observer."""
        entry = self._copy.entries.get(self._inside(path))
        if entry is not None and entry.kind == DIRECTORY and os.path.isdir(path) and not os.path.islink(path):
            same_path.free_for_renaming(path)

    # --- What the running call has done ---

    def follow(self) -> None:
        """Take note of the new events. Without any, this takes less than a microsecond."""
        if self._feed is not None and (found := self._feed.take()):
            with muting.unobserved():
                for event in found:
                    self._on_event(event)

    @property
    def violation(self) -> str:
        """The first rule that the call has broken."""
        self.follow()
        return self._lasting_violation or self._violation

    @property
    def has_notes(self) -> bool:
        """Whether a rule was broken, or a path may have been written or missed."""
        if self._feed is not None and self._feed.has_events():
            self.follow()
        return bool(self._lasting_violation or self._violation or self._has_written or self.misses.may_have_any())

    def notes(self) -> dict[str, int]:
        """Return what the call is known to have done to the paths of the tree that it has written."""
        self.follow()
        found: dict[str, int] = {}
        for path, use in self._uses.copy().items():
            if use & WRITTEN and (inside := self._named(path)):
                found[inside] = found.get(inside, 0) | use
        return found

    def note(self, path: str, use: int) -> None:
        """If the path is a link, the note is about the link itself."""
        if (before := self._uses.get(path, 0)) & WRITTEN:
            use &= WRITTEN
        self._has_written |= bool(use & WRITTEN)
        if use & WRITTEN or len(self._uses) < NOTES_MAX:
            self._uses[path] = before | use

    def misused_among(self, paths: list[str]) -> list[str]:
        """Return those of the unsent paths that were read by the call, and not by Python for a traceback."""
        if self._feed is None or not paths:
            return paths
        used = set(map(self._named, self._uses))
        return [each for each in paths if each in used]

    def forget(self, paths: Container[str]) -> None:
        """Drop the notes about some paths of the tree."""
        self._uses = {it: use for it, use in self._uses.items() if self._named(it) not in paths}

    @contextmanager
    def setting_up(self) -> Iterator[None]:
        """Let what an import or the initializer misses in the block count for all later calls."""
        violation, earlier = self.violation, self.misses.paths()
        try:
            yield
        finally:
            self._lasting_violation = self._lasting_violation if violation else self.violation
            with muting.unobserved():
                self.misses.keep(self.misses.paths() - earlier)

    @contextmanager
    def forgiving(self, does_without: Callable[[], bool] = lambda: True) -> Iterator[None]:
        """Forget the hidden paths that the block has missed, if it does without them and no inner block has not."""
        self.follow()
        earlier = self.misses.paths()
        try:
            yield
        finally:
            self.follow()
            if hidden := self.misses.hidden_among(self.misses.paths() - earlier - self._needed):
                if does_without():
                    self.misses.forget(hidden)
                else:
                    self._needed |= hidden

    @contextmanager
    def corrected(self, on_missed: Callable[[], object]) -> Iterator[None]:
        """Forget what the block has looked for, because its values will be the script's.

        If it raises, a missing program or visible path may be the cause, and is kept. A refusal names its own cause.
        """
        self.follow()
        misses = self.misses
        earlier, programs, has_failed = misses.paths(), misses.programs(), False
        try:
            yield
        except BaseException as error:
            has_failed = not refusals.is_marked(error)
            raise
        finally:
            self.follow()
            new = misses.paths() - earlier
            sought = misses.hidden_among(new) if has_failed else misses.sought_among(new)
            lacked = [] if has_failed else [each for each in misses.programs() if each not in programs]
            if sought or lacked:
                misses.forget(sought, lacked)
                on_missed()

    def reset(self) -> None:
        self._uses, self._violation, self._has_written = {}, "", False
        self.misses.reset()

    def refuse_later(self, reason: str) -> None:
        """Make the running call fail, whatever it returns."""
        self._violation = self._violation or reason

    def why_unsent(self, path: str) -> str:
        entry = next(filter(None, (self._copy.entries.get(each) for each in (path, *parents(path)))))
        reason = REASONS[entry.unsent].format(self.advice)
        return f"{os.uname().nodename} does not have {self._scope.shown(path)!r}, because {reason}"

    def why_unreachable(self, path: str) -> str:
        top = next((each for each in reversed(self._scope.roots) if is_below(path, each)), path)
        if self._copy.entries.get(top, entries.Entry(DIRECTORY)).unsent:
            return self.why_unsent(path) + (", and write to relative paths" if path not in self._copy.entries else "")
        relative = os.path.relpath(path, self._scope.here)
        return (
            f"{os.uname().nodename} has the script's files under another path, so {path!r} does not lead to them: use "
            f"relative paths, such as {relative!r}, or allow user namespaces there, with {same_path.SETTING}"
        )

    # --- Arguments and globals ---

    def unusable_in(
        self, values: Sequence[Any], *, may_be_absolute: bool, may_be_relative: bool = True
    ) -> tuple[str, str] | None:
        """Return a path among some objects that the call could neither use nor borrow, with the reason."""
        loans = self.loans
        offered = frozenset[str]() if loans is None else loans.offered
        if may_be_absolute and self.unreadable:
            for path in absolute_paths_in(values, self.unreadable):
                if loans is not None and loans.may_mount and is_in(path, offered):
                    continue
                with muting.unobserved():
                    if self._is_blocked(path, self.unreadable, is_new=not os.path.lexists(path)):
                        return path, self.why_unreachable(path)
        if may_be_relative and not offered and self._copy.unsent and any(map(self._is_withheld, self._scope.tops)):
            for text, is_path in texts_in(values, SHALLOW_MAX):
                path = self._inside(_absolute(text)) if is_path or "/" in text or "." in text[1:] else ""
                if path and self._is_withheld(path):
                    return path, self.why_unsent(path)
        return None

    def _is_withheld(self, path: str) -> bool:
        entry = next(filter(None, (self._copy.entries.get(each) for each in (path, *parents(path)))))
        is_new = entry.kind == DIRECTORY and entry.size and path not in self._copy.entries
        return entry.unsent in (entries.HOME, entries.TOO_LARGE) and not is_new

    def _is_blocked(self, path: str, roots: Sequence[str], *, is_new: bool = False) -> bool:
        """What stays behind on the script's machine, and what a system has in such a place, is the machine's own.

        Below a directory that is not sent, the machine may also read what the script lacks, but not write it.
        """
        root = next((each for each in roots if is_below(path, each)), None)
        if root is None or is_below_any(path, [*self._mounted, *self.exempt, self._copy.prefix]):
            return False
        if is_in(path, self._copy.shown):
            return False
        name = path[len(root) :].lstrip("/").partition("/")[0]
        top = self._copy.entries.get(root)
        if top is not None and top.unsent and name:
            is_known = is_new or not top.size or os.path.join(root, name) in self._copy.entries
            is_systems = root.count("/") == 1 and root != os.path.expanduser("~") and top.unsent == entries.HOME
            return is_known and not name.startswith(".") and not (is_systems and os.path.lexists(path))
        return not (name.startswith(".") and root in self._scope.tops and os.path.lexists(path))

    # --- Events ---

    def _inside(self, path: str) -> str:
        """Return the path in the tree to which a path of this process leads, or ""."""
        if is_below(path, prefix := self._copy.prefix):
            return path[len(prefix) :] or "/"
        is_mounted = is_below_any(path, self._mounted) and not is_below_any(path, self.exempt)
        return path if is_mounted or is_in(path, self._copy.shown) else ""

    def _named(self, path: str) -> str:
        """Like `_inside`, but follow the links among the directories."""
        folder, name = os.path.split(path)
        return self._inside(os.path.join(os.path.realpath(folder), name))

    def _reason_above(self, path: str) -> int:
        loans = self.loans
        if loans is not None and not loans.may_mount and is_in(path, loans.offered - loans.roots):
            return entries.NO_NAMESPACE
        above = next(filter(None, map(self._copy.entries.get, parents(path))), None)
        return above.unsent if above is not None and above.kind == DIRECTORY and not above.size else 0

    def _on_event(self, event: Event) -> None:
        if event.use == events.LENT and self.loans is not None:
            self.loans.add(loan := decode_loan(event.path))
            self.refuse_later(loan.refusal)
            return
        use, path = event.use, os.fsdecode(event.path)
        if use == events.HINDERED:
            self.refuse_later(HINDERED.format(path, os.uname().nodename, self._listing))
        elif use == events.BLIND and not self._is_view and self._scope.files is None:  # As without an observer.
            self.refuse_later(BLIND.format(os.uname().nodename, path, self._without_observer))
        if use >= events.PACKAGE and use != events.SEARCHED:
            return
        inside = self._inside(path)
        if not self._is_view:
            if not inside and self._is_unreachable(path, event):
                self.refuse_later(self.why_unreachable(path))
            elif inside and self._copy.unsent and self._is_unsent(inside, event):
                self.refuse_later(self.why_unsent(inside))
            if not (inside and self._is_borrowed(inside)) or use == events.STARTED:
                self.misses.add(inside or path, event, is_in_copy=bool(inside))
        if inside and (note := _note_for(event)):
            self.note(_used_by(event), note)

    def _is_borrowed(self, path: str) -> bool:
        """Return whether the call finds at a path what the script has there."""
        if self.loans is None or not is_in(path, self.loans.roots) or not is_in(path, self.loans.offered):
            return False
        return self._reason_above(path) != entries.PRIVATE

    def _is_unreachable(self, path: str, event: Event) -> bool:
        """Python and its libraries test the directories above a path, and the sources of functions, in passing."""
        if event.use & events.WRITING:
            return self._is_blocked(path, self.unwritable, is_new=True)
        if event.use & events.LOOKING:
            entry = self._copy.entries.get(path)
            is_file = entry.kind != DIRECTORY if entry is not None else event.stamp is not None and event.stamp.is_file
            is_lacking = entry is not None and event.stamp is None and path not in self._scope.roots
            if path.endswith(".py") or not (is_file or is_lacking):
                return False
        return event.use != events.SEARCHED and self._is_blocked(path, self.unreadable)

    def _is_unsent(self, path: str, event: Event) -> bool:
        """Return whether the call has got other contents than the script has. The script judges an absent path."""
        entry, stamp = self._copy.entries.get(path), event.stamp
        if entry is None or stamp is None or not entry.unsent:
            return False
        if event.use == events.LISTED:
            return entry.kind == DIRECTORY
        is_untouched = entry.kind == FILE and (stamp.size, stamp.modified_ns) == (entry.size, entry.time_ns)
        is_untouched |= self.loans is not None and path in self.loans.kept
        return is_untouched and bool(_NOTES.get(event.use, 0) & READ)


def _note_for(event: Event) -> int:
    has_failed = event.use == events.CREATED and event.stamp is not None
    return 0 if has_failed else _NOTES.get(event.use, 0)


def _used_by(event: Event) -> str:
    """Return the path that a use has affected. A link counts as it was then, since the call may change it later."""
    if event.stamp is None or not event.stamp.link or event.use & events.OF_NAME:
        return os.fsdecode(event.path)
    return os.fsdecode(os.path.realpath(os.path.join(os.path.dirname(event.path), event.stamp.link)))


def _absolute(name: Any) -> str:
    """Return the absolute path for an argument of a system call, or "" if it is a descriptor or no path."""
    try:
        return os.path.abspath(os.fsdecode(name))
    except TypeError, ValueError, OSError:
        return ""
