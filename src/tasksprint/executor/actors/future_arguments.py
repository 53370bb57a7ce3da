"""Passes futures between actors and ordinary calls, and those of calls in ranges, by sending their outcomes as data.

A call that has such a future among its arguments waits in the caller until the outcome is there. `held_outcome` says
why. Only a result that stays on the cluster (`fetch=False`) is a direct input of a step.

A small outcome travels in the task's arguments. On a temporary local cluster, so does the location of a large one.
Such a cluster keeps the result of each future in TMPDIR. If that has no room to spare, the script keeps it instead.
"""

import contextlib
import itertools
import os
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any
from weakref import WeakKeyDictionary

from msgspec.structs import replace

from tasksprint.executor import outcomes
from tasksprint.executor.actors.held_outcome import Encoded, HeldOutcome, contents_of, encoded_answer, encoded_piece
from tasksprint.executor.futures import Call, CallRequest
from tasksprint.executor.pickling.pickles import SPOOLED_BYTES
from tasksprint.executor.pickling.spare_memory import Claim, claim
from tasksprint.executor.pickling.spool import SpoolFile, in_memory
from tasksprint.executor.runtime import task_builder
from tasksprint.executor.runtime.job import ExecutorJob
from tasksprint.pickling import blobs
from tasksprint.pickling.file_memory import MAP_BYTES
from tasksprint.submitter.caller_job import End
from tasksprint.submitter.errors import ClusterError
from tasksprint.view.vocabulary import RANGED_TASKS
from tasksprint.wire.results import Piece

# A task carries the outcomes that one call needs in its own arguments, if they are at most this large together.
INLINE_BYTES = 16 << 10
TINY_CHARS, TINY_MAX = 64, 4_096  # It also carries up to TINY_MAX outcomes of at most TINY_CHARS each.
MISSING_INPUT = "an argument is missing: the call that computes it was cancelled, or its data could not be uploaded"


class FutureArguments:
    """The futures that calls and steps are waiting for. Only the session's thread may call these methods."""

    def __init__(self, job: ExecutorJob) -> None:
        self._parked: set[Call[Any]] = set()  # The ordinary calls that wait for such a future.
        self._job = job
        self._file_numbers = itertools.count(1)
        # For each future that is awaited, what to call when it ends or gets a task.
        self._waiters: dict[Call[Any], dict[Callable[[], None], None]] = {}
        self._copies: WeakKeyDictionary[Call[Any], HeldOutcome] = WeakKeyDictionary()
        self._unfinished: dict[Call[Any], HeldOutcome] = {}  # The copies whose calls have not ended.
        self._uploading: set[HeldOutcome] = set()
        self._claims: WeakKeyDictionary[Call[Any], Claim] = WeakKeyDictionary()  # For the results on a local cluster.

    # --- Waiting ---

    def holds_back(self, call: Call[Any], retry: Callable[[], None]) -> bool:
        """Return whether an ordinary call must wait for an actor's outcome. If so, call `retry` when that changes."""
        assert call.request is not None
        is_awaiting = self.awaits(call.request, partial(self._job.thread.post, self.unpark, call, retry), is_step=False)
        if is_awaiting:
            self._parked.add(call)
        return is_awaiting

    def park(self, call: Call[Any]) -> None:
        """Make the calls that need this one wait, until it has ended or is sent after `unpark`."""
        self._parked.add(call)

    def unpark(self, call: Call[Any], retry: Callable[[], None]) -> None:
        self._parked.discard(call)
        retry()

    def awaits(self, request: CallRequest, retry: Callable[[], None], *, is_step: bool = True) -> bool:
        """Return whether the request must wait for a future among its inputs. If so, call `retry` when that changes."""
        if not (request.arguments.given or request.table.blob or request.function.given or request.context.given):
            return False
        for each in request.inputs.values():
            if isinstance(each, Call) and each.is_ranged and each.stand_in is None:
                each.stand_in = self.new_copy(each)
        if is_step:
            self._use_copies(request.arguments.given)
        inputs = request.inputs
        inline_chars = max(INLINE_BYTES // len(inputs), TINY_CHARS * (len(inputs) <= TINY_MAX)) if inputs else 0
        if request.identity:  # The cluster's cache tells calls apart by their tasks' inputs.
            inline_chars = 0
        # An actor keeps the inputs of its code for longer than their files exist.
        may_locate = self._job.backend.is_temporary and not (request.identity or request.has_future_in_code)
        # Futures usually end in order, so waiting for the last one avoids going through them again and again.
        for each in reversed(inputs.values()):
            if isinstance(each, Call) and self._is_awaited(each, inline_chars, is_step, may_locate):
                self._waiters.setdefault(each, {})[retry] = None
                return True
        return False

    def _is_awaited(self, argument: Call[Any], inline_chars: int, is_step: bool, may_locate: bool) -> bool:
        """Return whether to wait for the future. Its outcome is sent as data unless it fits into the arguments."""
        if not isinstance(argument, HeldOutcome):
            return (is_step or argument in self._parked) and not argument.done()
        if not argument.done():
            return True
        if not (argument.is_supplied or argument.cancelled()):
            text = argument.as_text()
            if len(text) > inline_chars or not (text or (may_locate and argument.location())):
                self._supply(argument, text)
        return argument in self._uploading

    def missing(self, request: CallRequest) -> str:
        """Return why a call that no longer waits cannot get one of its inputs, or "" if it can get them all."""
        for each in request.inputs.values():
            is_inline = isinstance(each, HeldOutcome) and not each.cancelled() and not each.is_supplied
            if not each.task and not is_inline:
                return MISSING_INPUT
        return ""

    def on_task(self, call: Call[Any]) -> None:
        """Handle a call that has been given a task, which other calls can refer to."""
        if self._waiters:
            for retry in self._waiters.pop(call, ()):
                retry()

    def on_end(self, call: Call[Any]) -> None:
        self._parked.discard(call)
        if self._unfinished and (copy := self._unfinished.pop(call, None)) is not None:
            self._complete(call, copy)
        self.on_task(call)

    # --- Copies of the outcomes of ordinary calls ---

    def _use_copies(self, given: dict[int, Any]) -> None:
        """Replace the ordinary futures among the inputs of a step by their copies."""
        for number, each in given.copy().items():
            if not isinstance(each, Call) or isinstance(each, HeldOutcome) or each.is_kept:
                continue
            given[number] = each.stand_in or self._copy_of(each)

    def _copy_of(self, call: Call[Any]) -> HeldOutcome:
        if (copy := self._copies.get(call)) is None:
            copy = self._copies[call] = self.new_copy(call)
        return copy

    def new_copy(self, call: Call[Any]) -> HeldOutcome:
        """Return a future that gets the call's outcome, and supplies it to other calls as data."""
        if call in self._unfinished:
            return self._unfinished[call]
        copy = HeldOutcome(call.owner, call.number, call.name, None)
        if call.done():
            self._complete(call, copy)
        else:
            self._unfinished[call] = copy
        return copy

    def on_result(self, call: Call[Any], piece: Piece, data: memoryview | None) -> memoryview | None:
        """Keep the result that has arrived for an ordinary call, if a step is waiting for it or the disk is small.

        `data` is the contents of the result's file, or None if the piece is JSON text. Return what stands for it.
        """
        if piece.size > SPOOLED_BYTES and self._is_only_for_arguments(call):
            if (room := claim(self._job.cluster.result().folder, piece.size)) is None:
                return self._take_over(call, piece, data)
            self._claims[call] = room
        if not self._unfinished or (copy := self._unfinished.get(call)) is None:
            return data
        if piece.path is not None:
            with contextlib.suppress(OSError):  # The result is then fetched again.
                os.link(piece.path, path := self._new_path())
                copy.encoded = SpoolFile(path, piece)
        else:
            copy.encoded = piece.read()[1:-1].decode() if data is None else bytes(data)
        return data

    def _is_only_for_arguments(self, call: Call[Any]) -> bool:
        """Return whether a result that has arrived stays in TMPDIR just in case its future becomes an argument."""
        if not self._job.backend.is_temporary or call.is_internal or (request := call.request) is None:
            return False
        return not (request.identity or request.needs_end or call.has_files)

    def _take_over(self, call: Call[Any], piece: Piece, data: memoryview | None) -> memoryview | None:
        """Keep a result in memory, and have the cluster delete it once the tasks that wait for it have ended."""
        encoded = piece.read()[1:-1].decode() if data is None else in_memory(*blobs.split(data))
        call.stand_in = copy = self.new_copy(call)
        copy.encoded = encoded
        self._job.calls.release([call.task])
        return None if isinstance(encoded, str) else contents_of(encoded)

    def _complete(self, call: Call[Any], copy: HeldOutcome) -> None:
        """Resolve the copy of a call that has ended. A result that was not kept and may have changed is fetched."""
        if call.cancelled() or not call.task:
            copy.set_cancelled()
        elif copy.encoded is not None:
            copy.set_result(None)
        elif call.answer is not None:
            try:
                copy.encoded = encoded_answer(call.answer)
                copy.set_result(None)
            except OSError as error:
                copy.set_exception(_lacking(call, error))
        elif call.exception() is None and type(call.result()) in blobs.SIMPLE:
            copy.set_result(call.result())
        else:
            self._job.thread.transfer(self._fetch(call, copy))
            return
        self.on_task(copy)

    async def _fetch(self, call: Call[Any], copy: HeldOutcome) -> None:
        encoded: Encoded | None = None
        error = call.exception()
        if not (isinstance(error, outcomes.CallFailed | outcomes.CallKilled) or call.task >= RANGED_TASKS):
            try:
                end = End(call.task, "done", {}, "", 0, "")
                encoded = encoded_piece(await self._job.calls.results.read_only_piece(end, "value", MAP_BYTES))
            except (ClusterError, OSError) as fault:
                error = fault
        if encoded is None:
            copy.set_exception(_lacking(call, error))
        else:
            copy.encoded = encoded
            copy.set_result(None)
        self.on_task(copy)

    # --- Sending outcomes ---

    def _supply(self, held: HeldOutcome, text: str) -> None:
        """Send an outcome to the cluster, as the result of a new task. `text` is the outcome if it is small."""
        calls, held.is_supplied = self._job.calls, True
        if text:
            held.task, held.size = calls.next_task, len(text)
            calls.start(replace(task_builder.data_task(held.task, text), cores=0))
            return
        self._uploading.add(held)
        self._job.thread.transfer(self._upload(held))

    def _new_path(self) -> Path:
        return self._job.cluster.result().folder / f"outcome-{next(self._file_numbers)}"

    async def _upload(self, held: HeldOutcome) -> None:
        with contextlib.suppress(ClusterError, OSError):  # The calls that need the outcome will fail.
            source = held.as_file(self._new_path())
            held.size = len(source) if isinstance(source, bytes) else source.stat().st_size
            fetched = held.encoded.piece if isinstance(held.encoded, SpoolFile) else None
            held.task, _ = await self._job.calls.put(source, fetched)
        self._uploading.remove(held)
        self.on_task(held)


def _lacking(call: Call[Any], error: BaseException | None) -> Exception:
    return outcomes.CallFailed(f"an argument is missing, because {call} has no result: {error}")
