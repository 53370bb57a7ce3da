"""Finds the entries that calls are to see on the script's machine, and later those that have changed.

The walk starts at `/`, and each path has a *rule*, which the scope names or which follows from its directory's.

inotify reports most changes at the directories. The others are found in these ways:

- A root or the target of a link is replaced: each directory on the way there is watched for that name.
- A write through another hard link: the file itself is watched. So is any other file for the making of such a link,
  as far as the watches last.
- A write through a memory map: `held_files`.
- A write by another machine: the parts that lie on a network file system are walked.
"""

import os
import stat
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from time import monotonic

from tasksprint.basics import attribute_cache, leftovers
from tasksprint.basics.credential_places import is_credential_place
from tasksprint.trees import entries, sharing, watcher
from tasksprint.trees.database_logs import LOG, may_have_log
from tasksprint.trees.entries import DIRECTORY, FILE, LINK, Entry
from tasksprint.trees.held_files import HeldFiles
from tasksprint.trees.scope import BYTECODE, Scope, child_of, is_below, is_below_any, parent_of, parents, way_to
from tasksprint.trees.stamps import Stamp, is_settled, stamp_of
from tasksprint.trees.watcher import Events, Watcher

DEFAULT_BYTES, DEFAULT_FILES = 1 << 30, 100_000
LISTED_BYTES = 8 << 30  # The limit for `files=`. It fits into a client's cache of the default size.
NAMES_MAX = 10_000  # Of a directory that is not sent, calls learn the names at the top, unless there are more.
WALKING_SHARE = 0.05  # The share of the time for walks that only look for changes which inotify cannot see.
JOURNAL = "journal-0"  # This stands for each name that starts with it.
# A directory with all the names of one of these sets is a virtual environment, a cache (https://bford.info/cachedir),
# or the data directory of a client or a coordinator.
STAYING = ({"pyvenv.cfg"}, {"conda-meta"}, {"CACHEDIR.TAG"}, {"id", "jobs", "programs", "results"}, {"lock", JOURNAL})

# ABOVE: only the way to other paths. SENT: everything. NAMED: everything but the contents of files. WITHHELD: the names
# in this directory. UNLISTED: a name in that. LINKED: a directory whose entries are links to the real ones.
ABOVE, SENT, NAMED, WITHHELD, UNLISTED, LINKED = range(1, 7)
_MARKS = frozenset().union(*STAYING)
_PLAIN = Entry(DIRECTORY, 0o755)

Found = dict[str, Entry | None]  # What is now at each path that may have changed. A file's entry has no blobs yet.
Limit = Callable[[int, int], None]  # It gets the number and the size of the files so far, and may raise TooLarge.


class TooLarge(ValueError):
    """The files exceed a limit."""


class Survey:
    """Follows the paths of a scope."""

    def __init__(
        self,
        scope: Scope,
        is_own: Callable[[str], bool],
        *,
        is_view: bool = False,
        has_credentials: bool = False,
        limit: Limit | None = None,
    ) -> None:
        """`is_own` tells TaskSprint's own files. A *view* has only the outputs, and links to everything else.

        With a `limit` in place of the scope's, nothing is withheld, and later changes are not watched for. Only
        a survey whose files stay on this machine may have credentials, as a view always does.
        """
        self._scope, self._is_own, self._is_view = scope, is_own, is_view
        self._has_credentials = has_credentials or is_view
        self._follows = limit is None
        self._watcher, self._held = Watcher(is_wanted=self._follows), HeldFiles(is_wanted=self._follows)
        self._has_events = watcher.polling(self._watcher, self._held.openings)
        self._is_remote: dict[int, bool] = {}  # For each device, whether it is a network file system.
        self._remote: set[str] = set()  # The outermost paths on those.
        self._has_missed = False  # Whether events were lost.
        self._walk_s = 0.0  # When a walk is due.
        self.made_links: set[str] = set()  # Calls have made these, so they must not make the script send their targets.
        self._withheld = {} if is_view or limit else _withheld(scope, is_own)
        self._named = self._rules_of_scope()
        self._aliases = {} if is_view else scope.aliases
        self._named_in: dict[str, set[str]] = {}
        for path in {*self._named, *self._aliases} - {"/"}:
            self._named_in.setdefault(parent_of(path), set()).add(path)
        self.logs: dict[str, str] = {}  # The real path of each database's log that is sent only for its sake.
        self._rules: dict[str, int] = {}  # For each known directory, its rule,
        self._inside: dict[str, set[str]] = {}  # and the known paths in it.
        self._stamps: dict[str, Stamp | Entry | None] = {}  # For each known path, what shows that it has not changed.
        self._full: set[str] = set()  # The directories that have entries beyond the limit.
        self._replaced_links: set[str] = set()  # The links whose place a file has taken.
        self._staying: dict[str, bool] = {}
        self._found: Found = {}
        self._files = self._bytes = 0
        self._check_size: Limit = limit or _check_listed

    def _rules_of_scope(self) -> dict[str, int]:
        scope, outputs = self._scope, self._scope.outputs or ()
        sent = scope.sent
        if self._is_view:
            sent = [it for it in (*(scope.files or ()), *outputs) if is_below_any(it, scope.files or ())]
            sent = [it for it in sent if is_below_any(it, outputs)]
        named = dict.fromkeys((it for root in scope.roots for it in (root, *parents(root))), ABOVE)
        if self._is_view:
            on_way = {scope.here, *(it for root in outputs for it in parents(root) if is_below(it, scope.here))}
            named = {it: ABOVE for root in (scope.here, *outputs) for it in parents(root)}
            named |= dict.fromkeys(on_way, LINKED)
        named |= dict.fromkeys(outputs, NAMED) | dict.fromkeys(sent, SENT)
        return named | dict.fromkeys(self._withheld, WITHHELD)

    def walk(self) -> Found:
        """Look at everything. The first walk raises TooLarge if `files=` exceeds its limit."""
        began_s, is_first = monotonic(), not self._stamps
        self._has_missed = False
        self._remote.clear()
        self._look("/", self._named["/"], is_deep=True, is_suspect=False)
        self._check_size = lambda files, size: None
        if is_first and self._follows:
            self._held.take({})
        return self._end_walk(began_s)

    def _walk_remote(self) -> Found:
        began_s, paths, self._remote = monotonic(), self._remote, set()
        for folder in {folder for path in paths for folder, _ in way_to(self.logs.get(path, path))}:
            attribute_cache.refresh(folder)
        for path in sorted(paths):
            if above := self._rules.get(parent_of(path), ABOVE if path == "/" else 0):
                self._look(path, self._rule(path, above), is_deep=True, is_suspect=False)
        return self._end_walk(began_s)

    def _end_walk(self, began_s: float) -> Found:
        self._walk_s = monotonic() + (monotonic() - began_s) / WALKING_SHARE
        return self._take()

    def is_quiet(self) -> bool:
        """Return True if nothing can have changed. That takes one system call."""
        is_blind = self._remote or self._has_missed or self._held.may_have_changed
        return not (is_blind or self._has_events())

    def collect(self, events: Events, *, with_held: bool = True) -> None:
        """Add the events since the last call. Without `with_held`, those of memory maps wait for a later one."""
        if self._watcher.is_exact and not self._watcher.take(events):
            self._has_missed = True
        if with_held and self._follows:
            self._held.take(events)

    def must_walk(self, *, is_exact: bool) -> bool:
        """Return whether `unreported` has to look. Without `is_exact`, it may do so only for a share of the time."""
        is_blind = bool(self._remote) or not self._watcher.is_exact
        return self._has_missed or (is_blind and (is_exact or monotonic() >= self._walk_s))

    def unreported(self) -> Found:
        """Look wherever something may have changed without an event."""
        return self._walk_remote() if self._watcher.is_exact and not self._has_missed else self.walk()

    def suspect_remote(self) -> None:
        """Take note that another machine may have written."""
        if self._remote:
            self._walk_s = 0.0

    def close(self) -> None:
        self._has_events = lambda: 1
        self._watcher.close()
        self._held.openings.close()

    def follow(self, events: Events) -> Found:
        """Look at the paths that have had events."""
        for path in sorted(events):
            if path != "/" and (above := self._rules.get(parent := parent_of(path))):
                is_deep = bool(events[path] & watcher.REPLACED)
                if is_deep and above in (SENT, NAMED) and os.path.basename(path) in _MARKS and self._stays(parent):
                    self._forget(parent)
                elif (rule := self._rule(path, above)) or path in self._stamps:
                    self._look(path, rule, is_deep=is_deep, is_suspect=True)
                    if is_deep and above != ABOVE and parent not in self._found:
                        self._look(parent, above, is_deep=False, is_suspect=False)
        return self._take()

    def _take(self) -> Found:
        if not (self._watcher.is_exact and self._held.openings.is_exact):  # The watches may have run out.
            self._has_events = lambda: 1
        found, self._found, self._staying = self._found, {}, {}
        return found

    def _rule(self, path: str, above: int) -> int:
        """Return the rule of a path in a directory with the rule `above`, or 0 if the path stays behind."""
        named, (parent, _, name) = self._named.get(path, 0), path.rpartition("/")
        if above in (ABOVE, UNLISTED):
            return UNLISTED if (above, named) == (UNLISTED, ABOVE) else named
        if above == LINKED:
            return named or LINKED
        is_hidden = name.startswith(leftovers.HIDDEN) or (name.startswith(".") and (parent or "/") in self._scope.tops)
        is_secret = not self._has_credentials and is_credential_place(path)
        if is_hidden or is_secret or name == BYTECODE or self._is_own(path):
            return named
        if above == WITHHELD:
            return named if named > ABOVE else UNLISTED
        return SENT if SENT in (above, named) else NAMED

    def _look(self, path: str, rule: int, *, is_deep: bool, is_suspect: bool) -> None:
        """Record what is at a path. `is_suspect` says that a file may have changed even if its stamp has not."""
        if path in self._named and (is_deep or path not in self._stamps):
            self._watcher.add_way(self.logs.get(path, path), name=path)
        entry, about = self._entry(path, rule)
        if entry is None:
            if path in self._named:
                self._await(path, rule)
            return self._forget(path)
        if path not in self._stamps and not self._has_room(path, rule, entry):
            return None
        if entry.kind == DIRECTORY and not entry.unsent:
            return self._look_inside(path, rule, entry, is_deep=is_deep, is_suspect=is_suspect)
        if path in self._rules:
            self._forget(path)
        if about is None or entry.kind != FILE or entry.unsent:
            return self._record(path, entry, entry)
        if is_suspect:
            self._stamps[path] = None
        is_watched = self._watcher.is_exact and not self._is_on_network(path, about)
        is_new = self._stamps.get(path) != stamp_of(about)
        is_single = path in self._named or path in self._replaced_links
        if is_new and (path + LOG in self.logs or (is_single and may_have_log(path, about))):
            self._add_log(path + LOG, os.path.realpath(path) + LOG)
        if is_new and self._follows:
            self._held.follow(path, about.st_ino)
            if about.st_nlink > 1 and is_watched:
                self._watch(path)
            elif is_watched:  # A new hard link has an event only at the file itself.
                self._watcher.add_spare(path, watcher.ATTRIB)
        return self._record(path, entry, stamp_of(about) if is_watched or is_settled(about) else None)

    def _add_log(self, path: str, real: str) -> None:
        self.logs[path], self._named[path] = real, SENT
        self._named_in.setdefault(parent_of(path), set()).add(path)
        self._look(path, SENT, is_deep=True, is_suspect=False)

    def _watch(self, path: str) -> None:
        self._watcher.add(path)
        self._held.watch(path)

    def _stat(self, path: str, rule: int, read: Callable[[str], os.stat_result]) -> os.stat_result:
        """Return a path's current attributes, and take note if other machines can change them."""
        real = self.logs.get(path, path)
        if stat.S_ISLNK((about := read(real)).st_mode) or not self._is_on_network(real, about):
            return about
        self._note_remote(path, rule)
        attribute_cache.refresh(real)
        return read(real)

    def _await(self, path: str, rule: int) -> None:
        """Take note if another machine can create what a root or a link lacks."""
        folder = [*way_to(self.logs.get(path, path))][-1][0]
        with suppress(OSError):
            if self._is_on_network(folder, os.stat(folder)):
                self._note_remote(path, rule)

    def _is_on_network(self, path: str, about: os.stat_result) -> bool:
        if about.st_dev not in self._is_remote:
            self._is_remote[about.st_dev] = sharing.is_on_network(path)
        return self._is_remote[about.st_dev]

    def _note_remote(self, path: str, rule: int) -> None:
        if rule != ABOVE and self._remote.isdisjoint(parents(path)):
            self._remote.add(path)

    def _entry(self, path: str, rule: int) -> tuple[Entry | None, os.stat_result | None]:
        if target := self._aliases.get(path):
            if rule > ABOVE and os.path.lexists(path) and os.path.realpath(path) != os.path.realpath(target):
                return self._entry_on_disk(path, rule)
            return Entry(LINK, target=os.fsencode(target)), None
        if rule == LINKED and path not in self._named:
            return Entry(LINK, target=os.fsencode(path)) if os.path.lexists(path) else None, None
        if rule == ABOVE and not is_below_any(path, self._scope.tops):
            return _PLAIN if os.path.isdir(path) else None, None
        return self._entry_on_disk(path, rule) if rule else (None, None)

    def _entry_on_disk(self, path: str, rule: int) -> tuple[Entry | None, os.stat_result | None]:
        try:
            about = self._stat(path, rule, os.lstat)
            if stat.S_ISLNK(about.st_mode) and path not in self.made_links:
                self._watcher.add_way(path)
                if not os.path.exists(path):
                    self._await(path, rule)
            if path in self.logs:
                self._watcher.add(self.logs[path], name=path)
            elif stat.S_ISLNK(about.st_mode) or (path in self._named and os.path.realpath(path) != path):
                if (link := self._link(path, rule)) is not None:
                    return link, None
                if stat.S_ISREG((about := self._stat(path, rule, os.stat)).st_mode):
                    self._watch(path)
                    self._replaced_links.add(path)
        except OSError:
            return None, None
        mode = stat.S_IMODE(about.st_mode)
        if stat.S_ISDIR(about.st_mode):
            return Entry(DIRECTORY, mode, about.st_mtime_ns if rule in (SENT, NAMED) else 0), about
        if not stat.S_ISREG(about.st_mode):
            return None, None
        unsent = 0 if rule == SENT or not about.st_size else self._reason(path, rule)
        return Entry(FILE, mode, about.st_mtime_ns, about.st_size, unsent=unsent), about

    def _link(self, path: str, rule: int) -> Entry | None:
        """Return the entry for a link, or None if its target must take its place."""
        real, is_link = os.path.realpath(path), os.path.islink(path)
        if is_link and (path in self.made_links or not os.path.exists(path)):
            return Entry(LINK, target=os.fsencode(os.readlink(path)))
        if rule not in (SENT, NAMED):
            return None
        if self.is_included(real):
            parent = parent_of(path)
            keeps_text = is_link and os.path.realpath(parent) == parent
            keeps_text = keeps_text and self.is_included(os.path.normpath(os.path.join(parent, os.readlink(path))))
            return Entry(LINK, target=os.fsencode(os.readlink(path) if keeps_text else real))
        if is_link and any(is_below(os.path.realpath(each), real) for each in parents(path)):
            return Entry(DIRECTORY, 0o755, unsent=entries.CYCLE)
        return None

    def is_included(self, path: str) -> bool:
        """Return whether the rules let a version have an entry for this path."""
        rule = self._named["/"]
        for each in [*reversed([*parents(path)]), path][1:]:
            if not (rule := self._rule(each, rule)) or (rule != ABOVE and each != path and self._stays(each)):
                return False
        return rule in (SENT, NAMED) and not self._stays(path)

    def _stays(self, path: str, names: set[str] | None = None) -> bool:
        if names is not None or path not in self._staying:
            names = set(_listed(path)) if names is None else names
            marks = {*names, *(each[: len(JOURNAL)] for each in names)} if "lock" in names else names
            self._staying[path] = path not in self._named and any(each.issubset(marks) for each in STAYING)
        return self._staying[path]

    def _reason(self, path: str, rule: int) -> int:
        tops = (self._withheld.get(each) for each in (path, *parents(path)))
        return entries.NOT_LISTED if rule == NAMED else next(filter(None, tops), entries.NOT_LISTED)

    def _has_room(self, path: str, rule: int, entry: Entry) -> bool:
        """Count a new entry. One beyond the limit is left out, and its directory is no longer complete."""
        self._bytes += entry.size * (rule == SENT)
        self._check_size(self._files + (entry.kind != DIRECTORY), self._bytes)
        is_limited = (rule != SENT or self._scope.files is None) and path not in self._named
        if is_limited and entry.kind != DIRECTORY and self._files >= DEFAULT_FILES * max(len(self._scope.tops), 1):
            self._full.add(parent_of(path))
            return False
        return True

    def _look_inside(self, path: str, rule: int, entry: Entry, *, is_deep: bool, is_suspect: bool) -> None:
        is_complete = rule != UNLISTED
        if is_deep or path not in self._rules:
            named = self._named_in.get(path, set())
            if rule != UNLISTED and (rule != ABOVE or not all(os.path.isdir(each) for each in named)):
                self._watch(path)  # This comes first, so that no entry is created unnoticed.
            names = set(_listed(path) if rule not in (ABOVE, UNLISTED) else ())
            if rule in (SENT, NAMED) and self._stays(path, names):
                return self._forget(path)
            if rule == WITHHELD and len(names) > NAMES_MAX:
                names.clear()
                self._full.add(path)
            if path in self._stamps and path not in self._rules:
                self._forget(path)
            self._rules[path] = rule
            for each in sorted(self._inside.setdefault(path, set()).union(named, (child_of(path, it) for it in names))):
                self._look(each, self._rule(each, rule), is_deep=True, is_suspect=is_suspect)
        if rule in (WITHHELD, UNLISTED) or path in self._full:
            reason = entries.FURTHER if rule in (SENT, NAMED) else self._reason(path, rule)
            entry = Entry(DIRECTORY, entry.mode, size=int(is_complete and path not in self._full), unsent=reason)
        return self._record(path, entry, entry)

    def _record(self, path: str, entry: Entry, stamp: Stamp | Entry | None) -> None:
        if path != "/" and path not in (siblings := self._inside[parent_of(path)]):
            siblings.add(path)
            self._files += path not in self._rules
        if stamp is None or self._stamps.get(path) != stamp:
            self._stamps[path], self._found[path] = stamp, entry

    def _forget(self, path: str) -> None:
        for each in list(self._inside.get(path, ())):
            self._forget(each)
        if path in self._stamps:
            del self._stamps[path]
            self._held.forget(path)
            self._replaced_links.discard(path)
            if (log := path + LOG) in self.logs:
                self.logs[log] = log
                self._forget(log)
            self._found[path] = None
            self._inside[parent_of(path)].discard(path)
            self._files -= path not in self._rules
        self._rules.pop(path, None)
        self._inside.pop(path, None)
        self._full.discard(path)


def is_sent(scope: Scope, is_own: Callable[[str], bool], path: str) -> bool:
    """Return whether a version has an entry for an absolute path, if that exists. Nothing is walked or watched.

    The limits on the size are not considered. An output outside `files=` has an entry, though without its contents.
    """
    survey = Survey(scope, is_own, limit=_check_listed)
    aliased = (target + path[len(alias) :] for alias, target in scope.aliases.items() if is_below(path, alias))
    return any(map(survey.is_included, (path, *aliased)))


def _check_default(files: int, size: int) -> None:
    if files > DEFAULT_FILES or size > DEFAULT_BYTES:
        raise TooLarge


def _check_listed(files: int, size: int) -> None:
    if size > LISTED_BYTES:
        raise TooLarge(
            f"files= has more than {LISTED_BYTES >> 30} GiB: "
            "let the calls read such data from a shared file system or an object store"
        )


def _withheld(scope: Scope, is_own: Callable[[str], bool]) -> Mapping[str, int]:
    """Return the directories that the default does not send, each with the reason."""
    found, home = {}, os.path.realpath(os.path.expanduser("~"))
    for top in scope.tops if scope.files is None else ():
        if is_below(home, os.path.realpath(top)):
            found[top] = entries.HOME
            continue
        try:
            Survey(Scope(top, [it for it in scope.tops if is_below(it, top)]), is_own, limit=_check_default).walk()
        except TooLarge:
            found[top] = entries.TOO_LARGE
    return found


def _listed(path: str) -> Iterable[str]:
    with suppress(OSError):
        return os.listdir(path)
    return ()
