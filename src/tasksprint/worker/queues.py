"""A worker's stand-in for a queue of `multiprocessing` on another machine. `executor.runtime.queues` is the other end.

As in the real queue, a thread sends the items. Each letter has those that are waiting, and is answered once they are in
the script's queue. A call neither ends nor saves a checkpoint before that, so no item is lost with a machine. The
script drops what a call repeats when it runs again (`executor.runtime.delivered_items`).

A `put` that may raise `Full` sends a letter of its own and waits for the answer, since only the script's queue knows.
"""

import math
import os
import pickle
import threading
from functools import partial
from queue import Full
from typing import Any, NamedTuple, NoReturn

from tasksprint.basics import refusals
from tasksprint.limits import MIB
from tasksprint.pickling import blobs, by_value
from tasksprint.worker.caller_code.main import ResultPickler
from tasksprint.worker.current_call import Puts, Sender, Span, current
from tasksprint.worker.letters import sending

WAITING_BYTES = 16 * MIB  # `put` blocks while more than this is waiting to be sent.
ONLY_PUT = (
    "a call on another machine can only put items into the script's multiprocessing queue, and cannot use {}(): "
    "read the queue in a thread of the script, pass the items as arguments, or let an actor hold them"
)
# The answers to a letter. The last says that its only item is in a queue that can never be full.
DONE, FULL, UNBOUNDED = b"done", b"full", b"unbounded"


class Item(NamedTuple):
    """It travels as a plain tuple. Legacy: a script of release 0.8 takes only the first four fields."""

    key: str  # That of the queue.
    sender: Sender
    position: int  # The number of items that this run has put before.
    blob: bytes
    spans: tuple[Span, ...] = ()  # The sender's history before this item.
    timeout_s: float | None = None  # How long the script waits for room in the queue.


class ScriptsQueue:
    """Stands for a queue of the script. `outlives_script` is true for a named Executor."""

    def __init__(self, key: str, outlives_script: bool, may_be_full: bool | None = None) -> None:
        """Legacy: `may_be_full` is None if the script has release 0.8."""
        self._key, self._outlives_script, self._may_be_full = key, outlives_script, may_be_full

    def put(self, obj: Any, block: bool = True, timeout: float | None = None) -> None:
        limit_s, may_be_full = timeout if block else 0.0, self._may_be_full and self._key not in _feeder.unbounded
        limit_s = min(max(limit_s, 0.0), threading.TIMEOUT_MAX) if may_be_full and limit_s is not None else None
        pickled = by_value.dumps(obj, partial(ResultPickler, outlives_caller=self._outlives_script))
        item = Item(self._key, (0, 0), 0, b"".join(blobs.file_parts(blobs.VALUE, *pickled)), (), limit_s)
        _feeder.add(item, self._outlives_script, fields=4 if self._may_be_full is None else len(item))

    def put_nowait(self, obj: Any) -> None:
        self.put(obj, False)

    def close(self) -> None:
        """Do nothing, because later calls share this object."""

    cancel_join_thread = close

    def join_thread(self) -> None:
        _feeder.flush()

    def __getattr__(self, name: str) -> Any:
        if name not in ("get", "get_nowait", "empty", "full", "qsize", "task_done", "join"):
            raise AttributeError(f"'Queue' object has no attribute {name!r}")
        return partial(_refuse, name)


def _refuse(method: str, *_: object, **__: object) -> NoReturn:
    error = RuntimeError(ONLY_PUT.format(method))
    raise refusals.marked(error) if any(current.sender) else error  # An initializer's failure is never unread.


class _Feeder:
    """Sends the items of one process, in order."""

    def __init__(self) -> None:
        self.unbounded: set[str] = set()  # The keys of the queues that have given that answer.
        self._changed = threading.Condition()
        self._waiting: list[tuple[Any, ...]] = []
        self._own = threading.local()  # Its `added` is that of the feeder after the thread's latest item.
        self._bytes = self._added = self._sent = 0
        self._is_sending = False
        self._patience_s = math.inf
        self._is_abandoned = False  # Whether a named Executor's script has ended, and its queues with it.
        self._error: Exception | None = None

    def add(self, item: Item, outlives_script: bool, fields: int) -> None:
        """Give an item its sender, and send that many of its fields. Raises Full."""
        if self._is_abandoned:
            return
        self._patience_s = sending.SILENCE_S if outlives_script else math.inf
        if os.getpid() != current.process:  # A child of the call may end without running any handler.
            self._send([item[:fields]])
        elif item.timeout_s is None:
            self._append(item, fields)
        else:
            with self._changed:  # The items of other threads may be waiting for room, and need not come first.
                self._changed.wait_for(lambda: self._sent >= getattr(self._own, "added", 0))
                numbered = _numbered(item)
            self._send([numbered[:fields]])

    def _append(self, item: Item, fields: int) -> None:
        with self._changed:
            self._changed.wait_for(lambda: self._bytes <= WAITING_BYTES)
            self._waiting.append(_numbered(item)[:fields])
            self._bytes, self._added = self._bytes + len(item.blob), self._added + 1
            self._own.added, current.flush_queues = self._added, self.flush
            if not self._is_sending:
                self._is_sending = True
                threading.Thread(target=self._run, name="tasksprint-queue", daemon=True).start()

    def flush(self) -> None:
        """Wait until the script has the items that have been put so far. Raise if it cannot be reached."""
        with self._changed:
            added = self._added
            self._changed.wait_for(lambda: self._sent >= added)
            error, self._error = self._error, None
        if error is not None:
            raise error

    def _run(self) -> None:
        items = list[tuple[Any, ...]]()
        while True:
            with self._changed:
                self._sent += len(items)
                items, self._waiting, self._bytes = self._waiting, [], 0
                self._is_sending = bool(items)
                self._changed.notify_all()
            if not items:
                return
            try:
                self._send(items)
            except Exception as error:
                self._error = error

    def _send(self, items: list[tuple[Any, ...]]) -> None:
        work, letter = current.task, pickle.dumps(items)
        announce = sending.announce if os.getpid() == current.process else lambda: None
        answer = sending.ask_if_present(work.job_folder, sending.PUT, letter, self._patience_s, announce)
        if answer == FULL:
            raise Full
        if answer == UNBOUNDED:
            self.unbounded.add(items[0][0])
        if answer is None:
            if self._patience_s == math.inf:
                raise sending.no_script()
            self._is_abandoned = True


def _numbered(item: Item) -> Item:
    puts = current.puts = current.puts or Puts()
    spans, puts.count = puts.spans(), puts.count + 1
    return Item(item.key, current.sender, spans[-1].end, item.blob, spans, item.timeout_s)


_feeder = _Feeder()
