"""The data that an Executor has on the cluster: it uploads the user's data, and releases what nobody can ask for."""

import contextlib
import itertools
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from tasksprint import limits
from tasksprint.basics.progress_line import ProgressLine
from tasksprint.executor.pickling.pickles import Pickled, Shared
from tasksprint.executor.pickling.spare_memory import Region, claim
from tasksprint.executor.pickling.spool import Spool
from tasksprint.executor.runtime import task_builder
from tasksprint.executor.runtime.job import ExecutorJob
from tasksprint.executor.runtime.open_calls import OpenCalls
from tasksprint.pickling import blobs, shared_memory
from tasksprint.submitter.errors import ClusterError
from tasksprint.view.operations import StartTask
from tasksprint.wire.content import piece_checksum, piece_digest
from tasksprint.wire.credentials import Holder
from tasksprint.wire.results import FilePart

if TYPE_CHECKING:
    from tasksprint.basics.once import Once
    from tasksprint.executor.pickling.primitives import Lender
    from tasksprint.executor.runtime.queues import LentQueues
    from tasksprint.submitter.large_uploads import LargeUploads

# Each release of results costs a log entry, so the results of garbage-collected futures are released in batches, once
# their number exceeds DROPPED or their size exceeds DROPPED_BYTES.
DROPPED, DROPPED_BYTES = 20_000, 4 * limits.MIB
# The limits on the data that is kept after the script has stopped using it. Beyond them, the oldest is released.
KEPT_BYTES, KEPT_UPLOADS = 256 * limits.MIB, 10_000


class StoredData:
    """Uploads and releases data. A named Executor keeps its data for later ones, unless the data is private."""

    queues: Once[LentQueues]

    def __init__(self, job: ExecutorJob, open_calls: OpenCalls) -> None:
        self._job, self._open = job, open_calls
        self.is_local, self.is_temporary, self.variables = job.is_local, job.backend.is_temporary, job.backend.variables
        self.is_named = bool(job.settings.name)
        self.spool = Spool(lambda: self._new_file()[1]) if self.is_temporary else None
        self.cleanups: list[Callable[[], None]] = [self.spool.close] if self.spool else []  # For the session's end.
        # Any thread, without the lock, because finalizers drop futures:
        self.numbers = itertools.count(1)
        self.lender: Lender | None = None
        self._private: set[int] = set()
        self._dropped: deque[int] = deque()  # The tasks whose futures have been garbage collected.
        self._dropped_bytes = 0
        self._is_release_posted = False
        # The session's thread:
        self._spare_uploads = SpareUploads()
        # For the task of each logged datum: its start, or else the task of the copy that `task_without_slot` has made.
        self._logged: dict[int, StartTask | int] = {}

    # --- Any thread ---

    @property
    def is_guest(self) -> bool:
        return not self.is_local and Holder(self._job.cluster.result().connection.identity.secret).own().is_guest

    def lend(self, primitive: Any) -> Any:
        """Reduce an object of `multiprocessing`. Return NotImplemented if the workers cannot use it.

        Those that end with the script can use all. Others can put items into a queue.
        """
        if not self.is_temporary:
            return self.queues().reduce(primitive) if shared_memory.is_queue(primitive) else NotImplemented
        from tasksprint.executor.pickling.primitives import Lender

        if self.lender is None:
            self.lender = lender = Lender()
            self.cleanups.append(lender.close)
        return self.lender.reduce(primitive)

    def give(self, pickled: Pickled) -> Shared:
        """Upload data to the cluster. It is copied immediately, so the caller may modify the original."""
        shared, parts = self._new_data(pickled), blobs.file_parts(blobs.VALUE, pickled.data, pickled.buffers)
        shared.size = sum(map(len, parts))
        # A local client would write the data to the same disk, and a named Executor keeps all that it has sent.
        if not (self.is_local or self.is_named):
            shared.room = claim(shared.path.parent, shared.size) or _in_memory(Region(parts))
        if not isinstance(shared.room, FilePart):
            pickled.write(shared.path)
        self._job.thread.post(self._start_upload, shared)
        return shared

    def scratch_file(self) -> Path:
        """Return an unused path for `give_file` or `own_file`."""
        return self._new_file()[1]

    def own_file(self, path: Path) -> Shared:
        """Return an object that removes the file when it is dropped."""
        return Shared(self, -int(path.name), path, Pickled(b"", []))

    def give_file(self, path: Path, marks: Sequence[int]) -> Shared:
        """Upload a file as it is, with a progress bar if it is large. See `LargeUploads.put`."""
        shared, bar = self.own_file(path), None
        if (size := path.stat().st_size) > limits.MIB:
            self.cleanups.append((bar := ProgressLine("sending files", size)).close)
        self._job.thread.post(self._start_upload, shared, marks, bar)
        return shared

    def log(self, pickled: Pickled, *, is_secret: bool = False) -> Shared:
        """Send data through the replicated log, so that the cluster can recover it without the caller."""
        shared = self._new_data(pickled)
        shared.is_secret = is_secret
        self._job.thread.post(self._log, shared, pickled.blob)
        return shared

    def write(self, pickled: Pickled) -> str:
        """Write data to a file that the nodes of a temporary local cluster can read, and return its location."""
        path = self._new_file()[1]
        pickled.write(path)
        return blobs.location(str(path), 0, path.stat().st_size, pickled.digest())

    def owns(self, handle: object) -> bool:
        """Return whether a future or an upload belongs to this Executor."""
        owner = getattr(handle, "owner", None)
        return owner is self or owner is self._open.owner

    def forget(self, shared: Shared) -> None:
        """Release uploaded data that no call needs any more."""
        if not self._job.thread.is_forked:
            self._job.thread.post(
                self._release_upload, shared.task, _remove_file(shared.path) or shared.size, shared.room
            )

    def dropped(self, task: int, size: int) -> None:
        """Release the result of a future that has been garbage collected, once enough of them have accumulated."""
        if self._job.settings.name and task not in self._private:
            return
        self._private.discard(task)
        self._dropped.append(task)
        self._dropped_bytes += size
        if (self._dropped_bytes > DROPPED_BYTES or len(self._dropped) > DROPPED) and not self._is_release_posted:
            self._is_release_posted = True
            self._job.thread.post(self._release_dropped)

    def _new_data(self, pickled: Pickled) -> Shared:
        number, path = self._new_file()
        return Shared(self, -number, path, pickled)

    def _new_file(self) -> tuple[int, Path]:
        self._open.check_open()
        number = next(self.numbers)
        return number, self._job.cluster.result().folder / str(number)

    # --- The session's thread ---

    @cached_property
    def _uploads(self) -> LargeUploads:
        from tasksprint.submitter.large_uploads import LargeUploads

        job = self._job
        uploads = LargeUploads(job.calls, job.clients, job.cluster.result().connection.identity, is_local=job.is_local)
        uploads.at_end = job.adopt
        return uploads

    def mark_private(self, tasks: Iterable[int]) -> None:
        """Record that no later Executor can need these uploads or results."""
        self._private.update(tasks)

    def task_without_slot(self, task: int) -> int:
        """Return a task with the same result that needs no slot, if `task` holds logged data, or else `task` itself.

        An actor needs such data to recover, while calls that wait for the actor may occupy all slots.
        """
        found, calls = self._logged.get(task, task), self._job.calls
        if isinstance(found, StartTask):
            calls.start(copy := replace(found, task=calls.next_task, cores=0))
            found = self._logged[task] = copy.task
        return found

    def _log(self, shared: Shared, blob: str) -> None:
        shared.task = self._job.calls.next_task
        self._logged[shared.task] = start = task_builder.data_task(shared.task, blob, is_secret=shared.is_secret)
        self._job.calls.start(start)

    def _start_upload(self, shared: Shared, marks: Sequence[int] = (), bar: ProgressLine | None = None) -> None:
        async def put() -> None:
            with contextlib.suppress(ClusterError, OSError):  # The calls that need this data will fail.
                source = shared.room if isinstance(shared.room, FilePart) else shared.path
                shared.task = await self._uploads.put(source, marks, bar)

        thread = self._job.thread
        thread.hold()  # The actions that are posted later may need the upload's task number.
        thread.in_background(put()).add_done_callback(lambda _: thread.resume())

    def _release_upload(self, task: int, size: int, room: object = None) -> None:
        if isinstance(copy := self._logged.pop(task, None), int):
            self._release_upload(copy, size)
        if task in self._private:
            self._private.remove(task)
            self._job.calls.release([task])
        elif task and not self._job.settings.name:
            # A local cluster has only one client, so its results are not lost with a machine.
            self._job.calls.release([task] if self.is_local else self._spare_uploads.add(task, size, room))

    def _release_dropped(self) -> None:
        self._dropped_bytes, self._is_release_posted = 0, False
        self._job.calls.release([self._dropped.popleft() for _ in range(len(self._dropped))])


class SpareUploads:
    """Keeps the latest unused uploads, because a lost result that was computed from one may have to be recomputed."""

    def __init__(self) -> None:
        self._kept: deque[tuple[int, int, object]] = deque()  # The task, size and room of each upload, oldest first.
        self._bytes = 0

    def add(self, task: int, size: int, room: object = None) -> list[int]:
        """Keep an upload if it fits, and return the tasks of those that must be released now."""
        if not 0 < size <= KEPT_BYTES:
            return [task]
        self._kept.append((task, size, room))
        self._bytes += size
        released = []
        while self._bytes > KEPT_BYTES or len(self._kept) > KEPT_UPLOADS:
            oldest, oldest_size, _ = self._kept.popleft()
            self._bytes -= oldest_size
            released.append(oldest)
        return released


class _InMemory(FilePart, gc=False):
    region: Region | None = None


def _in_memory(region: Region) -> _InMemory:
    data, place = region.contents(), Path(region.path)
    about = region.size, piece_digest(data), True
    return _InMemory(*about, path=place, checksum=piece_checksum(data), start=region.start, region=region)


def _remove_file(path: Path) -> int:
    """Delete an upload's file and return its size, or 0 if the data was sent through the log and has no file."""
    try:
        size = path.stat().st_size
        path.unlink()
    except FileNotFoundError:
        return 0
    return size
