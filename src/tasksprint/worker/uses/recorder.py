"""Makes the reports of one worker process."""

import os
import pickle
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from time import monotonic
from typing import Any

from tasksprint.basics.refusals import refusal
from tasksprint.observer import events, muting
from tasksprint.observer.attach import HINDERED, LISTING, Unavailable, attach
from tasksprint.observer.events import Event
from tasksprint.observer.feed import Feed
from tasksprint.observer.places import COUNTED, Places
from tasksprint.sdk import seeding
from tasksprint.sdk.machine_faults import Unfit
from tasksprint.trees.scope import Scope
from tasksprint.trees.sharing import running_kernel
from tasksprint.worker.uses import facts
from tasksprint.worker.uses.facts import Fact, Report
from tasksprint.worker.uses.files import FileFacts
from tasksprint.worker.uses.listed import ListedFiles
from tasksprint.worker.uses.lookups import Lookups
from tasksprint.worker.uses.named_files import NamedFiles
from tasksprint.worker.uses.watch import Watch

LISTINGS_KEPT = 16  # For each directory. Further ones count only for their own calls.
# A result may be lost or not be recorded, and a gap in a worker's memory makes its later calls run again. So the whole
# memory is sent once more whenever that costs at most so many facts for each task and for each second of its calls.
REPEATED_PER_TASK, REPEATED_PER_S, REPEATED_AT_FIRST = 4, 1_000, 1_000
NO_OBSERVER = (
    "resume= cannot see which files a call uses on {}, because {}: list the inputs with Executor(files=[...]), or "
    "pass files=[] if there are none"
)
NO_EARLIER_USES = b"it has continued from a checkpoint of another Executor"
_INPUTS = (facts.READ, facts.UNSEEN, facts.LISTED)


class Recorder:
    """The main thread is observed only between `resume` and `pause`, while it runs the user's code."""

    def __init__(self, watch: Watch, own: Iterable[str], prefix: str, locate: Callable[[str], str] | None) -> None:
        """`own` are directories of TaskSprint's files. With `locate`, the process has a copy. Raises Unfit."""
        scope = Scope(*watch.scope)
        places = Places([*scope.roots, *filter(None, [prefix])], [*own, *watch.own])
        self._listed: ListedFiles | None = None
        try:
            attach(places)
        except Unavailable as reason:
            if scope.files is None:
                raise Unfit(NO_OBSERVER.format(os.uname().nodename, reason)) from None
            self._listed = ListedFiles(scope, places, locate or str)
        self._feed, self.is_running = Feed(), True
        self.pause()
        is_elsewhere = bool(watch.kernel) and (locate is not None or watch.kernel != running_kernel())
        self._files = FileFacts(scope, prefix, is_copy=locate is not None, is_elsewhere=is_elsewhere)
        self._lookups = Lookups(lambda path: places.kind_of(path) == COUNTED)
        self._worker = int.from_bytes(os.urandom(7))
        self._memory: list[Fact] = []
        self._latest: dict[tuple[int, bytes], int] = {}  # The last position of each kind and name in the memory.
        self._used: list[int] = []
        self._listings = Counter[bytes]()
        self._sent, self._repeatable = 0, float(REPEATED_AT_FIRST)
        self._named = NamedFiles()
        self._drawn: set[str] = set()
        self._adopted: list[Fact] = []  # The facts of the call's earlier attempts, and of its nested calls elsewhere.
        self._held: list[Event] = []  # The events that a checkpoint has taken from the observer.
        self._so_far: bytes | None = None
        self._hindered = b""  # A program of an import or of the initializer that could not work.
        self._began_s, self._folder, self._may_repeat = 0.0, b"", True

    def add_source(self, file: str) -> None:
        self._files.sources.add(os.fsencode(file))

    def count_lent(self, is_lent: Callable[[str], bool]) -> None:
        """Treat the paths that a call has borrowed like those of the copy."""
        self._files.is_lent = is_lent

    def resume(self) -> None:
        self.is_running = True
        muting.resume(self)

    def pause(self) -> None:
        self.is_running = False
        muting.pause(self)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Observe the block, which prepares calls."""
        was_running = self.is_running
        self.resume()
        try:
            yield
        finally:
            if not was_running:
                self.pause()

    # --- A call ---

    def begin_task(self) -> None:
        self._repeatable += REPEATED_PER_TASK
        self._may_repeat = True
        self._note_folder()

    def begin(self) -> None:
        if (found := self._taken()) or self._lookups.has_news():
            self._collect(found, (), is_call=False)
            self._hindered = self._hindered or _hindered_in(found)
        if self._listed is not None:
            self._listed.begin()
        self._began_s = monotonic()
        self._drawn, self._adopted, self._used, self._so_far = set(), [], [], None
        self.resume()

    def note_draws(self) -> None:
        """Call this before the generators are seeded again within a call."""
        self._drawn.update(seeding.drawn_from())

    def end(self, arguments: Any, *, has_nested: bool) -> Report:
        """Return the report of a call that has returned. Raises RuntimeError."""
        own = self._end(arguments)
        self._drawn.update(seeding.SALTED if has_nested else seeding.drawn_from())
        self._repeatable += (monotonic() - self._began_s) * REPEATED_PER_S
        if self._may_repeat and self._repeatable >= self._sent:  # Only a task's first call has to.
            self._sent, self._repeatable = 0, self._repeatable - self._sent
        self._may_repeat = False
        news, used, self._used = self._memory[self._sent :], self._used, []
        return Report(own, self._worker, len(self._memory), news, used, sorted(self._drawn))

    def on_raised(self, arguments: Any) -> None:
        """Remember what a call that has raised has read. Raises RuntimeError if the observer may be the cause."""
        self._end(arguments)

    def trailer(self, report: Report) -> bytes:
        """Return what follows the pickle of the call's result, and count the report as sent."""
        self._sent = report.position
        return facts.trailer(report)

    def all_facts(self, report: Report) -> list[Fact]:
        """Return what the call that has handed this one over depends on."""
        return [*self._memory[: report.position], *report.own]

    def adopt(self, found: Iterable[Fact]) -> None:
        self._adopted += found

    def so_far(self) -> bytes:
        """Return what a checkpoint must have for `continue_from`. The call may yet write what it has only read."""
        found = self._feed.take()
        self._held += found
        if found or self._so_far is None or self._files.has_open_files or self._lookups.has_news() or self._listed:
            of_paths = self._without_others(self._held if self._listed is None else self._listed.take())
            self._remember(self._lookups.take(self._files.sources, is_call=True))
            own = self._files.of(self._files.uses_in(of_paths), 0.0, is_call=True, is_end=False)
            self._so_far = pickle.dumps([*self._memory, *self._adopted, *(fact for _, fact in own)], 5)
        return self._so_far

    def continue_from(self, earlier: bytes | None) -> None:
        """Take on the uses of an earlier attempt. A checkpoint of an Executor without `resume=` has none."""
        self.adopt([(facts.UNKNOWN, NO_EARLIER_USES, None)] if earlier is None else pickle.loads(earlier))
        self._drawn.update(seeding.SALTED)

    def _end(self, arguments: Any) -> list[Fact]:
        self.pause()
        self._files.flush()
        found = self._taken() if self._listed is None else self._listed.take()
        is_idle = not (found or self._named.facts or self._files.has_open_files or self._lookups.has_news())
        own = [] if is_idle else self._collect(found, arguments, is_call=True)
        if self._adopted:  # What the call has written for its nested calls is none of its inputs.
            written = {self._files.name_of(each.path) for each in found if each.use & events.WRITING}
            own += [each for each in self._adopted if each[1] not in written]
        if program := self._hindered or (found and _hindered_in(found)):
            raise refusal(HINDERED.format(os.fsdecode(program), os.uname().nodename, LISTING))
        return own

    def _taken(self) -> list[Event]:
        held, self._held = self._held, []
        return held + self._feed.take()

    def _collect(self, found: list[Event], arguments: Any, *, is_call: bool) -> list[Fact]:
        """Add to the memory what has been used since the last time, and return the facts of this call alone."""
        of_paths, own = self._without_others(found), list[Fact]()
        if self._lookups.has_news():
            self._remember(self._lookups.take(self._files.sources, is_call=is_call))
        has_uses = bool(of_paths) or (is_call and self._files.has_open_files)
        named = self._named
        may_name = arguments and self._listed is None and (has_uses or named.facts)
        texts = named.texts_in(arguments, self._folder) if may_name else set()
        uses = self._files.uses_in(of_paths) if has_uses else {}
        for path in uses if named.facts else ():
            named.facts.pop(path, None)
        for path, fact in self._files.of(uses, monotonic() - self._began_s, is_call=is_call) if uses else ():
            if fact[0] in _INPUTS and named.add(path, fact, texts):
                continue
            # A path that the call has only failed to create tells it nothing to remember.
            is_own = is_call and (not uses[path].flags & ~events.WRITING or self._is_growing(fact))
            if fact[0] in facts.OUTPUTS or is_own:
                own.append(fact)
            else:
                self._remember([fact])
                self._used += [self._latest[fact[:2]]] if fact[0] in _INPUTS else []
        if uses:
            self._note_folder()
        return own + named.of(texts)

    def _note_folder(self) -> None:
        with suppress(OSError):
            self._folder = os.getcwdb()

    def _is_growing(self, fact: Fact) -> bool:
        """Return whether this is yet another list of a directory's names, as when each call adds a file."""
        if fact[0] != facts.LISTED or (at := self._latest.get(fact[:2])) is None or self._memory[at] == fact:
            return False
        self._listings[fact[1]] += 1
        return self._listings[fact[1]] > LISTINGS_KEPT

    def _without_others(self, found: list[Event]) -> list[Event]:
        """Remember the events that are not about a path, and return the rest."""
        for use, name, *_ in found:
            if use == events.STARTED and os.path.basename(name) not in events.PROBES:  # Those use no variable.
                self._lookups.on_program()
            elif use in (events.PACKAGE, events.BLIND):
                self._remember([(facts.PACKAGE if use == events.PACKAGE else facts.UNKNOWN, name, None)])
        return [each for each in found if each.use < events.PACKAGE]

    def _remember(self, found: Iterable[Fact]) -> None:
        for fact in found:
            if (at := self._latest.get(fact[:2])) is None or self._memory[at] != fact:
                self._latest[fact[:2]] = len(self._memory)
                self._memory.append(fact)


def _hindered_in(found: Iterable[Event]) -> bytes:
    return next((each.path for each in found if each.use == events.HINDERED), b"")
