"""Sends the items of `map` in batches.

A task that runs several consecutive items is called a *range*. Its node records each item's result or error in a file,
the *journal*. Items wait in a queue, and only a few tasks for each worker (the *window*) are on the cluster at a time.
The size of each range can therefore be chosen from the latest measurements. Ordinary calls wait in the same queue, so
that the order of submission is preserved.

An item belongs either to the queue or to one task. It returns to the front of the queue in these cases:

- Its range has stopped early, because it reached its time limit or its results became too large. With one worker, a
  range in a copy also stops after an item that changes files.
- Its range is held up by a slow item, or has crashed. The range's journal shows which items have not started.
- The item must be retried. It is then sent in a task of its own, and the cluster handles any further retries.
- The item has repeated a file's header (see `runtime.repeated_calls`).
"""

import asyncio
import itertools
import math
from collections import deque
from collections.abc import Sequence
from concurrent.futures import CancelledError
from concurrent.futures.process import BrokenProcessPool
from functools import partial
from operator import attrgetter
from typing import Any

from tasksprint.executor.call_counter import Tally
from tasksprint.executor.futures import Call
from tasksprint.executor.map import range_calls, range_sizes
from tasksprint.executor.map.items import PENDING, Item, ItemGroup
from tasksprint.executor.map.journal_readers import LocalJournals, RemoteJournals
from tasksprint.executor.map.range_calls import ItemsCall
from tasksprint.executor.outcomes import RecordFailed
from tasksprint.executor.pickling.pickles import Owner
from tasksprint.executor.runtime import crashed_files
from tasksprint.executor.runtime.call_runner import CallRunner
from tasksprint.executor.runtime.job import ExecutorJob
from tasksprint.executor.runtime.open_calls import OpenCalls
from tasksprint.submitter.caller_job import End
from tasksprint.view.vocabulary import Restart, split_failure

# The number of `map` tasks per worker that may be in flight, on a local and on a remote cluster.
LOCAL_WINDOW, REMOTE_WINDOW = 3, 6
ARGUMENTS_BYTES = 128 << 10  # No more items are added to a task once the total size of its arguments exceeds this.
# The sender checks for slow `map` tasks this many times during the period that one such task is allowed to run
# (`_limit_s`).
CHECKS_PER_LIMIT = 5
# The maximum pause between two requests for the progress of slow tasks on a remote cluster. The pause doubles after
# each request until it reaches this value.
REMOTE_PAUSE_MAX_S = 10.0


class RangeSender:
    """Sends the items of all maps, and keeps ordinary calls in order with them."""

    def __init__(self, job: ExecutorJob, open_calls: OpenCalls, runner: CallRunner, data: Owner) -> None:
        self._job, self._open, self._runner, self._data = job, open_calls, runner, data
        self._thread = job.thread
        self._journals = LocalJournals(job) if job.is_local else RemoteJournals(job, open_calls, runner)
        # Under the lock:
        self._submitted = 0  # The number of items.
        self._incoming: deque[Item] = deque()  # The items that have not reached the queue yet.
        self._cancels_all = False
        # The session's thread writes, and any thread reads:
        self._ended = 0  # The number of items.
        # The `map` tasks that have been sent and still have items that are neither finished nor requeued, oldest first.
        # Each has the weight that it adds to the limited total weight of tasks in flight (see `RangeSizer.share`).
        self._sent: dict[ItemsCall, int] = {}
        self._ranges: dict[ItemsCall, None] = {}  # The tasks in `_sent` that have several items.
        # The session's thread:
        self._queue: deque[Item | Call[Any]] = deque()
        self._window_used = 0
        self._journal_numbers = itertools.count(1)
        self._is_send_scheduled = self._is_watching = False

    # --- Any thread ---

    @property
    def workers(self) -> int:
        return self._job.workers

    @property
    def unfinished(self) -> int:
        """The number of items that have no outcome yet."""
        return self._submitted - self._ended

    def tally(self, name: str) -> Tally:
        return self._open.counter.tally(name)

    def submit(self, item: Item) -> None:
        with self._thread.lock:
            self._open.check_open()
            item.number = next(self._open.numbers) if item.ticket is None else item.ticket.number
            self._submitted += 1
            item.group.tally.submitted += item.weight
            self._incoming.append(item)
            self._thread.post(self._enqueue_incoming)

    def failed(self, name: str, error: Exception) -> Call[Any]:
        return self._open.failed(name, error)

    def cancel(self, group: ItemGroup, calls: Sequence[Call[Any]], *, kills: bool) -> None:
        """Cancel the items and the ordinary `calls` of a map that have not started, without waiting for the cluster.

        With `kills`, stop those that are running too.
        """
        if not self._thread.is_forked:
            with self._thread.lock:
                group.is_cancelled = True
            self._runner.cancellation.cancel_soon([call for call in list(self._sent) if call.group is group])
            self._stop_cancelled()
            self._runner.cancellation.cancel_soon(calls)
            if kills:
                self._thread.post(self._kill, group, calls)

    def _kill(self, group: ItemGroup, calls: Sequence[Call[Any]]) -> None:
        for call in [*calls, *(call for call in self._sent if call.group is group)]:
            if not call.done():
                self._runner.kill(call)

    def cancel_all(self) -> None:
        """Start no more items. The caller holds the lock."""
        self._cancels_all = True
        self._stop_cancelled()

    def _stop_cancelled(self) -> None:
        """Stop the running tasks whose items have been cancelled. `_send` drops those that are still queued."""
        for call in list(self._ranges):
            if call.group.is_cancelled or self._cancels_all:
                self._journals.stop(call.journal)
        self._thread.post(self._send)

    # --- The session's thread: sending ---

    def start_in_order(self, call: Call[Any]) -> None:
        """Start an ordinary call, or queue it behind the items that were submitted before it."""
        if (self._queue or self._must_keep_order()) and not _is_independent(call):
            self._queue.append(call)
            self._send_soon()
        else:
            self._runner.start(call)

    def _must_keep_order(self) -> bool:
        """Return whether sending must pause because a task with several items is still in flight.

        With a single worker, calls must run in the order of submission. A task with several items may stop early and
        return items to the queue, and those items must run before later ones.
        """
        return self.workers == 1 and bool(self._ranges)

    def _enqueue_incoming(self) -> None:
        if self._incoming:  # `fail_all` may have taken the item.
            self._queue.append(self._incoming.popleft())
            self._send_soon()

    def _send_soon(self) -> None:
        if not self._is_send_scheduled:
            self._is_send_scheduled = True
            self._thread.soon(partial(self._thread.post, self._send))

    def _send(self) -> None:
        """Send items and calls from the front of the queue, until the limit on tasks in flight is reached."""
        self._is_send_scheduled = False
        queue = self._queue
        window = range_sizes.FULL * self.workers * (LOCAL_WINDOW if self._job.is_local else REMOTE_WINDOW)
        while queue and not self._must_keep_order():
            first = queue[0]
            if not isinstance(first, Item):
                queue.popleft()
                self._runner.start(first)
            elif self._is_cancelled(first):
                self._drop_cancelled()
            elif self._window_used < window:
                self._send_items(*self._take_range())
            else:
                break

    def _is_cancelled(self, item: Item) -> bool:
        return (item.group.is_cancelled or self._cancels_all) and not item.has_run

    def _drop_cancelled(self) -> None:
        queue, dropped, error = self._queue, [], CancelledError()
        while queue and isinstance(item := queue[0], Item) and self._is_cancelled(item):
            queue.popleft()
            item.end(None, error)
            dropped.append(item)
        self._announce(dropped)

    def _take_range(self) -> tuple[list[Item], int]:
        """Take the items for the next task from the queue.

        Return the items, and the weight that their task adds to the limited total weight of tasks in flight.
        """
        queue: deque[Any] = self._queue
        first = queue[0]
        sizer, request = first.group.sizer, first.request
        most = min(sizer.size(len(queue), self.workers), len(queue))
        items, size = [queue.popleft()], first.size
        for _ in range(0 if first.is_alone else most - 1):
            item = queue[0]
            if type(item) is not Item or item.request is not request or item.is_alone or size > ARGUMENTS_BYTES:
                break
            items.append(queue.popleft())
            size += item.size
        is_cut_short = len(items) < most and size <= ARGUMENTS_BYTES
        return items, sizer.share(len(items), self.workers, is_cut_short=is_cut_short)

    def _send_items(self, items: list[Item], share: int) -> None:
        if len(items) == 1:
            request = range_calls.single_request(items[0], range_sizes.target_s(self.workers) / 2)
        else:
            journal = self._journals.name(next(self._journal_numbers))
            request = range_calls.range_request(items, self._job.settings.seed, journal, self._limit_s)
        call = ItemsCall(self._open.owner, items, request)
        call.sent_s = self._thread.loop.time()
        with self._thread.lock:
            if self._is_cancelled(items[0]):
                self._queue.extendleft(reversed(items))
                return
            self._sent[call] = share
            if call.journal:
                self._ranges[call] = None
            self._open.add(call, self._collect)
        self._window_used += share
        self._runner.start(call)
        if not self._is_watching:
            self._is_watching = True
            self._thread.in_background(self._watch())

    @property
    def _limit_s(self) -> float:
        return range_sizes.LIMIT * range_sizes.target_s(self.workers)

    # --- The session's thread: finished tasks ---

    def _collect(self, call: ItemsCall) -> None:
        """Pass an ended task's results or error on to its items, and requeue the items that must be sent again.

        `OpenCalls.remove` calls this when the range's own future is resolved.
        """
        items, end, error = call.items, call.end, None if call.cancelled() else call.exception()
        count = len(call.result()) if call.journal and not (error or call.cancelled()) else 1
        if end is not None and end.state == "done" and error is None:
            took_s = float(end.values.get("took_s", math.inf))
            call.group.sizer.measure(count, took_s, end.size, self.workers)
            if count == 1 and call.arrival and self._runner.is_serial:  # A range would end after its first item.
                call.group.sizer.start_over()
        if call.cancelled():
            self._close_task(call, items)
        elif not call.journal:
            items[0].has_run = True
            if items[0].tries and end is not None and end.state == "failed":
                notes, error = getattr(error, "__notes__", []), range_calls.failure_after_retries(items[0], end.error)
                for note in notes:
                    error.add_note(note)
            items[0].end(None if error is not None else call.result(), error, call.task)
            self._announce(items)
            self._close_task(call, [])
        elif error is None:
            found = range_calls.without_checkpoint(call.result()[call.skipped :], items, self._data, has_crashed=False)
            self._close_task(call, self._distribute(call, found) + items[len(found) :])
        elif end is not None and end.state == "failed":
            self._thread.in_background(self._recover(call, end))
        # The node failed before it ran any item. Resend each item in its own task, so that each gets its own error.
        else:
            self._close_task(call, _alone(items))

    def _distribute(self, call: ItemsCall, found: Sequence[Any]) -> list[Item]:
        """Deliver the results and errors in `found` to the first items of `call`. Return the items to send again."""
        ended, again = [], []
        try:
            range_calls.record(call.items, found)
        except RecordFailed as error:
            self._runner.files.failures.add(error, call.items[0])
            for item in call.items[: len(found)]:
                item.end(None, error, call.task)
            self._announce(call.items[: len(found)])
            return []
        for item, outcome in zip(call.items, found, strict=False):
            if type(outcome) is not tuple:
                item.end(outcome)
            elif not range_calls.apply_outcome(item, outcome, call, self._runner.files, is_local=self._job.is_local):
                again.append(item)
                continue
            ended.append(item)
        self._announce(ended)
        return again

    def _close_task(self, call: ItemsCall, again: Sequence[Item]) -> None:
        self._window_used -= self._sent.pop(call)
        self._ranges.pop(call, None)
        call.items = []
        if any(item.request.checkpoint for item in again):
            self._thread.post(self._put_back, again)  # The upload of the checkpoint comes first.
        else:
            self._put_back(again)

    def _put_back(self, items: Sequence[Item]) -> None:
        self._queue.extendleft(reversed(items))
        self._send_soon()

    def _announce(self, ended: Sequence[Item]) -> None:
        """Wake the threads that are waiting for the items in `ended`, and run the `on_done` callbacks of their maps."""
        self._ended += len(ended)
        for group, items in itertools.groupby(ended, attrgetter("group")):
            with group.changed:
                group.changed.notify_all()
            if group.on_done is not None:
                self._thread.run_callbacks(partial(group.on_done, list(items)))
        self._thread.notify()

    def pending(self) -> list[Item]:
        entries = [*self._queue, *(item for call in self._sent for item in call.items), *self._incoming]
        return [each for each in entries if isinstance(each, Item) and each.value is PENDING]

    def fail_all(self, reason: str) -> None:
        """Fail the unfinished items, because the session is broken and accepts no more."""
        items = self.pending()
        for emptied in (self._queue, self._sent, self._ranges, self._incoming):
            emptied.clear()
        for item in items:
            item.end(None, BrokenProcessPool(f"{item} has no outcome: {reason}"))
        self._announce(items)

    # --- The session's thread: tasks that are held up, or have crashed ---

    async def _watch(self) -> None:
        """Periodically requeue items that are stuck behind a slow item, while any `map` task is in flight."""
        pause_s = due_s = 0.0
        while self._sent:
            await asyncio.sleep(self._limit_s / CHECKS_PER_LIMIT)
            # Repeat the request to stop for the tasks whose items were cancelled, because a task misses the request if
            # it has not yet opened its journal (the file that records its items' outcomes). `_stop_cancelled` also
            # sends more items if the limit on tasks in flight has grown.
            self._stop_cancelled()
            now_s = self._thread.loop.time()
            # On a remote cluster, wait four times as long before treating a task as slow. Reading the task's journal
            # file is costly there, and the task may merely be queued behind other tasks.
            before_s = now_s - self._limit_s * (1 if self._job.is_local else 4)
            ranges = {it.journal: it for it in self._ranges if it.sent_s < before_s and it.task and it.end is None}
            if not ranges:
                pause_s = 0.0
            elif self._job.is_local or now_s > due_s:
                pause_s = min(2 * max(pause_s, self._limit_s), REMOTE_PAUSE_MAX_S)
                due_s = now_s + pause_s
                self._thread.in_background(
                    self._journals.read(dict.fromkeys(ranges, False), partial(self._split_off_slow_item, ranges))
                )
        self._is_watching = False

    def _split_off_slow_item(self, ranges: dict[str, ItemsCall], journal: str, found: list[Any]) -> None:
        """Take all other items away from a task that is stuck on one slow item.

        `found` holds the results and errors that the task has written to its journal file so far. They are delivered to
        the items before the slow item. The items after the slow item return to the queue.
        """
        call = ranges[journal]
        if call not in self._ranges or call.end is not None:
            return
        if self._job.nodes is not None:
            self._job.nodes.handle_records()  # Deliver an item's log records before its result.
        del self._ranges[call]
        found = found[: len(call.items) - 1]
        again, rest = self._distribute(call, found), call.items[len(found) + 1 :]
        call.items, call.skipped = [call.items[len(found)]], len(found)
        # Send the next few items in tasks of their own, because slow items often occur together.
        _alone(rest[: 2 * self.workers])
        call.group.sizer.start_over()
        self._put_back(again + rest)

    async def _recover(self, call: ItemsCall, end: End) -> None:
        """Handle the failure of a task with several items.

        Only the item that was running counts as failed. Earlier items get their results from the task's journal file,
        and later items are sent again.
        """
        journal: asyncio.Future[list[Any] | None] = self._thread.loop.create_future()

        def settle(found: list[Any] | None) -> None:
            if not journal.done():
                journal.set_result(found)

        async def read() -> None:
            await self._journals.read({call.journal: True}, lambda _, found: settle(found))
            settle(None)

        self._thread.in_background(read())
        found = await journal
        # The file with the outcomes of the task's items is missing or incomplete, because the task never started or its
        # machine was lost.
        if found is None or len(found) < call.skipped:
            self._close_task(call, _alone(call.items))
            return
        found = range_calls.without_checkpoint(found[call.skipped :], call.items, self._data, has_crashed=True)
        again, rest = self._distribute(call, found), call.items[len(found) :]
        if rest and (error := range_calls.crash_of(rest[0], end.error)) is not None:
            if rest[0].request.files is not None and crashed_files.may_be_left(self._runner.files, end):
                await crashed_files.recover(self._job, self._runner.files, end, rest[0], error)
            rest[0].end(None, error)
            self._announce([rest.pop(0)])
        elif rest:
            self._job.restarts.add(rest[0], Restart(0, call.task, *split_failure(end.error)))
        self._close_task(call, again + rest)


def _alone(items: list[Item]) -> list[Item]:
    for item in items:
        item.is_alone = True
    return items


def _is_independent(call: Call[Any]) -> bool:
    """Return whether a call needs no slot and no other call's result, so that it need not wait in the queue."""
    request = call.request
    if request is None or request.options["cores"]:
        return False
    return not any(isinstance(each, Call) for each in request.inputs.values())
