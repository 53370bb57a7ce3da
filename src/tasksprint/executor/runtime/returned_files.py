"""Brings the changes of calls to the script's directory, and explains the failures that concern files."""

import asyncio
import json
import logging
import os
from binascii import a2b_base64
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from tasksprint.basics import refusals
from tasksprint.basics.exception_attributes import attributes_of
from tasksprint.basics.once import Once
from tasksprint.executor.futures import Ticket
from tasksprint.executor.outcomes import CallFailed, DiskFailed, RecordFailed
from tasksprint.executor.runtime.job import ExecutorJob
from tasksprint.executor.runtime.script_directory import ScriptDirectory
from tasksprint.executor.runtime.unread_failures import NOTE, UnreadFailures
from tasksprint.sdk.machine_faults import is_out_of_space
from tasksprint.submitter.caller_job import End
from tasksprint.submitter.errors import NoSuchPiece
from tasksprint.trees.errors import MustRepeat
from tasksprint.wire.results import Piece
from tasksprint.worker.file_requests import FILES, PASSED, WROTE

if TYPE_CHECKING:
    from tasksprint.executor.files.applied import AppliedChanges
    from tasksprint.executor.files.task_files import TaskFiles
    from tasksprint.executor.runtime.lent_paths import LentPaths
    from tasksprint.trees.delivery import BeforeWriting, Delivery, Staged
    from tasksprint.trees.packs import Source

DROPPED_BYTES = 64 << 10  # A smaller result stays whole until it is released.
DISCARDED = (
    "a call has created a file in its working directory on the cluster, which is deleted when the job ends: "
    "to keep such a file, name it or its directory in outputs=[...]; the path is %r"
)
Result = tuple[Ticket, bytes | memoryview, Sequence[Any]]  # What `resume=` records, with a pickle and its buffers.
_logger = logging.getLogger("tasksprint")


class Arrival(NamedTuple):
    """The staged change of one call, or the reason why it could not be staged. It has neither if there is none."""

    staged: Staged | None = None
    fault: Exception | None = None
    pack: bytes | Path | None = None  # With `resume=`, what `keep_change` has returned.

    def __bool__(self) -> bool:
        return self.staged is not None or self.fault is not None


class ReturnedFiles:
    """Belongs to the session's thread."""

    def __init__(self, job: ExecutorJob, directory: ScriptDirectory) -> None:
        self._job, self.directory = job, directory
        self.failures = UnreadFailures()  # Any thread may use it.
        self.keep_change: Callable[[Source], bytes | Path | None] = lambda _: None
        self.on_header: Callable[[TaskFiles], None] = lambda _: None  # It gets the version for a repeated call.
        self.lent, self._made_links = Once(self._new_lent), set[str]()
        self._has_warned = False

    @cached_property
    def _delivery(self) -> Delivery:
        from tasksprint.trees.delivery import Delivery

        return Delivery(self.directory.scope, lent_root=self.lent_root)

    def _new_lent(self) -> LentPaths:
        from tasksprint.executor.runtime.lent_paths import LentPaths

        return LentPaths(self._job, self.directory.scope, self._made_links)

    def lent_root(self, path: str) -> str:
        """Return the real path of the argument that has been lent and contains a path, or "". It is for any thread."""
        is_relevant = self.lent.made is not None or (self._job.settings.name and self.directory.is_relevant)
        return self.lent().real_root(path) if is_relevant else ""

    @cached_property
    def _applied(self) -> AppliedChanges | None:
        from tasksprint.executor.files.applied import AppliedChanges

        return AppliedChanges(self._job.calls.job_id, self.directory.scope.here) if self._job.settings.name else None

    def are_in(self, end: End, *, may_be_unlisted: bool = False) -> bool:
        """Return whether a task's result may have a change. That of a quorum or a cached call need not tell."""
        if (room := end.values.get(WROTE)) is not None:
            if room.isdigit():
                self.directory.room[end.client] = int(room)
            return room != b"false"
        return may_be_unlisted and "value" not in end.values and self.directory.is_relevant

    async def fetch(self, end: End, *, with_value: bool, with_files: bool = True) -> tuple[Arrival, Piece | None]:
        """Stage a task's change, and return it with the piece of its value. Raises ClusterError or OSError.

        Both come from one attempt, even if the result is recomputed meanwhile, because the value may name the files.
        """
        results, keys = self._job.calls.results, ["value"] if with_value else []
        pieces = {}
        with suppress(NoSuchPiece):
            pieces = await results.of_one_attempt(end, [FILES, *keys]) if with_files else {}
        if not pieces:
            return Arrival(), (await results.of_one_attempt(end, keys)).get("value")
        return await self._stage_piece(pieces[FILES]), pieces.get("value")

    async def fetch_change(self, end: End, key: str = FILES) -> Arrival:
        """Stage the change in a piece that belongs to no value. Raises ClusterError or OSError."""
        return await self._stage_piece((await self._job.calls.results.of_one_attempt(end, [key]))[key])

    async def _stage_piece(self, piece: Piece) -> Arrival:
        _ = self._delivery
        if piece.path is None or not piece.is_file:
            return self.stage(piece.read() if piece.is_file else a2b_base64(json.loads(piece.read())))
        try:
            try:
                staging = asyncio.get_running_loop().run_in_executor(None, self.stage, str(piece.path))
            except RuntimeError:  # Thread pools stop before the script's exit handlers run.
                return self.stage(str(piece.path))
            return await staging
        finally:
            piece.path.unlink()

    def stage(self, source: Source) -> Arrival:
        from tasksprint.legacy import outputs_0_6
        from tasksprint.trees.packs import Pack, is_pack

        try:
            if not is_pack(source):
                with outputs_0_6.converted(source, self.directory.scope, self._job.cluster.result().folder) as pack:
                    return Arrival(self._delivery.stage(pack)) if pack.changes[0].edits else Arrival()
            kept = self.keep_change(source)
            return Arrival(self._delivery.stage(Pack(source)), pack=kept)
        except (OSError, ValueError) as fault:
            return Arrival(fault=fault)

    def commit(
        self,
        arrival: Arrival,
        call: object,
        result: Result | None = None,
        *,
        may_be_passed: bool = False,
        note: str = NOTE,
        may_repeat: Callable[[], bool] = bool,
    ) -> Exception | None:
        """Apply a call's change, and record its `result` with it. Return the exception for its future if that fails.

        Raises MustRepeat, but only if `may_repeat()`.
        """
        from tasksprint.trees.delivery import Refused

        try:
            if arrival.fault is not None:
                raise arrival.fault
            if arrival.staged is not None:
                self._check_headers(arrival.staged, str(call), may_repeat)
                with self._recording(result, arrival.pack) as before_writing:
                    self._commit(arrival.staged, str(call), before_writing, may_be_passed=may_be_passed)
        except (OSError, ValueError, Refused) as fault:
            self.failures.add(error := _failure(str(call), fault), call, note)
            return error
        finally:
            _remove(arrival.pack)
        return None

    def _check_headers(self, staged: Staged, call: str, may_repeat: Callable[[], bool]) -> None:
        """Raise MustRepeat or Conflict if a change would repeat a file's header."""
        from tasksprint.trees import headers
        from tasksprint.trees.conflicts import Conflict

        is_begun = self._applied is not None and staged.change.id in self._applied.earlier
        try:
            for step in () if is_begun else headers.repeating(staged.steps):
                if staged.change.is_repeatable and may_repeat() and (files := self._version_with(step.edit.path)):
                    self.on_header(files)
                    raise MustRepeat
                if headers.begins_table(step):
                    raise Conflict(headers.REPEATED.format(call, step.name))
        except BaseException:
            self._delivery.discard(staged)
            raise

    def _version_with(self, name: bytes) -> TaskFiles | None:
        """Return a version in which a file is not empty, unless the file stays behind."""
        path, versions = self.directory.scope.absolute(name), self.directory.for_call
        found = (versions(with_arrived=each) for each in (False, True))
        return next((each for each in found if each is not None and each.size_of(path)), None)

    @contextmanager
    def _recording(self, result: Result | None, pack: bytes | Path | None) -> Iterator[list[BeforeWriting]]:
        if result is None:
            yield []
            return
        ticket, is_applied = result[0], False
        try:
            yield [partial(ticket.begin_change, result[1:], pack, self.directory.scope)]
            is_applied = True
        finally:
            ticket.end_change(is_applied=is_applied)

    def _commit(self, staged: Staged, call: str, before_writing: list[BeforeWriting], *, may_be_passed: bool) -> None:
        change, applied = staged.change, self._applied
        if change.discarded and not self._has_warned:
            self._has_warned = True
            _logger.warning(DISCARDED, os.fsdecode(change.discarded))
        with ExitStack() as stack:
            for versions in self.directory.versions:
                stack.enter_context(versions.arriving(change.id * may_be_passed, staged.links))
            if applied is not None and change.id in applied.earlier:
                staged = self._delivery.repeated(staged, applied.earlier[change.id])
            is_recorded = applied is not None and applied.earlier.get(change.id, {}) is not None and bool(change.id)
            if applied is not None and is_recorded:
                before_writing = [partial(applied.begin, change.id), *before_writing]
            self._made_links.update(staged.links)
            self._delivery.commit(staged, call, before_writing)
            if applied is not None and is_recorded:
                applied.complete(change.id)

    def discard(self, arrival: Arrival | None) -> None:
        if arrival is not None and arrival.staged is not None:
            self._delivery.discard(arrival.staged)
            _remove(arrival.pack)

    def drop(self, end: End) -> None:
        """Have the client delete the files of a change that has arrived. A later script may still need them."""
        if end.size > DROPPED_BYTES and not (self._job.settings.name or end.is_cached):
            self._job.thread.in_background(self._job.calls.results.drop(end, [FILES, PASSED]))

    def explain(self, error: BaseException, call: object) -> None:
        """Remember a call's exception if a process pool would not have had it."""
        if attributes_of(error).pop(refusals.MARK, False):
            self.failures.add(error, call)

    def has_recovered(self, task: int) -> bool:
        """Return whether an earlier script has asked for the change of a task that has failed."""
        return self._applied is not None and -task in self._applied.earlier

    def note_recovered(self, task: int) -> None:
        if self._applied is not None:
            with suppress(OSError):  # The next script asks again.
                self._applied.complete(-task)

    def forget_applied(self) -> None:
        """Delete the record of a named Executor whose job has ended."""
        if self._applied is not None:
            self._applied.delete()
            self.lent().forget()

    def close(self) -> None:
        """Remove the staged files."""
        if "_delivery" in vars(self):
            self._delivery.close()


def _remove(pack: bytes | Path | None) -> None:
    if isinstance(pack, Path):
        pack.unlink(missing_ok=True)


def _failure(call: str, fault: Exception) -> Exception:
    """Return the exception for a call whose change cannot be applied."""
    from tasksprint.trees.conflicts import Conflict
    from tasksprint.trees.delivery import Refused

    if isinstance(fault, RecordFailed):
        return fault
    if isinstance(fault, Conflict):
        return FileExistsError(str(fault))
    if isinstance(fault, Refused):
        return RuntimeError(f"{call} failed, and none of its files are applied: {fault}")
    text = f"{call} has ended, but its files cannot be written on the script's machine: {fault}"
    if not (isinstance(fault, OSError) and is_out_of_space(fault)):
        return CallFailed(text)
    failed = DiskFailed(text)
    failed.errno = fault.errno
    return failed
