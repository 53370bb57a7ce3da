"""Sets up a worker's copy: finds it a place on the disk, fills it, and shows it under the script's paths if it may."""

import fcntl
import itertools
import os
import sys
import tempfile
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from tasksprint.limits import MIB
from tasksprint.observer.bypass import unseen
from tasksprint.trees import remains
from tasksprint.trees.comparison import Comparison
from tasksprint.trees.entries import DIRECTORY
from tasksprint.trees.loans.borrowed_files import Script
from tasksprint.trees.loans.borrower import Borrower
from tasksprint.trees.loans.cache import Cache
from tasksprint.trees.loans.ledger import Ledger
from tasksprint.trees.loans.messages import Loan
from tasksprint.trees.packs import Pack
from tasksprint.trees.private_copy import PrivateCopy, Tree, locked, remove
from tasksprint.trees.same_path import Namespace, has_entries, is_same
from tasksprint.trees.scope import Scope, is_below, is_below_any, outermost, parents
from tasksprint.trees.sentry import Sentry

# From this size or number of entries on, a machine unpacks the first layer once, and its workers overlay that.
OVERLAY_BYTES, OVERLAY_ENTRIES = 16 * MIB, 2_000
OTHER_COPIES = 4  # Besides its workers' copies, a machine may hold a file this often: in parts, joined and as a result.
OWN_ROOT = "own-root"  # Once this file exists, a machine's new workers get a root directory of their own.


class Site:
    """A copy with its sentry. `mounted` are the script's paths that lead into it."""

    def __init__(
        self,
        scope: Scope,
        parent: str,
        layers: Mapping[str, Pack],
        kept: Sequence[str],
        *,
        is_view: bool,
        is_seen: bool,
        may_mount: bool,
        may_borrow: bool,
    ) -> None:
        """Create the copy below `parent`, which the machine's workers share. `kept` are paths that they need.

        `is_seen` says that the machine has the script's own directories. A view never gets the script's path,
        because its links lead there. A copy that `may_borrow` keeps its privileges until `observe`.
        """
        self._scope, self._parent = scope, parent
        self.folder, self._lock = _vacant(parent)
        remains.recover(self.folder)
        self.tree = Tree(list(layers.values()))
        is_seen = is_view or is_seen
        roots = () if is_view or not may_mount else scope.roots
        wanted = outermost(each for each in roots if self._may_cover(each, is_seen=is_seen))
        self._space = space = Namespace.enter() if wanted or may_borrow else None
        self.mounted = wanted if space is not None else []
        merged = self._overlay(space, *next(iter(layers.items()))) if space is not None and wanted else ""
        self.copy = PrivateCopy(merged or f"{self.folder}/root")
        if not is_view:
            self.copy.local_target = self.local
        if scope.outputs is not None and not merged:
            self.copy.shared_folder = f"{parent}/shared"
        self._fill(is_overlay=bool(merged))
        base = f"{parent}/base-{next(iter(layers))}" if merged else ""
        self.trail = remains.Trail(self.folder, scope, self.copy, base, is_moved=self.local(scope.here) != scope.here)
        self.own = [*kept, parent, sys.prefix, sys.base_prefix]  # The directories that the worker itself uses.
        kept = [*self.own, tempfile.gettempdir()]
        if space is not None:
            self._mount(space, [*kept, os.path.expanduser("~")], may_borrow=may_borrow)
        self.sentry = Sentry(scope, self.copy, self.mounted, is_overlay=bool(merged))
        self.sentry.exempt = [each for each in kept if each not in scope.roots and is_below_any(each, scope.roots)]
        if not is_seen:
            self._block()
        if may_borrow:
            cache = Cache(f"{parent}/borrowed", self.copy.prefix, f"{self.folder}/overlay/upper" if merged else "")
            self.sentry.loans = Ledger(scope, self.copy, cache, may_mount=space is not None)

    def observe(self, own: Sequence[str], script: Script | None, *, is_view: bool) -> None:
        """Start the observer, which leaves out these directories too. Raises its Unavailable."""
        before_using = None
        if (loans := self.sentry.loans) is not None and script is not None:
            borrower = Borrower(self._scope, self.copy, self._space, loans.board, loans.cache, script)
            borrower.on_loan, before_using = self._record, borrower.before_using
        try:
            self.sentry.observe([*self.own, *own], before_using, is_view=is_view)
        finally:
            if self._space is not None:
                self._space.drop_privileges()

    def _record(self, loan: Loan) -> None:
        self.trail.add_loan(loan.roots, {path: entry for path, (entry, _) in loan.entries.items()})

    def must_start_over(self, roots: Iterable[str]) -> bool:
        """Return whether a path needs a new entry in `/`, which only a process without a call can get."""
        if self._space is None or self._has_own_root:
            return False
        tops = {"/" + each.split("/")[1] for each in roots}
        if all(os.access(each, os.F_OK, dir_fd=unseen(each)) for each in tops):
            return False
        Path(self._parent, OWN_ROOT).touch()
        return True

    def local(self, path: str) -> str:
        """Return the path under which this process finds one of the script's."""
        is_moved = is_below_any(path, self._scope.roots) and not is_below_any(path, self.mounted)
        return self.copy.prefix + path if is_moved or path == "/" else path

    def room(self) -> int:
        """Return how many bytes of the calls' own files this machine should be sent."""
        disk, workers = os.statvfs(self._parent), sum(each.endswith(".lock") for each in os.listdir(self._parent))
        return max(disk.f_bavail * disk.f_frsize // (OTHER_COPIES + workers), 1)

    def now_ns(self) -> int:
        """Return the time of the file system, which lags behind the system's, and on a network has another source."""
        os.utime(self._lock)
        return os.fstat(self._lock).st_mtime_ns

    def _may_cover(self, root: str, *, is_seen: bool) -> bool:
        """What the machine has under a path is hidden only by a copy of all of it, or by the outputs."""
        entry, scope = self.tree.get(root), self._scope
        if root == "/" or is_below(os.path.expanduser("~"), root):
            return False
        if entry is not None and entry.kind == DIRECTORY:
            is_whole = not entry.unsent and (root in scope.sent or root in (scope.outputs or ()))
            return is_whole or not has_entries(root)
        return not is_seen and not is_below_any(root, scope.tops)

    def _overlay(self, space: Namespace, name: str, layer: Pack) -> str:
        if layer.size < OVERLAY_BYTES and len(layer.entries) < OVERLAY_ENTRIES:
            return ""
        base, folder = f"{self._parent}/base-{name}", f"{self.folder}/overlay"
        remove(folder)
        os.mkdir(folder)
        with locked(self._parent):
            if not os.path.isdir(base):
                remove(unfinished := f"{self._parent}/unfinished")
                os.mkdir(unfinished)
                PrivateCopy(unfinished, watches=False).make(Tree([layer]), layer.entries, {})
                os.rename(unfinished, base)
        return space.overlay(base, folder)

    def _fill(self, *, is_overlay: bool) -> None:
        copy, tree = self.copy, self.tree
        copy.writable = self._scope.writable
        os.makedirs(copy.prefix, exist_ok=True)
        if is_overlay:
            copy.assume(tree.layers[0].entries)
            copy.make(tree, tree.suspects(Tree(tree.layers[:1])), {})
        elif has_entries(copy.prefix):  # A process has left most of the files, and reading is faster than writing.
            copy.assume({path: tree.get(path) for path in tree.suspects(Tree())})
            found = Comparison(copy, {}, {}, 0)
            copy.make(tree, {*found.found, *found.misused}, dict.fromkeys(found.found, 0))
        else:
            copy.make(tree, tree.suspects(Tree()), {})
        copy.watch(copy.entries)
        for path in self._scope.tops:
            os.makedirs(copy.prefix + path, exist_ok=True)

    def _mount(self, space: Namespace, kept: Sequence[str], *, may_borrow: bool) -> None:
        copy = self.copy
        points = space.show(copy.prefix, self.mounted, {os.path.realpath(each) for each in kept})
        self._has_own_root = "/" in self._scope.roots or is_same("/", copy.prefix)
        if may_borrow and not self._has_own_root and os.path.exists(f"{self._parent}/{OWN_ROOT}"):
            points, self._has_own_root = points | space.rebuild(copy.prefix, "/", ()), True
        copy.covered = {each for point in points for each in (point, *parents(point))}
        copy.foreign = {each for each in copy.covered if each not in copy.entries}
        if not may_borrow:
            space.drop_privileges()

    def _block(self) -> None:
        """Have the sentry refuse the script's paths that lead nowhere, or to other files."""
        scope, sentry = self._scope, self.sentry
        sentry.unwritable = [each for each in reversed(scope.roots) if not is_below_any(each, self.mounted)]
        own = [each for each in scope.tops if each not in scope.sent and has_entries(each)]
        sentry.unreadable = [each for each in sentry.unwritable if each not in own]


def _vacant(parent: str) -> tuple[str, int]:
    """Return a directory and the descriptor that locks it. It may be that of a worker that has ended."""
    for number in itertools.count():
        os.makedirs(folder := f"{parent}/work-{number}", exist_ok=True)
        lock = os.open(f"{folder}.lock", os.O_WRONLY | os.O_CREAT, 0o600)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(lock)
        else:
            return os.path.realpath(folder), lock
    raise AssertionError
