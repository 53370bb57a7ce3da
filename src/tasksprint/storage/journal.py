"""The write-ahead log in which a replica durably records its promises and accepted entries.

`append` encodes a block on the event loop and passes it to the syncer, a thread that performs one synced write without
the GIL (native/syncer.py). Appends that arrive while a block is in flight are queued and written together as the next
block. This is group commit: the load determines the group size, and an idle journal adds no delay.

The syncer signals completion by making a descriptor readable, and the journal then calls `on_durable` with the number
of the last write. Each append also checks for completion, so that a busy event loop does not leave the disk idle. Only
the callback waits for the next loop iteration. A `quiet` write is written in the same way, but does not wake the loop
on completion unless `request_notification` is called.

Slow operations each run in their own thread (`_ThreadJob`): creating a segment, storing a received snapshot and
finishing a rotation. Appends queue behind them as they do behind a block. The event loop therefore never waits for the
disk, except in `close`, because the leader's heartbeats go through that loop and a disk can stall for seconds.

Invariants:
- At most one block or thread job is in flight (`_in_flight`), and only its thread touches the segment files.
- Writes reach the disk in the order of `append`. `on_durable(n)` is called only when n and all earlier writes are
  durable.
- A write is contained in one block, so after a crash it is either complete or absent.
- After a failed write or sync, nothing is reported as durable again. The state of the page cache is unknown after a
  failed sync, so a retry cannot help, and the process must exit (`on_failure`).

Rotation replaces the log with a snapshot and the records that a fresh journal must start with. The snapshot may be
large, so a separate thread writes it while the old segments stay in use. Records appended meanwhile go to the old
segment and are also carried over. Once the snapshot is durable, a new segment with the given and the carried records is
created atomically, and only then are the old files removed.

A crash before that step leaves the complete old journal, including the recent appends. A crash after it leaves the new
journal. The two must therefore be equivalent, which holds when a replica compacts its own log. A rotation that changes
the journal's meaning takes a write number. It blocks all later appends, and `on_durable` reports its completion.
"""

import asyncio
import contextlib
import os
from collections import deque
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import NamedTuple

from msgspec import Struct

from tasksprint.basics.snapshot_chunks import SnapshotChunks
from tasksprint.limits import MIB
from tasksprint.storage import recovery
from tasksprint.storage.disk import BlockSyncer, Disk, Work
from tasksprint.storage.errors import Corrupt, JournalFailed, StorageError
from tasksprint.storage.segments import Segments

ADOPT_RETRY_S = 1  # The interval between attempts to mark a copied directory as the original.
GROUP_BYTES = 2 * MIB  # Queued writes are combined into one block until their total size exceeds this limit.


class _Write(Struct):
    """One call of `Journal.append`."""

    number: int
    records: list[bytes]
    quiet: bool = False
    snapshot: tuple[int, SnapshotChunks] | None = None


class _Rotation(Struct, eq=False):
    """One call of `Journal.rotate`."""

    index: int
    records: list[bytes]
    write: int
    done: Callable[[], None] | None
    snapshot: _ThreadJob  # The thread job that writes the snapshot.


class _SnapshotWritten(Struct):
    """An item in the write queue. It signals that a rotation's snapshot is on disk, so the rotation can finish."""

    rotation: _Rotation


class _Block(Struct):
    """The block that the syncer is writing."""

    number: int  # The number of the last write in the block.
    records: list[bytes]
    size: int


class _Unsynced(NamedTuple):
    """A write that is not durable yet, and the event loop time at which it was appended."""

    write: int
    appended_s: float


class _ThreadJob:
    """Runs slow work in a background thread, then calls `ended` on the event loop unless the loop is closed."""

    def __init__(self, disk: Disk, work: Callable[[], None], ended: Callable[[_ThreadJob], None]) -> None:
        self._disk = disk
        self.ended = ended
        self.error: Exception | None = None
        self._work = work
        self._in_flight: Work | None = None

    def start(self, loop: asyncio.AbstractEventLoop) -> None:
        def run() -> None:
            try:
                self._work()
            except Exception as error:
                self.error = error
            with contextlib.suppress(RuntimeError):  # The event loop is already closed, so no callback is needed.
                loop.call_soon_threadsafe(self.ended, self)

        self._in_flight = self._disk.thread(run)

    def wait(self) -> None:
        """Wait until the work is done, and re-raise its exception if it failed."""
        assert self._in_flight is not None
        self._in_flight.join()
        if self.error is not None:
            raise self.error


_Job = _Write | _Rotation | _SnapshotWritten


class Journal:
    """A replica's durable records and snapshots.

    Call `open`, then `start` on the event loop, then `append` and `rotate` from that loop only, and finally `close`.
    """

    def __init__(
        self, disk: Disk, folder: Path, cluster: str, replica: int, lock: int, found: recovery.Recovered
    ) -> None:
        self._disk = disk
        self.folder = folder
        self.records = found.records
        self.snapshot = found.snapshot
        self.torn = found.torn  # True if recovery discarded an incomplete, unacknowledged write.
        self.number = int.from_bytes(found.chain.salt[:6], "little") or 1  # A random id that identifies this journal.
        self.is_original = disk.is_stamped(folder / recovery.STAMP)  # False if the directory appears to be a copy.
        # If this journal replaced a damaged one, a message that names the damage and where the old files were moved.
        # Otherwise empty.
        self.damage = ""
        self.syncs = 0
        self._lock = lock
        self._rotations = 0  # The number of rotations that were requested and have not finished.
        self._waiting: deque[_Job] = deque()
        self._unsynced: deque[_Unsynced] = deque()  # The writes that are not durable yet, oldest first.
        self._last = 0  # The number of the last write that was appended.
        self._durable = 0  # The number of the last write that is durable.
        self._notified = 0  # The last write number that was passed to `on_durable`.
        self._in_flight: _Block | _ThreadJob | None = None
        self._quiet = False  # True if the event loop will not be woken when the block being written completes.
        # The number of the last write that had been appended when `request_notification` was last called.
        self._awaited = 0
        self._rotation: _Rotation | None = None  # The rotation whose snapshot is being written.
        self._failed: Exception | None = None
        self._failure_reported = False
        self._closed = False
        self._segments = Segments(disk, folder, cluster, replica, found)
        self._loop: asyncio.AbstractEventLoop
        self._syncer: BlockSyncer | None = None

    @classmethod
    def open(
        cls, folder: Path, *, cluster: str, replica: int, disk: Disk | None = None, has_peers: bool = False
    ) -> Journal:
        """Lock and recover the journal in `folder`, creating the directory if necessary.

        With `has_peers`, other coordinators can restore the contents, so a damaged journal is moved aside and replaced
        with an empty one.

        Raises:
            InUse: Another process has locked the directory.
            ForeignData: The journal belongs to another coordinator, cluster or format version.
            Corrupt: The journal is damaged and `has_peers` is false.
            StorageError: The directory cannot be created, read or written.
        """
        disk = disk or Disk()
        disk.make_folder(folder)
        lock = disk.lock(folder / "lock")
        damage = ""
        try:
            try:
                found = recovery.recover(disk, folder, cluster, replica)
            except Corrupt as error:
                if not has_peers:
                    raise
                damage = f"{error.damage}; the damaged files are now in {recovery.put_aside(disk, folder)}"
                found = recovery.recover(disk, folder, cluster, replica)
            journal = cls(disk, folder, cluster, replica, lock, found)
            journal.damage = damage
            return journal
        except OSError as error:
            disk.close(lock)
            raise StorageError(
                f"{folder} cannot be used: {error}; check its owner, its permissions and the disk"
            ) from error
        except BaseException:
            disk.close(lock)
            raise

    def start(
        self,
        loop: asyncio.AbstractEventLoop,
        on_durable: Callable[[int], None],
        on_failure: Callable[[Exception], None],
    ) -> None:
        """Start the syncer. The callbacks are called on `loop`."""
        assert self._syncer is None
        self._loop = loop
        self._on_durable = on_durable
        self._on_failure = on_failure
        self._syncer = self._disk.syncer()
        loop.add_reader(self._syncer.fileno(), self._synced)

    def mark_diverged(self, jobs: Iterable[str] = ()) -> None:
        """Record that the state in this journal has diverged from the other coordinators, so that the next start moves
        the journal aside.

        The marker file lists `jobs`, and is moved with the journal. This blocks until it is durable.

        Raises:
            OSError: The marker cannot be written.
        """
        self._disk.create(self.folder / recovery.CONDEMNED, [f"{job}\n".encode() for job in jobs])

    def adopt(self) -> Work:
        """Mark a copied directory as the original, so that it is trusted from now on.

        Marking needs free space, unlike appending, and is retried until it succeeds. Without the mark, the coordinator
        could not vote after its next start while another coordinator is down.
        """
        is_marked: bool | None = None  # None until the thread has finished.

        def work() -> None:
            nonlocal is_marked
            try:
                self._disk.stamp(self.folder / recovery.STAMP)
            except OSError:
                is_marked = False
            else:
                is_marked = True

        def retry_if_failed() -> None:
            if is_marked or self._closed:
                return
            if is_marked is None:
                self._loop.call_later(ADOPT_RETRY_S, retry_if_failed)
            else:
                self.adopt()

        self.is_original = True
        self._loop.call_later(ADOPT_RETRY_S, retry_if_failed)
        return self._disk.thread(work)

    def append(
        self,
        write: int,
        records: list[bytes],
        snapshot: tuple[int, SnapshotChunks] | None = None,
        quiet: bool = False,
    ) -> None:
        """Queue `records` as write number `write`, which must be higher than all earlier ones.

        Parameters:
            snapshot: An (index, state) pair. It is made durable before the records and takes effect atomically with
                them.
            quiet: Allow `on_durable` to be delayed until a later write that is not quiet, or until the next
                `request_notification`.
        """
        assert write > self._last
        self._last = write
        self._unsynced.append(_Unsynced(write, self._loop.time()))
        self._push(_Write(write, records, quiet, snapshot))

    def rotate(
        self,
        snapshot_index: int,
        snapshot: SnapshotChunks,
        records: list[bytes],
        *,
        write: int = 0,
        is_whole: bool = False,
        done: Callable[[], None] | None = None,
    ) -> None:
        """Replace the log with a snapshot, followed by `records`.

        `records` must contain everything that a journal with this snapshot and no earlier log needs. Without `write`,
        the snapshot and the records must be equivalent to the current journal. With `write`, they replace it as one
        write with that number, and later appends wait. `done` is called on the event loop once the old files are
        removed. With `is_whole`, no file of an earlier snapshot is kept.
        """
        if write:
            assert write > self._last
            self._last = write
            self._unsynced.append(_Unsynced(write, self._loop.time()))
        self._rotations += 1
        thread_job = _ThreadJob(
            self._disk,
            lambda: self._segments.write_snapshot(snapshot_index, snapshot, is_whole=is_whole),
            self._snapshot_written,
        )
        self._push(_Rotation(snapshot_index, list(records), write, done, thread_job))

    def request_notification(self) -> None:
        """Have `on_durable` called for all writes so far that were appended with `quiet=True`, as soon as they are
        durable.
        """
        self._awaited = self._last
        self._enable_wakeup()
        self._notify()

    @property
    def rotating(self) -> bool:
        return self._rotations > 0

    def oldest_unsynced_ms(self) -> int:
        """Return how long the oldest write that is not yet durable has been waiting, or 0 if there is none."""
        self._collect()
        return int((self._loop.time() - self._unsynced[0].appended_s) * 1_000) if self._unsynced else 0

    def close(self) -> None:
        """Make all appended writes durable, unless the journal has failed, and close it. No more callbacks are made."""
        if self._closed:
            return
        self._closed = True
        if self._syncer is not None:
            self._finish(self._syncer)
            self._loop.remove_reader(self._syncer.fileno())
            self._syncer.close()
        # The snapshot thread must finish before another journal can open the directory.
        if self._rotation is not None:
            with contextlib.suppress(Exception):
                self._rotation.snapshot.wait()
        self._segments.close()
        self._disk.close(self._lock)

    def _finish(self, syncer: BlockSyncer) -> None:
        self._start_next()
        while (what := self._in_flight) is not None:
            if isinstance(what, _ThreadJob):
                with contextlib.suppress(Exception):
                    what.wait()
                what.ended(what)
            else:
                syncer.wait()
                self._collect()
        if self._failed is None:
            try:
                self._segments.finish()
            except OSError as error:
                self._fail(error)

    # --- Callbacks on the event loop ---

    def _synced(self) -> None:
        """Handle the syncer's descriptor becoming readable."""
        assert self._syncer is not None
        self._syncer.clear()
        self._collect()
        self._notify()

    def _notify(self) -> None:
        if self._closed:
            return
        if self._failed is not None:
            if not self._failure_reported:
                self._failure_reported = True
                self._on_failure(self._failed)
        elif self._notified < self._durable:
            self._notified = self._durable
            self._on_durable(self._durable)

    def _fail(self, error: Exception) -> None:
        what = f"{error.strerror}" if isinstance(error, OSError) and error.strerror else repr(error)
        self._failed = JournalFailed(
            f"writing the journal in {self.folder} failed ({what}): free some space or repair the disk, then restart"
        )
        self._failed.__cause__ = error

    # --- The write queue ---

    def _push(self, job: _Job) -> None:
        self._waiting.append(job)
        self._enable_wakeup()
        self._start_next()

    def _start_next(self) -> None:
        while self._waiting and self._in_flight is None and self._failed is None:
            job = self._waiting.popleft()
            if isinstance(job, _Write):
                self._begin_group(job)
            elif isinstance(job, _Rotation):
                self._begin_rotation(job)
            elif self._rotation is job.rotation:
                self._end_rotation(job.rotation)

    def _enable_wakeup(self) -> None:
        """Make the block in flight wake the event loop on completion, and process it if it has already completed."""
        if self._quiet and self._syncer is not None:
            self._quiet = False
            self._syncer.show(True)
        self._collect()

    def _begin_group(self, last: _Write) -> None:
        """Start writing `last` together with the writes queued after it, as one block.

        The block ends once it exceeds GROUP_BYTES, after a write that has a snapshot, or before a rotation.
        """
        # `request_notification` may have been called while this write was still queued. Its completion must then wake
        # the event loop.
        is_awaited = last.number <= self._awaited
        records, quiet = last.records, last.quiet and self._notified == self._durable and not is_awaited
        if self._waiting and last.snapshot is None:
            records = list(records)
            size = sum(map(len, records))
            while size <= GROUP_BYTES and last.snapshot is None and self._waiting:
                job = self._waiting[0]
                if not isinstance(job, _Write):
                    break
                last = job
                quiet = quiet and job.quiet
                self._waiting.popleft()
                records += last.records
                size += sum(map(len, last.records))
        if last.snapshot is None and self._segments.has_room(records):
            block = self._segments.block(records)
            self._in_flight = _Block(last.number, records, len(block))
            assert self._syncer is not None
            if quiet != self._quiet:
                self._quiet = quiet
                self._syncer.show(not quiet)
            self._syncer.begin(self._segments.descriptor, self._segments.end, block)
        else:
            snapshot, number = last.snapshot, last.number
            self._run_in_thread(lambda: self._segments.write(records, snapshot), lambda: self._count_sync(number))

    def _collect(self) -> None:
        """If the block in flight has completed, record the result and start the next queued job."""
        block = self._in_flight
        if not isinstance(block, _Block):
            return
        assert self._syncer is not None
        result = self._syncer.result()
        if result is None:
            return
        self._in_flight = None
        error_number, _ = result
        if error_number:
            self._fail(OSError(error_number, os.strerror(error_number)))
            return
        self._segments.wrote(block.size, block.records)
        self._count_sync(block.number)
        self._start_next()

    def _count_sync(self, number: int) -> None:
        self.syncs += 1
        self._note_durable(number)

    def _note_durable(self, number: int) -> None:
        self._durable = number
        # Drop the durable writes from the queue here instead of in `oldest_unsynced_ms`, which a follower never calls.
        while self._unsynced and self._unsynced[0].write <= number:
            self._unsynced.popleft()

    # --- Work in background threads ---

    def _run_in_thread(self, work: Callable[[], None], done: Callable[[], None]) -> None:
        def ended(thread_job: _ThreadJob) -> None:
            if self._in_flight is not thread_job:
                return  # `close` has already handled this job.
            self._in_flight = None
            if thread_job.error is not None:
                self._fail(thread_job.error)
            else:
                done()
                self._start_next()
            self._notify()

        thread_job = _ThreadJob(self._disk, work, ended)
        self._in_flight = thread_job
        thread_job.start(self._loop)

    def _begin_rotation(self, rotation: _Rotation) -> None:
        if self._rotation is not None:
            self._waiting.appendleft(rotation)
            self._end_rotation(self._rotation)
            return
        self._rotation = rotation
        self._segments.carry(rotation.records)
        rotation.snapshot.start(self._loop)
        if rotation.write:
            self._end_rotation(rotation)

    def _snapshot_written(self, thread_job: _ThreadJob) -> None:
        rotation = self._rotation
        if rotation is not None and rotation.snapshot is thread_job and not self._closed:
            self._waiting.append(_SnapshotWritten(rotation))
            self._start_next()

    def _end_rotation(self, rotation: _Rotation) -> None:
        def work() -> None:
            rotation.snapshot.wait()
            self._segments.rotate(rotation.index)

        def done() -> None:
            self._rotation = None
            self._rotations -= 1
            if rotation.write:
                self._note_durable(rotation.write)
            if rotation.done is not None and not self._closed:
                rotation.done()

        self._run_in_thread(work, done)
