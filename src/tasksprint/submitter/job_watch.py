"""Follow a job's progress, fetch its outputs, and acknowledge that they were received."""

import asyncio
import contextlib
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Protocol

import msgspec
from msgspec import Struct

from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.errors import ClusterError, NotHeld
from tasksprint.submitter.outputs import CannotWrite, FetchFailure, Outputs
from tasksprint.transfer.fetch import Fetcher
from tasksprint.wire import messages as wire
from tasksprint.wire import queries
from tasksprint.wire.results import Piece

PROGRESS_MS = 100  # The interval between two polls of a running job.
STALL_S = 5.0  # A job that makes no progress for this long counts as stalled.


class Watcher(Protocol):
    """Receives the progress of a job that is being followed."""

    def update(self, update: wire.JobUpdate) -> None: ...

    def published(self, value: bytes) -> None:
        """Receive a value that the job has published, as JSON text."""

    def on_stall(self, report: dict[str, Any], troubles: Sequence[FetchFailure]) -> None:
        """Receive the status report of a stalled job, and the failures to fetch its outputs."""


class Outcome(Struct):
    """The outcome of a job. `values` is JSON text, and `files` are the outputs in the scheduler's order."""

    job_id: str
    state: str
    error: str
    values: bytes
    files: list[tuple[str, Path]]
    update: wire.JobUpdate
    pieces: list[Piece] = []  # The size and digest of each file.


class _FetchedOutputs(Struct):
    """The pages of outputs that have been fetched completely."""

    outputs: list[wire.Output] = []
    files: list[tuple[str, Path]] = []
    pieces: list[Piece] = []

    def add(self, page: list[wire.Output], fetched: Outputs) -> None:
        self.outputs += page
        self.files += fetched.in_order(page)
        self.pieces += [fetched.pieces[output.task, output.key] for output in page]


class _DamageReports:
    """Tracks which clients have reported that their copy of an output is damaged."""

    def __init__(self) -> None:
        # The error messages for each (task, key). Each message names its client, so the size of a set is the number of
        # clients that reported damage.
        self._reasons: dict[tuple[int, str], set[str]] = {}

    def check(self, job_id: str, outputs: Outputs) -> None:
        """Raise ClusterError if every connected holder of some output has reported a damaged copy."""
        for name, trouble in outputs.troubles.items():
            if trouble.kind == "damaged":
                reasons = self._reasons.setdefault(name, set())
                reasons.add(trouble.reason)
                if len(reasons) >= len(trouble.output.holders):
                    raise ClusterError(
                        f"output {name[1]!r} of job {job_id} is damaged on every connected client that keeps it: "
                        "submit the job again"
                    )


class StallDetector:
    """Detects that a job is making no progress, and reports the stall every STALL_S seconds while it lasts."""

    def __init__(self, now: float) -> None:
        self._seen: tuple[object, ...] = ()
        self._since = now

    def is_stalled(self, update: wire.JobUpdate, now: float, fetched: int = 0) -> bool:
        """Record an update, and return whether to report a stall now. `fetched` is the number of outputs received."""
        seen = (update.state, update.started, update.done, update.failed, update.read, fetched)
        if seen != self._seen:
            self._seen, self._since = seen, now
        if now - self._since < STALL_S:
            return False
        self._since = now
        return True


async def follow(
    connection: ClusterConnection,
    job_id: str,
    folder: Path,
    fetcher: Fetcher,
    watcher: Watcher | None = None,
    *,
    keeps: bool = False,
    explain_early: bool = False,
) -> Outcome:
    """Follow a job to its end, download its output files into `folder`, and return its outcome.

    Afterwards the cluster may discard the outputs, unless it retains them. A job may have very many outputs, so they
    are listed and fetched page by page. The update in the outcome lists all of them.

    Parameters:
        watcher: Receives progress updates, published values and stall reports.
        keeps: True if the caller is a client that retains the outputs for the cluster. Such a client reports the
            outcome itself, so this function neither acknowledges nor cancels the job.
        explain_early: Send the watcher a status report as soon as the first task exists, without waiting for a stall.

    Raises:
        ClusterError: The job is unknown, or its outputs cannot be obtained.
    """
    known = published = 0
    received, damage = _FetchedOutputs(), _DamageReports()
    outputs = Outputs(job_id, folder, fetcher)
    clock = asyncio.get_running_loop().time
    stall_detector, unknown = StallDetector(clock()), 0.0
    while True:
        update = await connection.watch(job_id, known, len(received.files), published)
        if update.state == "unknown":
            unknown = unknown or clock()
            await _check_job_exists(connection, job_id, clock() - unknown, may_query=not keeps)
            continue
        if update.state == "done" and update.files and not update.keepers:
            raise ClusterError(no_longer_held(update))
        unknown = 0.0
        if watcher is not None:
            watcher.update(update)
            for value in update.published:
                watcher.published(value)
        published = update.published_count
        if update.state in ("failed", "cancelled") or (update.state == "done" and not update.files):
            return Outcome(job_id, update.state, update.error, update.values, outputs.in_order(update.outputs), update)
        if update.state in ("finishing", "done"):
            await outputs.fetch(update.outputs, len(received.files))
            damage.check(job_id, outputs)
            fatal = outputs.fatal_failure(keeps=keeps)
            if fatal is not None:
                return await _give_up(connection, update, fatal, keeps=keeps)
            if outputs.complete(update.outputs):
                received.add(update.outputs, outputs)
                if len(received.files) < update.files:
                    known = 0
                    continue
                if update.state == "finishing" and not keeps:
                    await connection.answer(lambda request: wire.CollectedRequest(request, job_id))
                whole = msgspec.structs.replace(update, outputs=received.outputs)
                return Outcome(job_id, "done", "", update.values, received.files, whole, received.pieces)
        is_early = explain_early and update.started and update.state == "running"
        if stall_detector.is_stalled(update, clock(), len(outputs.files)) or is_early:
            explain_early = False
            await _report_stall(connection, update, outputs, watcher)
        # While fetches are in flight, ask for the job's state at once (0), instead of waiting for its next change.
        known = 0 if outputs.in_flight else update.number
        await asyncio.sleep(PROGRESS_MS / 1000)


async def wait_for_end(connection: ClusterConnection, job_id: str) -> wire.JobUpdate:
    """Return the job's last update once it is done, failed or cancelled. Its output files are not fetched."""
    clock = asyncio.get_running_loop().time
    known, unknown_since = 0, 0.0
    while True:
        update = await connection.watch(job_id, known)
        if update.state in ("done", "failed", "cancelled"):
            return update
        if update.state == "unknown":
            unknown_since = unknown_since or clock()
            await _check_job_exists(connection, job_id, clock() - unknown_since, may_query=True)
        else:
            known, unknown_since = update.number, 0.0
            await asyncio.sleep(PROGRESS_MS / 1000)


async def _report_stall(
    connection: ClusterConnection, update: wire.JobUpdate, outputs: Outputs, watcher: Watcher | None
) -> None:
    """Report a stall to the watcher. Raises NotHeld if no client with the retained outputs is connected."""
    if update.state == "done" and not any(output.holders for output in update.outputs):
        keepers = " and ".join(update.keepers)
        raise NotHeld(f"the outputs of job {update.job_id} are kept by {keepers}, not connected now: start it again")
    if watcher is not None:
        report = await connection.query(queries.JobStatus(update.job_id))
        watcher.on_stall(report, list(outputs.troubles.values()))


async def _check_job_exists(
    connection: ClusterConnection, job_id: str, unknown_for_s: float, *, may_query: bool
) -> None:
    """Handle a reply that says that the job is unknown. Raise ClusterError if it does not exist, or else pause.

    A coordinator answers `WatchJob` from its own state. A deposed leader that has not noticed yet may not know a job
    that the other coordinators have logged. A status query is confirmed by a majority, so its answer is authoritative.
    If the job exists, the caller retries `WatchJob` until the connection's timeout has passed.
    """
    if may_query:  # Clients are not authorized to query a job's status.
        await connection.query(queries.JobStatus(job_id))
    if unknown_for_s * 1000 > connection.patience_ms:
        raise ClusterError(f"the coordinators disagree on whether there is a job {job_id}: see `tasksprint status`")
    await asyncio.sleep(PROGRESS_MS / 1000)


async def _give_up(
    connection: ClusterConnection, update: wire.JobUpdate, fatal: FetchFailure, *, keeps: bool
) -> Outcome:
    """Return a failed outcome for a job whose outputs can never be fetched, and cancel the job to free its results.

    Raises CannotWrite instead if the cause is the local disk, and ClusterError if it is the transfer. The job then
    stays, because another machine may be able to fetch its outputs.
    """
    if fatal.kind == "mismatch":
        raise ClusterError(f"output {fatal.output.key!r} of job {update.job_id} cannot be fetched: {fatal.reason}")
    if fatal.kind == "disk":
        raise CannotWrite(fatal.reason)
    error = no_such_piece(fatal)
    if keeps:
        # The caller is a client that retains the job's outputs, and it reports the failure to the coordinators itself.
        return Outcome(update.job_id, "failed", error, b"", [], update)
    with contextlib.suppress(ClusterError):  # The job's error is more useful than a failure to cancel it.
        await connection.answer(lambda request: wire.CancelRequest(request, update.job_id))
    return Outcome(update.job_id, "failed", error, b"", [], update)


def no_longer_held(update: wire.JobUpdate) -> str:
    """Return the error message for a successful job whose outputs have been discarded."""
    which = "its output file is" if update.files == 1 else f"its {update.files} output files are"
    return (
        f"job {update.job_id} is done, but {which} no longer held: collected before, or discarded; "
        "submit the job again to recompute the output"
    )


def no_such_piece(trouble: FetchFailure) -> str:
    """Return the error message for a job whose scheduler named an output that its task did not produce."""
    output = trouble.output
    name = f" ({output.name})" if output.name else ""
    made = trouble.reason.removeprefix(f"task {output.task} has no piece {output.key!r}; ")
    return f"its output names piece {output.key!r} of task {output.task}{name}; {made}"
