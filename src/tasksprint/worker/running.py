"""What a running call can do besides returning: `tasksprint.report`, `checkpoint` and `restored`.

A task has one checkpoint, but it may run several of the user's functions. So the checkpoint records its *place*: the
item of a chunk, range or batch, and the *section* of that item. Each `restored` begins a section, unless it is one of
several that a function calls before a checkpoint. In a later attempt, the places before the recorded one run from their
beginning. A function that is called inside another one's section has no checkpoints, and neither do nested calls and
Dask tasks (`without_checkpoints`).

Reports are numbered, and a checkpoint holds the count. The caller can thus tell which reports of a retry are new. A
checkpoint also repeats the last few reports, in case their client dies before the caller has read them.
"""

import os
import pickle
import sys
import threading
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from types import FrameType
from typing import TYPE_CHECKING, Any, NamedTuple

from tasksprint.observer.muting import unobserved
from tasksprint.pickling import blobs, by_value
from tasksprint.sdk import machine_faults, seeding
from tasksprint.sdk.files import File
from tasksprint.trees.scope import is_below_any
from tasksprint.worker import report_values
from tasksprint.worker.caller_code.main import ResultPickler
from tasksprint.worker.current_call import Puts, current
from tasksprint.worker.directory import ScriptDirectory

if TYPE_CHECKING:
    from tasksprint.sdk.task_context import TaskContext
    from tasksprint.worker.process import CallFiles

REPEATED_REPORT_BYTES = 4 << 10  # The total size of the latest reports that a checkpoint includes.
FILE = "checkpoint"


def report(**values: Any) -> None:
    """Publish values from inside a running call, for example `tasksprint.report(epoch=3, loss=0.3)`.

    The caller reads them from the future's `reported` and `reports`, or with `Executor.as_reported`. Outside a call,
    this function only checks the values.

    Parameters:
        **values: Numbers (including NaN), strings, booleans, None, or lists and dictionaries of these. NumPy scalars
            and arrays become Python numbers and lists.

    Raises:
        TypeError: A value has another type.
        ValueError: The values take more than 2,000 bytes as JSON.
    """
    text = report_values.encode(values)
    with _lock:
        if _call is not None and not _call.is_muted:
            _call.report(text)


def checkpoint(state: Any) -> None:
    """Save the state of a running call. If the call runs again after a failure, `restored` returns that state.

    The state is pickled at once and stored in the background, so a call whose machine dies may resume from an earlier
    checkpoint. If the disk is full, the state is not saved, and the job's log says so. Outside a call, this function
    does nothing.

    Parameters:
        state: Any picklable value.

    Raises:
        PicklingError: The state cannot be pickled.
        RuntimeError: This kind of call cannot have checkpoints, for example because it is a nested call.
    """
    with _lock:
        if _call is not None:
            _call.checkpoint(state, sys._getframe(1))


def restored(default: Any = None) -> Any:
    """Return the state that an earlier attempt of the running call passed to `checkpoint`.

    Parameters:
        default: The value to return if there is no such state, as in the first attempt or outside a call.

    Returns:
        A copy of the state, or `default`.
    """
    with _lock:
        return default if _call is None else _call.restored(default, sys._getframe(1))


class _Saved(NamedTuple):
    """The contents of a call's checkpoint."""

    state: Any
    item: int  # The position of the item that saved the state, if the call runs several.
    nested_calls: int  # The number of nested calls so far, which determines the seeds of later ones.
    report_count: int
    last_reports: list[str]
    files: Any = None  # The pack with the call's change.
    files_checksum: bytes = b""
    section: int = 0
    sites: Sequence[int] = ()
    generators: Mapping[str, Any] = {}  # The states of the global random generators that the call has drawn from.
    range_item: int = 0  # In a range, the seed of the item.
    uses: bytes | None = None  # With `resume=`, what the call has used until then.
    puts: Sequence[tuple[int, int, int]] = ()  # The spans of the items that it has put into the script's queues.


class _Section:
    """The part of an item that one `restored` has begun."""

    def __init__(self) -> None:
        self.number = 0
        self.sites: list[int] = []  # The instructions of the function from which it has called `restored`.
        self._known: Sequence[int] | None = None  # All of them, once the section has a checkpoint.
        self._frame: FrameType | None = None  # The function.
        self._inner: FrameType | None = None  # A function below that one, which has called `restored` too.

    def begin(self, frame: FrameType) -> bool:
        """Handle a call of `restored`, and return whether its function has checkpoints."""
        if frame is not self._frame and _is_below(frame, self._frame):
            self._inner = self._inner if _is_below(frame, self._inner) else frame
            return False
        site = frame.f_lasti
        if frame is not self._frame or site in self.sites or (self._known is not None and site not in self._known):
            self.number += self._frame is not None
            self.sites, self._known, self._frame, self._inner = [], None, frame, None
        self.sites.append(site)
        return True

    def resume(self, sites: Sequence[int]) -> None:
        self._known = sites or None

    def takes(self, frame: FrameType) -> bool:
        """Handle a call of `checkpoint`, and return whether it belongs to this section."""
        if _is_below(frame, self._inner):
            return False
        self._known, self._inner = self.sites, None
        return True


def _loaded(piece: str | bytes | File) -> tuple[str, Any]:
    if isinstance(piece, bytes):
        return blobs.loads(memoryview(bytearray(piece)))
    return blobs.read_text(piece) if isinstance(piece, str) else blobs.read_file(piece, own=True)


def _is_below(frame: FrameType | None, outer: FrameType | None) -> bool:
    while frame is not None and outer is not None and frame is not outer:
        frame = frame.f_back
    return frame is not None and frame is outer


class RunningCall:
    """The reports and checkpoints of the task that this node is running."""

    def __init__(self, work: TaskContext) -> None:
        self._work = work
        self.is_muted = False  # Whether reports are dropped, because no future could show them.
        self.refusal = ""  # The reason why checkpoints are impossible at the moment, or "".
        self._item, self._section, self._seed, self._range_item = 0, _Section(), work.seed, 0
        self.files: CallFiles | None = None
        self.uses_checkpoints = False
        self.earlier: str | bytes = b""  # The checkpoint that the call has saved in a range.
        self.report_count = 0
        self._last_reports: deque[str] = deque()
        self._last_reports_bytes = 0
        self._restored_place = 0, 0
        self._has_resumed = False

    def begin_item(self, position: int) -> None:
        self._item = position
        if self.uses_checkpoints:
            self._section = _Section()

    def begin_range_item(self, seed: int) -> None:
        """A range ends with the first item that uses checkpoints, so no other has saved one in this attempt."""
        self._item, self._seed, self._range_item = 0, seed, seed

    def report(self, text: str) -> None:
        self.report_count += 1
        self._work.report(self.report_count, text)
        self._last_reports.append(text)
        self._last_reports_bytes += len(text)
        while self._last_reports_bytes > REPEATED_REPORT_BYTES:
            self._last_reports_bytes -= len(self._last_reports.popleft())

    def checkpoint(self, state: Any, frame: FrameType) -> None:
        if self.refusal:
            raise RuntimeError(f"tasksprint.checkpoint() cannot be used here: {self.refusal}")
        self.uses_checkpoints = True
        # The checkpoint of a later place stays, which this attempt has yet to reach.
        if not self._section.takes(frame) or (self._item, self._section.number) < self._restored_place:
            return
        with unobserved():
            files = None if self.files is None else self.files.for_checkpoint()
            uses = None if current.recorder is None else current.recorder.so_far()
        puts = [] if current.puts is None else [list(map(tuple, current.puts.spans()))]
        if current.flush_queues is not None:  # No later run puts these items again.
            current.flush_queues()
        saved = (
            state, self._item, current.nested_count, self.report_count, list(self._last_reports),
            *((None, b"") if files is None else (pickle.PickleBuffer(files), blobs.checksum(files, []))),
            self._section.number, self._section.sites, seeding.drawn_states(), self._range_item, uses, *puts,
        )  # fmt: skip
        try:
            pickled, buffers = by_value.dumps(saved, ResultPickler)
        except Exception as error:
            raise by_value.pickling_error(f"the checkpoint, of type {type(state).__name__},", error) from None
        try:
            if blobs.is_small(pickled, buffers):
                self._work.checkpoint(blobs.text(blobs.VALUE, pickled))
            else:
                blobs.write_file(self._work.folder() / FILE, blobs.VALUE, pickled, buffers)
                self._work.checkpoint(File(FILE))
        except OSError as error:
            if not machine_faults.is_disk_error(error):
                raise
            reason = machine_faults.describe(error, self._work.job_folder)
            self._work.log(f"the checkpoint could not be saved: {reason}")

    def restored(self, default: Any, frame: FrameType) -> Any:
        if self.refusal:
            return default
        self.uses_checkpoints, piece = True, self._work.restored or self.earlier
        if not self._section.begin(frame) or not piece:
            return default
        if (place := (self._item, self._section.number)) < self._restored_place:
            return default
        saved = _Saved(*_loaded(piece)[1])
        if saved.range_item not in (0, self._seed):
            return default
        # The client has verified the checkpoint before the node started, but the files go to the user unread.
        if saved.files is not None and blobs.checksum(saved.files, []) != saved.files_checksum:
            self._work.log("the checkpoint is damaged, so the call starts from the beginning")
            return default
        if (saved.item, saved.section) != place:
            self._restored_place = saved.item, saved.section
            return default
        if not self._has_resumed:
            with unobserved():
                has_files = self.files is None or saved.files is None or self.files.restore(saved.files)
            if not has_files:
                self._work.log("the checkpoint has files of another machine, so the call starts from the beginning")
                return default
            seeding.continue_from(saved.generators)
            if saved.puts:
                current.puts = current.puts or Puts()
                current.puts.continue_from(saved.puts)
        if current.recorder is not None:
            current.recorder.continue_from(saved.uses)
        self._restored_place, self._has_resumed = place, True
        self._section.resume(saved.sites)
        current.nested_count = max(current.nested_count, saved.nested_calls)
        if saved.report_count > self.report_count:
            missed = saved.last_reports[self.report_count - saved.report_count :]
            self.report_count = saved.report_count - len(missed)
            for text in missed:
                self.report(text)
        return saved.state


_call: RunningCall | None = None
# A call's threads may report too. The lock ensures that they send nothing after the task has ended.
_lock = threading.RLock()


def begin(work: TaskContext, *, refusal: str = "") -> RunningCall:
    """Direct the reports and checkpoints of this process to the current task, until `end`."""
    global _call
    _call = RunningCall(work)
    _call.refusal = refusal
    return _call


def end() -> None:
    global _call
    with _lock:
        _call = None


@unobserved()
def changes(most_bytes: int = sys.maxsize) -> bytes | None:
    """Return the pack with what the running call has changed in a copy of the directory, or None if it is too large."""
    files = _call and _call.files
    return files.change_so_far(most_bytes) if isinstance(files, ScriptDirectory) else b""


@unobserved()
def add_changes(seen: bytes, packs: list[bytes]) -> None:
    """Make the changes of nested calls that have run in other tasks, and have seen the change `seen`."""
    if packs and isinstance(files := _call and _call.files, ScriptDirectory):
        files.add_changes(seen, packs)


def has_copy_at(path: str) -> bool:
    """Return whether a path of the script leads to a whole copy, in which the call may write."""
    copy = getattr(_call and _call.files, "copy", None)
    return copy is not None and copy.has(path) and copy.local(path) == path and is_below_any(path, copy.scope.writable)


def start_item(position: int) -> None:
    """Attribute the following checkpoints to the item at this position among those that the call runs in order."""
    if _call is not None and not _call.refusal:
        _call.begin_item(position)


@contextmanager
def without_checkpoints(reason: str, *, mutes: bool = False) -> Iterator[None]:
    """Inside the block, make `checkpoint` raise a RuntimeError with this reason, and `restored` return its default.

    With `mutes`, reports are dropped too.
    """
    call = _call
    if call is None:
        yield
        return
    before = call.refusal, call.is_muted
    call.refusal, call.is_muted = reason, call.is_muted or mutes
    try:
        yield
    finally:
        call.refusal, call.is_muted = before


def _forget_after_fork() -> None:
    """Put a forked child outside the call, because only the node's own process may write to its client."""
    global _call, _lock
    _call, _lock = None, threading.RLock()


os.register_at_fork(after_in_child=_forget_after_fork)
