"""The end of a worker that has a copy: it counts as a last call, whose change stays on the machine for the script.

That holds however the worker ends, be it after `max_tasks_per_child`, with its actor, or at shutdown.
`wire.worker_ends` says how the script gets the change.
"""

import atexit
import fcntl
import os
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import IO

from tasksprint.trees.call_directory import CallDirectory
from tasksprint.worker import left_programs
from tasksprint.worker.file_requests import CHANGE, ENDS, ERROR

PROGRAMS_S = 10.0  # How long the programs that calls have left running may continue.
QUIET_S = 2.0  # A program counts as writing unless the copy has stayed the same for this long.
POLL_S, POLL_MAX_S = 0.002, 0.1
END_BIT = 1 << 30  # This distinguishes the id of the change from that of the worker's last call.
DIED = "a worker on {} has died before it had ended, so what it has written since its last call is lost"
FAILED = "what a worker on {} has written since its last call is lost: {}"
WRITING = (
    "the program {!r}, which a call has left running on {}, was still writing {} after {:g} s, so that is incomplete: "
    "wait for the program in the call, stop it before the shutdown, or let it write outside the script's directory"
)


class LastChange:
    def __init__(self, copy: CallDirectory, job_folder: str) -> None:
        """Create this before any of the user's code runs."""
        self._copy, self._folder = copy, f"{job_folder}/{ENDS}"
        self._own_pipes = left_programs.pipes_of([os.getpid()])
        self._handlers: int | None = None  # The number of exit handlers that imports have registered.
        self._forks = left_programs.fork_mark()  # As it was when no program was running.
        self._is_busy = self._was_busy = False  # Whether a thread or a program has outlasted this call, and any.
        copy.sentry.misses.may_be_searching = self._may_be_searching

    def before_call(self) -> None:
        """Prepare for a call or the initializer."""
        if self._handlers is None:
            self._handlers = atexit._ncallbacks()

    def before_packing(self) -> None:
        """What is running now may write after the call's change has been found, and end before `after_call`."""
        self._is_busy = _has_threads() or bool(self._programs())

    def after_call(self, *, has_more: bool) -> bool:
        """Return whether a thread, a program or an exit handler may still need the files that a call has written."""
        programs = self._programs()
        self._copy.pin(path for pid in programs for path in left_programs.used_by(pid))
        is_busy, self._is_busy = self._is_busy or bool(programs) or _has_threads(), False
        self._was_busy |= is_busy
        return is_busy or (not has_more and atexit._ncallbacks() != self._handlers)

    def _may_be_searching(self) -> bool:
        is_running = bool(self._programs())
        self._copy.sentry.follow()  # A program may have finished its search and ended since the last look.
        return is_running

    def _programs(self) -> list[int]:
        if (forks := left_programs.fork_mark()) is not None and forks == self._forks:
            return []
        found = left_programs.running(self._copy.prefix, in_namespace=bool(self._copy.mounted))
        self._forks = None if found else forks
        return found

    @contextmanager
    def collected(self, change: int) -> Iterator[None]:
        """Store all that has changed by the end of the block. `change` is the id for the worker's last call."""
        copy, host = self._copy, os.uname().nodename
        path = f"{self._folder}/{change & (END_BIT - 1):010}-{os.getpid()}"
        with _Error(path, DIED.format(host)) as error:
            # Once the block has closed a file, nothing tells that it was open for appending.
            for each in left_programs.written_by(os.getpid()):
                if each.appends:
                    copy.note_append(each.path)
            was_busy = self._was_busy or _has_threads() or bool(self._programs())
            copy.sentry.resume()
            yield
            copy.sentry.pause()
            try:
                error.text = self._wait_for_programs(host)
                if was_busy:
                    copy.suspect_all()
                store_pack(path + CHANGE, lambda stream: copy.write_change(stream, change | END_BIT))
            except (OSError, ValueError) as fault:
                error.text = FAILED.format(host, fault)

    def _wait_for_programs(self, host: str) -> str:
        """Return the error if one is still writing in the end."""
        if not (programs := self._programs()):
            return ""
        left_programs.close_pipes(left_programs.pipes_of(programs) - self._own_pipes)
        if self._have_ended(PROGRAMS_S - QUIET_S):
            return ""
        before = self._copy.stamps()
        if self._have_ended(QUIET_S) or not (programs := self._programs()):
            return ""
        after, copy = self._copy.stamps(), self._copy
        paths = [(pid, copy.inside(each.path)) for pid in programs for each in left_programs.written_by(pid)]
        paths += [(programs[0], it) for it in sorted({*before, *after}) if before.get(it) != after.get(it)]
        for pid, path in paths:
            if path:
                return WRITING.format(left_programs.name_of(pid), host, repr(copy.scope.shown(path)), PROGRAMS_S)
        return ""

    def _have_ended(self, limit_s: float) -> bool:
        until_s, pause_s = time.monotonic() + limit_s, POLL_S
        while (is_running := bool(self._programs())) and time.monotonic() < until_s:
            time.sleep(pause_s)
            pause_s = min(2 * pause_s, POLL_MAX_S)
        return not is_running


def _has_threads() -> bool:
    return threading.active_count() > 1 and sum(not each.daemon for each in threading.enumerate()) > 1


def store_pack(path: str, write: Callable[[Callable[[int], IO[bytes]]], None]) -> None:
    """Make a file appear whole, if `write` asks for a stream."""
    draft = f"{path}.draft"
    with ExitStack() as stack:
        streams: list[IO[bytes]] = []

        def open_stream(_: int) -> IO[bytes]:
            streams.append(stack.enter_context(open(draft, "wb")))
            return streams[0]

        write(open_stream)
    if streams:
        os.rename(draft, path)


class _Error:
    """The file with the error of a worker's end. It has `text` afterwards, or is gone if that is empty."""

    def __init__(self, path: str, text: str) -> None:
        self._path, self.text, self._descriptor = path, text, -1

    def __enter__(self) -> _Error:
        # The job may have ended, and its directory must not be created again.
        with suppress(OSError):
            with suppress(FileExistsError):
                os.mkdir(os.path.dirname(self._path), 0o700)
            self._descriptor = os.open(self._path, os.O_WRONLY | os.O_CREAT, 0o600)
            with suppress(OSError):  # Not every file system has locks.
                fcntl.lockf(self._descriptor, fcntl.LOCK_EX)
            os.rename(self._path, self._path + ERROR)
            self._write()
        return self

    def __exit__(self, *_: object) -> None:
        with suppress(OSError):
            if self.text:
                self._write()
            else:
                os.unlink(self._path + ERROR)
            os.close(self._descriptor)

    def _write(self) -> None:
        os.ftruncate(self._descriptor, os.pwrite(self._descriptor, self.text.encode(errors="replace"), 0))
