"""Gives a call the files of the calls that come before it, but had not ended when it was submitted.

Those are the futures among its arguments. If both run in copies, the change of the argument is an input of the call,
which then need not wait for the script. Otherwise the call waits here until the argument has ended, and gets a new
version. A change is applied only after those that its call has seen.

An input also has the changes that its own call has got so. The work would grow with the square of a chain's length, so
every few calls one waits for the script.

With `max_workers=1`, all earlier calls come before a call, as in a pool. It is sent once their changes have arrived.
"""

import asyncio
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any

from tasksprint.executor.futures import Call, CallRequest
from tasksprint.executor.runtime.job import ExecutorJob
from tasksprint.executor.runtime.script_directory import ScriptDirectory

if TYPE_CHECKING:
    from tasksprint.executor.files.task_files import TaskFiles

# How many calls of a chain are sent ahead. The number is least after a change, and grows with each call that has none.
CHAIN_MIN, CHAIN_MAX = 6, 256


class PassedFiles:
    """Belongs to the session's thread."""

    def __init__(self, job: ExecutorJob, directory: ScriptDirectory) -> None:
        self._job, self._directory = job, directory
        # The calls of a named Executor must not wait for each other in the script, which may end.
        self._is_named = bool(job.settings.name)
        self.is_serial = job.settings.in_flight_max == 1 and not self._is_named
        self.on_room: Callable[[], None] = lambda: None  # It is called when `reserved` has fallen.
        self._waiters: dict[Call[Any], list[Callable[[], None]]] = {}  # What to do when a call ends,
        self._held: dict[Call[Any], list[Callable[[], None]]] = {}  # and when it ends or is sent.
        self._arriving: dict[Call[Any], asyncio.Event] = {}  # The calls whose changes are being fetched.
        self._dependents: dict[Call[Any], list[Call[Any]]] = {}
        self._depths: dict[Call[Any], int] = {}  # For each dependent, the length of the chain that it gets as an input.
        self._chain_max = CHAIN_MIN
        self._last_adopted: Call[Any] | None = None
        self._oldest: TaskFiles | None = None  # No call is sent with an older version.
        self._has_arrived = False  # With one worker, whether that version may lack a change.
        self._uploading = 0  # The number of calls that are sent right after the uploads of their new versions.

    @property
    def reserved(self) -> int:
        """The number of calls that count as being on the cluster, although they have no task there."""
        return self._uploading + len(self._arriving) * self.is_serial

    def holds_back(self, call: Call[Any], retry: Callable[[], None]) -> bool:
        """Settle which files the call gets, or return True and call `retry` later. Raises ValueError or OSError.

        If the files of an argument have been refused, return True and set the call's `files_error` instead.
        """
        request = call.request
        assert request is not None
        before, call.is_copied = request.files, False
        if before is None and self._directory.copies:
            request.files = self._for(request, with_arrived=True)
        if request.awaited and self._awaits_argument(call, request, retry):
            return True
        if self._has_arrived or self._oldest is not None:
            self._catch_up(request)
        if request.files is not before:  # The uploads of the new version are posted actions, and come first.
            call.has_files, call.lineage = call.has_files or before is not None, request.lineage
            self._uploading += 1
            self._job.thread.post(self._after_upload, retry)
            return True
        call.is_copied = request.files is not None and request.files.is_copied
        if call.is_copied and request.awaited:
            self._depths[call] = 1 + max(self._depths.get(each, 0) for each in request.awaited)
            for each in request.awaited:
                self._dependents.setdefault(each, []).append(call)
        self._wake(self._held, call)
        return False

    def _awaits_argument(self, call: Call[Any], request: CallRequest, retry: Callable[[], None]) -> bool:
        pending = [each for each in request.awaited if not each.done()]
        is_copied = request.files is not None and request.files.is_copied
        for each in reversed(pending):
            is_near = self._is_named or self._depths.get(each, 0) < self._chain_max
            if not (is_copied and is_near and _passes_files(each)) and (request.files or not _is_in_place(each)):
                self._held.setdefault(each, []).append(retry)
                return True
        call.files_error = next(filter(None, (each.files_error for each in request.awaited if each.done())), None)
        if call.files_error is not None:
            return True
        self._refresh(request)
        request.awaited = pending
        for each in pending:  # An input lacks the changes that the version of its call has.
            if each.request is not None and _is_older(request.files, each.request.files):
                request.files = each.request.files
        return False

    def _catch_up(self, request: CallRequest) -> None:
        if self._has_arrived and request.files is not None:
            self._oldest, self._has_arrived = self._for(request, with_arrived=True), False
        if (files := request.files) is not None and (oldest := self._oldest) is not None and _is_older(files, oldest):
            is_alike = (files.may_stay, files.is_view) == (oldest.may_stay, oldest.is_view)
            request.files = oldest if is_alike else self._for(request, with_arrived=True)

    def require(self, files: TaskFiles) -> bool:
        """Send no more calls with an older version. Return whether that is news."""
        if is_new := self._oldest is None or _is_older(self._oldest, files):
            self._oldest = files
        return is_new

    def _after_upload(self, retry: Callable[[], None]) -> None:
        self._uploading -= 1
        retry()
        self.on_room()

    def _refresh(self, request: CallRequest) -> None:
        """Give a request a new version if one of its arguments has ended since, and may have changed files."""
        ended = [each for each in request.awaited if each.done()]
        if request.files is not None and any(each.has_files or not each.is_copied for each in ended):
            for versions in self._directory.versions:
                versions.suspect_all()
            request.files = self._for(request, with_arrived=True)

    def _for(self, request: CallRequest, *, with_arrived: bool) -> Any:
        return self._directory.for_call(is_cached=bool(request.identity), with_arrived=with_arrived)

    def on_end(self, call: Call[Any]) -> None:
        if self._directory.is_mixed:
            for versions in self._directory.versions:
                versions.suspect_all()
        if self._dependents or self._depths:
            self._dependents.pop(call, None)
            self._depths.pop(call, None)
        if self._directory.copies:
            self._chain_max = CHAIN_MIN if call.arrival else min(self._chain_max + 1, CHAIN_MAX)
            self._has_arrived |= self.is_serial and (
                call in self._arriving or not (call.is_copied or call.is_ranged or call.is_range)
            )
        self._wake(self._waiters, call)
        self._wake(self._held, call)

    def _wake(self, waiters: dict[Call[Any], list[Callable[[], None]]], call: Call[Any]) -> None:
        for retry in waiters.pop(call, ()) if waiters else ():
            self._job.thread.post(retry)

    def dependents_of(self, call: Call[Any]) -> set[Call[Any]]:
        """Return the unfinished calls that have got a call's change as an input, directly or through others."""
        found, newest = set[Call[Any]](), {call}
        while newest := {it for each in newest for it in self._dependents.get(each, ()) if not it.done()} - found:
            found |= newest
        return found

    def after(self, calls: Iterable[Call[Any]], action: Callable[[], None]) -> None:
        """Run the action once all these calls have ended."""
        if pending := [each for each in calls if not each.done()]:
            self._waiters.setdefault(pending[-1], []).append(lambda: self.after(pending, action))
        else:
            action()

    # --- The order of arrival ---

    @property
    def arriving(self) -> list[Call[Any]]:
        return list(self._arriving)

    def awaits_files(self, call: Call[Any]) -> bool:
        """Return whether the call has seen a change that has not been applied."""
        awaited = call.request.awaited if call.request is not None else ()
        return any(each in self._arriving or each.has_files for each in awaited)

    def begin_arrival(self, call: Call[Any]) -> list[Call[Any]]:
        """Return the calls whose changes come first. Those of earlier scripts arrive in the order of their ends."""
        self._arriving[call] = asyncio.Event()
        if call.request is not None:
            return list(call.request.awaited)
        before, self._last_adopted = self._last_adopted, call
        return [before] if before is not None else []

    def end_arrival(self, call: Call[Any]) -> None:
        self._arriving.pop(call).set()
        self.on_room()

    def after_dependents(self, call: Call[Any], action: Callable[[], None]) -> None:
        """Run the action once no call needs this call's change as an input any more."""
        self.after(self._dependents.pop(call, ()), action)

    async def wait_for(self, calls: Iterable[Call[Any]]) -> None:
        for each in calls:
            if each in self._arriving:
                await self._arriving[each].wait()


def _passes_files(call: Call[Any]) -> bool:
    """A result from the cache, or one that several machines must agree on, has no piece PASSED."""
    request = call.request
    return call.is_copied and request is not None and not request.identity and request.options["quorum"] == 1


def _is_older(files: TaskFiles | None, other: TaskFiles | None) -> bool:
    return files is not None and other is not None and files.number < other.number


def _is_in_place(call: Call[Any]) -> bool:
    return call.request is not None and call.request.files is None
