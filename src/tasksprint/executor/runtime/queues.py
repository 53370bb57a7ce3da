"""Fills the script's `multiprocessing` queues with what calls on other machines put (see `worker.queues`)."""

import atexit
import logging
import pickle
import secrets
import select
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from multiprocessing.synchronize import SEM_VALUE_MAX  # type: ignore[attr-defined]
from queue import Full, Queue
from typing import Any

from xxhash import xxh3_64_intdigest

from tasksprint.executor.runtime.delivered_items import DeliveredItems
from tasksprint.executor.runtime.thread import SessionThread
from tasksprint.pickling import blobs
from tasksprint.worker.current_call import Sender
from tasksprint.worker.letters.sending import Letter
from tasksprint.worker.queues import DONE, FULL, UNBOUNDED, Item, ScriptsQueue

PAUSE_S = 0.0002
UNREAD_S = 1.0  # The end of the script does not wait for a queue from which nothing is read for this long.
_logger = logging.getLogger("tasksprint")


class LentQueues:
    def __init__(self, thread: SessionThread, *, is_named: bool) -> None:
        self._thread, self._is_named = thread, is_named
        # Under the lock:
        self._keys: dict[object, str] = {}
        self._queues: dict[str, Any] = {}
        # The session's thread:
        self._delivered = DeliveredItems()
        self._putting: dict[Sender, threading.Thread] = {}  # The latest thread that still has items of each call.

    def reduce(self, queue: Any) -> Any:
        """Return the reduction of a queue, or of a manager's proxy for one. Any thread may call this."""
        identity = (queue._token.address, queue._token.id) if hasattr(queue, "_token") else id(queue)
        with self._thread.lock:
            if identity not in self._keys:
                self._keys[identity] = key = secrets.token_hex(8)
                self._queues[key] = queue
                if hasattr(queue, "_buffer"):
                    _buffered.append(queue)
            # A proxy does not show the size of its queue, and a `SimpleQueue` has none.
            may_be_full = hasattr(queue, "_token") or getattr(queue, "_maxsize", SEM_VALUE_MAX) < SEM_VALUE_MAX
            return ScriptsQueue, (self._keys[identity], self._is_named, may_be_full)

    def receive(self, letter: Letter, answer: Callable[[bytes], None]) -> None:
        """Put the items that are new, in a thread because a queue may be full, and then answer."""
        items = [Item(*each) for each in pickle.loads(letter.arguments)]
        items = [each for each in items if each.key in self._queues]  # The others are for an earlier script.
        new = [each for each in items if self._admit(each)]
        # A repeated item may still be waiting for room, and the later items and the result must not overtake it.
        senders = {each.sender for each in items if any(each.sender) and each.timeout_s is None}
        earlier = [self._putting[each] for each in senders if each in self._putting]

        def deliver() -> None:
            for each in earlier:
                each.join()
            self._thread.post(finish, _put_all([(self._queues[each.key], each) for each in new]))

        def finish(outcome: bytes) -> None:
            for item in new:
                if item.timeout_s is not None and outcome != FULL and any(item.sender):
                    self._delivered.add(item.sender, item.spans, _digest(item))
            for sender in senders:
                if self._putting.get(sender) is thread:
                    del self._putting[sender]
            answer(outcome)

        thread = threading.Thread(target=deliver, name="tasksprint-queue", daemon=True)
        self._putting |= dict.fromkeys(senders, thread)
        thread.start()

    def _admit(self, item: Item) -> bool:
        """Return whether an item is new. One that may find the queue full is not recorded until it has been put."""
        if not any(item.sender):
            return True
        known = item.sender, item.spans, _digest(item)
        if (is_repeated := self._delivered.is_repeated(*known)) or item.timeout_s is None:
            self._delivered.add(*known)
        return not is_repeated


def _digest(item: Item) -> int:
    """Equal pickles count as equal items. A looser comparison could take a new item for a repeated one."""
    return xxh3_64_intdigest(item.blob, int(item.key, 16))


def _put_all(items: list[tuple[Any, Item]]) -> bytes:
    """Return the answer to a letter. An item with a timeout is alone in its letter."""
    outcome = DONE
    for queue, item in items:
        try:
            value = blobs.loads(memoryview(bytearray(item.blob)))[1]
        except Exception:
            _logger.exception("an item that a call has put into a queue cannot be loaded")
            continue
        with suppress(ValueError, OSError, EOFError):  # The script has closed the queue, or stopped its manager.
            outcome = _put(queue, value, item.timeout_s)
    for queue in {id(each): each for each, _ in items if hasattr(each, "_buffer")}.values():
        with suppress(ValueError, OSError):
            _await_feeder(queue)
    return outcome


def _put(queue: Any, value: Any, timeout_s: float | None) -> bytes:
    if timeout_s is None:
        queue.put(value)
        return DONE
    kinds = getattr(getattr(queue, "_manager", None), "_registry", None)  # Only a proxy that the script has made.
    if kinds and kinds[queue._token.typeid][0] is Queue:
        with suppress(ValueError):  # `Queue.put` refuses a negative timeout only if the queue has a `maxsize`.
            queue.put(value, True, -1)
            return UNBOUNDED
    try:
        queue.put(value, timeout_s > 0, timeout_s)
    except Full:
        return FULL
    return DONE


def _await_feeder(queue: Any) -> None:
    """Wait until `get_nowait` would find the items: the queue's thread is idle, or its pipe is full."""
    (poll := select.poll()).register(queue._writer, select.POLLOUT)
    while _is_feeding(queue) and poll.poll(0):
        time.sleep(PAUSE_S)


def _is_feeding(queue: Any) -> bool:
    feeder = vars(queue)["_thread"]
    return feeder is not None and feeder.is_alive() and not queue._notempty._waiters


_buffered: list[Any] = []


@atexit.register  # This runs before the handler of `multiprocessing`, which would wait for ever.
def _abandon_unread() -> None:
    """A pool's workers would have been killed with the items that nobody reads."""
    for queue in _buffered:
        left, since_s = len(queue._buffer), time.monotonic()
        while _is_feeding(queue):
            if len(queue._buffer) != left:
                left, since_s = len(queue._buffer), time.monotonic()
            elif time.monotonic() > since_s + UNREAD_S:
                queue.cancel_join_thread()
                break
            time.sleep(PAUSE_S)
