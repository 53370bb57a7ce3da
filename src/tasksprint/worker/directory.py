"""The script's directory in a worker: the directory itself if the machine shares it, and otherwise a copy."""

import io
import os
import pickle
import re
import sys
import zlib
from binascii import a2b_base64, b2a_base64
from collections.abc import Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import partial
from time import monotonic
from typing import IO, TYPE_CHECKING, Any

from tasksprint.limits import FILE_FRESH_MS, KIB, REHASHED_BYTES_PER_MS
from tasksprint.pickling import call_inputs, file_memory, unpickling
from tasksprint.sdk.files import File
from tasksprint.sdk.machine_faults import Unfit
from tasksprint.trees import nfs_appends, sharing
from tasksprint.trees.recognition import Recognition
from tasksprint.trees.scope import Scope
from tasksprint.trees.sharing import NeedsCopy
from tasksprint.worker.current_call import current
from tasksprint.worker.file_requests import FILES, NEEDS_COPY, PASSED, WROTE, LayerSource, Request

if TYPE_CHECKING:
    from tasksprint.sdk.task_context import TaskContext
    from tasksprint.trees.call_directory import CallDirectory
    from tasksprint.trees.entries import Change
    from tasksprint.trees.packs import Pack, Source
    from tasksprint.worker.last_change import LastChange

LOGGED_BYTES = 4 * KIB  # A change of at most this size travels with the task's report.
PROBE_SHARE = 8  # Before a machine has a copy, it reports this share of its free space as its room.
NO_OBSERVER = (
    "{} needs a copy of the script's directory, but cannot tell whether a call misses a file there, because {}: list "
    "the inputs with Executor(files=[...])"
)
ADVICE = (
    "Stored calls need a machine that has had {} before, or a script that attaches from there on one of the machines"
)


def probe(scope: Scope, folder: str) -> dict[str, Any]:
    """Return the result of a task that asks whether the machine needs a copy."""
    disk = os.statvfs(folder)
    shares = Recognition(folder, is_durable=scope.is_stored).sees(scope.marks) and sharing.may_write(scope.marks)
    return {"shares": shares, "room": disk.f_bavail * disk.f_frsize // PROBE_SHARE}


def remains_of(task: int, parent: str, work: TaskContext) -> dict[str, Any]:
    """Return the result of a task that fetches the change of a call whose process has died."""
    from tasksprint.trees import remains

    if not (path := remains.find(parent, task)):
        return {}
    os.rename(path, target := work.folder() / FILES)
    return {FILES: File(FILES), WROTE: True} if target.stat().st_size else {}


class ScriptDirectory:
    """The directory of one process, which either always works in place or always has a copy."""

    def __init__(self, work: TaskContext, scope: Scope, caller: str, parent: str, request: Request | None) -> None:
        """Enter the directory that the process's first task needs. Copies are made below `parent`. Raises NeedsCopy."""
        self.programs = b""  # The checksums of the names of the script's programs.
        self._work, self.scope, self._caller, self._parent = work, scope, caller, parent
        self._is_seen = Recognition(work.job_folder, is_durable=scope.is_stored).sees(scope.marks)
        self._shares = self._is_seen and sharing.may_write(scope.marks)
        self.copy: CallDirectory | None = None  # It is that of the running task. In place, only a view has one.
        self._view: CallDirectory | None = None
        self._earlier: list[Pack] = []
        self._present: dict[str, Source] = {}  # The layers of a replay.
        self._inherited: list[Change] = []
        self._change: bytes | File = b""
        self._check_s = monotonic() + FILE_FRESH_MS / 1000
        self._has_path = False  # Whether a pickle of the task may contain a path into the directory.
        self._of_globals: tuple[str, str] | None = None
        self._last_change: LastChange | None = None
        self._is_packed = False  # Whether the running call has returned its change.
        self._has_ended = False  # Whether a call of a range has ended, so that later changes are not its own.
        self._is_ready = False  # Whether that call has changed nothing, so that the next needs no preparation.
        self._lingers = False  # Whether the copy still has the change of the last call,
        self._request: Request | None = None  # which has had this version.
        self._last_task = 0  # The latest task that has run the user's code to its end.
        self.is_in_place = self._stays(request)
        os.umask(scope.umask)
        if self.is_in_place and scope.marks:  # A local Executor has none.
            nfs_appends.lock_appends(has_open_files=False)
        if request is not None and not self.is_in_place:
            self.copy = self._new_copy(request)
            self._last_change = _last_change_of(self.copy, work.job_folder)
            if self.copy.sentry.unreadable:
                unpickling.observers.append(self._observer(self.copy.sentry.unreadable))
        with suppress(OSError):  # The directory may have been deleted before a named Executor was resumed.
            os.chdir(self.local(scope.here))
        self._entered = os.stat(".") if self.is_in_place and scope.is_stored else None

    def _stays(self, request: Request | None) -> bool:
        if request is None or "layers" not in request or request.get("is_view"):
            self._shares = self._shares or self._is_vouched_for()
            if not self._shares:
                raise NeedsCopy(f"{NEEDS_COPY}. {ADVICE.format(self.scope.here)}")
            return True
        return self._shares and request.get("may_stay", False)

    def _is_vouched_for(self) -> bool:
        """Return whether what the cluster has passed on lets a task work in place, which has no other way to run."""
        work, scope = self._work, self.scope
        is_trusted = work.is_home and not scope.is_stored
        known = Recognition(work.job_folder, work.supplied, is_durable=True, is_trusted=is_trusted)
        return sharing.may_write(scope.marks) and known.sees(scope.marks)

    def _new_copy(self, request: Request) -> CallDirectory:
        from tasksprint.basics.home import home
        from tasksprint.trees.call_directory import CallDirectory
        from tasksprint.worker.caller_code.requirements import user_folder
        from tasksprint.worker.letters.questions import Questions

        # The script's directory may lie above these on this machine too.
        kept = [os.path.dirname(os.path.dirname(self._work.job_folder)), str(home()), str(user_folder(os.environ))]
        kept += [os.path.dirname(os.path.dirname(__file__)), *(it for it in sys.path if it.endswith("-packages"))]
        with self._work.using_disk("copy the script's directory"):
            kind = {"is_view": self.is_in_place, "is_seen": self._is_seen}
            self._questions = script = Questions(self._work.job_folder, are_stored=self.scope.is_stored)
            return CallDirectory(self.scope, self._parent, self._layers(request), kept=kept, script=script, **kind)

    def _new_view(self, request: Request) -> CallDirectory:
        from tasksprint.observer.attach import Unavailable

        view = self._new_copy(request)
        with suppress(Unavailable):
            view.observe(is_view=True)
        return view

    def observe(self, own: Sequence[str]) -> None:
        """Have a copy observed, apart from these directories. Raises Unfit."""
        if self.copy is None or self.is_in_place:
            return
        from tasksprint.observer.attach import Unavailable

        try:
            self.copy.observe(own)
        except Unavailable as reason:
            if self.scope.files is None:
                raise Unfit(NO_OBSERVER.format(os.uname().nodename, reason)) from None

    def _layers(self, request: Request) -> dict[str, Any]:
        if not request.get("is_present"):
            return {name: _LazySource(each) for name, each in request["layers"].items()}
        if not self._present:
            from tasksprint.trees.present import present_layers

            self._present = present_layers(self.scope, self._parent, is_view=self.is_in_place)
        return {name: lambda each=each: each for name, each in self._present.items()}

    def _observer(self, roots: Iterable[str]) -> Any:
        names = (re.escape(os.path.basename(each).encode("utf-8", "surrogatepass")) for each in roots)
        search = re.compile(b"|".join(names)).search

        def observe(pickled: bytes | memoryview) -> None:
            self._has_path = self._has_path or search(pickled) is not None

        return observe

    @property
    def is_mounted(self) -> bool:
        return self.copy is not None and bool(self.copy.mounted)

    @property
    def prefix(self) -> str:
        """What precedes the script's paths in those that the running call makes absolute, if anything."""
        return "" if self.copy is None else self.copy.prefix

    def local(self, path: str) -> str:
        """Return the path under which this process finds one of the script's."""
        return path if self.copy is None or self.is_in_place else self.copy.local(path)

    @property
    def imports(self) -> list[str]:
        """The directories from which calls can import modules that the script has not imported itself."""
        return [self.local(each) for each in self.scope.imports if self.copy is None or self.copy.has(each)]

    # --- A task ---

    def suits(self, request: Request | None) -> bool:
        """Return whether this process can run the task. Raises NeedsCopy."""
        is_broken = any(each is not None and each.is_broken for each in (self.copy, self._view))
        return self._stays(request) == self.is_in_place and not is_broken

    def show(self, request: Request | None) -> bool:
        """Move to the task's version. Return whether files that the process may have loaded were damaged."""
        self._has_path &= request is self._request  # The arguments of a batch may have been loaded already.
        self._inherited, self._lingers, self._request = [], False, request
        self._has_ended = self._is_ready = False
        self.follow_restore()
        if request is None or "layers" not in request or (self.is_in_place and not request.get("is_view")):
            return False
        if self.is_in_place:
            self.copy = self._view = self._view or self._new_view(request)
        assert self.copy is not None
        with self._work.using_disk("update the copy of the script's directory"):
            self._earlier = _packs(request.get("earlier", ()))
            self._inherited = self.copy.show(self._layers(request), self._earlier, request.get("delivered", 0))
            if monotonic() < self._check_s:
                return False
            size, was_damaged = self.copy.repair()
        self._check_s = monotonic() + max(FILE_FRESH_MS, size // REHASHED_BYTES_PER_MS) / 1000
        return was_damaged

    def follow_restore(self) -> None:
        """Leave the old directory if a backup has taken its place, which the process of a named actor can outlive."""
        if self._entered is None:
            return
        with suppress(OSError):
            if not os.path.samestat(now := os.stat(self.scope.here), self._entered) and self._is_vouched_for():
                if os.path.samestat(os.stat("."), self._entered):  # The user's code may have gone elsewhere.
                    os.chdir(self.scope.here)
                self._entered = now

    def check_globals(self, values: Mapping[str, Any]) -> None:
        """Look at the globals that later calls can reach."""
        if self.copy is not None:
            self.copy.sentry.misses.globals = list(values.values())
        if self.copy is not None and self.copy.sentry.unreadable:
            find = partial(self.copy.sentry.unusable_in, may_be_absolute=True, may_be_relative=False)
            self._of_globals = found = find(list(values.values()))
            for name in (name for name, each in values.items() if found and find([each]) == found):
                self._of_globals = found and (found[0], f"the global {name} has an absolute path, and {found[1]}")
                break

    def offer(self, called: object, positional: Any, named: Any, *, is_lasting: bool = False) -> bool:
        """Let a call borrow the paths among its arguments. Return False if that needs a new process.

        Those of the initializer are `lasting`.
        """
        if (copy := self.copy) is None or (loans := copy.loans) is None:
            return True
        if not (roots := loans.roots_in(called, positional, named)):
            return True
        if copy.must_start_over(roots):
            return False
        loans.lasting = roots if is_lasting else loans.lasting
        self._questions.expect()
        copy.offer(roots, self._work.task)
        return True

    def withdraw(self) -> None:
        if self.copy is not None and self.copy.loans is not None:
            self.copy.loans.withdraw()

    def unusable_in(self, values: Sequence[Any]) -> tuple[str, str] | None:
        """Return a path among a call's function, arguments and globals that it could not use, with the reason."""
        if self.copy is None:
            return None
        self.copy.sentry.misses.arguments = values
        return self._of_globals or self.copy.sentry.unusable_in(values, may_be_absolute=self._has_path)

    def start_sentry(self) -> None:
        """Follow the user's code from now on, which may be an import or the initializer."""
        if self.copy is not None and not self.is_in_place:
            self.copy.sentry.resume()

    def loading(self) -> AbstractContextManager[None]:
        """Return the context in which libraries may miss hidden files, because the script has imported them too."""
        return nullcontext() if self.copy is None else self.copy.sentry.forgiving()

    def initializing(self) -> AbstractContextManager[None]:
        if self._last_change is not None:
            self._last_change.before_call()
        return nullcontext() if self.copy is None else self.copy.sentry.setting_up()

    def on_end(self, value: object = None) -> None:
        """Take the result of a call. Raises Unfit if it has tried to start one of the script's programs in vain."""
        self.withdraw()
        if self.copy is None or not self.copy.sentry.has_notes:
            return
        from tasksprint.trees import misses, stays_behind

        self.copy.sentry.misses.result = value
        for name in self.copy.sentry.misses.programs():
            if misses.is_among(name, self.programs):
                raise Unfit(stays_behind.lacks_program(os.uname().nodename, name))

    def importing(self, *, is_mirrored: bool = False) -> AbstractContextManager[None]:
        """Return the context for an import that the script has made already."""
        return nullcontext() if self.copy is None else self.copy.sparing(is_mirrored=is_mirrored)

    def begin(self, *, is_cached: bool = False) -> None:
        """Start a call."""
        if (copy := self.copy) is None:
            return
        is_ready, self._has_ended, self._is_ready = self._is_ready, False, False
        if is_ready and not copy.is_touched():
            return
        if self.is_in_place:
            os.chdir(copy.local(self.scope.here))
        if self._lingers:  # This is a further call of the same task.
            self.show(self._request)
        with self._work.using_disk("prepare the copy of the script's directory"):
            copy.begin()
        if self._last_change is not None:
            self._last_change.before_call()
        self.begin_trail()
        copy.sentry.resume()

    def begin_trail(self) -> None:
        """Have the task's change recovered if the process dies from now on."""
        if self.copy is not None and not self.is_in_place:
            work = self._work
            with work.using_disk("prepare the copy of the script's directory"):
                self.copy.trail.begin((work.task, work.tries, self._change_id(work.task)))

    def end_trail(self) -> None:
        """End a task. If it has outlasted its time limit, its client discards the result, but not the change."""
        self._is_ready = False
        if self.copy is not None:
            change, self._change = self._change, b""
            if change and self._work.is_cancelled():
                with suppress(OSError):
                    source = self._work.folder() / change if isinstance(change, File) else change
                    self.copy.trail.keep(source)
            self.copy.trail.end()

    def has_changes(self) -> bool:
        return self.copy is not None and self.copy.has_changes()

    def packed(self, memory_bytes: int, *, has_times: bool = True) -> bytes | File:
        """Return the pack of the running call's change. It is the task's file FILES if it exceeds `memory_bytes`."""
        if self._last_change is not None and self.copy is not None and self.copy.is_touched():
            self._last_change.before_packing()
        self._change, self._is_packed = self._pack(FILES, memory_bytes, has_times=has_times), True
        return self._change

    def _pack(self, name: str, memory_bytes: int, *, has_times: bool = True) -> bytes | File:
        if self.copy is None or not self.copy.is_touched():
            return b""
        stream: IO[bytes] = io.BytesIO()

        def open_stream(size: int) -> IO[bytes]:
            nonlocal stream
            stream = stream if size <= memory_bytes else open(self._work.folder() / name, "wb")
            return stream

        number = self._change_id(self._work.task)
        try:
            with self._work.using_disk("store the call's files"):
                self.copy.write_change(
                    open_stream, number, has_times=has_times, is_repeatable=current.sender_run is None
                )
                stream.flush()
            return stream.getvalue() if isinstance(stream, io.BytesIO) else File(name)
        finally:
            stream.close()

    def _change_id(self, task: int) -> int:
        return zlib.crc32(self._caller.encode()) << 31 | task

    def pieces(self, packed: bytes | File | None = None, *, is_repeated: bool = False) -> dict[str, Any]:
        """Return the pieces for a task's result, by default those with the running call's change.

        The result of a call that `is_repeated`, for a quorum or from the cache, must not depend on the machine or time.
        """
        if self.copy is None:
            return {}
        is_call = packed is None
        packed = self.packed(LOGGED_BYTES, has_times=not is_repeated) if packed is None else packed
        found: dict[str, Any] = {FILES: _piece(packed), WROTE: is_repeated or self.copy.room()} if packed else {}
        return found | {PASSED: self._passed(packed)} if is_call and not is_repeated else found

    def _passed(self, own: bytes | File) -> str | File:
        from tasksprint.trees.packs import Pack, merge

        if not self._inherited and not isinstance(own, File):
            return _piece(own)
        path = self._work.folder() / PASSED
        with self._work.using_disk("store the call's files"):
            source = str(self._work.folder() / FILES) if isinstance(own, File) else own
            if not self._inherited:
                os.link(source, path)
                return File(PASSED)
            packs = [*self._earlier, *([Pack(source)] if own else [])]
            with open(path, "wb") as file:
                merge(file, [*self._inherited, *(packs[-1].changes if own else ())], packs)
        return File(PASSED)

    def end(self, *, has_more: bool = False) -> None:
        """Take back the call's change. `has_more` says that the task runs further calls."""
        if (copy := self.copy) is None:
            return
        if not has_more:
            copy.sentry.pause()
        is_packed, self._is_packed, self._last_task = self._is_packed, False, self._work.task
        has_ended, self._has_ended = self._has_ended and not is_packed, has_more
        is_touched = not has_ended and copy.is_touched()
        self._is_ready = has_more and not (is_touched or has_ended or self._lingers or self.is_in_place)
        if is_touched:
            with self._work.using_disk("restore the copy of the script's directory"):
                is_needed = self._last_change is not None and self._last_change.after_call(has_more=has_more)
                self._lingers = is_packed and is_needed and copy.linger()
                if not self._lingers:
                    copy.undo()
        copy.sentry.reset()
        if copy.loans is not None:
            copy.loans.end_offer()
        if not has_more:
            self.end_trail()
        if self.is_in_place:
            os.chdir(self.scope.here)
            self.copy = None

    def keep(self) -> dict[str, Any]:
        """Return the pieces with the change of an actor's step, which the actor goes on seeing."""
        self._last_task = self._work.task
        if self.copy is None or not self.copy.is_touched():
            return {}
        pieces = self.pieces(self.packed(LOGGED_BYTES // 2))
        with self._work.using_disk("update the copy of the script's directory"):
            if self._last_change is not None:
                self._last_change.after_call(has_more=True)
            self.copy.keep(self._work.task)
        return pieces

    def last_call(self) -> AbstractContextManager[None]:
        """Return the context in which the process ends. One that has run no call leaves all to its successor."""
        ending, task = self._last_change, self._last_task
        self._last_change = None  # A process that restarts asks twice.
        self.end_trail()
        if ending is None or not task or self.copy is None or self.copy.is_broken:
            return nullcontext()
        if self.copy.is_importing:  # The next process repeats the import.
            with suppress(OSError, ValueError):
                self.copy.undo()
        return ending.collected(self._change_id(task))

    # --- Nested calls: their changes count as those of the outer call ---

    def change_so_far(self, most_bytes: int) -> bytes | None:
        """Return the pack of the running call's change, or None if that is too large or may be borrowed."""
        if self.copy is not None and self.copy.has_loans():
            return None
        if isinstance(packed := self._pack("nested-files", most_bytes), File):
            os.unlink(self._work.folder() / packed)
            return None
        return packed

    def add_changes(self, seen: bytes, packs: Sequence[bytes]) -> None:
        """Make the changes of nested calls, which have seen this call's change `seen`."""
        from tasksprint.trees.packs import Pack

        assert self.copy is not None
        with self._work.using_disk("update the copy of the script's directory"):
            self.copy.resume([*map(Pack, packs)], Pack(seen) if seen else None)

    # --- Checkpoints: a call that resumes on another machine does not write its earlier files again ---

    def for_checkpoint(self) -> memoryview | None:
        if not self._pack("checkpoint-files", 0):
            return None
        data = file_memory.contents(path := self._work.folder() / "checkpoint-files", writable=False)
        os.unlink(path)
        return data

    def restore(self, data: memoryview) -> bool:
        """Return whether the files could be restored, which needs a copy that has all their places."""
        from tasksprint.trees.packs import Pack

        pack = Pack(data)
        if self.copy is None or any(it.is_lent for each in pack.changes for it in each.edits):
            return False
        self.copy.resume([pack])
        return True


def _last_change_of(copy: CallDirectory, job_folder: str) -> LastChange:
    from tasksprint.worker.last_change import LastChange

    return LastChange(copy, job_folder)


def _piece(packed: bytes | File) -> str | File:
    return packed if isinstance(packed, File) else b2a_base64(packed, newline=False).decode()


class _LazySource:
    """Most tasks have the version of the one before, and never read a layer."""

    __slots__ = ("_source",)

    def __init__(self, source: LayerSource) -> None:
        self._source = source

    def __call__(self) -> Source:
        if isinstance(self._source, str):
            return a2b_base64(self._source)
        if isinstance(self._source, int):
            return os.fspath(call_inputs.piece(self._source))
        return b"".join(pickle.loads(call_inputs.raw(each)[0]) for each in self._source)


def _packs(numbers: Iterable[int]) -> list[Pack]:
    from tasksprint.trees.packs import Pack

    pieces = filter(None, map(call_inputs.piece, numbers))
    return [Pack(a2b_base64(each) if isinstance(each, str) else os.fspath(each)) for each in pieces]
