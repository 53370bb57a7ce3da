"""Decides, in the observer, whether a system call uses a root that the machine lacks, and makes it lead to the copy."""

import os
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from msgspec.msgpack import encode

from tasksprint.observer import events
from tasksprint.trees import same_path, sharing
from tasksprint.trees.loans import messages
from tasksprint.trees.loans.borrowed_files import NEEDS_CONTENTS, BorrowedFiles, Refusal, Script, Silent
from tasksprint.trees.loans.cache import Cache
from tasksprint.trees.loans.messages import Answer, Board, Loan, Offer
from tasksprint.trees.private_copy import PrivateCopy
from tasksprint.trees.same_path import Namespace, has_entries, is_same
from tasksprint.trees.scope import LINKS_MAX, Scope, is_below, is_below_any, parents

FAILED = "{!r} is among the call's arguments, but cannot be sent to {}: {}"
NO_PLACE = "that machine has its own {!r}, so use a relative path, or move the file into a directory"
_NOTHING = Loan()


class Borrower:
    def __init__(
        self, scope: Scope, copy: PrivateCopy, space: Namespace | None, board: Board, cache: Cache, script: Script
    ) -> None:
        self._scope, self._copy, self._space, self._board = scope, copy, space, board
        self._new_files = partial(BorrowedFiles, copy, cache, script)
        self._whole = [each for each in scope.tops if each in copy.entries and not copy.entries[each].unsent]
        self.on_loan: Callable[[Loan], None] = lambda _: None
        self._offer, self._files = Offer(), self._new_files()
        self._above: dict[str, str] = {}  # For each directory above a root, one of those.
        self._answers: dict[str, Answer] = {}
        # Whether each root is borrowed, under the script's path and under that of the copy.
        self._settled: dict[tuple[str, bool], bool] = {}
        self._bound: set[str] = set()
        self._shared: set[str] = set()  # The machine's directories that are the script's too.

    def before_using(
        self, name: bytes, use: int, check: Callable[[], object], *, is_counted: bool
    ) -> tuple[bool, bytes]:
        """This is for `Places`. The news is a `Loan`."""
        if (offer := self._board.get()) is None:
            return False, b""
        if offer is not self._offer:
            self._take(offer)
        files, path = self._files, os.fsdecode(name)
        files.loan, files.check = (loan := Loan()), check
        try:
            for _ in range(LINKS_MAX):  # What has just been borrowed may be a link.
                is_borrowed = self._borrow(path, use)
                if not (is_borrowed or is_counted) or path == (path := _resolved(path, use)):
                    break
        except ProcessLookupError:
            raise
        except (Refusal, OSError) as error:
            reason = getattr(error, "strerror", None) or error
            loan.refusal = FAILED.format(self._scope.shown(self._in_tree(path)), os.uname().nodename, reason)
            loan.refusal = loan.refusal.encode(errors="backslashreplace").decode()
        finally:
            if loan != _NOTHING:
                self._copy.shown.update(map(os.fsdecode, [*loan.shown, *loan.bound]))
                self.on_loan(loan)
        return bool(loan.refusal), b"" if loan == _NOTHING else encode(loan)

    def _take(self, offer: Offer) -> None:
        if offer.round != self._offer.round:
            self._copy.shown.difference_update(self._answers.keys() - self._bound)
            self._files, self._answers, self._settled = self._new_files(), {}, {}
        self._offer, self._files.task, self._files.spared = offer, offer.task, offer.spared
        self._above = {folder: root for root in sorted(offer.roots) for folder in parents(root)}

    def _in_tree(self, path: str) -> str:
        return (path[len(self._copy.prefix) :] or "/") if is_below(path, self._copy.prefix) else path

    def _borrow(self, used: str, use: int) -> bool:
        path = self._in_tree(used)
        top = next((each for each in self._whole if is_below(path, each)), "/")
        for root in reversed([each for each in (path, *parents(path)) if each in self._offer.roots]):
            wants_contents = root == path and bool(use & NEEDS_CONTENTS)
            if is_below(root, top) and self._opens(root, use, is_direct=path != used, wants_contents=wants_contents):
                self._files.prepare(root, path, use)
                return True
        if path in self._above and not os.path.lexists(used):
            self._opens(self._above[path], use, is_direct=path != used, wants_contents=False)
        return False

    def _opens(self, root: str, use: int, *, is_direct: bool, wants_contents: bool) -> bool:
        """Return whether a root is borrowed. `is_direct` says that it is used under the path of the copy."""
        if (key := (root, is_direct)) in self._settled:
            return self._settled[key]
        held = next(each for each in (root, *parents(root)) if os.path.lexists(each))
        is_in_copy = is_direct or is_same(held, self._copy.prefix + held)
        answer = self._answers.get(root)
        if not is_in_copy and (self._space is None or self._is_machines(root, held)):
            answer = None
        elif answer is None:
            answer = self._first_answer(root, "" if is_in_copy else held, wants_contents=wants_contents)
        if answer is None or answer.folder is None or (not is_in_copy and self._stays(answer, held)):
            self._settled[key] = False
            return False
        if root not in self._answers:
            self._answers[root] = answer
            self._files.begin(root, answer)
        if not is_in_copy:
            is_alike = answer.entry is None and is_below(held, os.fsdecode(answer.folder.path)) and held != root
            if is_alike and not use & events.WRITING:
                return True  # Both machines lack it.
            self._mount(root)
        self._files.loan.shown += [] if is_direct else [os.fsencode(root)]
        self._settled[key] = True
        return True

    def _is_machines(self, root: str, held: str) -> bool:
        """`held` is the nearest path that the machine has, at or above the root."""
        return held in self._shared or not os.path.isdir(held) or (held == root and has_entries(root))

    def _first_answer(self, root: str, held: str, *, wants_contents: bool) -> Answer | None:
        """A stored call that can write to a network's directory does not wait for a script which has ended."""
        is_near = held in (root, os.path.dirname(root))
        is_patient = not (self._scope.is_stored and is_near and sharing.is_on_network_device(held))
        wanted = messages.CONTENTS if wants_contents else messages.ENTRY
        try:
            return self._files.ask(root, root, wanted, is_patient=is_patient)
        except Silent:
            if is_patient:
                raise
        self._shared.add(held)
        return None

    def _stays(self, answer: Answer, held: str) -> bool:
        """Return whether a root lies in a directory that both machines share, or that only this one has."""
        assert answer.folder is not None
        theirs = answer.folder
        if held != (folder := os.fsdecode(theirs.path)):
            return is_below(held, folder) and not same_path.may_be_left_over(held)
        about = os.stat(held)
        is_one_device = (theirs.kernel, theirs.device) == (sharing.running_kernel(), about.st_dev)
        if about.st_ino == theirs.inode and (is_one_device or theirs.is_on_network or sharing.is_on_network(held)):
            self._shared.add(held)
        return held in self._shared

    def _mount(self, root: str) -> None:
        """A directory in which calls write is never rebuilt, because its mount points would count as their files."""
        assert self._space is not None
        prefix, loan = self._copy.prefix, self._files.loan
        for stale in self._bound.intersection((root, *parents(root))):  # The copy has replaced that directory.
            self._bound.remove(stale)
            with suppress(OSError):
                self._space.unmount(stale)
        above, first = same_path.place_for(root)
        if self._space.bind(prefix, above, first):
            self._bound.add(first)
            loan.bound.append(os.fsencode(first))
        elif above == "/" or is_below_any(above, self._scope.roots):
            raise Refusal(NO_PLACE.format(above))
        else:
            loan.rebuilt.append(os.fsencode(above))
            loan.foreign += map(os.fsencode, self._space.rebuild(prefix, above, {first}))


def _resolved(path: str, use: int) -> str:
    folder, name = os.path.split(path)
    return os.path.join(os.path.realpath(folder), name) if use & events.OF_NAME else os.path.realpath(path)
