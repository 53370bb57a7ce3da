"""A coordinator's files for jobs: unpacked scheduler programs, scheduler logs, and the archive of ended jobs.

All file operations run in order on one worker thread, never on the event loop. The leader's heartbeats and its replies
to new connections depend on the loop, and a file system may take seconds to create a file. The thread's backlog is
bounded: while it lags, log lines are dropped, and the log notes the gap.
"""

import asyncio
import contextlib
import shutil
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tasksprint.basics.names import folder_name
from tasksprint.coordinator.core.effects import ForgetJobs, KeepJob
from tasksprint.coordinator.requests.ended_jobs import without_values
from tasksprint.limits import JOB_LOG_BYTES, PROGRAM_CHUNK_BYTES
from tasksprint.storage import StorageError, ended_jobs
from tasksprint.storage.ended_jobs import EndedJobs
from tasksprint.storage.programs import unpack_program

_DROPPED = b"(lines are missing here: the disk was too slow for them)\n"


def printed(folder: Path, job_id: str) -> str:
    """Read the scheduler log of a running or ended job from a coordinator's directory, from another process."""
    with contextlib.suppress(OSError):
        return (folder / "jobs" / folder_name(job_id) / "scheduler.log").read_text()
    ended = EndedJobs(folder / "jobs")
    try:
        return ended.log(job_id).decode()
    finally:
        ended.close()


class JobFiles:
    """Runs file operations for jobs on a worker thread.

    Create it inside a running event loop. Callbacks run on that loop, and none runs after `close`.
    """

    def __init__(
        self, folder: Path, waiting_bytes: int = JOB_LOG_BYTES, calendar: Callable[[], float] = time.time
    ) -> None:
        self._folder = folder
        self._waiting_max = waiting_bytes
        self._waiting = 0  # The number of bytes of log text that the worker thread has not written yet.
        self._dropped: set[str] = set()  # The jobs whose log lines were dropped since their last written line.
        # The number of bytes that this process has appended to each job's log, by job id.
        self._sizes: dict[str, int] = {}
        self._loop = asyncio.get_running_loop()
        self._thread = ThreadPoolExecutor(1, "job files")
        self._closed = False
        self._ended = EndedJobs(folder, clock=calendar)  # Only the worker thread may use this.

    def program_folder(self, job_id: str) -> Path:
        return self._folder / folder_name(job_id) / "program"

    def unpack(self, job_id: str, program: bytes | None, done: Callable[[str], None]) -> None:
        """Create the job's directory and unpack its program there. `done` receives an error message, or ""."""
        folder = self.program_folder(job_id)

        def work() -> str:
            try:
                # Omit `parents=True`, so that a deleted data directory of the coordinator is not silently recreated.
                self._folder.mkdir(exist_ok=True)
                folder.mkdir(parents=True, exist_ok=True)
                if program is not None:
                    unpack_program(program, folder)
            except (StorageError, OSError) as error:
                return f"cannot unpack the job's program files: {error}"
            return ""

        self._submit(work, done)

    def remove_program(self, job_id: str) -> None:
        folder = self.program_folder(job_id)
        self._sizes.pop(job_id, None)
        self._submit(lambda: shutil.rmtree(folder, ignore_errors=True), lambda _: None)

    def log(self, job_id: str, text: str) -> None:
        """Append to the job's log, up to JOB_LOG_BYTES. A full or slow disk loses lines, but never fails the job."""
        size = self._sizes.get(job_id, 0)
        if size > JOB_LOG_BYTES:
            return
        data = text.encode("utf-8", "replace")
        if self._waiting + len(data) > self._waiting_max:
            self._dropped.add(job_id)
            return
        if job_id in self._dropped:
            self._dropped.discard(job_id)
            data = _DROPPED + data
        self._sizes[job_id] = size + len(data)
        self._waiting += len(data)
        path = self._log_path(job_id)

        def work() -> int:
            with contextlib.suppress(OSError), open(path, "ab") as file:
                file.write(data)
            return len(data)

        self._submit(work, self._written)

    def log_relayed(self, job_id: str, text: str) -> None:
        """Append to the log of a job whose scheduler may never have run on this coordinator."""

        def work() -> None:
            with contextlib.suppress(OSError):
                self._folder.mkdir(exist_ok=True)
                self._log_path(job_id).parent.mkdir(exist_ok=True)

        self._submit(work, lambda _: None)
        self.log(job_id, text)

    def _written(self, size: int) -> None:
        self._waiting -= size

    def read_log(self, job_id: str, offset: int, done: Callable[[bytes], None]) -> None:
        """Read up to PROGRAM_CHUNK_BYTES of the log from `offset`, after all pending appends. b"" marks the end."""
        path = self._log_path(job_id)

        def work() -> bytes:
            try:
                with open(path, "rb") as file:
                    file.seek(offset)
                    return file.read(PROGRAM_CHUNK_BYTES)
            except OSError:
                return self._ended.log(job_id)[offset : offset + PROGRAM_CHUNK_BYTES]

        self._submit(work, done)

    # --- The archive of ended jobs ---

    def keep(self, effect: KeepJob, done: Callable[[dict[str, int]], None]) -> None:
        """Move an ended job's record and log into the archive, and delete its directory.

        `done` receives the archive's usage statistics.
        """
        job_id, number = effect.job_id, effect.number
        path = self._log_path(job_id)
        self._sizes.pop(job_id, None)

        def work() -> dict[str, int]:
            if not self._ended.has(job_id, number):
                log = b""
                with contextlib.suppress(OSError):
                    log = path.read_bytes()
                self._ended.put(job_id, number, effect.record, log, effect.row)
            shutil.rmtree(path.parent, ignore_errors=True)
            return self._ended.usage()

        self._submit(work, done)

    def ended(self, job_id: str, done: Callable[[bytes | None], None]) -> None:
        """Pass the archived record of a job to `done`, or None if there is none."""
        self._submit(lambda: self._ended.record(job_id), done)

    def ended_rows(self, before: int, limit: int, done: Callable[[list[tuple[int, int, bytes, bytes]]], None]) -> None:
        """Pass up to `limit` archived jobs with numbers below `before` to `done` (see `EndedJobs.rows`)."""
        self._submit(lambda: self._ended.rows(before, limit), done)

    def forget(self, effect: ForgetJobs, done: Callable[[dict[str, int]], None]) -> None:
        """Delete jobs from the archive. `done` receives the archive's usage statistics."""

        def work() -> dict[str, int]:
            for job_id, user in effect.jobs:
                self._ended.remove(job_id, user)
            self._ended.flush_log()
            return self._ended.usage()

        self._submit(work, done)

    def upgrade_archive(self) -> None:
        """Legacy: erase the values of variables that releases up to 0.7 have archived."""
        if (self._folder / ended_jobs.NAME).exists():
            self._submit(lambda: self._ended.rewrite_once("hides_variables", without_values), lambda _: None)

    def move_archive(self, done: Callable[[None], None]) -> None:
        """Keep the archive under another name, because its jobs belong to a history that the cluster does not share."""
        self._submit(self._ended.move_aside, done)

    def expire(self, done: Callable[[dict[str, int]], None]) -> None:
        """Delete expired jobs from the archive. `done` receives the archive's usage statistics."""

        def work() -> dict[str, int]:
            self._ended.expire()
            return self._ended.usage()

        self._submit(work, done)

    def close(self) -> None:
        """Finish the pending file operations, and stop the thread."""
        self._closed = True
        self._thread.shutdown()
        self._ended.close()

    def _log_path(self, job_id: str) -> Path:
        return self._folder / folder_name(job_id) / "scheduler.log"

    def _submit[Value](self, work: Callable[[], Value], done: Callable[[Value], None]) -> None:
        def on_done(future: asyncio.Future[Value]) -> None:
            # `result` raises only if `work` has a bug. The event loop's exception handler then ends the daemon.
            value = future.result()
            if not self._closed:
                done(value)

        self._loop.run_in_executor(self._thread, work).add_done_callback(on_done)
