"""Collects, stores and serves the job outputs that this client retains after the job has ended.

The client downloads the outputs as a submitter would, a few jobs at a time. The coordinators tell it where each output
currently is, which may be the client that computed it or another client that retains a copy.
"""

import asyncio
import contextlib
import logging
import os
import shutil
from collections.abc import AsyncIterator, Callable
from pathlib import Path

from tasksprint.basics import codec
from tasksprint.client.core import effects
from tasksprint.client.core.client import ClientCore
from tasksprint.client.data.warrants import Warrants
from tasksprint.client.runtime import Runtime
from tasksprint.storage.remover import Remover
from tasksprint.storage.retained_outputs import RetainedFile, RetainedOutputStore
from tasksprint.storage.unreadable import set_aside
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.errors import ClusterError
from tasksprint.submitter.job_watch import Outcome, follow
from tasksprint.submitter.outputs import CannotWrite
from tasksprint.transfer.fetch import Fetcher, FetchFailed
from tasksprint.wire import messages as wire
from tasksprint.wire.results import Piece

_logger = logging.getLogger(__name__)

CONCURRENT_JOBS = 4
# How long to wait after failing to replace a damaged output with another client's copy. Without this pause, two clients
# with damaged copies would request the file from each other in a tight loop.
REPAIR_PAUSE_S = 10.0
# A fixed value that is sent in place of the result's digest when this client serves a retained output of an ended job.
KEPT = codec.digest(b"kept")


class OutputStore:
    """The retained outputs on this client's disk."""

    def __init__(self, runtime: Runtime, warrants: Warrants, folder: Path, remover: Remover) -> None:
        self._runtime, self._warrants = runtime, warrants
        self._kept = RetainedOutputStore(folder)
        self._remover = remover
        self._loop = asyncio.get_running_loop()
        self._download_slots = asyncio.Semaphore(CONCURRENT_JOBS)
        self._in_flight: dict[str, asyncio.Task[None]] = {}
        self._repairs: dict[Path, asyncio.Task[None]] = {}
        # Maps a job id to the (task, key) pairs of its outputs that are damaged and not yet repaired.
        self.damaged_outputs: dict[str, set[tuple[int, str]]] = {}
        self.performers: dict[type, Callable[..., None]] = {
            effects.KeepOutputs: self.keep,
            effects.DropOutputs: lambda effect: self.drop(effect.job_id),
            effects.KeepOnly: lambda effect: self.only(effect.jobs),
        }

    # --- Effects requested by the core ---

    def keep(self, effect: effects.KeepOutputs) -> None:
        if effect.job_id in self._in_flight:
            return
        size = self._kept.size(effect.job_id)
        if size is not None:
            if damaged := self._kept.damaged(effect.job_id):
                self.damaged_outputs[effect.job_id] = damaged
            if not effect.known:
                self._notify_core(lambda core: core.kept.stored(effect.job, size))
        elif effect.known:
            self._notify_core(
                lambda core: core.kept.store_failed(
                    effect.job, "lost", "the retained output files are missing or have changed"
                )
            )
        else:
            self._in_flight[effect.job_id] = self._loop.create_task(self._collect(effect))

    def drop(self, job_id: str) -> None:
        task = self._in_flight.pop(job_id, None)
        if task is not None:
            task.cancel()
        self._delete(job_id)

    def _delete(self, job_id: str) -> None:
        """Delete the job's directory in the background, or at once if a full disk prevents moving it aside."""
        self.damaged_outputs.pop(job_id, None)
        self._remover.remove([self._kept.forget(job_id)])
        shutil.rmtree(self._kept.folder(job_id), ignore_errors=True)

    def only(self, jobs: tuple[str, ...]) -> None:
        for job_id in self._kept.others(set(jobs)):
            self.drop(job_id)

    def close(self) -> None:
        for task in (*self._in_flight.values(), *self._repairs.values()):
            task.cancel()

    def _notify_core(self, what: Callable[[ClientCore], None]) -> None:
        what(self._runtime.core)
        self._runtime.soon()

    # --- Collecting outputs ---

    async def _collect(self, effect: effects.KeepOutputs) -> None:
        job, job_id = effect.job, effect.job_id
        try:
            async with self._download_slots:
                size = await self._download(job_id)
        except CannotWrite as error:
            kind, reason = "disk", str(error)
        except OSError as error:
            kind, reason = "disk", f"cannot store the job's outputs: {error.strerror or error}"
        except ClusterError as error:
            kind, reason = "lost", str(error)
        except _NoSuchPiece as error:
            kind, reason = "missing_key", str(error)
        else:
            del self._in_flight[job_id]
            self._notify_core(lambda core: core.kept.stored(job, size))
            return
        self._in_flight.pop(job_id, None)
        self._delete(job_id)
        self._notify_core(lambda core: core.kept.store_failed(job, kind, reason))

    async def _download(self, job_id: str) -> int:
        """Download the job's outputs to disk and return their total size in bytes."""
        folder = self._kept.folder(job_id)
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(mode=0o700, parents=True)
        async with self._connections() as (connection, fetcher):
            outcome = await follow(connection, job_id, folder, fetcher, keeps=True)
        if outcome.state != "done":
            raise _NoSuchPiece(outcome.error)
        return await self._loop.run_in_executor(None, self._complete, outcome)

    @contextlib.asynccontextmanager
    async def _connections(self) -> AsyncIterator[tuple[ClusterConnection, Fetcher]]:
        connection = ClusterConnection(list(self._runtime.core.session.search.coordinators), self._runtime.identity)
        fetcher = Fetcher(self._runtime.identity, warrants=self._warrants)
        try:
            yield connection, fetcher
        finally:
            fetcher.close()
            with contextlib.suppress(asyncio.CancelledError):
                await connection.close()

    def _complete(self, outcome: Outcome) -> int:
        """Mark the outputs as complete and return their size. This runs in a thread, as there may be many files."""
        files = listed(outcome)
        self._kept.complete(outcome.job_id, files)
        return sum(file.size for file in files)

    # --- Serving outputs ---

    def piece(self, message: wire.Fetch) -> Piece | None:
        """Return the requested output of an ended job, or None if this client does not retain it."""
        found = self._kept.find(message.job_id, message.task, message.key)
        if found is None:
            return None
        path, file = found
        return Piece(file.size, file.digest, True, path=path, checksum=file.checksum)

    def damaged(self, message: wire.Fetch) -> None:
        """Start repairing the requested output, whose file was found to be damaged."""
        found = self._kept.find(message.job_id, message.task, message.key)
        if found is None:
            return
        path, file = found
        if path not in self._repairs:
            self._mark(message.job_id, file, is_damaged=True)
            self._repairs[path] = self._loop.create_task(self._repair(message.job_id, path, file))

    def _mark(self, job_id: str, file: RetainedFile, *, is_damaged: bool) -> None:
        outputs = self.damaged_outputs.pop(job_id, set()) - {(file.task, file.key)}
        if is_damaged:
            outputs.add((file.task, file.key))
        if outputs:
            self.damaged_outputs[job_id] = outputs
        self._kept.record_damaged(job_id, outputs)

    async def _repair(self, job_id: str, path: Path, file: RetainedFile) -> None:
        repaired = False
        with contextlib.suppress(ClusterError, OSError):
            async with self._connections() as (connection, fetcher):
                repaired = await repair(connection, fetcher, job_id, file, path)
        if repaired:
            self._mark(job_id, file, is_damaged=False)
        else:
            _logger.warning("%(path)s is damaged, and no intact copy could be fetched", {"path": path})
            await asyncio.sleep(REPAIR_PAUSE_S)
        del self._repairs[path]


class _NoSuchPiece(Exception):
    """The job lists an output that does not exist, or the job ended unsuccessfully during the download."""


def listed(outcome: Outcome) -> list[RetainedFile]:
    """Return the job's output files without duplicates. A scheduler may list an output twice."""
    rows = zip(outcome.update.outputs, outcome.files, outcome.pieces, strict=True)
    files = {
        (output.task, output.key): RetainedFile(
            output.task, output.key, path.name, piece.size, piece.digest, piece.checksum
        )
        for output, (_, path), piece in rows
    }
    return list(files.values())


# --- Repairing a damaged output ---
#
# Files are repaired one by one, because the other outputs in the same directory may be the only intact copies left.


async def repair(connection: ClusterConnection, fetcher: Fetcher, job_id: str, file: RetainedFile, path: Path) -> bool:
    """Replace the file at `path` and set the damaged one aside. Return False if no client has an intact copy.

    Raises:
        ClusterError: The coordinators could not be queried for the holders of the output.
        OSError: The file could not be replaced.
    """
    update = await connection.watch(job_id, 0)
    # Any client that holds one of the job's retained outputs holds them all, so try each such client.
    addresses = {address for output in update.outputs for _, address in output.holders}
    new = path.with_name(f"{path.name}.new")
    try:
        for address in sorted(addresses):
            piece = await _fetch(fetcher, address, job_id, file, new)
            if piece is not None and piece.digest == file.digest:
                await asyncio.get_running_loop().run_in_executor(None, _sync, new)
                set_aside(path, "its content has changed; another client's copy replaces it")
                new.replace(path)
                return True
        return False
    finally:
        new.unlink(missing_ok=True)


async def _fetch(fetcher: Fetcher, address: str, job_id: str, file: RetainedFile, new: Path) -> Piece | None:
    try:
        return await fetcher.get(address, lambda number: wire.Fetch(number, job_id, file.task, 0, file.key), file=new)
    except FetchFailed:
        return None


def _sync(path: Path) -> None:
    with path.open("rb") as file:
        os.fsync(file.fileno())
