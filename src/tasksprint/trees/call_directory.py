"""The directory in which one worker runs its calls, on a machine that needs a copy.

For each call, `show` makes it the call's version, `begin` ends the worker's own preparations, `write_change` packs what
the call has done, and `undo` takes that back. An actor calls `keep` instead, so its files last as its object does.

A call that resumes from a checkpoint finds its earlier files, nested calls count as their outer call, and a cached call
applies its change again. An actor that changes files gets the latest version with each step, and runs one step at a
time. A file below `outputs=` that is not in `files=` has its name and size in the copy, and reading it raises.

A client deletes a call's files once they have arrived, unless the Executor has a name. If they would fill its disk,
later calls cannot read them.
"""

import gc
import os
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import IO

from msgspec.structs import replace

from tasksprint.observer.muting import unobserved
from tasksprint.trees import comparison, databases, scripts_paths, watcher
from tasksprint.trees.buffers import Buffers
from tasksprint.trees.comparison import Comparison
from tasksprint.trees.entries import ABSENT, APPEND, FILE, WRITE, Change, Edit, Miss, after, contents_of
from tasksprint.trees.loans.borrowed_files import Script
from tasksprint.trees.own_entries import OwnEntries
from tasksprint.trees.packs import ENTRY_BYTES, Pack, PackWriter, Source
from tasksprint.trees.private_copy import Tree, lstat
from tasksprint.trees.repeated_import import RepeatedImport
from tasksprint.trees.scope import Scope, is_below_any, is_in, parents
from tasksprint.trees.sentry import Unavailable
from tasksprint.trees.site import Site
from tasksprint.trees.verdict import is_machines, verdict_on
from tasksprint.trees.watcher import Events

TICK_NS = 20_000_000  # The time of a write may be ahead of a later one by a tick of the kernel's clock.

Layers = Mapping[str, Callable[[], Source]]  # What returns each layer, by its id. The lowest comes first.


class CallDirectory:
    def __init__(
        self,
        scope: Scope,
        parent: str,
        layers: Layers,
        *,
        kept: Sequence[str] = (),
        is_view: bool = False,
        is_seen: bool = False,
        may_mount: bool = True,
        script: Script | None = None,
    ) -> None:
        """`Site` explains the arguments. With a `script`, calls can borrow the paths among their arguments."""
        may_borrow = script is not None and scope.files is None and not (is_view or is_seen)
        self.scope, self._layers, self._packs = scope, layers, dict[str, Pack]()
        self._open()
        kind = {"is_view": is_view, "is_seen": is_seen, "may_mount": may_mount, "may_borrow": may_borrow}
        self._site = site = Site(scope, parent, self._packs, kept, **kind)
        self._script, self.loans, self.must_start_over = script, site.sentry.loans, site.must_start_over
        self._copy, self._tree, self.sentry = site.copy, site.tree, site.sentry
        self.mounted, self.local, self.room = site.mounted, site.local, site.room
        # What precedes the script's paths in this process, if the copy is not mounted.
        self.prefix = "" if site.local(scope.here) == scope.here else site.copy.prefix
        self._own = OwnEntries(site.folder, site.copy.prefix)
        self.trail, self.sentry.on_written = site.trail, site.trail.add_use
        self._buffers = Buffers()
        self._shown: object = None
        self._stale: set[str] = set()  # The paths that `show` has left alone, because they had changes.
        self._events: Events = {}
        self._last: Comparison | None = None  # What `write_change` has found,
        self._edits: list[Edit] = []  # and packed.
        self._has_discarded = self.is_importing = False
        self._is_complete = False  # Whether the events tell all that has changed.
        self._pinned: set[str] = set()  # The paths that other programs are using, which must stay as they are.
        self._written: set[str] = set()  # The borrowed paths that calls have opened for writing.
        self.is_broken = False  # Whether its contents are unknown, so that no further call may use it.
        self._settle()

    def observe(self, own: Sequence[str] = (), *, is_view: bool = False) -> None:
        """Start the observer, which leaves out these directories too. Raises its Unavailable."""
        self._site.observe(own, self._script, is_view=is_view)

    def has(self, path: str) -> bool:
        """Return whether the copy has the contents of one of the script's paths."""
        return path in self._copy.entries and not self._copy.entries[path].unsent

    def allow(self, paths: Sequence[str]) -> None:
        """Let the next calls write below these paths too."""
        self._copy.writable = [*self.scope.writable, *paths]

    # --- Before a call ---

    def show(self, layers: Layers, earlier: Sequence[Pack] = (), delivered: int = 0) -> list[Change]:
        """Move to a version, plus the changes of `earlier` calls. Return those of them that the version lacks.

        An actor keeps what its steps after the step `delivered` have done. Raises Unavailable if an earlier call has
        broken a rule.
        """
        self._layers, shown = layers, (*layers, delivered)
        if shown == self._shown and not (earlier or self._stale or (self._copy.linked and self.is_touched())):
            return []
        with unobserved():
            packs, by_id = self._open(), {each.id: each for pack in earlier for each in pack.changes}
            changes = [each for each in by_id.values() if not any(each.id in pack.applied for pack in packs)]
            tree = Tree(packs, self._own.above(Tree(packs), delivered), [*self._own.packs, *earlier])
            self._stack(tree, changes, checks=False)
            pending = self._compare().found.keys()
            self._give_back(pending)
            spared = pending - self._copy.linked  # Another worker may have written to a linked file.
            self._move(tree, dict.fromkeys(pending - spared, 0), spared)
            self._drain(spared)
        self._shown = None if earlier else shown
        return changes

    def _open(self) -> list[Pack]:
        """Return the packs of the running task's layers, whose files may be others than those of the last task."""
        known, self._packs = self._packs, {}
        for name, source in self._layers.items():
            if name in known:
                known[name].move_to(source())
            self._packs[name] = known.get(name) or Pack(source())
        return list(self._packs.values())

    def _stack(self, tree: Tree, changes: Iterable[Change], *, checks: bool) -> None:
        """Add changes to the top entries of a tree. With `checks`, they must not conflict."""
        now_ns = self._site.now_ns()
        for change in changes:
            if change.refusal:
                raise Unavailable(change.refusal)
            for edit in (each for each in change.edits if checks or not each.is_lent):
                path = self.scope.absolute(edit.path)
                old, new = tree.get(path), after(tree.get(path), edit, now_ns)
                if checks and edit.how == WRITE and old != edit.seen and contents_of(old) != contents_of(new):
                    raise FileExistsError(f"two nested calls have changed {self.scope.shown(path)!r} in different ways")
                tree.top[path] = new

    def _move(self, tree: Tree, intact: Mapping[str, int], spared: Collection[str] = ()) -> None:
        entries = self._copy.entries
        paths = {path for path in tree.suspects(self._tree) | self._stale if tree.get(path) != entries.get(path)}
        # The tree may lack the directory in which a program has written since its call.
        spared = {*spared, *(it for path in spared for it in parents(path) if tree.get(it) is None)}
        pinned = self._pinned | self._copy.lent.keys()
        self._stale = paths & (spared | pinned)
        self._tree = tree
        if pinned:
            intact = {path: size for path, size in intact.items() if path not in pinned}
        if paths := (paths - self._stale) | intact.keys():
            with self._changing():
                self._open()
                self._copy.make(tree, paths, intact)

    def begin(self) -> None:
        """What imports and the initializer have written travels with the next call's change, but stays afterwards."""
        if self._has_events():
            with unobserved():
                self._own.add_setup(self._compare(), self._tree)

    def offer(self, roots: frozenset[str], task: int) -> None:
        """Let the user's code borrow these paths from now on."""
        assert self.loans is not None
        with unobserved():
            self.loans.offer(roots, task, self._compare().found if self._has_events() else ())

    def has_loans(self) -> bool:
        self.sentry.follow()
        return self.loans is not None and bool(self.loans.roots)

    def is_lent(self, path: str) -> bool:
        """Return whether one of the script's paths lies in an argument that has been borrowed."""
        return self.has_loans() and self.loans is not None and is_in(path, self.loans.roots)

    def _give_back(self, pending: Iterable[str] = (), edits: Iterable[Edit] = ()) -> None:
        """End the loans, except where changes are `pending`, or may follow the `edits` that have been packed."""
        if self.has_loans() and self.loans is not None:
            written, now_ns = self.loans.written_now(self._written), self._site.now_ns()
            left = {self.scope.absolute(each.path): after(each.seen, each, now_ns) for each in edits}
            with self._changing():
                self._copy.assume({path: left[path] for path in left.keys() & {*written, *self._pinned}})
                self._stale |= self.loans.give_back({*pending, *written, *self._pinned, *self._own.paths})
            self._written = set()

    @contextmanager
    def sparing(self, *, is_mirrored: bool = False) -> Iterator[None]:
        """Take back what an import in the block overwrites or deletes. The script's files have its effects already."""
        if self.is_importing:
            yield
            return
        with unobserved():
            before, notes = self._compare().found if self.is_touched() else {}, self.sentry.notes()
        self.is_importing, sentry, repeated = True, self.sentry, RepeatedImport()
        excusing = sentry.corrected(repeated.clear_caches) if is_mirrored else sentry.forgiving(repeated.sets_variables)
        try:
            with sentry.setting_up(), excusing:
                yield
        finally:
            self.is_importing = False
            with unobserved():
                found = self._compare().found if self.is_touched() else {}
                changed = {path for path in {*before, *found} if before.get(path) != found.get(path)}
                lost = {it for it in changed if it not in found or (found[it].how == WRITE and found[it].seen)}
                for path in sorted(lost & before.keys()):
                    shown = self.scope.shown(path)
                    self.sentry.refuse_later(f"an import has overwritten {shown!r}: do that in a function instead")
                if lost := lost - before.keys():
                    self._move(self._tree, dict.fromkeys(lost, 0), found.keys() - lost)
                    self._drain(found.keys() - lost)
                    self.sentry.forget(lost - notes.keys())

    def resume(self, packs: Sequence[Pack], own: Pack | None = None) -> None:
        """Make changes as if the running call had: those of its checkpoint, or of its nested calls.

        `own` is the call's change so far, if the others build on it.
        """
        changes, before = [each for pack in packs for each in pack.changes], self._tree
        edits = {self.scope.absolute(it.path): it for each in changes for it in each.edits}
        if own is not None:
            changes, packs = [*own.changes, *changes], [own, *packs]
        with unobserved():
            pending, tree = self._compare().found, Tree(before.layers, dict(before.top), [*before.packs, *packs])
            self._stack(tree, changes, checks=True)
            old = {path: self._copy.entries.get(path) for path in edits}
            self._open()
            self._copy.make(tree, edits, {path: pending[path].intact for path in pending.keys() & edits.keys()})
            self._copy.assume(old)
            self._drain(pending.keys() - edits.keys())
        others = (each for pack in packs if pack is not own for each in pack.changes)
        self.sentry.misses.adopted += [it for each in others for it in each.misses]
        for path, edit in edits.items():
            self._events[path] = watcher.MODIFY | (0 if edit.keeps_inode else watcher.REPLACED)
            self.sentry.note(self.local(path), comparison.notes_of(edit))

    # --- After a call ---

    def has_changes(self) -> bool:
        if not self.is_touched():
            return False
        with unobserved():
            found = self._compare()
            misses = self.sentry.misses.found()
            return bool(found.found or self.sentry.misused_among(found.misused) or self.sentry.violation or misses)

    def has_appended(self) -> bool:
        with unobserved():
            return self.is_touched() and any(each.how == APPEND for each in self._compare().found.values())

    def write_change(
        self, stream: Callable[[int], IO[bytes]], number: int, *, has_times: bool = True, is_repeatable: bool = True
    ) -> None:
        """Pack what the call has done into a new stream for about that size, unless it has done nothing.

        Without `has_times`, only the times that the call has set itself are included, so that equal runs are equal.
        `is_repeatable` says that the call has had no other effect which a second run would double.
        """
        if not self.is_touched():
            return
        with unobserved():
            found = self._compare()
            if found.held.keys() - self._own.held:
                gc.collect()  # A file that only garbage refers to is flushed now.
                self._buffers.follow(self._open_inodes(found))
                self._buffers.flush()
                found = self._compare()
            if self.prefix and scripts_paths.translate(found, self.prefix):
                found = self._compare()
            self._last = found
            if logged := databases.with_changed_log(found):
                self._open()
            unchanged = databases.only_read(logged, found, self._copy, self._tree)
            wanted, refusal, discarded = verdict_on(found, self.scope, self._copy, self.sentry, unchanged)
            if self.prefix and not refusal:
                refusal = scripts_paths.refusal(found, wanted, self.prefix, self.scope)
            misses = self.sentry.misses.found()
            misses = misses if has_times else [each for each in misses if _is_same_everywhere(each)]
            if not (wanted or refusal or misses or (discarded and not self._has_discarded)):
                return
            self._has_discarded |= bool(discarded)
            size = ENTRY_BYTES + sum(2 * ENTRY_BYTES + (it.left.size - it.intact if it.left else 0) for it in wanted)
            writer = PackWriter(stream(size))
            self._edits = [] if refusal else [found.edit(each, self.scope.shown(each.path), writer) for each in wanted]
            self._mark_times(has_times=has_times)
            machine = "" if not misses else os.uname().nodename if has_times else "the call's machine"
            is_repeatable &= not (self._own.has_earlier_writes or self._pinned or found.may_have_buffers())
            change = Change(number, self._edits, refusal, os.fsencode(discarded), misses, machine, is_repeatable)
            writer.finish([change])

    def _open_inodes(self, found: Comparison) -> set[int]:
        inodes = set()
        for path in found.held.keys() | self._own.held:
            with suppress(OSError):
                inodes.add(os.lstat(self._copy.prefix + path).st_ino)
        return inodes

    def _mark_times(self, *, has_times: bool) -> None:
        now_ns = self._site.now_ns()
        for edit in self._edits:
            if edit.left is not None and edit.left.time_ns:
                edit.sets_time = not self._since_ns <= edit.left.time_ns <= now_ns + TICK_NS
                edit.left = edit.left if has_times or edit.sets_time else replace(edit.left, time_ns=0)

    def undo(self) -> None:
        """Take back what the call has done. A file that it has left open stays, so that later writes are not lost."""
        if not self.is_touched():
            return self.sentry.reset()
        with unobserved(), self._changing():
            found, tree, own = self._hold(), self._tree, self._own
            changed = (it for it in found.found.values() if it.seen or not is_machines(it.path, self.scope, self._copy))
            intact = {each.path: 0 if each.path in own.setup else each.intact for each in changed}
            if self.has_loans():
                self._give_back(edits=self._edits)
            restored = Tree(tree.layers, tree.top | own.among(intact, tree), [*tree.packs, *own.packs])
            self._move(restored, intact | dict.fromkeys(found.misused, 0))
            return self._settle()

    def keep(self, step: int) -> None:
        """Keep the change that `write_change` has just packed, until a version has it."""
        if not self.is_touched():
            return self.sentry.reset()
        with unobserved():
            found, now_ns, tree, copy = self._hold(), self._site.now_ns(), self._tree, self._copy
            entries = {self.scope.absolute(each.path): after(each.seen, each, now_ns) for each in self._edits}
            self._own.add_step(step, entries)
            copy.assume(entries)
            copy.watch(entries)
            for path in (it for it, entry in entries.items() if entry is not None and entry.kind == FILE):
                if (about := lstat(copy.prefix + path)) is not None:
                    copy.refresh_maps(path, found.open_files.maps(about), found.open_files)
            self._tree, self._shown = Tree(tree.layers, tree.top | entries, tree.packs), None
            others = [each for each in found.found.values() if each.path not in entries]
            copy.foreign |= {each.path for each in others if not (each.seen or copy.is_writable(each.path))}
            self._move(self._tree, {each.path: each.intact for each in others if each.path not in copy.foreign})
            return self._settle()

    def linger(self) -> bool:
        """Leave the change that `write_change` has just packed until the next `show`, for whatever is still running.

        Return False if the call has done more than that, so that `undo` is needed.
        """
        if (found := self._last) is None:  # All that there is has happened since.
            return not self.sentry.violation
        if len(found.found) != len(self._edits) or found.misused or self.sentry.violation:
            return False
        with unobserved():
            self._hold()
            now_ns, tree, later = self._site.now_ns(), self._tree, Events()
            entries = {self.scope.absolute(each.path): after(each.seen, each, now_ns) for each in self._edits}
            self._copy.assume(entries)
            if self.loans is not None:
                self.loans.renew_placeholders(entries)
            self._copy.watch(entries)
            self._tree, self._shown = Tree(tree.layers, tree.top | entries, tree.packs), None
            is_complete = self._copy.watcher.take(later)
            self._settle()
            self._events, self._is_complete = later, self._is_complete and is_complete
        return True

    def forget_steps(self) -> None:
        """Take back all that an actor has done, because its object is about to be replaced."""
        self.undo()
        self._own.forget_steps()
        self._shown = None

    def _hold(self) -> Comparison:
        found = self._last or self._compare()
        if self._copy.lent:
            self._written.update(self.sentry.notes())
        if self._own.hold(found, self._tree):
            self._shown = None
        return found

    def repair(self) -> tuple[int, bool]:
        """Restore the files whose contents have changed by themselves. Return the size read, and whether any had."""
        with unobserved():
            spared = {*self._compare().found, *self._own.paths}
            size, damaged = self._copy.verify(spared)
            self._move(self._tree, dict.fromkeys(damaged, 0), spared)
            self._drain(spared)
        return size, bool(damaged)

    # --- Threads and programs that outlast their call ---

    def inside(self, path: str) -> str:
        """Return the path in the tree that a process has opened under this one, or "" if calls cannot change it."""
        places = [*self.mounted, *filter(None, [self.prefix])]
        found = path.removeprefix(self.prefix) if is_below_any(path, places) else ""
        return found if found and self._copy.is_writable(found) and os.path.lexists(self._copy.prefix + found) else ""

    def note_append(self, path: str) -> None:
        if self.inside(path):
            self.sentry.note(path, comparison.APPENDED)

    def pin(self, opened: Iterable[str]) -> None:
        """Leave the paths that other programs have opened alone from now on. They could not follow a replacement."""
        paths = set(filter(None, map(self.inside, opened)))
        self._pinned = paths.union(*map(parents, paths))

    def suspect_all(self) -> None:
        """Have the next comparison walk the copy, because events may have been discarded with the worker's own."""
        self._is_complete = False

    def stamps(self) -> dict[str, object]:
        """Return something for each changed path that is different after a further change."""
        with unobserved():
            return {path: each.left for path, each in self._compare().found.items() if self._copy.is_writable(path)}

    # --- Events ---

    def is_touched(self) -> bool:
        """Flush the open files, and return whether the call may have changed something. This is quick."""
        self._buffers.flush()
        return bool(self._own.mapped) or self._has_events() or self._is_borrowing()

    def _is_borrowing(self) -> bool:
        return self.loans is not None and bool(self.loans.roots)

    def _has_events(self) -> bool:
        return bool(self._copy.watcher.has_events() or self._events or self.sentry.has_notes or not self._is_complete)

    def _compare(self) -> Comparison:
        self.sentry.follow()  # The observer may have added entries.
        self._is_complete &= self._copy.watcher.take(self._events)
        for path in (*self._own.held, *self._pinned):  # It may have changed while the worker discarded its own events.
            self._events.setdefault(path, 0)
        for path in self._own.mapped:
            self._events[path] |= comparison.MAPPED
        since_ns = None if self._is_complete else self._since_ns
        self._last, self._edits = None, []
        return Comparison(self._copy, self._events, self.sentry.notes(), since_ns)

    def _drain(self, pending: Iterable[str]) -> None:
        """Discard the events that the worker itself has caused."""
        self._copy.watcher.take({})
        self._events = {path: self._events.get(path, watcher.MODIFY) for path in pending}

    def _settle(self) -> None:
        self._drain(())
        self.sentry.reset()
        self.trail.forget_uses()
        if self._copy.lent_roots:
            self.trail.add_loan(map(os.fsencode, self._copy.lent_roots), {})
        self._is_complete = self._copy.watcher.is_exact
        self._since_ns = self._site.now_ns()
        self._last, self._edits, self._own.setup = None, [], {}

    @contextmanager
    def _changing(self) -> Iterator[None]:
        """Note if the block fails. That is no rare fault: a client deletes the layers of a task that is cancelled."""
        try:
            with self.trail.paused():
                yield
        except BaseException:
            self.is_broken = True
            raise


def _is_same_everywhere(miss: Miss) -> bool:
    """The replicas of a quorum must agree, so they leave out what depends on their machines."""
    return miss.kind == ABSENT and not miss.path.startswith(b"~")
